//! Describes the peers that did not answer a request, with the remedy.
//!
//! It names peer addresses, never client addresses: a firewall often blocks only the peer port.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use super::control::ANSWER_TIMEOUT;
use crate::transport::Error;

/// The advice for a node that reaches the others, while they do not reach it.
pub(crate) const UNREACHED_ADVICE: &str = "if its IP address is new, as for a replaced pod, wait \
    for DNS caches to expire. Otherwise check that this peer port is open in the firewall, and \
    that the address leads to this host";

/// The failed requests of one round, by peer address.
#[derive(Debug, Default)]
pub(crate) struct Unanswered(BTreeMap<String, Error>);

impl Unanswered {
    pub(crate) fn add(&mut self, address: &str, error: Error) {
        self.0.insert(address.to_owned(), error);
    }

    /// Returns `None` if all peers have answered.
    pub(crate) fn describe(&self) -> Option<String> {
        let (mut silent, mut parts) = (Vec::new(), Vec::new());
        for (address, error) in &self.0 {
            match error {
                _ if is_silence(error) => silent.push(address.as_str()),
                // Its text has the address already.
                Error::Connect { .. } => parts.push(error.to_string()),
                _ => parts.push(format!("the peer port at {address}: {error}")),
            }
        }
        if !silent.is_empty() {
            parts.push(format!(
                "no answer from the peer port at {}: open that port in the firewall, or check \
                 that the node is running and not overloaded, and that DNS has its current address",
                silent.join(", ")
            ));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

/// Returns true for the errors that a firewall and a stopped node both cause. They share one text,
/// because one firewall can cause several in turn, and each new text is logged.
fn is_silence(error: &Error) -> bool {
    match error {
        // The longer limit is that of the whole request, so the connection was made.
        Error::Timeout(limit) => *limit < ANSWER_TIMEOUT,
        Error::Connect { source, .. } => matches!(
            source.kind(),
            ErrorKind::ConnectionRefused | ErrorKind::TimedOut | ErrorKind::HostUnreachable
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use super::*;
    use crate::transport::Refusal;

    #[test]
    fn only_silence_is_blamed_on_a_firewall() {
        let connect = |address: &str, source| Error::Connect {
            address: address.into(),
            source,
        };
        let mut unanswered = Unanswered::default();
        assert_eq!(unanswered.describe(), None);
        unanswered.add("c:1", Error::Timeout(Duration::ZERO));
        unanswered.add("b:1", connect("b:1", ErrorKind::ConnectionRefused.into()));
        unanswered.add("d:1", connect("d:1", io::Error::other("no such name")));
        unanswered.add("e:1", Refusal::Secret.into());
        unanswered.add("f:1", Error::Timeout(ANSWER_TIMEOUT));
        assert_eq!(
            unanswered.describe().unwrap(),
            "cannot connect to d:1: no such name; the peer port at e:1: refused: the cluster \
             secrets differ; the peer port at f:1: no answer within 2s; no answer from the peer \
             port at b:1, c:1: open that port in the firewall, or check that the node is running \
             and not overloaded, and that DNS has its current address"
        );
    }
}
