//! How a running cluster switches to a newer format version.
//!
//! # The fault
//!
//! Nodes are updated one after the other, and an update may be taken back. So two builds work side
//! by side for a while. A build that meets an entry of the log, a snapshot or a message that it
//! can't read can only stop; one that guessed would diverge.
//!
//! # The mechanism
//!
//! One number stands for all formats together ([`support::format_version`]). A build reads versions
//! up to its greatest. A node writes in the version that its data directory names, so a new build
//! goes on as the old one did.
//!
//! 1. *Announce.* In each handshake both nodes say which version they write, and up to which one
//!    they read ([`Versions`]). A node that reads less than the other one writes is refused.
//! 2. *Decide.* A leader looks whether all members, learners included, read a newer version. When
//!    they have announced it without a break for as long as a downgrade is to be possible, and all
//!    of them are there, it is time (`Upgrade`).
//! 3. *Switch.* The leader proposes [`EntryContent::FormatVersion`], which is itself in the old
//!    version. Each node that applies it first notes the new version durably in its data directory.
//!    From then on it writes everything in that version: entries, snapshots and its own records.
//!
//! A new cluster has no earlier build to roll back to. Its first leader proposes the switch before
//! its activation, so the first client already gets the newest protocol level.
//!
//! The switch to [`ORDERED_RUNS`] waits for no rollback either, because `once` fails until then.
//!
//! # Why no build misreads anything
//!
//! The switch is an entry that every build can read, and it comes first everywhere. Nothing below
//! depends on the announcements.
//!
//! - *The log.* A leader writes an entry in the new version only after it has applied the switch.
//!   So the switch is committed, and stands before that entry in every log. A build that is too old
//!   applies all that is before the switch, and stops there with a line that says what to do. It
//!   may have stored and acknowledged newer entries: it keeps the bytes as they are, and the newer
//!   build reads them.
//! - *A switch that is never committed* is never applied either. No node has written anything in
//!   the new version, and a later leader decides anew.
//! - *A new leader* may have the switch in its log and not have applied it. What it writes until
//!   then is in the old version, which every build reads, also behind the
//!   switch.
//! - *Snapshots.* A node that has applied the switch writes the snapshots that contain it in the
//!   new version, which their first byte tells. A node that gets such a snapshot in place of the
//!   entry notes the version before it stores the snapshot. A build that can't read it keeps what
//!   it has, and stops.
//! - *The data directory.* The metadata, which a start reads first, has the new version before
//!   anything else there is written in it. So an older build refuses the directory and changes
//!   nothing.
//! - *A restart* goes on with the version of the metadata. The switch may be applied again, which
//!   changes nothing.
//!
//! # Why no node is shut out without need
//!
//! This rests on the decision.
//!
//! - *A new leader* does not know what others heard. It hears it from the members themselves, as it
//!   has connections to all of them. The time begins anew.
//! - *A member that is down* holds the decision up: it may come back with either build. If it goes
//!   down after the decision and comes back with the old build, it is refused, and stops with a
//!   line that says so. It has lost nothing: the newer build goes on with the same data.
//! - *A node that joins with the old build.* While the leader decides it changes no membership.
//!   Once it has applied the switch it refuses the handshakes of such a node. One whose request
//!   was on its way just then may become a learner. It can't follow, has no vote, and is there when
//!   it is started with the newer build.
//!
//! # How to change a format
//!
//! 1. Raise [`VERSION_MAX`](support::format_version::VERSION_MAX) by one, once for all changes of a
//!    release.
//! 2. Where the format is decoded, add an arm for the new version to the `match`, and keep the old
//!    one. Where it is encoded, write what the version asked for has, and no more.
//!    `tests/it/next_version/next-version.patch` does it for four formats.
//! 3. What applying an entry does belongs to its version. An entry in an old version has the same
//!    effect in every build, else replicas diverge before the switch. New state that old commands
//!    must maintain begins at the switch entry (`LockTable::switch_to`).
//! 4. Drop the reader of a version only when no data directory can have any of it: entries and
//!    snapshots stay until the log has gone on. A release reads at least the version before its
//!    own.
//!
//! Messages between peers are in the greatest version that both read, from the first on that comes
//! after the `Challenge`. They outlive nothing, so they need no switch.
//!
//! [`EntryContent::FormatVersion`]: crate::EntryContent::FormatVersion

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use support::format_version::ORDERED_RUNS;
use tokio::time::Instant;

