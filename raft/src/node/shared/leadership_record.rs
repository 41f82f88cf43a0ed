//! Tracks this process's leader epochs: which one may propose, and which have ended.
//!
//! It does no I/O. The *monitor*, a task that checks Raft's state several times per heartbeat,
//! passes each result to [`LeadershipRecord::observe`]. Only that call starts an epoch. Any task
//! that finds a reason to end an epoch can do so at once. Epochs are numbered from 1, and one that
//! has ended is called *revoked*.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::feed::LeaderEpoch;
use openraft::{Instant, TokioInstant};
use tokio::sync::{Notify, watch};

use super::leader_history::{LeaderChange, LeaderHistory};
use crate::status::{Leader, Status};

/// The target of this module's log line. It is the target that earlier releases used, and not the
/// module's path, so that `RUST_LOG=raft::node::leadership` keeps selecting the line.
const LOG_TARGET: &str = "raft::node::leadership::record";

/// The cluster at one moment, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterView {
    /// The current term.
    pub(crate) term: u64,
    /// True while Raft has this node as leader of `term`.
    pub(crate) leading: bool,
    /// The time until which this node may assume that it leads, in monotonic nanoseconds. `None` if
    /// it does not lead, or if no quorum has acknowledged a message sent within the last election
    /// timeout.
    pub(crate) leads_until: Option<u64>,
    /// The leader, if it was heard from within an election timeout. It is this node only while
    /// `leads_until` is set.
    pub(crate) leader: Option<Leader>,
    /// True if this node has applied what that leader says is committed.
    pub(crate) caught_up: bool,
    /// True if the log's reserve of disk space is low.
    pub(crate) disk_low: bool,
}

/// An epoch and the term that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermEpoch {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) term: u64,
}

/// The leader epochs of this process.
///
/// Every change is published while the lock is held, so the status never goes backwards.
#[derive(Debug, Default)]
pub(crate) struct LeadershipRecord {
    inner: Mutex<Inner>,
    status: watch::Sender<Status>,
    /// Wakes the monitor when another task has ended an epoch.
    ended: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// The newest epoch that was begun.
    newest: LeaderEpoch,
    /// The epoch that may propose.
    current: Option<TermEpoch>,
    /// The time at which the current epoch expires, unless a newer view extends it.
    leads_until: u64,
    /// The newest term in which this node has *given up* serving, to transfer leadership, or 0 for
    /// none. No epoch begins in this term or an earlier one.
    given_up: u64,
    /// True once the node is stopping. No epoch begins after that.
    stopping: bool,
    /// True while a restored or recovered cluster checks for a rival. No epoch begins meanwhile;
    /// see [`LeadershipRecord::hold`].
    is_held: bool,
    /// The term in which this node leads, and when it learned that.
    led: Option<(u64, TokioInstant)>,
    /// The value of [`ClusterView::caught_up`] in the newest view.
    caught_up: bool,
    /// The id of the latest leader that this node has known.
    known_leader: Option<u64>,
    /// How many times `known_leader` has changed.
    leader_changes: u64,
    /// The latest of those changes, for operators.
    history: LeaderHistory,
}

impl LeadershipRecord {
    /// Returns a receiver for the status, which is updated at every change.
    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Returns the term in which `epoch` may propose, or `None` once it has ended.
    pub(crate) fn term_of(&self, epoch: LeaderEpoch) -> Option<u64> {
        let current = self.lock().current;
        current
            .filter(|current| current.epoch == epoch)
            .map(|current| current.term)
    }

    /// Returns the epoch that may propose now.
    pub(crate) fn current(&self) -> Option<LeaderEpoch> {
        self.lock().current.map(|current| current.epoch)
    }

    /// Applies a new view, and publishes the resulting status. Ends the current epoch if this node
    /// may no longer serve in that epoch's term. Starts a new epoch if the node may serve and has
    /// none, and returns that epoch.
    pub(crate) fn observe(&self, view: &ClusterView) -> Option<TermEpoch> {
        let mut inner = self.lock();
        inner.observe_leader(view);
        inner.caught_up = view.caught_up;
        // Without a deadline, 0 stands for a time that has already passed.
        inner.leads_until = view.leads_until.unwrap_or(0);
        let may_serve = view.leading
            && view.leads_until.is_some()
            && view.term > inner.given_up
            && !inner.stopping
            && !inner.is_held;
        // The current epoch continues only if this node may still serve, in the same term.
        inner.current = inner
            .current
            .filter(|current| may_serve && current.term == view.term);
        let begun = (may_serve && inner.current.is_none()).then(|| TermEpoch {
            epoch: LeaderEpoch(inner.newest.0 + 1),
            term: view.term,
        });
        if let Some(begun) = begun {
            inner.newest = begun.epoch;
            inner.current = Some(begun);
        }
        let new = Status {
            leader: view.leader.clone(),
            leading: view.leading,
            term: view.term,
            revoked: inner.revoked(),
            disk_low: view.disk_low,
        };
        self.publish(|status| *status = new);
        begun
    }

