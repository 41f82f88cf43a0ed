//! Watches: requests that are answered when the holders of a key change.
//!
//! A watch is a long poll with exactly one reply. So a client that reads slowly gets fewer replies
//! instead of a growing queue, and the end of an epoch refuses a watch like any other request. A
//! watch names the *version* that its client has seen. That is a hash of the holders, which every
//! leader computes alike, so the next leader notices a change during a failover.
//!
//! Replies come from the mirror without a commit, so a deposed leader may send a stale one. That is
//! why a watch is only advisory.
//!
//! # Watches must not delay holders
//!
//! One change can make thousands of watches *due*, each for a list of up to 140 KB. A due watch
//! still counts against the limits, and is answered in its session's turn, with the holders at that
//! moment.
//!
//! | risk | limit |
//! |---|---|
//! | replies occupy the serving thread | only [`BURST_BYTES`] between two ticks |
//! | a renewal's reply queues behind a thousand lists on its connection | one long list at a time for each session |
//! | one identity takes all watches | [`SHARE_OF_FREE`] |

use std::sync::Arc;

use wire::{Cause, Holders, Key, Reply, Watch};

use super::event::SessionId;
use super::holder_lists::is_long_list;
use super::serving::Serving;
use super::step::Step;
use super::watch_table::OpenWatch;
use crate::identity::Right;

/// The maximum number of unanswered watches of one session.
pub(super) const WATCHES_PER_SESSION_MAX: usize = 1_024;

/// The maximum number of unanswered watches of all sessions.
pub(super) const WATCHES_MAX: usize = 16_384;

/// An identity with a quota may have this many watches for each one that is still free. So it can
/// use three quarters of the capacity that the others leave.
const SHARE_OF_FREE: usize = 3;

/// The budget for lists that are built or sent between two ticks.
pub(super) const BURST_BYTES: usize = 1 << 20;

/// Even the shortest reply counts this much against [`BURST_BYTES`], since it may need a system
/// call.
pub(super) const ANSWER_BYTES_MIN: usize = 4_096;

impl Serving {
    /// Handles a watch: answers it at once if the holders have changed, and otherwise stores it.
    pub(super) fn watch(&mut self, id: SessionId, arrived: u64, watch: Watch, step: &mut Step) {
        let Watch {
            wait,
            owner,
            after,
            key,
        } = watch;
        let session = step.sessions.get(id).expect("the session may ask");
        let identity = Arc::clone(&session.requester.identity);
        // This is not logged as a denial. Libraries send watches on their own, and manage without
        // them if they are refused.
        if identity.check(Right::Read, key.as_str()).is_err() {
            let cause = Cause::Forbidden;
            return step.reply(id, Reply::Refused { owner, cause, key });
        }
        let watch = OpenWatch {
            session: id,
            charged_to: identity.charged_name().map(|_| Arc::clone(&identity.name)),
            owner,
            key,
            after,
            deadline: arrived.saturating_add(wait.nanos()),
        };
        let free = WATCHES_MAX - self.watches.len();
        let has_room = session.watches.len() < WATCHES_PER_SESSION_MAX
            && self.watches.charged_to(watch.charged_to.as_deref()) < free * SHARE_OF_FREE;
        // Comparing versions may build a list, so it waits for a turn if the session is busy or the
        // budget is spent. A watch that is answered at once needs no room.
        let is_checked = !session.writes_list && self.watch_bytes < BURST_BYTES;
        if is_checked && let Some(holders) = self.news(&watch, step.now) {
            return self.answer_watch(watch, holders, step);
        }
        if !has_room {
            let (cause, key) = (Cause::Limit, watch.key);
            return step.reply(id, Reply::Refused { owner, cause, key });
        }
        let watch = self.watches.insert(watch);
        if !is_checked {
            self.watches.make_due(watch);
        }
        let session = step.sessions.get_mut(id).expect("the session may ask");
        session.watches.insert(watch);
    }

    /// Notes that a grant of `key` has begun or ended.
    pub(super) fn holders_changed(&mut self, key: &Key) {
        self.holder_lists.forget(key);
        self.watches.changed(key);
    }

    /// Answers watches whose key has changed or whose wait has expired, as far as the burst allows.
    pub(super) fn answer_watches(&mut self, step: &mut Step) {
        self.watches.expire(step.now);
        let forgotten = "a session's watches end with its input";
        while self.watch_bytes < BURST_BYTES
            && let Some((session, id)) = self.watches.next_turn()
        {
            // The session gets its next turn with `Event::ListWritten`.
            if step.sessions.get(session).expect(forgotten).writes_list {
                continue;
            }
            let watch = self.watches.get(id).clone();
            if let Some(holders) = self.news(&watch, step.now) {
                self.watches.remove(id);
                let watching = step.sessions.get_mut(session).expect(forgotten);
                watching.watches.remove(&id);
                self.answer_watch(watch, holders, step);
            } else {
                self.watches.keep_waiting(id);
            }
            self.watches.give_turn(session);
        }
    }

    /// Returns the holders if `watch` must be answered: they have changed, or its wait has expired.
    fn news(&mut self, watch: &OpenWatch, now: u64) -> Option<Arc<Holders>> {
        let (holders, built) = self.holder_lists.get(&watch.key, &self.keys);
        self.watch_bytes += built;
        (holders.version() != watch.after || watch.deadline <= now).then_some(holders)
    }

    fn answer_watch(&mut self, watch: OpenWatch, holders: Arc<Holders>, step: &mut Step) {
        let OpenWatch {
            session,
            owner,
            key,
            ..
        } = watch;
        self.watch_bytes += holders.frames().len().max(ANSWER_BYTES_MIN);
        let watching = step.sessions.get_mut(session).expect("it was just found");
        watching.writes_list = is_long_list(&holders);
        step.reply(
            session,
            Reply::Holders {
                owner,
                holders,
                key,
            },
        );
    }
}