/// Most nodes whose announcements are remembered. A cluster has a handful of members.
const NODES_MAX: usize = 128;

/// The format versions that a node announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The version that it writes: a peer must read it.
    pub writes: u8,
    /// The greatest version that it reads.
    pub reads: u8,
}

impl Versions {
    /// The greatest version that both read; `None` if one of them writes what the other does not
    /// read.
    pub(crate) fn common(self, other: Self) -> Option<u8> {
        let common = self.reads.min(other.reads);
        (common >= self.writes.max(other.writes)).then_some(common)
    }
}

/// The greatest version that each node reads, as it was announced to this node last.
#[derive(Debug, Default)]
pub(crate) struct Announced(Mutex<Vec<(u64, u8)>>);

impl Announced {
    /// Notes what node `id` has announced.
    pub(crate) fn note(&self, id: u64, versions: Versions) {
        let mut nodes = self.lock();
        nodes.retain(|(known, _)| *known != id);
        // The oldest announcement goes first.
        if nodes.len() == NODES_MAX {
            nodes.remove(0);
        }
        nodes.push((id, versions.reads));
    }

    /// The greatest version that node `id` reads, if it has announced one.
    pub(crate) fn of(&self, id: u64) -> Option<u8> {
        let nodes = self.lock();
        let found = nodes.iter().find(|(known, _)| *known == id);
        found.map(|(_, reads)| *reads)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(u64, u8)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A leader's knowledge of a member when it decides.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberVersion {
    /// The greatest version that the member reads; `None` while it has announced none.
    pub(crate) reads: Option<u8>,
    /// True if the member was heard from lately.
    pub(crate) is_there: bool,
}

/// A leader's decision to go on to a newer version, as plain data.
#[derive(Debug)]
pub(crate) struct Upgrade {
    /// For how long a downgrade must stay possible.
    downgrade_period: Duration,
    /// The version that all members read, and since when.
    read_by_all: Option<(u8, Instant)>,
}

impl Upgrade {
    /// Nothing is known yet.
    pub(crate) fn new(downgrade_period: Duration) -> Self {
        Self {
            downgrade_period,
            read_by_all: None,
        }
    }

    /// Takes a look at all members, this node included, and returns the version to go on to if it
    /// is time. `written` is the version that is written now.
    pub(crate) fn look(
        &mut self,
        now: Instant,
        written: u8,
        members: &[MemberVersion],
    ) -> Option<u8> {
        let read = members.iter().map(|member| member.reads).min().flatten();
        let Some(version) = read.filter(|version| *version > written) else {
            self.forget();
            return None;
        };
        let since = match self.read_by_all {
            Some((before, since)) if before >= version => since,
            _ => now,
        };
        self.read_by_all = Some((version, since));
        if !members.iter().all(|member| member.is_there) {
            None
        } else if now.duration_since(since) >= self.downgrade_period {
            Some(version)
        } else {
            (written < ORDERED_RUNS && version >= ORDERED_RUNS).then_some(ORDERED_RUNS)
        }
    }

