//! Lets the watches of one follower share their requests to the leader.
//!
//! Handles: *one change under a thousand relayed long polls.* The tunnel would carry the same list
//! of holders a thousand times, and both nodes would encode and encrypt each copy. So equal watches
//! take turns: one asks the leader, and the others use its reply. Equal means the same token too,
//! so that the leader still decides who may read a key.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;
use wire::{Key, Reply, Request, Version, Wait, Watch};

use super::messages::Caller;

/// The token, the key and the version that a watch has seen.
type Question = (Vec<u8>, Key, u64);

/// The watches in progress on one link. Bounded by the connections.
#[derive(Default)]
pub(super) struct SharedPolls(Mutex<BTreeMap<Question, Arc<Group>>>);

/// Equal watches. Their requests to the leader are numbered from 1.
#[derive(Default)]
struct Group {
    last_sent: AtomicU64,
    last_answered: AtomicU64,
    /// The reply to `last_answered`. Locked while a request is in flight, so a watch that is
    /// dropped passes its turn to the next.
    reply: tokio::sync::Mutex<Option<Reply>>,
}

/// A watch's part in a group. The last one removes the group.
struct Member<'a> {
    polls: &'a SharedPolls,
    question: Question,
    group: Arc<Group>,
}

impl SharedPolls {
    /// Returns the reply to `watch`; `None` if the link has failed. `call` asks the leader.
    pub(super) async fn watch<F: Future<Output = Option<Reply>>>(
        &self,
        call: impl Fn(Request) -> F,
        caller: &Caller,
        watch: &Watch,
    ) -> Option<Reply> {
        // The shared request outlasts each member's wait, so members keep their own time.
        let changed = async {
            loop {
                match self.ask(&call, caller, watch, Wait(u8::MAX)).await {
                    Some(Reply::Holders { holders, .. }) if holders.version() == watch.after => {}
                    reply => return reply,
                }
            }
        };
        if watch.wait.0 > 0
            && watch.after != Version::NONE
            && let Ok(reply) = timeout(Duration::from_nanos(watch.wait.nanos()), changed).await
        {
            return reply;
        }
        let after = Version::NONE;
        let listing = Watch {
            after,
            ..watch.clone()
        };
        self.ask(&call, caller, &listing, Wait(0)).await
    }

    async fn ask<F: Future<Output = Option<Reply>>>(
        &self,
        call: impl Fn(Request) -> F,
        caller: &Caller,
        watch: &Watch,
        wait: Wait,
    ) -> Option<Reply> {
        let member = self.join((caller.token.clone(), watch.key.clone(), watch.after.0));
        let group = &member.group;
        // A long poll takes the next reply. A listing needs a request that is sent after it began,
        // or a caller could miss its own acquire.
        let too_old = match wait {
            Wait(0) => group.last_sent.load(Ordering::Relaxed),
            _ => group.last_answered.load(Ordering::Relaxed),
        };
        let mut reply = group.reply.lock().await;
        if reply.is_none() || group.last_answered.load(Ordering::Relaxed) <= too_old {
            *reply = None;
            let number = group.last_sent.fetch_add(1, Ordering::Relaxed) + 1;
            let request = Request::Watch(Watch {
                wait,
                ..watch.clone()
            });
            *reply = call(request).await;
            group.last_answered.store(number, Ordering::Relaxed);
        }
        reply.clone()
    }

    fn join(&self, question: Question) -> Member<'_> {
        let group = Arc::clone(self.groups().entry(question.clone()).or_default());
        Member {
            polls: self,
            question,
            group,
        }
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<Question, Arc<Group>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        let mut groups = self.polls.groups();
        // The map has one reference, and this member has the other.
        if Arc::strong_count(&self.group) == 2 {
            groups.remove(&self.question);
        }
    }
}
