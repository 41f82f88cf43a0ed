//! The promises of the lock table, checked from nothing but its answers: one holder at a time,
//! tokens without a gap, no lease that ends early, a release that counts once.
//!
//! It takes the batches of the log in order, each with the moment at which its stamp was read. A
//! lease counts from that moment in *real* time, so it also sees a stamp that runs ahead.

use std::collections::BTreeMap;

use wire::{Key, Lease, Token};

use crate::lock_table::{Applied, Attempt, Batch, Command, Outcome};

/// A key that a client believes to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeldKey {
    token: Token,
    /// The earliest moment at which the lease may end. Wider than a moment, as leases may be added
    /// to the last one.
    end_min: u128,
}

/// The log as a sequential history.
#[derive(Clone, Debug)]
pub(crate) struct Witness {
    active_keys_max: usize,
    newest: Token,
    held: BTreeMap<Key, HeldKey>,
    /// The number of batches so far, which names a place in the log.
    batches: u64,
    /// The batch that freed a key last.
    freed: BTreeMap<Key, u64>,
}

impl Witness {
    /// Nothing was granted yet, and at most `active_keys_max` keys may be held.
    pub(crate) fn new(active_keys_max: u32) -> Self {
        Self {
            active_keys_max: active_keys_max as usize,
            newest: Token::new(0),
            held: BTreeMap::new(),
            batches: 0,
            freed: BTreeMap::new(),
        }
    }

    /// Returns the place in the log behind the newest batch.
    pub(crate) fn place(&self) -> u64 {
        self.batches
    }

    /// Returns true if `key` was held at any moment from `place` on.
    pub(crate) fn was_held_since(&self, place: u64, key: &Key) -> bool {
        self.held.contains_key(key) || self.freed.get(key).is_some_and(|freed| *freed > place)
    }

    /// Takes the next batch, whose stamp was read at `taken_at` nanoseconds, and its outcomes.
    pub(crate) fn observe(&mut self, taken_at: u64, batch: &Batch, applied: &Applied) {
        self.batches += 1;
        for lock in &applied.ended {
            let held = self.free(&lock.key).expect("only held locks end");
            assert_eq!(held.token, lock.grant.token);
            let is_over = u128::from(taken_at) >= held.end_min;
            assert!(is_over, "{lock:?} ended early, at {taken_at}: {held:?}");
        }
        assert_eq!(applied.outcomes.len(), batch.commands.len());
        for (command, outcome) in batch.commands.iter().zip(&applied.outcomes) {
            match (command, outcome) {
                (Command::Acquire { key, lease }, Outcome::Acquired(attempt)) => {
                    self.attempted(taken_at, key, *lease, attempt);
                }
                (
                    Command::Release {
                        key,
                        token,
                        next: lease,
                    },
                    Outcome::Released { next } | Outcome::NotCurrent { next },
                ) => {
                    let believed = self.held.get(key).map(|held| held.token);
                    assert_eq!(
                        outcome.is_released(),
                        believed == Some(*token),
                        "{command:?}"
                    );
                    if outcome.is_released() {
                        self.free(key);
                    }
                    assert_eq!(next.is_some(), lease.is_some());
                    if let (Some(attempt), Some(lease)) = (next, lease) {
                        self.attempted(taken_at, key, *lease, attempt);
                    }
                }
                (command, outcome) => panic!("{outcome:?} is no answer to {command:?}"),
            }
        }
    }

    fn free(&mut self, key: &Key) -> Option<HeldKey> {
        self.freed.insert(key.clone(), self.batches);
        self.held.remove(key)
    }

    fn attempted(&mut self, taken_at: u64, key: &Key, lease: Lease, attempt: &Attempt) {
        let held = self.held.get(key).map(|held| held.token);
        match attempt {
            Attempt::Granted(grant) => {
                assert_eq!(
                    grant.token.get(),
                    self.newest.get() + 1,
                    "tokens have no gaps"
                );
                self.newest = grant.token;
                assert_eq!(held, None, "{key} is held twice");
                let held = HeldKey {
                    token: grant.token,
                    end_min: u128::from(taken_at) + u128::from(lease.nanos()),
                };
                self.held.insert(key.clone(), held);
            }
            Attempt::Held(grant) => assert_eq!(held, Some(grant.token)),
            Attempt::KeysFull | Attempt::Quarantined | Attempt::TokensExhausted => {
                assert_eq!(held, None)
            }
        }
        assert!(self.held.len() <= self.active_keys_max);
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

    /// Plays acquires and releases of one key, with a lease of one second, to a witness. Each comes
    /// with its moment, the token under which the key ended before, and the outcome.
    fn play(history: &[(u64, Option<u64>, Command, Outcome)]) {
        let mut witness = Witness::new(1);
        for (taken_at, ended, command, outcome) in history {
            let lock = |token: u64| Lock {
                key: key(),
                grant: grant(token),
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
                outcomes: vec![*outcome],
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
