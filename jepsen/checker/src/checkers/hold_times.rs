//! Until when a key may have been held, as far as can be told from outside.
//!
//! A grant is over at the latest
//!
//! - when one of its releases was answered, whatever the answer, or when it was surely withdrawn or
//!   replaced;
//! - when it has been quiet for its whole lease, counted from its answer or its last renewal, and
//!   for the second that the end of a lease may come late. (A change of leader may make a lease
//!   longer, so one that is disturbed counts anew.)
//!
//! An acquire of unknown outcome may have been granted until its client went away, and then the
//! same holds. If its client vanished in quiet times, the server removes its waiter, or releases
//! its grant, which no client took.
//!
//! At level 2 the official client withdraws such an acquire in the background, for 5 s. If a leader
//! serves the caller's next acquire within that time, it has received the withdrawal too. That ends
//! the grant unless the request is still on its way to the same leader, so the rule applies only in
//! quiet times and after a failover.

use super::quiet::QuietPeriods;
use super::tenures::{LATE_NS_MAX, Tenures};
use crate::history::{Call, ClientKind, OpId, Operation, Outcome, Refusal, S, UnknownReason};

/// The time in which the official client surely still tries a withdrawal, in nanoseconds.
const WITHDRAWAL_NS: u64 = 4 * S;

/// How long the server may take to notice that a client vanished, and to give its grant back, in
/// nanoseconds.
const GIVEN_BACK_NS_MAX: u64 = S;

/// The latest moments until which the grants of a key may have held it.
pub(super) struct HoldTimes {
    known: LatestEnds,
    unknown: LatestEnds,
    /// For each exclusive grant, in order of its answer: the answer, and the greatest token so far.
    tokens: Vec<(u64, u64)>,
}

impl HoldTimes {
    pub(super) fn of(operations: &[&Operation], quiet: &QuietPeriods<'_>) -> Self {
        let tenures = Tenures::of(operations);
        let mut times = Self {
            known: LatestEnds::default(),
            unknown: LatestEnds::default(),
            tokens: Vec::new(),
        };
        for operation in operations {
            if let Some(grant) = operation.grant() {
                times.known.add(operation, tenures.gone_by(grant, quiet));
                if grant.terms.limit == 1 {
                    times.tokens.push((operation.ended, grant.token));
                }
            }
        }
        for (operation, end) in unknown_ends(operations, quiet) {
            times.unknown.add(operation, end);
        }
        times.tokens.sort_unstable();
        let mut greatest = 0;
        for (_, token) in &mut times.tokens {
            greatest = greatest.max(*token);
            *token = greatest;
        }
        times
    }

    /// Returns the greatest token of an exclusive grant that was answered before `operation` was
    /// called; 0 if there is none.
    pub(super) fn token_before(&self, operation: &Operation) -> u64 {
        let before = self
            .tokens
            .partition_point(|(ended, _)| *ended < operation.called);
        before.checked_sub(1).map_or(0, |last| self.tokens[last].1)
    }

    /// Returns until when grants that clients know of may have held the key, if they were asked for
    /// before `operation` ended. Its own does not count.
    pub(super) fn known_until(&self, operation: &Operation) -> u64 {
        self.known.until(operation)
    }

    /// Returns until when acquires of unknown outcome may have held the key.
    pub(super) fn unknown_until(&self, operation: &Operation) -> u64 {
        self.unknown.until(operation)
    }
}

/// Returns each acquire of unknown outcome, with the latest moment until which it may have held
/// the key.
pub(super) fn unknown_ends<'a>(
    operations: &[&'a Operation],
    quiet: &QuietPeriods<'_>,
) -> impl Iterator<Item = (&'a Operation, u64)> {
    operations
        .iter()
        .enumerate()
        .filter_map(|(index, operation)| {
            let end = unknown_end(operation, quiet)?;
            let withdrawn = withdrawn_by(operation, &operations[index + 1..], quiet);
            Some((
                *operation,
                withdrawn.map_or(end, |withdrawn| withdrawn.min(end)),
            ))
        })
}

/// Returns by when the official client had surely withdrawn an acquire. `later` are the calls of
/// its key that followed.
fn withdrawn_by(
    operation: &Operation,
    later: &[&Operation],
    quiet: &QuietPeriods<'_>,
) -> Option<u64> {
    let Call::Acquire {
        by: ClientKind::Official,
        terms,
        ..
    } = operation.call
    else {
        return None;
    };
    // A lost attempt is followed by another one, and not by a withdrawal.
    let is_over = matches!(
        operation.outcome,
        Outcome::Info(UnknownReason::Indeterminate | UnknownReason::Cancelled)
    );
    if terms.claim == 0 || !is_over {
        return None;
    }
    let latest = operation.ended.saturating_add(WITHDRAWAL_NS);
    let served = later
        .iter()
        .take_while(|op| op.called < latest)
        .find(|op| {
            op.client == operation.client
                && op.called > operation.ended
                && op.ended < latest
                && (op.grant().is_some() || op.outcome == Outcome::Fail(Refusal::TimedOut))
        })?;
    let (from, to) = (operation.called, served.ended);
    (quiet.contain(from, to) || quiet.have_failover(from, to))
        .then(|| quiet.first_after(to, LATE_NS_MAX))
}

fn unknown_end(operation: &Operation, quiet: &QuietPeriods<'_>) -> Option<u64> {
    let (Call::Acquire { lease_s, .. }, Outcome::Info(why)) = (&operation.call, operation.outcome)
    else {
        return None;
    };
    let given_back = operation.ended.saturating_add(GIVEN_BACK_NS_MAX);
    if why == UnknownReason::Vanished && quiet.contain(operation.called, given_back) {
        return Some(given_back);
    }
    let lease = u64::from(*lease_s) * S;
    Some(quiet.first_after(quiet.last_arrival(operation), lease + LATE_NS_MAX))
}

/// For each operation, in order of its call: the call, and the two latest ends of it and all before
/// it, with their calls' numbers.
#[derive(Default)]
struct LatestEnds(Vec<(u64, [(u64, OpId); 2])>);

impl LatestEnds {
    fn add(&mut self, operation: &Operation, end: u64) {
        let before = self.0.last().map(|(_, latest)| *latest);
        let [first, second] = before.unwrap_or([(0, OpId::MAX); 2]);
        let own = (end, operation.id);
        let latest = if end > first.0 {
            [own, first]
        } else {
            [first, second.max(own)]
        };
        self.0.push((operation.called, latest));
    }

    fn until(&self, operation: &Operation) -> u64 {
        let before = self
            .0
            .partition_point(|(called, _)| *called < operation.ended);
        let latest = before.checked_sub(1).map(|last| self.0[last].1);
        let mut others = latest.into_iter().flatten();
        let other = others.find(|(_, op)| *op != operation.id);
        other.map_or(0, |(end, _)| end)
    }
}
