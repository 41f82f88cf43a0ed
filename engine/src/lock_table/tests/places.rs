//! Tests the reserve of places: which requests may use each of its steps, and from which format
//! version.

use wire::{Label, Lease, RunStep, StickyLease, Token};

use crate::lock_table::{
    ACTIVE_KEYS_MAX, Batch, Command, LockTable, Outcome, Refusal, RunCommand, Stamp, StickCommand,
};
use crate::testscripts::{applicant, claim};

const FULL: Result<(), Refusal> = Err(Refusal::StickyLimit);

/// A table, and the format version of the entries that it applies.
#[derive(Clone)]
struct Table(LockTable, u8);

impl Table {
    fn new(version: u8) -> Self {
        Self(LockTable::new(ACTIVE_KEYS_MAX), version)
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let batch = Batch {
            origin: 1,
            sequence: 1,
            stamp: Stamp(0),
            commands: vec![command],
        };
        self.0.apply_in(self.1, &batch).outcomes.remove(0)
    }

    fn change(&mut self, command: Command) -> Result<(), Refusal> {
        match self.apply(command) {
            Outcome::Changed(outcome) => outcome.map(drop),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the token of a short grant of `key`, which is made if the key is free.
    fn short(&mut self, key: &str) -> Token {
        self.apply(Command::AcquireAs {
            key: key.parse().unwrap(),
            lease: Lease::from_seconds(10).unwrap(),
            applicant: applicant(1, 1, 1, ""),
            hold_seconds_max: None,
        });
        self.0.grants.of(&key.parse().unwrap())[0].grant.token
    }

    fn lock(&mut self, key: &str) -> Result<(), Refusal> {
        let short = Some((self.short(key), claim(1)));
        self.change(Command::Stick(Box::new(StickCommand {
            key: key.parse().unwrap(),
            holder: "host".parse().unwrap(),
            identity: "all".to_owned(),
            lease: Some(StickyLease::FOREVER),
            short,
            label: None,
            hold_seconds_max: None,
        })))
    }

    fn run(&mut self, step: RunStep, job: &str, id: usize) -> Result<(), Refusal> {
        let token = self.short(job);
        self.change(Command::Run(Box::new(RunCommand {
            step,
            job: job.parse().unwrap(),
            token,
            claim: claim(1),
            identity: "all".to_owned(),
            record: format!("{job}@{id}").parse().unwrap(),
            remember: StickyLease::from_seconds(60).unwrap(),
            label: Label::default(),
            hold_seconds_max: None,
        })))
    }

    /// Gives `job` this many records.
    fn record(&mut self, job: &str, count: usize) {
        (0..count).for_each(|id| self.run(RunStep::Finish, job, id).unwrap());
    }

    fn places(&self) -> usize {
        self.0.summary().sticky_grants
    }

    /// Adds sticky locks until this many places are taken.
    fn fill(&mut self, places: usize) {
        (self.places()..places).for_each(|number| self.lock(&number.to_string()).unwrap());
    }

    /// Checks that a run of `job` may take place number `last`, and none beyond it.
    fn check_limit_of(&mut self, job: &str, last: usize) {
        let run = |table: &Self, step| table.clone().run(step, job, 99);
        self.fill(last - 2);
        assert_eq!(run(self, RunStep::BeginAtMostOnce), Ok(()), "{job}");
        self.fill(last - 1);
        assert_eq!(run(self, RunStep::BeginAtMostOnce), FULL, "{job}");
        for expected in [Ok(()), FULL] {
            assert_eq!(run(self, RunStep::Begin), expected, "{job}");
            assert_eq!(run(self, RunStep::Finish), expected, "{job}");
            self.fill(last);
        }
    }
}

#[test]
fn each_kind_of_job_fills_its_own_steps_and_sticky_locks_fill_all() {
    let mut table = Table::new(4);
    table.record("orders", 32);
    table.record("often", 31);
    table.record("nightly", 1);
    table.check_limit_of("orders", 16_384);
    // The records of `orders` are not those of a job whose key is a prefix of that one.
    table.check_limit_of("order", 17_408);
    table.clone().check_limit_of("often", 18_432);
    table.check_limit_of("nightly", 18_432);
    table.fill(19_456);
    assert_eq!(table.lock("freeze"), FULL);
}

#[test]
fn a_run_that_has_begun_finishes_although_others_have_filled_the_reserve() {
    for begin in [RunStep::Begin, RunStep::BeginAtMostOnce] {
        let mut table = Table::new(4);
        table.record("orders", 32);
        assert_eq!(table.run(begin, "orders", 99), Ok(()));
        table.fill(19_456);
        assert_eq!(table.run(begin, "orders", 99), Ok(()), "it is repeated");
        assert_eq!(table.run(RunStep::Finish, "orders", 99), Ok(()));
    }
}

#[test]
fn an_entry_of_format_version_3_never_uses_the_reserve() {
    let mut table = Table::new(3);
    table.record("nightly", 1);
    table.clone().check_limit_of("new", 16_384);
    table.check_limit_of("nightly", 16_384);
    assert_eq!(table.lock("freeze"), FULL);
    table.1 = 4;
    assert_eq!(table.lock("freeze"), Ok(()));
}

#[test]
fn only_a_snapshot_of_format_version_4_may_use_the_reserve() {
    let mut table = Table::new(3);
    let read = |table: &Table, version| LockTable::decode(&table.0.image().encode(version));
    table.fill(16_384);
    assert_eq!(read(&table, 3).unwrap().state_hash(), table.0.state_hash());
    table.1 = 4;
    table.fill(16_385);
    let mut forged = table.clone();
    forged.0.jobs = None;
    let error = read(&forged, 3).unwrap_err().to_string();
    assert!(error.contains("too many sticky grants"), "{error}");
    table.fill(19_456);
    assert_eq!(read(&table, 4).unwrap().state_hash(), table.0.state_hash());
}
