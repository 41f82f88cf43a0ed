//! Watches: requests that are answered when the holders of a key change.
//!
//! A watch is a long poll with exactly one reply. So a client that reads slowly gets fewer replies
//! instead of a growing queue. And when the leader epoch ends, a watch is refused like any other
//! request.
//!
//! A watch names the *version* of the holders that its client has last seen, and is answered as
//! soon as the current version differs. The version is a hash of the holders, which every leader
//! computes alike. So if the holders change during a failover, the next leader notices.
//!
//! Replies come from the mirror without a commit, so a deposed leader may send a stale one. That is
//! why a watch is only advisory.
//!
//! # Watches must not delay holders
//!
//! One change can wake thousands of watches, and each reply can be a list of up to 140 KB. Sending
//! them all at once would hold up the renewals of locks. So a change only makes its watches *due*.
//! Sessions then take turns, and in each turn one due watch is answered, with the holders at that
//! moment. A due watch still counts against the limits on watches.
//!
//! A *tick* is a timer event. The server lets the sessions run between two ticks.
//!
//! | risk | limit |
//! |---|---|
//! | replies occupy the thread that serves all sessions | only [`BURST_BYTES`] of replies between two ticks |
//! | a renewal's reply queues behind a thousand lists on its connection | a session gets its next reply to a watch only when it has written the last long list |
//! | one identity takes all the room for watches | an identity with a quota gets only a share; see [`SHARE_OF_FREE`] |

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

/// An identity with a quota may add a watch only while its number of watches is below this factor
/// times the unused part of [`WATCHES_MAX`]. So it can use three quarters of the capacity that the
/// others leave. Alone, it stops at 12,288 watches, with 4,096 free.
const SHARE_OF_FREE: usize = 3;

/// The maximum number of bytes of lists that are built or sent between two ticks. The reply that
/// crosses this limit is still sent.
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
        // The second test also enforces `WATCHES_MAX`. An identity without a quota has a count of
        // 0, so it passes unless `free` is 0.
        let has_room = session.watches.len() < WATCHES_PER_SESSION_MAX
            && self.watches.charged_to(watch.charged_to.as_deref()) < free * SHARE_OF_FREE;
        // Comparing versions may build a list of holders. So compare now only if the session is not
        // writing a long list, and `BURST_BYTES` is not used up. Otherwise the watch is stored as
        // due, and compared in the session's turn.
        let is_checked = !session.writes_list && self.watch_bytes < BURST_BYTES;
        // A watch that is answered at once is never stored, so it needs no room.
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

    /// Answers watches whose key has changed or whose wait has expired, until [`BURST_BYTES`] are
    /// used up. The rest stay due for the next tick.
    pub(super) fn answer_watches(&mut self, step: &mut Step) {
        self.watches.expire(step.now);
        // The message for the `expect` calls below: a session that has a watch must still exist.
        let forgotten = "a session's watches end with its input";
        while self.watch_bytes < BURST_BYTES
            && let Some((session, id)) = self.watches.next_turn()
        {
            // The session is still writing a long list. Skip it, and give it no new turn. It gets
            // one when it reports `Event::ListWritten`.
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
                // The holders are again those that the client has seen, or they never changed.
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
