//! A test oracle that checks the lock table's promises, using only its commands and outcomes:
//!
//! - A key has no more holders than each of them accepts.
//! - Tokens have no gaps.
//! - No lease ends early.
//! - A release takes effect once, and a renewal revives nothing.
//! - Only a higher attempt replaces a grant.
//!
//! The *witness* keeps its own model of who holds what. It takes the batches in log order, checks
//! each outcome against the model, and then updates the model. It panics if a promise is broken.
//!
//! Each batch comes with the *real* time at which its stamp was read, which only a test can know.
//! The witness counts leases in real time, so it also catches a stamp that runs ahead.

mod slots;
mod sticky;

use std::collections::BTreeMap;

use wire::{Claim, HolderName, Key, Lease, RunStep, Token};

use crate::lock_table::{
    Applicant, Applied, Attempt, Batch, Change, Command, Outcome, RunDetails, STAMP_MAX, Slot,
};

/// A grant in the witness's model.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HeldKey {
    token: Token,
    /// The number of holders that it accepts.
    limit: usize,
    slot: Option<Slot>,
    /// The claim, and the attempt under it.
    claim: Option<(Claim, u32)>,
    /// The name of a sticky grant.
    holder: Option<HolderName>,
    identity: String,
    /// The earliest real time at which the lease may expire. It is a `u128`, so that adding a lease
    /// cannot overflow.
    end_min: u128,
}

/// The grants that should exist after the batches observed so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Witness {
    active_keys_max: usize,
    /// The highest token that has been granted.
    newest: Token,
    held: BTreeMap<Key, Vec<HeldKey>>,
    /// The number of batches so far, which serves as a position in the log.
    batches: u64,
    /// For each key, the number of the last batch that ended one of its grants.
    freed: BTreeMap<Key, u64>,
    /// The `end_min` of each grant that has ended.
    ended: BTreeMap<Token, u128>,
    /// The claim and the step that last wrote each record.
    writers: BTreeMap<Token, (Claim, RunStep)>,
    /// For each record, by its token: the number of attempts that have begun, and the number that
    /// it allows.
    attempts: BTreeMap<Token, (u16, u16)>,
    /// True once an outcome has had a slot. That shows that the table has switched to format
    /// version 4, so every later grant must have one too.
    has_switched: bool,
}

impl Witness {
    /// Returns a witness for an empty table with this cap on grants.
    pub(crate) fn new(active_keys_max: u32) -> Self {
        Self {
            active_keys_max: active_keys_max as usize,
            ..Self::default()
        }
    }

    /// Returns the present position in the log: the number of batches so far. Pass it to
    /// [`was_held_since`](Self::was_held_since) later.
    pub(crate) fn place(&self) -> u64 {
        self.batches
    }

    /// Returns true if `key` was held at any moment since the log position `place`, which comes
    /// from [`place`](Self::place). Either the key is held now, or one of its grants has ended in a
    /// later batch.
    ///
    /// A test uses this to check that an acquire without a wait never times out on a key that was
    /// free all the time.
    pub(crate) fn was_held_since(&self, place: u64, key: &Key) -> bool {
        self.held.contains_key(key) || self.freed.get(key).is_some_and(|freed| *freed > place)
    }

