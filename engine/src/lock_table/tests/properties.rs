//! Property tests: compares the table with a small model on random logs, and feeds random bytes to
//! the decoder.
//!
//! The model (`Model`) is a lock table written for clarity instead of speed: a list of locks that
//! is scanned. The `Witness` separately checks the invariants that clients rely on, using only the
//! outcomes. So a mistake that the table and the model share is found too.
//!
//! The first `Retire` in a log causes the switch to format version 4, so the switch can come at any
//! moment. The model has no jobs; the module `jobs` tests them.

mod sticky;

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use support::format_version::VERSION_MAX;
use wire::{Claim, Key, Lease, Token};

use crate::lock_table::{
    Applicant, Applied, Attempt, Batch, Command, Grant, Lock, LockTable, Outcome, Refusal,
    RunDetails, STAMP_MAX, Stamp, TokenFloor,
};
use crate::testscripts::{applicant, claim as claim_of};
use crate::witness::Witness;

const SECOND: u64 = 1_000_000_000;

/// A few keys, more than the cap allows, so that every refusal occurs. One is also the key of a
/// record.
const KEYS: [&str; 6] = ["a", "b", "a@1", "d", "e", "f"];
const ACTIVE_KEYS_MAX: u32 = 4;

/// A command whose token is chosen only when its position in the log is known.
#[derive(Clone, Debug)]
enum Intent {
    Sticky(sticky::StickyIntent),
    Acquire {
        key: usize,
        lease: u8,
    },
    Release {
        key: usize,
        token: TokenIntent,
        next: Option<u8>,
    },
    Claim {
        key: usize,
        lease: u8,
        claim: u64,
        attempt: u32,
        limit: u16,
        hold: Option<u32>,
    },
    Renew {
        key: usize,
        token: TokenIntent,
        claim: u64,
        lease: u8,
        hold: Option<u32>,
    },
    Withdraw {
        key: usize,
        token: Option<TokenIntent>,
        claim: u64,
    },
}

#[derive(Clone, Debug)]
enum TokenIntent {
    /// The one that the key is held under when the batch begins, or 0.
    Current,
    /// This many below the highest token: another client's, or an old one.
    Back(u64),
    /// Never granted.
    Wild(u64),
}

#[derive(Clone, Debug)]
enum StampIntent {
    /// This many nanoseconds after the previous stamp.
    Later(u64),
    /// This many nanoseconds before the previous stamp.
    Earlier(u64),
    /// Just when the next lock ends, or a nanosecond before.
    AtDeadline { before: bool },
    /// This many nanoseconds after `STAMP_MAX`.
    Beyond(u64),
}

fn leases() -> impl Strategy<Value = u8> {
    prop_oneof![4 => 1..5u8, 1 => Just(250)]
}

fn commands() -> impl Strategy<Value = Intent> {
    let tokens = prop_oneof![
        5 => Just(TokenIntent::Current),
        2 => (0..20u64).prop_map(TokenIntent::Back),
        1 => any::<u64>().prop_map(TokenIntent::Wild),
    ];
    let key = prop_oneof![0..2_usize, 0..KEYS.len()];
    let limits = prop::sample::select(&[1, 1, 2, 3, 1024][..]);
    let holds = prop_oneof![3 => Just(None), 1 => (1..8_u32).prop_map(Some)];
    let claims = 1..4_u64;
    prop_oneof![
        5 => sticky::intents().prop_map(Intent::Sticky),
        3 => (key.clone(), leases(), claims.clone(), 1..4_u32, limits, holds.clone())
            .prop_map(|(key, lease, claim, attempt, limit, hold)| {
                Intent::Claim { key, lease, claim, attempt, limit, hold }
            }),
        3 => (key.clone(), tokens.clone(), claims.clone(), leases(), holds)
            .prop_map(|(key, token, claim, lease, hold)| {
                Intent::Renew { key, token, claim, lease, hold }
            }),
        1 => (key.clone(), proptest::option::of(tokens.clone()), claims)
            .prop_map(|(key, token, claim)| Intent::Withdraw { key, token, claim }),
        1 => (key.clone(), leases()).prop_map(|(key, lease)| Intent::Acquire { key, lease }),
        1 => (key, tokens, proptest::option::of(leases()))
            .prop_map(|(key, token, next)| Intent::Release { key, token, next }),
    ]
}

