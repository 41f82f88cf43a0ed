//! The hosts that an operator has admitted, and that are not members yet.
//!
//! With TLS a node accepts only certificates for the hosts of members and of its own
//! `CLUSTER_PEERS`. An operator adds a host to that set on the leader, for a limited time. The node
//! there then joins in the usual way, with all checks of joining. From then on the replicated
//! membership names its host, so nothing here has to be stored or replicated.
//!
//! Handles:
//!
//! - *A leader that is lost before the node has joined.* The command repeats its request in each
//!   new term.
//! - *A mistyped or forgotten admission.* It expires, and its host would still need a certificate
//!   from the cluster's CA and the secret.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long an admitted host may take to join.
const ADMITTED_FOR: Duration = Duration::from_secs(300);

/// Maximum number of admissions. One more ends the oldest.
const ADMISSIONS_MAX: usize = 16;

/// Peer addresses with the times at which they were admitted, the oldest first.
#[derive(Default)]
pub(crate) struct NewHosts(Mutex<VecDeque<(String, Instant)>>);

impl NewHosts {
    /// Admits the host of a peer address.
    pub(crate) fn admit(&self, address: String, now: Instant) {
        let mut admitted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.retain(|(known, _)| *known != address);
        if admitted.len() == ADMISSIONS_MAX {
            admitted.pop_front();
        }
        admitted.push_back((address, now));
    }

    /// Returns the peer addresses whose admission has not expired.
    pub(crate) fn addresses(&self, now: Instant) -> Vec<String> {
        let admitted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let valid = admitted.iter().filter(|(_, at)| now < *at + ADMITTED_FOR);
        valid.map(|(address, _)| address.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admission_expires_unless_it_is_repeated() {
        let (hosts, start) = (NewHosts::default(), Instant::now());
        hosts.admit("a:1".into(), start);
        hosts.admit("b:1".into(), start);
        hosts.admit("a:1".into(), start + ADMITTED_FOR / 2);
        assert_eq!(hosts.addresses(start + ADMITTED_FOR / 2), ["b:1", "a:1"]);
        assert_eq!(hosts.addresses(start + ADMITTED_FOR), ["a:1"]);
        assert!(hosts.addresses(start + ADMITTED_FOR * 2).is_empty());
    }

    #[test]
    fn the_oldest_admission_makes_room() {
        let (hosts, now) = (NewHosts::default(), Instant::now());
        for number in 0..=ADMISSIONS_MAX {
            hosts.admit(format!("h{number}:1"), now);
        }
        let addresses = hosts.addresses(now);
        assert_eq!((addresses.len(), &*addresses[0]), (ADMISSIONS_MAX, "h1:1"));
    }
}