    /// Checks the next batch and its outcomes. Its stamp was read at the real time `taken_at`, in
    /// nanoseconds.
    pub(crate) fn observe(&mut self, taken_at: u64, batch: &Batch, applied: &Applied) {
        self.batches += 1;
        // First check the leases that the batch has expired. Despite its name, `has_slot` is an
        // assertion: it checks the reported slot against the model.
        for lock in &applied.ended {
            self.has_slot(&lock.key, lock.grant.token, lock.slot);
            let held = self.free(&lock.key, |held| held.token == lock.grant.token);
            let held = held.expect("only held locks end");
            let is_over = u128::from(taken_at) >= held.end_min;
            assert!(is_over, "{lock:?} ended early, at {taken_at}: {held:?}");
        }
        assert_eq!(applied.outcomes.len(), batch.commands.len());
        for (command, outcome) in batch.commands.iter().zip(&applied.outcomes) {
            match (command, outcome) {
                (Command::Acquire { key, lease }, Outcome::Acquired(attempt)) => {
                    self.attempted(taken_at, key, *lease, None, attempt);
                }
                (
                    Command::AcquireAs {
                        key,
                        lease,
                        applicant,
                        ..
                    },
                    Outcome::AcquiredAs(attempt, _, slot),
                ) => {
                    self.attempted(taken_at, key, *lease, Some(applicant), attempt);
                    if let Attempt::Granted(grant) = attempt {
                        self.has_slot(key, grant.token, *slot);
                    }
                }
                (
                    Command::Release {
                        key,
                        token,
                        next: lease,
                    },
                    Outcome::Released { next } | Outcome::NotCurrent { next },
                ) => {
                    // The table must report a release exactly if the model has the grant.
                    let believed = self.free(key, |held| held.token == *token);
                    assert_eq!(outcome.is_released(), believed.is_some(), "{command:?}");
                    assert_eq!(next.is_some(), lease.is_some());
                    if let (Some(attempt), Some(lease)) = (next, lease) {
                        self.attempted(taken_at, key, *lease, None, attempt);
                    }
                }
                (
                    Command::Renew {
                        key, token, claim, ..
                    },
                    Outcome::Renewed(deadline),
                ) => {
                    let mut grants = self.held.get_mut(key).into_iter().flatten();
                    let held = grants.find(|held| held.token == *token && held.is_of(*claim));
                    let Some(deadline) = deadline else {
                        // A renewal may be refused only if the grant is gone, or if the batch's
                        // stamp is beyond the maximum, so that no lease can be counted from it.
                        let is_right = held.is_none() || batch.stamp > STAMP_MAX;
                        assert!(is_right, "{command:?} is refused");
                        continue;
                    };
                    let held = held.unwrap_or_else(|| panic!("{command:?} revives a grant"));
                    // The renewal promises the time that is left until its deadline. Count that
                    // from the real time of the stamp.
                    let promised = u128::from(taken_at) + u128::from(deadline.0 - applied.now.0);
                    held.end_min = held.end_min.max(promised);
                }
                (Command::Force { key, token }, _) => {
                    let believed = self.free(key, |held| held.token == *token);
                    assert_eq!(outcome.is_released(), believed.is_some(), "{command:?}");
                }
                (Command::Withdraw { key, token, claim }, Outcome::Withdrawn(ended)) => {
                    let is_named = |held: &HeldKey| {
                        held.is_of(*claim) && token.is_none_or(|token| token == held.token)
                    };
                    let believed = self.free(key, is_named).map(|held| held.token);
                    assert_eq!(*ended, believed, "{command:?}");
                }
                (Command::Unstick { key, token, holder }, Outcome::Withdrawn(ended)) => {
                    let is_named = |held: &HeldKey| {
                        held.is_named(&holder.0, &holder.1)
                            && token.is_none_or(|token| token == held.token)
                    };
                    let believed = self.free(key, is_named).map(|held| held.token);
                    assert_eq!(*ended, believed, "{command:?}");
                }
                // A batch whose stamp is beyond the maximum refuses every `Stick` and every step of
                // a run, whatever the model holds. So there is nothing to check.
                (
                    Command::Stick(_)
                    | Command::Run(_)
                    | Command::RunWith(..)
                    | Command::RunWithExtras(..),
                    Outcome::Changed(Err(_)),
                ) if batch.stamp > STAMP_MAX => {}
                (Command::Stick(stick), Outcome::Changed(outcome)) => {
                    self.stuck((taken_at, applied.now), stick, outcome)
                }
                (Command::Run(run), Outcome::Changed(outcome)) => {
                    self.ran((taken_at, applied.now), run, RunDetails::LEVEL_3, outcome)
                }
                // A peek only asks whether a run has a record. It must neither begin the run nor
                // release the job's key. A refusal changes nothing, so it passes.
                (Command::RunWithExtras(_, _, extras), Outcome::Changed(outcome))
                    if extras.is_peek =>
                {
                    let is_unchanged =
                        |change: &Change| change.reserving.is_none() && change.released.is_none();
                    assert!(outcome.as_deref().map_or(true, is_unchanged), "{outcome:?}");
                }
                (
                    Command::RunWith(run, details) | Command::RunWithExtras(run, details, _),
                    Outcome::Changed(outcome),
                ) => self.ran((taken_at, applied.now), run, **details, outcome),
                // The witness does not model the entries of jobs.
                (Command::Retire { .. }, Outcome::Retired(_)) => {}
                (command, outcome) => panic!("{outcome:?} is no answer to {command:?}"),
            }
        }
    }