fn stamps() -> impl Strategy<Value = StampIntent> {
    prop_oneof![
        8 => (0..2 * SECOND).prop_map(StampIntent::Later),
        2 => (0..5 * SECOND).prop_map(StampIntent::Earlier),
        3 => any::<bool>().prop_map(|before| StampIntent::AtDeadline { before }),
        1 => (1..300 * SECOND).prop_map(StampIntent::Beyond),
    ]
}

fn logs() -> impl Strategy<Value = Vec<(StampIntent, Vec<Intent>)>> {
    vec((stamps(), vec(commands(), 0..6)), 0..60)
}

/// Turns the intents into a real log. It applies them to a model to know the current tokens and
/// deadlines.
fn written(intents: Vec<(StampIntent, Vec<Intent>)>) -> Vec<Batch> {
    let mut model = Model::new();
    let mut log = Vec::new();
    for (stamp, commands) in intents {
        let stamp = match stamp {
            StampIntent::Later(nanos) => model.now + nanos,
            StampIntent::Earlier(nanos) => model.now.saturating_sub(nanos),
            StampIntent::AtDeadline { before } => {
                let next = model
                    .locks
                    .iter()
                    .map(|(lock, _)| lock.grant.deadline.0)
                    .filter(|deadline| *deadline != Stamp::NEVER.0)
                    .min();
                next.unwrap_or(model.now + 1) - u64::from(before)
            }
            StampIntent::Beyond(nanos) => STAMP_MAX.0.saturating_add(nanos),
        };
        let token_of = |key: usize, token| match token {
            TokenIntent::Current => model
                .grants(&key_of(key))
                .last()
                .map_or(Token::new(0), |lock| lock.grant.token),
            TokenIntent::Back(back) => Token::new(model.tokens.saturating_sub(back)),
            TokenIntent::Wild(token) => Token::new(token),
        };
        let command = |intent| match intent {
            Intent::Sticky(intent) => intent.command(&model),
            Intent::Acquire { key, lease } => Command::Acquire {
                key: key_of(key),
                lease: lease_of(lease),
            },
            Intent::Release {
                key,
                token,
                next: None,
            } if key % 2 == 1 => Command::Force {
                key: key_of(key),
                token: token_of(key, token),
            },
            Intent::Release { key, token, next } => Command::Release {
                key: key_of(key),
                token: token_of(key, token),
                next: next.map(lease_of),
            },
            Intent::Claim {
                key,
                lease,
                claim,
                attempt,
                limit,
                hold,
            } => Command::AcquireAs {
                key: key_of(key),
                lease: lease_of(lease),
                applicant: applicant(claim, attempt, limit, &"é".repeat(lease.min(9).into())),
                hold_seconds_max: hold,
            },
            Intent::Renew {
                key,
                token,
                claim,
                lease,
                hold,
            } => Command::Renew {
                key: key_of(key),
                token: token_of(key, token),
                claim: claim_of(claim),
                lease: lease_of(lease),
                hold_seconds_max: hold,
            },
            Intent::Withdraw { key, token, claim } => Command::Withdraw {
                key: key_of(key),
                token: token.map(|token| token_of(key, token)),
                claim: claim_of(claim),
            },
        };
        let commands = commands.into_iter().map(command).collect();
        let sequence = log.len() as u64 + 1;
        let batch = Batch {
            origin: 7,
            sequence,
            stamp: Stamp(stamp),
            commands,
        };
        model.apply(&batch);
        log.push(batch);
    }
    log
}

fn key_of(index: usize) -> Key {
    KEYS[index].parse().unwrap()
}

fn lease_of(seconds: u8) -> Lease {
    Lease::from_seconds(seconds).unwrap()
}

