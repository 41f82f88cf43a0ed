//! Notices about the certificates and identities files of all members. Handles:
//!
//! - *Certificates that expire.* Open connections stay, so the cluster looks healthy while it
//!   refuses every new client.
//! - *A certificate that clients refuse.* `mismatch` weighs the evidence for that.
//! - *A follower with another identities file.* Nothing fails until it becomes the leader.
//! - *A changed file that is invalid.* Nothing fails until the node restarts.
//!
//! None affects health: a restart would not help, and a node does not start with an expired
//! certificate. These notices are logged whenever their text changes, so the countdown to an expiry
//! appears once a day. `findings` words them, and the admin endpoint collects the others' files.

mod findings;
mod mismatch;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use findings::NodeFiles;
pub(crate) use mismatch::{Evidence, MismatchWatch};

/// The topic of the notice that makes `ticketing status` fail.
pub const CERTIFICATE_EXPIRED: &str = "certificate_expired";

/// The topic of the notice about a changed file that a node has refused.
const RELOAD_FAILED: &str = "reload_failed";

const TOPICS: [&str; 5] = [
    "certificate_expiring",
    CERTIFICATE_EXPIRED,
    "identities",
    RELOAD_FAILED,
    "certificate_mismatch",
];

/// The number of polls after which a silent member's files are forgotten. It may have been rolled
/// back to a version that does not report them.
const SILENT_POLLS_MAX: u64 = 30;

/// The state of one topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileNotice {
    /// A description for people, while the condition holds.
    pub(crate) text: Option<String>,
    /// The number of times that it began.
    pub(crate) count: u64,
}

/// The files of all members as far as they are known, and the notices about them.
#[derive(Default)]
pub(crate) struct FileNotices(Mutex<State>);

#[derive(Default)]
struct State {
    own: NodeFiles,
    /// The client addresses of the members, which bound `known`.
    members: Vec<String>,
    /// By address, with the number of polls since each was received.
    known: BTreeMap<String, (NodeFiles, u64)>,
    /// In the order of [`TOPICS`].
    notices: [FileNotice; TOPICS.len()],
}

impl FileNotices {
    /// Updates the notices. `now` is the wall clock, in Unix seconds.
    pub(super) fn poll(&self, own: NodeFiles, members: Vec<String>, now: u64) {
        let mut state = self.state();
        state.known.retain(|address, (files, polls)| {
            *polls += 1;
            // A node with an expired certificate cannot connect to report that.
            members.contains(address) && (*polls <= SILENT_POLLS_MAX || files.has_expired(now))
        });
        state.known.insert(own.address.clone(), (own.clone(), 0));
        (state.own, state.members) = (own, members);
        let all = Vec::from_iter(state.known.values().map(|(files, _)| files));
        let texts = [
            findings::expiring(&all, now),
            findings::expired(&all, now),
            findings::identities(&all),
            findings::failed_reloads(&all),
            findings::mismatches(&all),
        ];
        for ((topic, notice), text) in TOPICS.into_iter().zip(&mut state.notices).zip(texts) {
            match &text {
                _ if text == notice.text => continue,
                Some(text) => tracing::warn!(topic, "notice: {text}"),
                None => tracing::info!(topic, "the notice is over"),
            }
            notice.count += u64::from(notice.text.is_none());
            notice.text = text;
        }
    }

    /// Records the files of another member, for the next poll.
    pub(crate) fn record(&self, files: NodeFiles) {
        let mut state = self.state();
        if state.members.contains(&files.address) {
            state.known.insert(files.address.clone(), (files, 0));
        }
    }

    /// Returns true if most members are known to have a certificate that fits their address.
    pub(super) fn most_certificates_match(&self) -> bool {
        let state = self.state();
        let matching = state
            .known
            .values()
            .filter(|(files, _)| files.certificate_matches);
        2 * matching.count() > state.members.len()
    }

    pub(crate) fn own(&self) -> NodeFiles {
        self.state().own.clone()
    }

    pub(crate) fn known(&self) -> Vec<NodeFiles> {
        Vec::from_iter(self.state().known.values().map(|(files, _)| files.clone()))
    }

    /// Returns each topic with its state.
    pub(crate) fn all(&self) -> Vec<(&'static str, FileNotice)> {
        Vec::from_iter(TOPICS.into_iter().zip(self.state().notices.clone()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_is_forgotten_unless_its_certificate_has_expired() {
        let notices = FileNotices::default();
        let files = |address: &str, end| NodeFiles {
            address: address.to_owned(),
            certificate_end: Some(end),
            ..NodeFiles::default()
        };
        let poll = |members: &str| {
            let members = members.split(' ').map(str::to_owned).collect();
            notices.poll(files("own", 9), members, 5);
        };
        let known = || Vec::from_iter(notices.known().into_iter().map(|files| files.address));
        poll("expired own valid");
        for (address, end) in [("expired", 1), ("stranger", 1), ("valid", 9)] {
            notices.record(files(address, end));
        }
        assert_eq!(known(), ["expired", "own", "valid"]);
        (0..=SILENT_POLLS_MAX).for_each(|_| poll("expired own valid"));
        assert_eq!(known(), ["expired", "own"]);
        poll("own valid");
        assert_eq!(known(), ["own"]);
        let (_, expired) = &notices.all()[1];
        assert_eq!((&expired.text, expired.count), (&None, 1));
    }
}