    /// Returns the earliest real time at which the grant `token` may expire, even if it has ended.
    pub(crate) fn end_min(&self, token: Token) -> u128 {
        let held = self
            .held
            .values()
            .flatten()
            .find(|held| held.token == token);
        held.map_or_else(|| self.ended[&token], |held| held.end_min)
    }

    /// Notes a promise to a client that the grant `token` will not expire before the real time
    /// `end`.
    ///
    /// The witness sees only the log, which does not show the replies that the coordinator builds
    /// itself. One of those is the reply to a client that looks up a holder name's token. The test
    /// reports them here.
    pub(crate) fn promised(&mut self, token: Token, end: u128) {
        let mut grants = self.held.values_mut().flatten();
        if let Some(held) = grants.find(|held| held.token == token) {
            held.end_min = held.end_min.max(end);
        }
    }

    /// Removes the grant of `key` that matches `is_named` from the model, and notes that it ended.
    fn free(&mut self, key: &Key, is_named: impl Fn(&HeldKey) -> bool) -> Option<HeldKey> {
        let grants = self.held.get_mut(key)?;
        let held = grants.remove(grants.iter().position(is_named)?);
        if grants.is_empty() {
            self.held.remove(key);
        }
        self.freed.insert(key.clone(), self.batches);
        self.ended.insert(held.token, held.end_min);
        Some(held)
    }

    /// Checks the outcome of an acquire, and adds its grant to the model. `applicant` is `None` for
    /// the command of format version 1, which is exclusive and has no claim.
    fn attempted(
        &mut self,
        taken_at: u64,
        key: &Key,
        lease: Lease,
        applicant: Option<&Applicant>,
        attempt: &Attempt,
    ) {
        let limit = applicant.map_or(1, |applicant| applicant.limit.get().into());
        let claim = applicant.and_then(|applicant| Some((applicant.claim?, applicant.attempt)));
        let is_own = |held: &HeldKey| claim.is_some_and(|(claim, _)| held.is_of(claim));
        let grants = self.held.get(key).cloned().unwrap_or_default();
        let (own, others): (Vec<HeldKey>, Vec<HeldKey>) = grants.into_iter().partition(is_own);
        // The acquire is stale if its claim already holds the key under the same or a higher
        // attempt. The pairs have the same claim, so this compares their attempt numbers.
        let is_stale = own.iter().any(|held| held.claim >= claim);
        let has_room = others
            .iter()
            .map(|held| held.limit)
            .chain([limit])
            .all(|limit| others.len() < limit);
        match attempt {
            Attempt::Granted(grant) => {
                assert_eq!(
                    grant.token.get(),
                    self.newest.get() + 1,
                    "tokens have no gaps"
                );
                self.newest = grant.token;
                assert!(has_room, "{key} is held twice: {others:?}");
                assert!(!is_stale, "a stale attempt replaced {own:?}");
                // A retry replaces its claim's grant. It must keep that grant's slot, unless the
                // slot is not below the new limit.
                let kept = self.free(key, is_own).and_then(|held| held.slot);
                let held = HeldKey {
                    token: grant.token,
                    limit,
                    slot: kept.filter(|slot| usize::from(*slot) < limit),
                    claim,
                    holder: None,
                    identity: applicant.map_or("", Applicant::identity).to_owned(),
                    end_min: u128::from(taken_at) + u128::from(lease.nanos()),
                };
                self.held.entry(key.clone()).or_default().push(held);
            }
            Attempt::Repeated => assert!(is_stale),
            // Only a retry can exceed the maximum hold, so its claim must have a grant.
            Attempt::HeldTooLong => assert!(!own.is_empty()),
            Attempt::Held(_) => assert!(!has_room),
            // The witness does not check that these causes are true. But the table tests for them
            // only after it has found room on the key, so there must be room.
            Attempt::KeysFull | Attempt::Quarantined | Attempt::TokensExhausted => {
                assert!(has_room)
            }
        }
        assert!(self.held.values().map(Vec::len).sum::<usize>() <= self.active_keys_max);
    }
}

