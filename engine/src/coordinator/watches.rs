//! Watches: requests that are answered when the holders of a key have changed.
//!
//! A watch is a long poll with exactly one answer. So a client that reads slowly gets fewer
//! answers, not a growing queue, and the end of an epoch refuses a watch like any other request.
//! The version that it names is a hash of the state, which every leader computes alike: a change
//! during a failover is seen by the next leader.
//!
//! Answers come from the mirror without a confirmation, so a deposed leader may give an old one.
//! That is why a watch is advisory.

use std::sync::Arc;

use wire::level3::{Cause, Holders, Reply, Version, Watch};

use super::event::SessionId;
use super::keys::KeyState;
use super::serving::Serving;
use super::sessions::WatchId;
use super::step::Step;
use super::watch_table::WaitingWatch;
use crate::identity::Right;
use crate::lock_table::{chain, text_hash};

/// The maximum number of unanswered watches of one session.
pub(super) const WATCHES_PER_SESSION_MAX: usize = 1_024;

/// The maximum number of unanswered watches of all sessions.
pub(super) const WATCHES_MAX: usize = 16_384;

impl Serving {
    /// Takes in a watch of a session that may ask.
    pub(super) fn watch(&mut self, id: SessionId, arrived: u64, watch: Watch, step: &mut Step) {
        let Watch {
            wait,
            owner,
            after,
            key,
        } = watch;
        let session = step.sessions.get_mut(id).expect("the session may ask");
        // Not logged as a denial: clients watch on their own, and do without if they may not.
        if session
            .requester
            .identity
            .check(Right::Read, key.as_str())
            .is_err()
        {
            let cause = Cause::Forbidden;
            return step.reply(id, Reply::Refused { owner, cause, key });
        }
        let state = self.keys.get(&key);
        let deadline = arrived.saturating_add(wait.nanos());
        if version(state) != after || deadline <= step.now {
            let holders = holders(state);
            return step.reply(
                id,
                Reply::Holders {
                    owner,
                    holders,
                    key,
                },
            );
        }
        if session.watches.len() >= WATCHES_PER_SESSION_MAX || self.watches.len() >= WATCHES_MAX {
            let cause = Cause::Limit;
            return step.reply(id, Reply::Refused { owner, cause, key });
        }
        session.watches.insert(self.watches.insert(WaitingWatch {
            session: id,
            owner,
            key,
            after,
            deadline,
        }));
    }

    /// Answers the watches of the keys that a batch has changed. They share one copy of the state.
    pub(super) fn report_changes(&mut self, step: &mut Step) {
        while let Some(key) = self.watches.pop_changed() {
            let holders = holders(self.keys.get(&key));
            for id in self.watches.behind(&key, holders.version()) {
                self.answer_watch(id, Arc::clone(&holders), step);
            }
        }
    }

    /// Answers the watches whose wait has expired.
    pub(super) fn end_watches(&mut self, step: &mut Step) {
        while let Some((id, key)) = self.watches.expired(step.now) {
            let holders = holders(self.keys.get(key));
            self.answer_watch(id, holders, step);
        }
    }

    fn answer_watch(&mut self, id: WatchId, holders: Arc<Holders>, step: &mut Step) {
        let WaitingWatch {
            session,
            owner,
            key,
            ..
        } = self.watches.remove(id);
        let watching = step.sessions.get_mut(session);
        let watching = watching.expect("a session's watches end with its input");
        watching.watches.remove(&id);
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

/// Hashes tokens and labels. Tokens alone would not do: single mode reuses them after a restart.
fn version(state: Option<&KeyState>) -> Version {
    let grants = state.into_iter().flat_map(|state| state.grants.iter());
    let fields =
        grants.flat_map(|held| [held.grant.token.get(), text_hash(held.applicant.label())]);
    Version(fields.fold(1, chain).max(1))
}

fn holders(state: Option<&KeyState>) -> Arc<Holders> {
    let grants = state.into_iter().flat_map(|state| state.grants.iter());
    let holders = grants.map(|held| (held.grant.token, held.applicant.label()));
    Arc::new(Holders::new(version(state), holders))
}
