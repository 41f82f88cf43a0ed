//! Lists the current holders in the response to an acquire that found its key held.
//!
//! A *lookup* collects that list in two steps. First it sends a watch to the leader, with the
//! caller's auth token, so that the leader decides whether the caller may read the key. The watch
//! returns only the holders' fencing tokens and labels. Then the lookup reads the other details
//! from this node's own lock table. A follower's table may lag, so those details can be missing.
//!
//! Many callers may try a key that has a thousand holders. Their lookups could fill the driver's
//! queue of queries, which renewals and health checks need too. These rules keep the cost low:
//!
//! - Requests that are refused at the same time share one lookup.
//! - Only one lookup reads the lock table at a time.
//! - A response lists at most [`NAMED_MAX`] holders.
//! - The list is optional. The refusal is sent without it after [`LOOKUP_TIMEOUT`], or if
//!   [`LOOKUPS_MAX`] other lookups are in progress.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use engine::lock_table::Lock;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use wire::{Holders, Key, Limit, Reply, Request, Token, Version, Wait, Watch};

use super::gateway::{Gateway, OWNER};
use super::problem::{Code, Holder, Named, Problem};
use super::relay::Caller;
use crate::driver::Queries;
use crate::escape;

/// The maximum number of holders in a response. It keeps the response smaller than the connection's
/// buffers.
const NAMED_MAX: usize = 4;

/// The maximum number of different lookups in progress.
const LOOKUPS_MAX: usize = 256;

/// How long a refusal waits for the list of holders.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The lookups in progress on this node.
pub(super) struct Lookups {
    /// Weak references, so that a lookup ends when no request is waiting for it.
    in_progress: Mutex<Vec<Weak<Lookup>>>,
    /// Locked while the lock table is read.
    queries: tokio::sync::Mutex<Queries>,
}

struct Lookup {
    /// The caller's auth token, the key, and the acquire's limit on holders. Requests share a
    /// lookup only if all three are equal, so no caller sees a list that it may not read.
    question: (Vec<u8>, Key, Limit),
    /// The refusal, with its list of holders. `None` if the caller may not read the key, or the
    /// leader did not answer.
    answer: OnceCell<Option<Problem>>,
}

impl Lookups {
    pub(super) fn new(queries: Queries) -> Self {
        Self {
            in_progress: Mutex::default(),
            queries: queries.into(),
        }
    }

    /// Returns the refusal of an acquire with its holders listed, or `None` if the lookup fails.
    pub(super) async fn refusal(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        key: Key,
        limit: Limit,
    ) -> Option<Problem> {
        let lookup = self.join((caller.token.clone(), key.clone(), limit))?;
        let answer = lookup.answer.get_or_init(|| async {
            // A watch that knows no version and does not wait returns the current holders at once.
            let watch = Request::Watch(Watch {
                wait: Wait(0),
                owner: OWNER,
                after: Version::NONE,
                key,
            });
            let Ok(Reply::Holders { holders, key, .. }) = gateway.call(caller, watch).await else {
                return None;
            };
            let locks = self.locks(&key, holders.len()).await;
            Some(explain(&holders, &locks, limit))
        });
        timeout(LOOKUP_TIMEOUT, answer).await.ok()?.clone()
    }

    /// Returns the lookup in progress for the same question, or starts one if there is room.
    fn join(&self, question: (Vec<u8>, Key, Limit)) -> Option<Arc<Lookup>> {
        let all = self.in_progress.lock();
        let mut all = all.unwrap_or_else(PoisonError::into_inner);
        // Forget finished lookups, so that a later request does not get their stale answer.
        all.retain(|lookup| lookup.upgrade().is_some_and(|l| !l.answer.initialized()));
        let mut lookups = all.iter().filter_map(Weak::upgrade);
        if let Some(same) = lookups.find(|lookup| lookup.question == question) {
            return Some(same);
        }
        (all.len() < LOOKUPS_MAX).then(|| {
            let answer = OnceCell::new();
            let lookup = Arc::new(Lookup { question, answer });
            all.push(Arc::downgrade(&lookup));
            lookup
        })
    }

    /// Returns the first `count` grants of `key` in this node's lock table, in order of token.
    async fn locks(&self, key: &Key, count: usize) -> Vec<Lock> {
        let queries = self.queries.lock().await;
        // With `true`, the listing does not skip the records of runs.
        let listing = queries.locks(key.as_str().to_owned(), count, true).await;
        let listed = listing.into_iter().flat_map(|listing| listing.locks);
        let locks = listed.map(|listed| listed.lock);
        // The listing is by prefix, so it can include longer keys.
        locks.filter(|lock| lock.key == *key).collect()
    }
}