impl HeldKey {
    fn is_of(&self, claim: Claim) -> bool {
        self.claim.is_some_and(|(own, _)| own == claim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock_table::{Grant, Lock, Stamp};

    const SECOND: u64 = 1_000_000_000;

    fn key() -> Key {
        "job".parse().expect("a key")
    }

    fn grant(token: u64) -> Grant {
        let (token, deadline) = (Token::new(token), Stamp(SECOND));
        Grant { token, deadline }
    }

    /// Passes a history of one key to a new witness. Every lease is one second. Each entry is one
    /// batch, with four fields:
    ///
    /// 1. the real time, which is also the stamp;
    /// 2. the token of a grant that expires in this batch, if any;
    /// 3. the batch's only command;
    /// 4. the outcome that the table supposedly gave.
    fn play(history: &[(u64, Option<u64>, Command, Outcome)]) {
        let mut witness = Witness::new(2);
        for (taken_at, ended, command, outcome) in history {
            let lock = |token: u64| Lock {
                key: key(),
                grant: grant(token),
                since: Stamp(0),
                applicant: Applicant::unrecorded(),
                tenure: None,
                slot: None,
            };
            let batch = Batch {
                origin: 1,
                sequence: 1,
                stamp: Stamp(*taken_at),
                commands: vec![command.clone()],
            };
            let applied = Applied {
                origin: 1,
                sequence: 1,
                now: batch.stamp,
                ended: ended.map(lock).into_iter().collect(),
                outcomes: vec![outcome.clone()],
            };
            witness.observe(*taken_at, &batch, &applied);
        }
    }

    fn acquire() -> Command {
        let lease = Lease::from_seconds(1).expect("a lease");
        Command::Acquire { key: key(), lease }
    }

    fn release(token: u64) -> Command {
        Command::Release {
            key: key(),
            token: Token::new(token),
            next: None,
        }
    }

    fn granted(token: u64) -> Outcome {
        Outcome::Acquired(Attempt::Granted(grant(token)))
    }

    const RELEASED: Outcome = Outcome::Released { next: None };

    #[test]
    fn a_good_history_passes() {
        play(&[
            (0, None, acquire(), granted(1)),
            (1, None, release(1), RELEASED),
            (2, None, acquire(), granted(2)),
            (2 + SECOND, Some(2), acquire(), granted(3)),
        ]);
    }

    #[test]
    #[should_panic(expected = "is held twice")]
    fn a_second_holder_is_seen() {
        play(&[
            (0, None, acquire(), granted(1)),
            (1, None, acquire(), granted(2)),
        ]);
    }

    /// Plays two grants of one key, each with a limit of 2, that get these slots.
    fn play_slots(slots: [Slot; 2]) {
        let permit = |(token, slot)| {
            let applicant = crate::testscripts::applicant(token, 1, 2, "");
            let command = Command::AcquireAs {
                key: key(),
                lease: Lease::from_seconds(1).expect("a lease"),
                applicant: applicant.clone(),
                hold_seconds_max: None,
            };
            let granted = Attempt::Granted(grant(token));
            let outcome = Outcome::AcquiredAs(granted, applicant, Some(slot));
            (0, None, command, outcome)
        };
        play(&Vec::from_iter((1..).zip(slots).map(permit)));
    }

    #[test]
    #[should_panic(expected = "share a slot")]
    fn a_shared_slot_is_seen() {
        play_slots([0, 0]);
    }

    #[test]
    #[should_panic(expected = "slot 2 is too high")]
    fn a_slot_at_the_limit_is_seen() {
        play_slots([0, 2]);
    }

    #[test]
    #[should_panic(expected = "ended early")]
    fn a_lease_that_ends_early_is_seen() {
        let early = (SECOND - 1, Some(1), acquire(), granted(2));
        play(&[(0, None, acquire(), granted(1)), early]);
    }

    #[test]
    #[should_panic(expected = "tokens have no gaps")]
    fn a_token_that_is_left_out_is_seen() {
        play(&[(0, None, acquire(), granted(2))]);
    }

    #[test]
    #[should_panic(expected = "Release")]
    fn a_release_that_counts_twice_is_seen() {
        play(&[
            (0, None, acquire(), granted(1)),
            (1, None, release(1), RELEASED),
            (2, None, release(1), RELEASED),
        ]);
    }
}