    /// Begins anew: this node does not lead.
    pub(crate) fn forget(&mut self) {
        self.read_by_all = None;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PERIOD: Duration = Duration::from_secs(60);

    fn member(reads: u8) -> MemberVersion {
        MemberVersion {
            reads: Some(reads),
            is_there: true,
        }
    }

    fn versions(writes: u8, reads: u8) -> Versions {
        Versions { writes, reads }
    }

    #[test]
    fn two_builds_speak_until_one_writes_what_the_other_does_not_read() {
        let (old, new, switched) = (versions(1, 1), versions(1, 2), versions(2, 2));
        assert_eq!(old.common(new), Some(1));
        assert_eq!(new.common(switched), Some(2), "it lags, or is empty");
        assert_eq!(old.common(switched), None);
        assert_eq!(switched.common(old), None);
    }

    #[test]
    fn the_newest_announcement_counts_and_the_oldest_is_forgotten() {
        let announced = Announced::default();
        announced.note(7, versions(1, 2));
        announced.note(7, versions(1, 1));
        assert_eq!(announced.of(7), Some(1), "a downgrade");
        assert_eq!(announced.of(8), None);
        for id in 100..100 + NODES_MAX as u64 {
            announced.note(id, versions(1, 1));
        }
        assert_eq!(announced.of(7), None);
        assert_eq!(announced.lock().len(), NODES_MAX);
    }

    #[test]
    fn all_members_must_read_it_for_the_whole_period() {
        let mut upgrade = Upgrade::new(PERIOD);
        let start = Instant::now();
        let (old, new) = ([member(2), member(1)], [member(2), member(2)]);
        assert_eq!(upgrade.look(start, 1, &old), None);
        assert_eq!(upgrade.look(start + PERIOD, 1, &new), None);
        assert_eq!(upgrade.look(start + PERIOD * 2, 1, &new), Some(2));
        assert_eq!(upgrade.look(start + PERIOD * 2, 2, &new), None, "done");
    }

    #[test]
    fn only_the_switch_that_once_needs_has_no_rollback_window() {
        let down = MemberVersion {
            is_there: false,
            ..member(5)
        };
        for (written, members, expected) in [
            (1, [member(5), member(5)], Some(5)),
            (4, [member(5), member(6)], Some(5)),
            (4, [member(6), member(6)], Some(5)),
            (5, [member(6), member(6)], None),
            (3, [member(5), member(4)], None),
            (4, [member(5), down], None),
        ] {
            let found = Upgrade::new(PERIOD).look(Instant::now(), written, &members);
            assert_eq!(found, expected, "{written} {members:?}");
        }
    }

    #[test]
    fn a_downgrade_begins_the_period_anew() {
        let mut upgrade = Upgrade::new(PERIOD);
        let start = Instant::now();
        upgrade.look(start, 1, &[member(2)]);
        upgrade.look(start + PERIOD / 2, 1, &[member(1)]);
        assert_eq!(upgrade.look(start + PERIOD, 1, &[member(2)]), None);
        assert_eq!(upgrade.look(start + PERIOD * 2, 1, &[member(2)]), Some(2));
    }

    #[test]
    fn a_member_that_is_down_or_unknown_holds_it_up() {
        let mut upgrade = Upgrade::new(Duration::ZERO);
        let now = Instant::now();
        let down = MemberVersion {
            is_there: false,
            ..member(2)
        };
        let unknown = MemberVersion {
            reads: None,
            ..member(2)
        };
        assert_eq!(upgrade.look(now, 1, &[member(2), down]), None);
        assert_eq!(upgrade.look(now, 1, &[member(2), unknown]), None);
        assert_eq!(upgrade.look(now, 1, &[]), None);
        assert_eq!(upgrade.look(now, 1, &[member(2), member(3)]), Some(2));
    }

    /// A pause in seconds, and then the version that each member has announced, and whether it is
    /// there.
    type Look = (u64, Vec<(Option<u8>, bool)>);

    fn looks() -> impl Strategy<Value = Vec<Look>> {
        let member = (prop::option::of(1_u8..4), any::<bool>());
        prop::collection::vec((0_u64..40, prop::collection::vec(member, 0..4)), 1..40)
    }

    proptest! {
        /// Members come, go, and change their build at random.
        #[test]
        fn it_never_goes_on_to_what_a_member_did_not_read_for_the_whole_period(
            looks in looks(),
        ) {
            let mut upgrade = Upgrade::new(PERIOD);
            let start = Instant::now();
            let mut now = start;
            let mut seen: Vec<(Instant, Option<u8>)> = Vec::new();
            for (pause, members) in looks {
                now += Duration::from_secs(pause);
                let members: Vec<MemberVersion> = members
                    .into_iter()
                    .map(|(reads, is_there)| MemberVersion { reads, is_there })
                    .collect();
                seen.push((now, members.iter().map(|member| member.reads).min().flatten()));
                if let Some(version) = upgrade.look(now, 1, &members) {
                    prop_assert!(members.iter().all(|member| member.is_there));
                    let reads = |(_, read): &&(Instant, Option<u8>)| *read >= Some(version);
                    let since = seen.iter().rev().take_while(reads).last();
                    prop_assert!(since.is_some_and(|(since, _)| now - *since >= PERIOD));
                }
            }
        }
    }
}