/// Builds the refusal of an acquire whose limit on holders was `limit`. `holders` is the leader's
/// list, and `locks` has this node's details, which may be missing for some holders.
fn explain(holders: &Holders, locks: &[Lock], limit: Limit) -> Problem {
    let lock_of = |token: Token| {
        let at = locks.binary_search_by_key(&token, |lock| lock.grant.token);
        at.ok().map(|at| &locks[at])
    };
    let describe = |(token, label): (Token, &str)| {
        // For some grants the table has only a placeholder instead of the client's details. Report
        // neither an identity nor a limit for those.
        let lock = lock_of(token).filter(|lock| lock.applicant.is_recorded());
        let sticky = lock.and_then(Lock::sticky);
        Holder {
            token: token.get().to_string(),
            label: label.to_owned(),
            identity: lock.map(|lock| lock.applicant.identity().to_owned()),
            holder: sticky.map(|sticky| sticky.holder.as_str().to_owned()),
            limit: lock.map(|lock| lock.applicant.limit.get()),
        }
    };
    let named = Named {
        holders: holders.iter().take(NAMED_MAX).map(describe).collect(),
        holder_count: holders.len(),
    };
    // Find the lowest limit among all holders in this node's table, including those that the
    // response does not list. A placeholder counts here, as an exclusive holder.
    let known = holders.iter().filter_map(|(token, _)| lock_of(token));
    let lowest = known.map(|lock| lock.applicant.limit.get()).min();
    let mut detail = match (named.holders.first(), holders.len()) {
        (None, _) => "the key was held until the wait expired, and is free now".to_owned(),
        (Some(only), 1) => format!("the key is held by {}", name(only)),
        (Some(first), count) => {
            format!("the key is held by {} and {} more", name(first), count - 1)
        }
    };
    if let Some(reason) = reason(holders.len(), limit.get(), lowest) {
        detail = format!("{detail}. {reason}");
    }
    let mut problem = Code::Held.because(detail);
    problem.named = Some(Box::new(named));
    problem
}

/// Describes a holder for people: by its holder name or else its label, and by its token.
fn name(holder: &Holder) -> String {
    let Holder { token, label, .. } = holder;
    let label = Some(label).filter(|label| !label.is_empty());
    match holder.holder.as_ref().or(label) {
        Some(name) => format!("{} (token {token})", escape::inline(name)),
        None => format!("token {token}"),
    }
}

/// Explains a refusal that would surprise the caller, or returns `None` if it is obvious.
///
/// `count` is the number of holders, `limit` is the acquire's limit on holders, and `lowest` is the
/// lowest limit among the holders, if known. For example, an acquire with limit 5 is refused
/// although the key has only 2 holders, because one of them acquired with limit 2.
fn reason(count: usize, limit: u16, lowest: Option<u16>) -> Option<String> {
    let has_room = |limit: u16| count < usize::from(limit);
    // An exclusive acquire that meets shared holders, or the reverse, is an ordinary read-write
    // lock. Its limits differ on purpose, so it needs no explanation.
    let (writer, reader) = (Limit::EXCLUSIVE.get(), Limit::SHARED.get());
    match lowest {
        _ if count == 0 => None,
        Some(lowest) if [(writer, reader), (reader, writer)].contains(&(limit, lowest)) => None,
        // One of the two limits has room for another holder, and the other has none. So the callers
        // disagree about whether the key is full.
        Some(lowest) if has_room(limit) != has_room(lowest) => Some(format!(
            "The callers disagree about the number of permits: this request has `limit` {limit} \
             and a holder has {lowest}, and the lowest applies"
        )),
        // No known disagreement explains the refusal. It is obvious if the key is full, and
        // surprising if the caller's own limit has room.
        _ => has_room(limit).then(|| {
            "That is fewer holders than `limit`: one has just left, or an earlier request with a \
             lower `limit` comes first"
                .to_owned()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_that_caused_the_refusal_is_a_disagreement() {
        let (disagree, fewer) = (Some("disagree"), Some("fewer holders"));
        for (count, limit, lowest, expected) in [
            (1, 1, Some(1), None),
            (3, 3, Some(3), None),
            (3, 2, Some(3), None),
            (1, 1024, Some(1), None),
            (9, 1, Some(1024), None),
            (0, 3, None, None),
            (3, 3, None, None),
            (2, 5, Some(2), disagree),
            (1, 5, Some(1), disagree),
            (2, 2, Some(5), disagree),
            (1, 1, Some(5), disagree),
            (2, 3, Some(3), fewer),
            (2, 5, Some(3), fewer),
            (9, 1024, Some(1024), fewer),
            (2, 5, None, fewer),
        ] {
            let reason = reason(count, limit, lowest);
            let is_expected = match (&reason, expected) {
                (Some(reason), Some(expected)) => reason.contains(expected),
                (reason, expected) => reason.is_none() && expected.is_none(),
            };
            assert!(is_expected, "{count} {limit} {lowest:?}: {reason:?}");
        }
    }

    #[test]
    fn the_longest_list_gives_a_short_response() {
        let label = "\u{1b}".repeat(128);
        let holders = (1..=1024).map(|token| (Token::new(token), label.as_str()));
        let problem = explain(&Holders::new(Version(1), holders), &[], Limit::EXCLUSIVE);
        assert!(problem.detail.ends_with("\\u{1b} (token 1) and 1023 more"));
        assert!(problem.to_json().len() < 5000);
    }
}