/// The simplest possible lock table.
struct Model {
    now: u64,
    tokens: u64,
    has_switched: bool,
    /// In order of token, each with the time since which its holder has had the key.
    locks: Vec<(Lock, u64)>,
}

impl Model {
    fn new() -> Self {
        Self {
            now: 0,
            tokens: 0,
            has_switched: false,
            locks: Vec::new(),
        }
    }

    fn grants(&self, key: &Key) -> Vec<Lock> {
        let locks = self.locks.iter().map(|(lock, _)| lock.clone());
        locks.filter(|lock| lock.key == *key).collect()
    }

    /// Returns the position of the grant of `key` with this token and this claim, as far as given.
    fn find(&self, key: &Key, token: Option<Token>, claim: Option<Claim>) -> Option<usize> {
        self.locks.iter().position(|(lock, _)| {
            let held = lock.applicant.claim;
            lock.key == *key
                && token.is_none_or(|token| token == lock.grant.token)
                && (claim.is_none() || claim == held)
        })
    }

    fn apply(&mut self, batch: &Batch) -> Applied {
        if batch.version_needed() == 4 && !std::mem::replace(&mut self.has_switched, true) {
            for at in 0..self.locks.len() {
                self.locks[at].0.slot = free_slot(&self.locks, &self.locks[at].0.key);
            }
        }
        let dated = batch.stamp <= STAMP_MAX;
        if dated && batch.stamp.0 > self.now {
            self.now = batch.stamp.0;
        }
        let ended = self
            .locks
            .extract_if(.., |(lock, _)| lock.grant.deadline.0 <= self.now);
        let mut ended: Vec<Lock> = ended.map(|(lock, _)| lock).collect();
        ended.sort_by_key(|lock| (lock.grant.deadline, lock.grant.token));
        let outcomes = batch
            .commands
            .iter()
            .map(|command| self.carry_out(command, dated));
        let outcomes = outcomes.collect();
        Applied {
            origin: batch.origin,
            sequence: batch.sequence,
            now: Stamp(self.now),
            ended,
            outcomes,
        }
    }

    fn carry_out(&mut self, command: &Command, dated: bool) -> Outcome {
        match command.clone() {
            Command::Acquire { key, lease } => {
                Outcome::Acquired(self.attempt(&key, lease, None, None, dated))
            }
            Command::AcquireAs {
                key,
                lease,
                applicant,
                hold_seconds_max,
            } => {
                let attempt = self.attempt(
                    &key,
                    lease,
                    Some(applicant.clone()),
                    hold_seconds_max,
                    dated,
                );
                let newest = self.locks.last().and_then(|(lock, _)| lock.slot);
                let slot = newest.filter(|_| matches!(attempt, Attempt::Granted(_)));
                Outcome::AcquiredAs(attempt, applicant, slot)
            }
            Command::Release { key, token, next } => {
                let ended = self
                    .find(&key, Some(token), None)
                    .map(|at| self.locks.remove(at));
                let next = next.map(|lease| self.attempt(&key, lease, None, None, dated));
                match ended {
                    Some(_) => Outcome::Released { next },
                    None => Outcome::NotCurrent { next },
                }
            }
            Command::Force { key, token } => {
                let next = None;
                self.carry_out(&Command::Release { key, token, next }, dated)
            }
            Command::Renew {
                key,
                token,
                claim,
                lease,
                hold_seconds_max,
            } => {
                let found = self.find(&key, Some(token), Some(claim)).filter(|_| dated);
                Outcome::Renewed(found.map(|at| {
                    let (lock, since) = &mut self.locks[at];
                    let wanted = (self.now + lease.nanos()).min(hold_end(*since, hold_seconds_max));
                    lock.grant.deadline = lock.grant.deadline.max(Stamp(wanted));
                    lock.grant.deadline
                }))
            }
            Command::Stick(_) | Command::Run(_) | Command::RunWith(..) if !dated => {
                Outcome::Changed(Err(Refusal::Ended))
            }
            Command::Stick(stick) => Outcome::Changed(self.stick(&stick).map(Box::new)),
            Command::Run(run) => {
                Outcome::Changed(self.run(&run, RunDetails::LEVEL_3).map(Box::new))
            }
            Command::RunWith(run, details) | Command::RunWithExtras(run, details, _) => {
                Outcome::Changed(self.run(&run, *details).map(Box::new))
            }
            Command::Retire { .. } => Outcome::Retired(false),
            Command::Unstick { key, token, holder } => {
                let found = self.named(&key, &holder.0, Some(&holder.1));
                let found = found
                    .filter(|at| token.is_none_or(|token| token == self.locks[*at].0.grant.token));
                Outcome::Withdrawn(found.map(|at| self.locks.remove(at).0.grant.token))
            }
            Command::Withdraw { key, token, claim } => {
                let found = self.find(&key, token, Some(claim));
                Outcome::Withdrawn(found.map(|at| self.locks.remove(at).0.grant.token))
            }
        }
    }

