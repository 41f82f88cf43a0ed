//! Decides whether a certificate that clients may refuse needs an operator's attention.
//!
//! Handles: *a certificate for another host, or only for clients.* The node is ready, and serves
//! no client once it leads.
//!
//! Handles: *an alert for a cluster that works.* A proxy may verify another name, or nothing. So a
//! doubtful certificate raises the notice only with two of these three signs:
//!
//! 1. It is unexpected: it replaced a good one, or the node is new and most members have good ones.
//! 2. No client has authenticated since the doubt began.
//! 3. A client has recently refused it.
//!
//! A node that was merely restarted or upgraded has only the second sign.
//!
//! Handles: *an expired issuer, which may be a cross-signature that no client needs.* It is always
//! unexpected, because clients that do need it cannot connect, and removing it harms no one. So the
//! warning of its expiry is followed by this notice, until a client shows that it can do without.

use std::time::SystemTime;

use crate::reload::{CertificateFile, ServedChain};

/// The number of polls for which a refusal counts. It spans the ten minutes of the guide's monitor.
const REFUSAL_POLLS: u64 = 15 * 60;

const LOST_ISSUER: &str = "has an expired issuer in its chain (remove it if no client needs it)";

/// The inputs of a poll besides the certificate. The counts are totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence {
    pub(crate) authenticated: u64,
    pub(crate) refusals: u64,
    /// True if the node started without data, and most members have certificates that match.
    pub(crate) is_new_among_matching: bool,
}

/// The history of this node's certificate for clients.
#[derive(Default)]
pub(crate) struct MismatchWatch {
    /// The names of the last certificate that was not in doubt, or that clients accepted.
    good_names: Option<Vec<Vec<u8>>>,
    /// True if a certificate without a mismatch has been in use.
    has_matched: bool,
    doubt: Option<Doubt>,
    last: Evidence,
}

struct Doubt {
    reason: &'static str,
    is_accepted: bool,
    refusal_polls_left: u64,
}

impl MismatchWatch {
    /// Returns half a sentence about the certificate, if the notice is due.
    pub(crate) fn poll(
        &mut self,
        files: &[CertificateFile],
        evidence: Evidence,
        now: SystemTime,
    ) -> Option<&'static str> {
        let file = files.iter().find(|file| file.served.is_some())?;
        let chain = file.served.as_ref()?;
        let last = std::mem::replace(&mut self.last, evidence);
        let earlier = self.doubt.take();
        self.has_matched |= chain.mismatch.is_none();

        // A needed one has a notice of its own.
        let mut expired = chain.issuers.iter().filter(|one| one.end < now);
        let has_lost_issuer = expired.any(|one| !file.needed.contains(one));
        let is_out_of_date =
            now < chain.own.start || file.others.iter().any(|one| one.fault(now).is_some());
        let is_renamed = self.is_renamed(chain);
        if !is_renamed {
            self.good_names = Some(chain.names.clone());
        }
        let (reason, is_unexpected) = match chain.mismatch {
            Some(reason) if self.has_matched || evidence.is_new_among_matching => (reason, true),
            // This needs no address, so it also works in single mode and behind a proxy.
            _ if is_renamed => ("has none of the names of the one that it replaced", true),
            _ if has_lost_issuer => (LOST_ISSUER, true),
            Some(reason) => (reason, false),
            None if is_out_of_date => {
                ("has a chain that is partly expired or not valid yet", false)
            }
            None => return None,
        };
        let mut doubt = match earlier.filter(|doubt| doubt.reason == reason) {
            Some(doubt) => Doubt {
                reason,
                is_accepted: doubt.is_accepted || evidence.authenticated > last.authenticated,
                refusal_polls_left: doubt.refusal_polls_left.saturating_sub(1),
            },
            // The clients since the last poll may have accepted the previous certificate.
            None => Doubt {
                reason,
                is_accepted: false,
                refusal_polls_left: 0,
            },
        };
        if evidence.refusals > last.refusals {
            doubt.refusal_polls_left = REFUSAL_POLLS;
        }
        let is_refused = doubt.refusal_polls_left > 0;
        if doubt.is_accepted && !is_refused {
            self.good_names = Some(chain.names.clone());
        }
        let signs = [is_unexpected, !doubt.is_accepted, is_refused];
        self.doubt = Some(doubt);
        (signs.into_iter().filter(|&sign| sign).count() >= 2).then_some(reason)
    }

    fn is_renamed(&self, chain: &ServedChain) -> bool {
        let good = self.good_names.as_deref().unwrap_or_default();
        let shares_a_name = good.iter().any(|name| chain.names.contains(name));
        !(chain.has_own_host || good.is_empty() || shares_a_name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::reload::Validity;

    /// Each word is an event, or the name in a new certificate. A `!` expects the notice after it.
    #[test]
    fn the_notice_needs_two_signs() {
        for story in [
            "own other! wait! own",
            "own refusal wildcard",
            "own proxy! client proxy wait",
            "own proxy! client refusal! client! wait",
            "proxy wait proxy client refusal",
            "proxy refusal! client",
            "proxy refusal! wait",
            "proxy client other! other! proxy",
            "proxy other! client other",
            "other new! wait! own",
            "proxy new! client",
            "own new",
        ] {
            let (mut watch, mut evidence) = (MismatchWatch::default(), Evidence::default());
            let mut files = [CertificateFile::default()];
            for (index, word) in story.split(' ').enumerate() {
                let mut polls = 1;
                match word.trim_end_matches('!') {
                    "client" => evidence.authenticated += 1,
                    "refusal" => evidence.refusals += 1,
                    "new" => evidence.is_new_among_matching = true,
                    "wait" => polls = REFUSAL_POLLS,
                    name => files[0].served = Some(chain(name)),
                }
                let mut notice = None;
                for _ in 0..polls {
                    notice = watch.poll(&files, evidence, UNIX_EPOCH);
                }
                assert_eq!(notice.is_some(), word.ends_with('!'), "{story}: {index}");
            }
        }
    }

    fn chain(name: &str) -> ServedChain {
        let has_own_host = ["own", "wildcard"].contains(&name);
        let (start, end) = (UNIX_EPOCH, UNIX_EPOCH + Duration::from_secs(1));
        ServedChain {
            own: Validity { start, end },
            issuers: Vec::new(),
            names: vec![name.into()],
            has_own_host,
            mismatch: (!has_own_host).then_some("is for another host"),
        }
    }
}