    /// Returns true if this node had caught up with its leader at the monitor's last check.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.lock().caught_up
    }

    /// Returns the number of leader changes that this node has seen since it started.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.lock().leader_changes
    }

    /// Returns the latest changes of leader, newest first.
    pub(crate) fn history(&self) -> Vec<LeaderChange> {
        self.lock().history.changes()
    }

    /// Returns for how long this node has led in its present term, or zero if it does not lead.
    pub(crate) fn led_for(&self) -> Duration {
        let led = self.lock().led;
        led.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Ends `epoch`, and with it every one before it. A newer epoch is unaffected, so a late report
    /// of an old failure does no harm.
    pub(crate) fn revoke(&self, epoch: LeaderEpoch) {
        let mut inner = self.lock();
        if inner.current.is_some_and(|current| current.epoch <= epoch) {
            self.end_current(&mut inner);
            self.ended.notify_one();
        }
    }

    /// Ends the epoch of `term`, and prevents new ones in that term. Call this before a leadership
    /// transfer.
    ///
    /// The caller may be cancelled before Raft has received its request, and the node should then
    /// serve again. So dropping the returned guard allows new epochs, unless the guard was
    /// [kept](GivenUpTerm::keep).
    pub(crate) fn give_up(&self, term: u64) -> GivenUpTerm<'_> {
        let mut inner = self.lock();
        let before = inner.given_up;
        inner.given_up = before.max(term);
        if inner.current.is_some_and(|current| current.term <= term) {
            self.end_current(&mut inner);
        }
        GivenUpTerm {
            record: self,
            before: Some(before),
        }
    }

    /// Ends the current epoch if `now` has reached its deadline, which the monitor extends while a
    /// quorum responds. The driver calls this each time it wakes, because after a pause of the
    /// process it may run before the monitor does.
    pub(crate) fn expire(&self, now: u64) {
        let mut inner = self.lock();
        if inner.current.is_some() && now >= inner.leads_until {
            self.end_current(&mut inner);
            self.ended.notify_one();
        }
    }

    /// Ends the current epoch, and permanently prevents new ones.
    pub(crate) fn stop(&self) {
        let mut inner = self.lock();
        inner.stopping = true;
        self.end_current(&mut inner);
    }

    /// While `is_held` is true, ends the current epoch and prevents new ones. A restored or
    /// recovered cluster uses this to serve nothing until it has checked that it has no rival.
    pub(crate) fn hold(&self, is_held: bool) {
        let mut inner = self.lock();
        inner.is_held = is_held;
        if is_held {
            self.end_current(&mut inner);
        }
    }

    /// Returns true while [`hold`](Self::hold) prevents new epochs.
    pub(crate) fn is_held(&self) -> bool {
        self.lock().is_held
    }

    /// Waits until the monitor should check whether a new epoch can begin: another task has revoked
    /// an epoch or found it expired, or a term is no longer given up.
    pub(crate) async fn ended(&self) {
        self.ended.notified().await;
    }

    fn end_current(&self, inner: &mut Inner) {
        inner.current = None;
        let revoked = inner.revoked();
        self.publish(|status| status.revoked = revoked);
    }

    /// Changes the status, and wakes its receivers only if it is different afterwards.
    fn publish(&self, change: impl FnOnce(&mut Status)) {
        self.status.send_if_modified(|status| {
            let before = status.clone();
            change(status);
            *status != before
        });
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every update is complete before the guard is dropped, so a panic elsewhere leaves
        // nothing half done.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Records since when this node has led, and counts and logs a change of leader.
    fn observe_leader(&mut self, view: &ClusterView) {
        if !view.leading {
            self.led = None;
        } else if self.led.is_none_or(|(term, _)| term != view.term) {
            self.led = Some((view.term, TokioInstant::now()));
        }
        if let Some(leader) = &view.leader
            && self.known_leader.replace(leader.id) != Some(leader.id)
        {
            self.leader_changes += 1;
            self.history.add(
                tokio::time::Instant::now(),
                view.term,
                leader.client.clone(),
            );
            tracing::info!(
                target: LOG_TARGET,
                term = view.term,
                leader = leader.client,
                "the leader changed"
            );
        }
    }

    /// Returns the newest epoch that has ended. All epochs except the current one have.
    fn revoked(&self) -> LeaderEpoch {
        match self.current {
            Some(current) => LeaderEpoch(current.epoch.0 - 1),
            None => self.newest,
        }
    }
}

/// A guard that prevents new epochs in a term; see [`LeadershipRecord::give_up`].
#[must_use = "dropped, it lets an epoch begin again"]
pub(crate) struct GivenUpTerm<'a> {
    record: &'a LeadershipRecord,
    /// The value of `given_up` to restore when the guard is dropped. `None` after `keep`.
    before: Option<u64>,
}