    fn attempt(
        &mut self,
        key: &Key,
        lease: Lease,
        applicant: Option<Arc<Applicant>>,
        hold: Option<u32>,
        dated: bool,
    ) -> Attempt {
        let mut after = self.locks.clone();
        let (mut since, mut kept) = (self.now, None);
        if let Some(asking) = &applicant
            && let Some(at) = self.find(key, None, asking.claim)
        {
            let replaced;
            (replaced, since) = after.remove(at);
            kept = replaced.slot.filter(|slot| *slot < asking.limit.get());
            if replaced.applicant.attempt >= asking.attempt {
                return Attempt::Repeated;
            }
            if hold_end(since, hold) <= self.now {
                return Attempt::HeldTooLong;
            }
        }
        let grant = Grant {
            token: Token::new(self.tokens + 1),
            deadline: Stamp(self.now + lease.nanos()),
        };
        let slot = kept.or(free_slot(&after, key));
        let key = key.clone();
        after.push((
            Lock {
                key: key.clone(),
                grant,
                since: Stamp(since),
                applicant: applicant.unwrap_or_else(Applicant::unrecorded),
                tenure: None,
                slot: slot.filter(|_| self.has_switched),
            },
            since,
        ));
        let holders = after.iter().filter(|(lock, _)| lock.key == key);
        let limits: Vec<u16> = holders
            .map(|(lock, _)| lock.applicant.limit.get())
            .collect();
        if limits
            .iter()
            .any(|limit| usize::from(*limit) < limits.len())
        {
            return Attempt::Held(self.grants(&key)[0].grant);
        }
        if after.len() > ACTIVE_KEYS_MAX as usize {
            return Attempt::KeysFull;
        }
        if !dated {
            return Attempt::TokensExhausted;
        }
        self.tokens += 1;
        self.locks = after;
        Attempt::Granted(grant)
    }
}

fn free_slot(locks: &[(Lock, u64)], key: &Key) -> Option<u16> {
    let is_taken = |slot| {
        locks
            .iter()
            .any(|(lock, _)| lock.key == *key && lock.slot == Some(slot))
    };
    (0..).find(|slot| !is_taken(*slot))
}

fn hold_end(since: u64, hold: Option<u32>) -> u64 {
    hold.map_or(u64::MAX, |hold| since + u64::from(hold) * SECOND)
}

/// A table's bytes.
fn bytes(table: &LockTable) -> Vec<u8> {
    table.image().encode(VERSION_MAX)
}

/// Applies a batch as an entry of the oldest format version that can have it.
fn apply(table: &mut LockTable, batch: &Batch) -> Applied {
    table.apply_in(batch.version_needed(), batch)
}

/// Removes the parts of the outcomes that come from the job table.
fn without_jobs(mut applied: Applied) -> Applied {
    for outcome in &mut applied.outcomes {
        match outcome {
            Outcome::Changed(Ok(change)) => change.verdict = None,
            Outcome::Retired(was_there) => *was_there = false,
            _ => {}
        }
    }
    applied
}

/// Applies all of `log`, and returns the outcomes.
fn play(table: &mut LockTable, log: &[Batch]) -> Vec<Applied> {
    log.iter().map(|batch| apply(table, batch)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn the_table_answers_as_the_model_and_keeps_its_promises(intents in logs()) {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        let mut model = Model::new();
        let mut witness = Witness::new(ACTIVE_KEYS_MAX);
        for batch in written(intents) {
            let applied = apply(&mut table, &batch);
            witness.observe(batch.stamp.0, &batch, &applied);
            prop_assert_eq!(without_jobs(applied), model.apply(&batch));
            let held: Vec<Lock> = model.locks.iter().map(|(lock, _)| lock.clone()).collect();
            prop_assert_eq!(table.held(), held);
            let next = model.locks.iter().map(|(lock, _)| lock.grant.deadline).min();
            prop_assert_eq!(table.next_deadline(), next);
            prop_assert_eq!(table.active_keys(), model.locks.len());
            prop_assert_eq!(table.tokens_granted(), model.tokens);
            let tenures = model.locks.iter().filter(|(lock, _)| lock.tenure.is_some());
            prop_assert_eq!(table.summary().sticky_grants, tenures.count());
            let records = model.locks.iter().filter_map(|(lock, _)| lock.outcome()).count();
            prop_assert_eq!(table.summary().records, records);
            let others = table.list_with("", usize::MAX, table.now(), false).locks;
            prop_assert_eq!(others.len() + records, model.locks.len());
            if !model.has_switched {
                let old = LockTable::decode(&table.image().encode(3)).unwrap();
                prop_assert_eq!((old.held(), old.summary()), (table.held(), table.summary()));
            }
        }
    }

    #[test]
    fn the_same_log_gives_the_same_bytes_and_hash(intents in logs()) {
        let log = written(intents);
        let (mut one, mut two) = (LockTable::new(ACTIVE_KEYS_MAX), LockTable::new(ACTIVE_KEYS_MAX));
        for batch in &log {
            prop_assert_eq!(apply(&mut one, batch), apply(&mut two, batch));
            prop_assert_eq!(bytes(&one), bytes(&two));
            prop_assert_eq!(one.state_hash(), two.state_hash());
        }
    }

    #[test]
    fn keeping_endings_changes_nothing_and_every_grant_ends_once(intents in logs()) {
        let mut plain = LockTable::new(ACTIVE_KEYS_MAX);
        let mut recorded = plain.clone();
        recorded.keep_endings();
        let mut ended = Vec::new();
        for batch in written(intents) {
            let applied = apply(&mut recorded, &batch);
            prop_assert_eq!(&applied, &apply(&mut plain, &batch));
            prop_assert_eq!(bytes(&recorded), bytes(&plain));
            prop_assert_eq!(recorded.state_hash(), plain.state_hash());
            prop_assert!(plain.endings().is_empty());
            ended.extend(applied.ended);
            ended.extend(recorded.endings().iter().map(|ending| ending.lock.clone()));
        }
        let all = ended.into_iter().chain(recorded.held());
        let mut tokens = Vec::from_iter(all.map(|lock| lock.grant.token.get()));
        tokens.sort_unstable();
        prop_assert_eq!(tokens, Vec::from_iter(1..=recorded.tokens_granted()));
    }

    #[test]
    fn different_tables_have_different_hashes(intents in logs()) {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        let mut seen = BTreeMap::from([(table.state_hash(), bytes(&table))]);
        for batch in written(intents) {
            apply(&mut table, &batch);
            let known = seen.entry(table.state_hash()).or_insert_with(|| bytes(&table));
            prop_assert_eq!(&*known, &bytes(&table));
        }
    }

    #[test]
    fn a_snapshot_and_the_tail_are_the_full_replay(
        intents in logs(),
        cut in any::<proptest::sample::Index>(),
    ) {
        let log = written(intents);
        let (head, tail) = log.split_at(cut.index(log.len() + 1));
        let mut full = LockTable::new(ACTIVE_KEYS_MAX);
        play(&mut full, head);
        let mut restored = LockTable::decode(&bytes(&full)).unwrap();
        prop_assert_eq!(restored.state_hash(), full.state_hash());
        prop_assert_eq!(restored.next_deadline(), full.next_deadline());
        prop_assert_eq!(play(&mut restored, tail), play(&mut full, tail));
        prop_assert_eq!(bytes(&restored), bytes(&full));
        prop_assert_eq!(restored.state_hash(), full.state_hash());
    }

    #[test]
    fn random_bytes_never_make_the_decoder_panic(mut noise: Vec<u8>) {
        let _ = LockTable::decode(&noise);
        noise.insert(0, 1);
        prop_assert!(LockTable::decode(&sealed(noise)).is_err());
    }

    #[test]
    fn a_changed_snapshot_is_refused(
        intents in logs(),
        at in any::<proptest::sample::Index>(),
        flip in 1..=255u8,
    ) {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        play(&mut table, &written(intents));
        let mut snapshot = bytes(&table);
        let at = at.index(snapshot.len());
        snapshot[at] ^= flip;
        prop_assert!(LockTable::decode(&snapshot).is_err());
        prop_assert!(LockTable::decode(&snapshot[..at]).is_err());
    }

    #[test]
    fn a_forged_snapshot_is_refused_or_is_a_possible_table(
        intents in logs(),
        at in any::<proptest::sample::Index>(),
        value: u8,
        then in logs(),
    ) {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        play(&mut table, &written(intents));
        let mut body = bytes(&table);
        body.truncate(body.len() - 4);
        let at = at.index(body.len());
        body[at] = value;
        let forged = sealed(body);
        if let Ok(mut table) = LockTable::decode(&forged) {
            prop_assert_eq!(bytes(&table), forged);
            // The decoded table must keep working without a panic.
            play(&mut table, &written(then));
        }
    }
}

/// Adds the checksum that belongs to these bytes.
fn sealed(mut body: Vec<u8>) -> Vec<u8> {
    let checksum = crc32fast::hash(&body);
    body.extend_from_slice(&checksum.to_le_bytes());
    body
}

fn batch_at(seconds: u64, commands: Vec<Command>) -> Batch {
    Batch {
        origin: 7,
        sequence: 1,
        stamp: Stamp(seconds * SECOND),
        commands,
    }
}

fn claimed_table() -> (LockTable, Command) {
    let (key, lease, hold_seconds_max) = (key_of(0), lease_of(250), None);
    let mut table = LockTable::new(ACTIVE_KEYS_MAX);
    let other = Command::Acquire {
        key: key_of(1),
        lease: lease_of(200),
    };
    let applicant = applicant(1, 1, 1, "web");
    table.apply(&batch_at(
        0,
        vec![
            Command::AcquireAs {
                key: key.clone(),
                lease,
                applicant,
                hold_seconds_max,
            },
            other,
        ],
    ));
    let (token, claim) = (Token::new(1), claim_of(1));
    (
        table,
        Command::Renew {
            key,
            token,
            claim,
            lease,
            hold_seconds_max,
        },
    )
}

#[test]
fn a_renewal_moves_the_deadline_and_leaves_no_other_behind() {
    let (mut table, renew) = claimed_table();
    for second in 1..1_000 {
        let applied = table.apply(&batch_at(second, vec![renew.clone()]));
        let deadline = Stamp((second + 250) * SECOND);
        assert_eq!(applied.outcomes, [Outcome::Renewed(Some(deadline))]);
        assert_eq!(table.active_keys(), table.held().len());
    }
}

#[test]
fn a_grant_from_before_a_token_floor_is_not_renewed() {
    let (mut table, renew) = claimed_table();
    table.raise(TokenFloor {
        token: 100,
        quarantine_seconds: 0,
    });
    let applied = table.apply(&batch_at(1, vec![renew]));
    assert_eq!(applied.outcomes, [Outcome::Renewed(None)]);
    assert_eq!(table.active_keys(), 2, "it lasts for its lease");
    let reread = LockTable::decode(&bytes(&table)).unwrap();
    assert_eq!(reread.state_hash(), table.state_hash());
}