impl GivenUpTerm<'_> {
    /// Leaves the term given up for good. Call this once Raft has been asked for the transfer,
    /// because Raft then accepts no more proposals in the term.
    ///
    /// Guards do not nest. If two transfers overlap, dropping the earlier guard restores `given_up`
    /// to its value before both, even if the later guard was kept. That is harmless. An epoch can
    /// then begin, but Raft refuses the `Activate` entry with which it would start to serve, and
    /// the refusal gives up the term again.
    pub(crate) fn keep(mut self) {
        self.before = None;
    }
}

impl Drop for GivenUpTerm<'_> {
    fn drop(&mut self) {
        if let Some(before) = self.before {
            self.record.lock().given_up = before;
            self.record.ended.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading(term: u64) -> ClusterView {
        ClusterView {
            term,
            leading: true,
            leads_until: Some(1_000),
            leader: None,
            caught_up: true,
            disk_low: false,
        }
    }

    #[test]
    fn a_term_that_is_won_begins_one_epoch() {
        let record = LeadershipRecord::default();
        let begun = record.observe(&leading(3)).unwrap();
        assert_eq!(
            begun,
            TermEpoch {
                epoch: LeaderEpoch(1),
                term: 3
            }
        );
        assert_eq!(record.observe(&leading(3)), None);
        assert_eq!(record.term_of(LeaderEpoch(1)), Some(3));
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(0));
    }

    #[test]
    fn a_leader_that_is_lost_and_found_again_is_no_change() {
        let record = LeadershipRecord::default();
        let led_by = |id| ClusterView {
            leader: Some(Leader {
                id,
                client: String::new(),
            }),
            ..ClusterView::default()
        };
        for view in [
            led_by(1),
            ClusterView::default(),
            led_by(1),
            led_by(2),
            led_by(1),
        ] {
            record.observe(&view);
        }
        assert_eq!(record.leader_changes(), 3);
    }

    #[test]
    fn nothing_begins_without_a_quorum() {
        let record = LeadershipRecord::default();
        let alone = ClusterView {
            leads_until: None,
            ..leading(1)
        };
        assert_eq!(record.observe(&alone), None);
        assert!(record.status().borrow().leading);
    }

    #[test]
    fn a_quorum_lost_and_regained_begins_a_new_epoch_in_the_same_term() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.observe(&ClusterView {
            leads_until: None,
            ..leading(3)
        });
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        assert_eq!(record.term_of(LeaderEpoch(1)), None);
        let again = record.observe(&leading(3)).unwrap();
        assert_eq!(
            again,
            TermEpoch {
                epoch: LeaderEpoch(2),
                term: 3
            }
        );
    }

    #[test]
    fn another_term_led_by_the_same_node_is_another_epoch() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        let again = record.observe(&leading(5)).unwrap();
        assert_eq!(
            again,
            TermEpoch {
                epoch: LeaderEpoch(2),
                term: 5
            }
        );
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
    }

    #[test]
    fn a_failed_proposal_ends_its_epoch_but_not_a_later_one() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.revoke(LeaderEpoch(1));
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        record.observe(&leading(3)).unwrap();
        record.revoke(LeaderEpoch(1));
        assert_eq!(record.term_of(LeaderEpoch(2)), Some(3));
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
    }

    #[test]
    fn an_epoch_ends_when_the_monitor_has_not_looked_for_too_long() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.expire(999);
        assert_eq!(record.term_of(LeaderEpoch(1)), Some(3));
        record.expire(1_000);
        assert_eq!(record.term_of(LeaderEpoch(1)), None);
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        let again = record.observe(&leading(3)).unwrap();
        assert_eq!(again.epoch, LeaderEpoch(2));
    }

    #[test]
    fn in_a_term_that_is_given_up_nothing_begins() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.give_up(3).keep();
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        assert_eq!(record.term_of(LeaderEpoch(1)), None);
        assert_eq!(record.observe(&leading(3)), None);
        let next = record.observe(&leading(5)).unwrap();
        assert_eq!((next.epoch, next.term), (LeaderEpoch(2), 5));
    }

    #[test]
    fn a_term_is_not_given_up_when_raft_was_not_told() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        drop(record.give_up(3));
        assert_eq!(record.term_of(LeaderEpoch(1)), None);
        assert_eq!(record.observe(&leading(3)).unwrap().epoch, LeaderEpoch(2));
    }

    #[test]
    fn a_node_that_is_held_back_begins_an_epoch_only_afterwards() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.hold(true);
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        assert_eq!(record.observe(&leading(4)), None);
        record.hold(false);
        assert_eq!(record.observe(&leading(4)).unwrap().epoch, LeaderEpoch(2));
    }

    #[test]
    fn a_stopping_node_begins_nothing_more() {
        let record = LeadershipRecord::default();
        record.observe(&leading(3)).unwrap();
        record.stop();
        assert_eq!(record.status().borrow().revoked, LeaderEpoch(1));
        assert_eq!(record.observe(&leading(4)), None);
    }
}
