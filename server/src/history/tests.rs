//! A real lock table feeds a history, under clocks that the test sets.

use std::sync::Arc;

use engine::lock_table::{
    ACTIVE_KEYS_MAX, Applicant, Batch, Command, LockTable, RunCommand, StickCommand,
};
use wire::{Claim, ClaimedAcquire, Lease, Limit, Owner, RunStep, Wait};

use super::ranking::table_bytes;
use super::*;

const SECOND: u64 = 1_000_000_000;
const MIB: usize = 1 << 20;

/// The wall clock at monotonic time 0.
const WALL: u64 = 1_800_000_000 * SECOND;

struct Node {
    history: History,
    table: LockTable,
    origin: u64,
    timing: Timing,
    /// How far the monotonic clock is ahead of a batch's stamp when it is applied.
    lag: u64,
    wall: u64,
    logged: Vec<u64>,
}

impl Node {
    fn new() -> Self {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        table.keep_endings();
        Self {
            history: History::new(vec!["job".to_owned()]),
            table,
            origin: 1,
            timing: Timing::Following,
            lag: 0,
            wall: WALL,
            logged: Vec::new(),
        }
    }

    fn apply(&mut self, seconds: u64, commands: impl IntoIterator<Item = Command>) {
        let batch = Batch {
            origin: self.origin,
            sequence: 1,
            stamp: Stamp(seconds * SECOND),
            commands: commands.into_iter().collect(),
        };
        let had_runner = self.table.has_runner();
        let applied = self.table.apply(&batch);
        let now = batch.stamp.0 + self.lag;
        let reading = Reading {
            now,
            wall: self.wall + now,
        };
        let recorded = AppliedBatch {
            timing: self.timing,
            had_runner,
            batch: &batch,
            applied: &applied,
            endings: self.table.endings(),
        };
        let lines = self.history.record(reading, recorded);
        self.logged.extend(lines.iter().map(|line| line.1.token));
    }

    /// Holds `name` from one second to the next.
    fn hold(&mut self, name: &str, seconds: u64) {
        self.apply(seconds, [acquire(name, 1)]);
        let token = self.table.tokens_granted();
        self.apply(seconds + 1, [release(name, token)]);
    }

    fn of(&self, name: &str) -> KeyHistory {
        self.at(name, None)
    }

    fn at(&self, name: &str, second: Option<u64>) -> KeyHistory {
        let unix_ms = second.map(|second| (WALL + second * SECOND) / NANOS_PER_MS);
        let during = unix_ms.map(|from| from..=from + 999);
        let (key, mut held) = (key(name), self.table.held());
        held.retain(|lock| lock.key == key);
        self.history
            .of_key(&key, &held, self.table.now(), during.as_ref(), 100_000)
    }

    /// Returns the start of each grant of `name`, in seconds, oldest first.
    fn starts(&self, name: &str) -> Vec<(u64, bool)> {
        let grants = self.of(name).grants.into_iter().rev();
        let start = |grant: PastGrant| (seconds(grant.started.unix_ms), grant.started.exact);
        grants.map(start).collect()
    }

    fn heap_bytes(&self) -> usize {
        let state = self.history.state();
        state.grants.heap_bytes() + state.ranking.heap_bytes() + table_bytes(&state.notes)
    }
}

fn seconds(unix_ms: u64) -> u64 {
    (unix_ms * NANOS_PER_MS - WALL) / SECOND
}

fn key(name: &str) -> Key {
    name.parse().unwrap()
}

fn claim() -> Claim {
    Claim::new([7; 16]).unwrap()
}

fn lease() -> Lease {
    Lease::from_seconds(10).unwrap()
}

fn acquire(name: &str, attempt: u32) -> Command {
    let acquire = ClaimedAcquire {
        wait: Wait(0),
        lease: lease(),
        owner: Owner(1),
        claim: claim(),
        attempt,
        limit: Limit::EXCLUSIVE,
        label: "host-7".parse().unwrap(),
        key: key(name),
    };
    Command::AcquireAs {
        key: key(name),
        lease: lease(),
        applicant: Arc::new(Applicant::claiming("web", &acquire)),
        hold_seconds_max: None,
    }
}

fn release(name: &str, token: u64) -> Command {
    Command::Release {
        key: key(name),
        token: Token::new(token),
        next: None,
    }
}

fn withdraw(token: Option<u64>) -> Command {
    Command::Withdraw {
        key: key("job"),
        token: token.map(Token::new),
        claim: claim(),
    }
}

fn renew(hold_seconds_max: u32) -> Command {
    Command::Renew {
        key: key("job"),
        token: Token::new(1),
        claim: claim(),
        lease: lease(),
        hold_seconds_max: Some(hold_seconds_max),
    }
}

fn stick(hold_seconds_max: Option<u32>) -> Command {
    Command::Stick(Box::new(StickCommand {
        key: key("job"),
        holder: "freeze".parse().unwrap(),
        identity: "web".to_owned(),
        lease: Some(300.try_into().unwrap()),
        short: Some((Token::new(1), claim())),
        label: None,
        hold_seconds_max,
    }))
}

fn finish() -> Command {
    step(RunStep::Finish, 1, "ok")
}

fn step(step: RunStep, token: u64, label: &str) -> Command {
    Command::Run(Box::new(RunCommand {
        step,
        job: key("job"),
        token: Token::new(token),
        claim: claim(),
        identity: "web".to_owned(),
        record: key("job@1"),
        remember: 60.try_into().unwrap(),
        label: label.parse().unwrap(),
        hold_seconds_max: None,
    }))
}

#[test]
fn every_kind_of_end_is_named_with_its_holder_and_time() {
    let force = Command::Force {
        key: key("job"),
        token: Token::new(1),
    };
    let unstick = Command::Unstick {
        key: key("job"),
        token: None,
        holder: Box::new(("freeze".parse().unwrap(), "web".to_owned())),
    };
    for (commands, end, held, name) in [
        (vec![release("job", 1)], "released", 4, None),
        (vec![withdraw(Some(1))], "released", 4, None),
        (vec![withdraw(None)], "withdrawn", 4, None),
        (vec![force], "forced", 4, None),
        (vec![acquire("job", 2)], "replaced", 4, None),
        (vec![finish()], "finished", 4, None),
        (vec![], "expired", 10, None),
        (vec![renew(60)], "expired", 14, None),
        (vec![renew(12)], "max_hold", 12, None),
        (vec![renew(12), renew(60)], "expired", 14, None),
        (vec![stick(None)], "expired", 304, Some("freeze")),
        (vec![stick(Some(302))], "max_hold", 302, Some("freeze")),
        (vec![stick(None), unstick], "released", 4, Some("freeze")),
    ] {
        let mut node = Node::new();
        node.apply(1, [acquire("job", 1)]);
        node.apply(5, commands);
        node.apply(1000, []);
        let grant = node.of("job").grants.pop().unwrap();
        let ended = seconds(grant.ended.unwrap().unix_ms);
        assert_eq!(grant.end.as_deref(), Some(end));
        assert_eq!((grant.held_ms, ended), (held * 1000, 1 + held), "{end}");
        assert_eq!((grant.token, grant.name.as_deref()), (1, name), "{end}");
        assert_eq!(grant.identity.as_deref(), Some("web"));
        assert_eq!(grant.label, "host-7");
        assert_eq!(node.logged[0], 1, "{end}");
    }
}

#[test]
fn a_current_grant_comes_first_and_a_record_is_marked() {
    let mut node = Node::new();
    node.apply(1, [acquire("job", 1), finish(), acquire("job", 1)]);
    node.apply(3, []);
    let grants = node.of("job").grants;
    let found = Vec::from_iter(grants.iter().map(|g| (g.token, g.end.is_some(), g.held_ms)));
    assert_eq!(found, [(3, false, 2000), (1, true, 0)]);
    let record = &node.of("job@1").grants[0];
    assert!(record.record && record.name.is_none());
}

#[test]
fn a_run_has_its_outcome_and_a_skip_is_no_run() {
    let begin = |token| step(RunStep::Begin, token, "host-7 started");
    let fail = step(RunStep::Finish, 1, "host-7 exit 3");
    let skip = vec![finish(), acquire("job", 1), begin(3), release("job", 3)];
    for (commands, now, end, outcome) in [
        (vec![release("job", 1)], 5, Some("released"), None),
        (vec![begin(1)], 5, None, Some("running")),
        (vec![begin(1)], 20, Some("expired"), Some("interrupted")),
        (
            vec![begin(1), release("job", 1)],
            5,
            Some("released"),
            Some("interrupted"),
        ),
        (vec![begin(1), finish()], 5, Some("finished"), Some("ok")),
        (vec![fail, finish()], 5, Some("finished"), Some("failed")),
        (skip, 5, Some("released"), Some("skipped")),
    ] {
        let mut node = Node::new();
        node.apply(1, [acquire("job", 1)]);
        let mut merged = node.of("job");
        for command in commands {
            node.apply(2, [command]);
        }
        node.apply(now, []);
        merged.merge(node.of("job"), 9);
        let grant = &merged.grants[0];
        assert_eq!(
            (grant.end.as_deref(), grant.outcome.as_deref()),
            (end, outcome)
        );
        assert_eq!(grant.run.as_deref(), outcome.map(|_| "1"));
        let reason = (outcome == Some("failed")).then_some("exit 3");
        assert_eq!(grant.reason.as_deref(), reason);
        assert!(node.history.state().steps.is_empty());
    }
}

#[test]
fn a_time_finds_its_holder_on_a_busy_key_or_is_reported_as_uncertain() {
    let (mut node, mut restarted) = (Node::new(), Node::new());
    (1..=80_000).for_each(|token| node.hold("busy", token * 3));
    node.apply(300_000, [acquire("busy", 1)]);
    let found = |history: KeyHistory| {
        let tokens = history.grants.iter().map(|grant| grant.token);
        (Vec::from_iter(tokens), history.certain.unwrap())
    };
    for (second, expected) in [
        (3, (vec![], false)),
        (60_000, (vec![20_000], true)),
        (60_002, (vec![], true)),
        (300_005, (vec![80_001], true)),
    ] {
        assert_eq!(found(node.at("busy", Some(second))), expected);
    }
    (restarted.timing, restarted.lag) = (Timing::Replayed, 50_000 * SECOND);
    restarted.hold("busy", 20_000);
    let [sure, unsure] = [&node, &restarted].map(|node| node.at("busy", Some(60_000)));
    assert_eq!(found(unsure.clone()), (vec![1], false));
    for (mut first, second) in [(sure.clone(), unsure.clone()), (unsure, sure.clone())] {
        first.merge(second, 9);
        assert_eq!(first, sure);
    }
}

#[test]
fn a_batch_that_is_applied_late_keeps_its_true_time() {
    let mut node = Node::new();
    node.lag = 5 * SECOND;
    node.apply(10, [acquire("job", 1)]);
    node.lag = 0;
    node.apply(16, [release("job", 1)]);
    node.lag = 90 * SECOND;
    node.hold("job", 100);
    assert_eq!(node.starts("job"), [(10, true), (100, true)]);
}

#[test]
fn times_survive_a_standstill_and_a_wall_clock_that_is_set() {
    let mut node = Node::new();
    node.hold("job", 10);
    (node.origin, node.timing, node.lag) = (2, Timing::Own, 500 * SECOND);
    node.hold("job", 20);
    node.wall += 3600 * SECOND;
    node.hold("job", 30);
    node.wall = WALL;
    node.hold("job", 40);
    let expected = [10, 520, 4130, 540].map(|seconds| (seconds, true));
    assert_eq!(node.starts("job"), expected);
}

#[test]
fn times_survive_an_outage_that_the_same_leader_leaves_out_for_a_run() {
    let mut node = Node::new();
    node.timing = Timing::Own;
    node.apply(10, [acquire("job", 1), step(RunStep::Begin, 1, "started")]);
    node.lag = 500 * SECOND;
    node.apply(11, [finish()]);
    node.hold("job", 20);
    assert_eq!(node.starts("job"), [(10, true), (520, true)]);
}

#[test]
fn a_follower_that_slept_through_a_failover_does_not_claim_exact_times() {
    let mut node = Node::new();
    node.hold("job", 10);
    (node.origin, node.lag) = (2, 60 * SECOND);
    node.hold("job", 20);
    assert_eq!(node.starts("job"), [(10, true), (80, false)]);
    node.lag = 0;
    node.apply(200, []);
    assert_eq!(node.starts("job"), [(10, true), (20, true)]);
}

#[test]
fn replayed_grants_have_only_a_bound_for_their_time_and_are_not_logged() {
    let mut node = Node::new();
    (node.timing, node.lag) = (Timing::Replayed, 900 * SECOND);
    node.hold("job", 10);
    (node.origin, node.timing) = (2, Timing::Own);
    node.hold("job", 20);
    node.hold("other", 30);
    assert_eq!(node.starts("job"), [(910, false), (920, true)]);
    assert_eq!(node.logged, [2]);
}

#[test]
fn a_snapshot_limits_the_reach_and_keeps_what_was_recorded() {
    let mut node = Node::new();
    node.hold("job", 10);
    assert_eq!(seconds(node.of("job").complete_since_unix_ms), 0);
    node.history.skipped_to(50 * SECOND, Stamp(50 * SECOND));
    node.timing = Timing::Own;
    node.wall = 0;
    node.hold("job", 60);
    let history = node.of("job");
    assert_eq!(history.grants.len(), 2);
    assert_eq!(history.complete_since_unix_ms, 50_000);
    assert_eq!(history.all_keys_since_unix_ms, 50_000);
}

#[test]
fn lines_beyond_the_limit_of_a_batch_are_counted() {
    let mut node = Node::new();
    node.apply(1, (0..3000).map(|n| acquire(&format!("job/{n}"), 1)));
    node.apply(20, []);
    assert!(node.history.dropped_lines() > 0);
    assert_eq!(
        node.logged.len() as u64 + node.history.dropped_lines(),
        3000
    );
}

/// Records a grant of `key` with the longest texts, which ends at the second `token`.
fn push_longest(node: &Node, key: &str, token: u64) {
    const TEXT: &str = match str::from_utf8(&[b'x'; 128]) {
        Ok(text) => text,
        Err(_) => unreachable!(),
    };
    node.history.state().grants.push(&Record {
        key,
        identity: &TEXT[..64],
        label: TEXT,
        name: &TEXT[..64],
        run: "",
        outcome: None,
        reason: "",
        token,
        slot: None,
        limit: 1,
        since: Stamp(token * SECOND),
        until: Stamp(token * SECOND),
        end: Some(End::Released),
        waited_ms: None,
    });
}

#[test]
fn busy_keys_keep_their_newest_grants_and_push_out_no_quiet_key() {
    let mut node = Node::new();
    let quiet = Vec::from_iter((0..2000).map(|n| format!("quiet/{n}")));
    for (name, token) in quiet.iter().zip(1..) {
        node.apply(1, [acquire(name, 1), release(name, token)]);
    }
    let busy = Vec::from_iter((0..32).map(|n| format!("busy/{n}")));
    for token in 10_000..74_000 {
        push_longest(&node, &busy[token as usize % 32], token);
    }
    assert!(quiet.iter().all(|name| node.of(name).grants.len() == 1));
    let history = node.of("busy/0");
    let tokens = Vec::from_iter(history.grants.iter().map(|grant| grant.token));
    let newest = (10_000..74_000).rev().filter(|token| token % 32 == 0);
    assert!((100..1000).contains(&tokens.len()), "{}", tokens.len());
    assert_eq!(tokens, Vec::from_iter(newest.take(tokens.len())));
    let since = seconds(history.complete_since_unix_ms);
    // It lies between the newest grant that was dropped and the oldest that was kept.
    assert!((since..=since + 32).contains(tokens.last().unwrap()));
    assert_eq!(seconds(history.all_keys_since_unix_ms), 0);
}

#[test]
#[ignore = "heavy: fills a table"]
fn an_idle_history_is_empty_and_a_million_keys_fit_into_16_mib() {
    let mut node = Node::new();
    node.apply(0, []);
    assert_eq!(node.heap_bytes(), 0);
    let name = |token: u64| format!("{token:x>128}");
    for token in 1..=1_000_000 {
        let name = name(token);
        push_longest(&node, &name, token);
        if token % 16 == 0 {
            let wait = Waited {
                key: key(&name),
                nanos: token,
                call_nanos: token,
                token: Some(Token::new(token)),
            };
            node.history.waited(token * SECOND / 10, &mut vec![wait]);
        }
    }
    let bytes = node.heap_bytes();
    assert!((12 * MIB..15 * MIB).contains(&bytes), "{bytes}");
    let first = node.of(&name(1));
    let since = seconds(first.all_keys_since_unix_ms);
    assert!(first.grants.is_empty() && seconds(first.complete_since_unix_ms) > 1);
    assert!(since < 995_000, "{since}");
    for token in (since + 1..=1_000_000).step_by(37) {
        assert_eq!(node.of(&name(token)).grants.len(), 1, "{token}");
    }
}

#[test]
fn keys_are_ranked_by_time_waited_in_the_last_two_periods() {
    let mut node = Node::new();
    node.apply(1, [acquire("a", 1)]);
    let wait = |name, seconds, token: Option<u64>| Waited {
        key: key(name),
        nanos: seconds * SECOND,
        call_nanos: seconds * SECOND,
        token: token.map(Token::new),
    };
    let hours = |hours: u64| hours * 3600 * SECOND;
    let mut waits = vec![
        wait("a", 2, Some(1)),
        wait("b", 3, None),
        wait("c", 9, None),
    ];
    node.history.waited(0, &mut waits);
    node.history
        .waited(hours(13), &mut vec![wait("a", 4, None)]);
    let ranked = |now| {
        let rows = node.history.contention(now, |key| key != "c", 9).keys;
        let row = |row: ContendedKey| (row.key, row.waited_ms, row.waits, row.granted);
        Vec::from_iter(rows.into_iter().map(row))
    };
    let both = [("a".into(), 6000, 2, 1), ("b".into(), 3000, 1, 0)];
    assert_eq!(ranked(hours(14)), both);
    assert_eq!(ranked(hours(25)), [("a".into(), 4000, 1, 0)]);
    assert_eq!(node.of("a").grants[0].waited_ms, Some(2000));
}

#[test]
fn a_long_wait_counts_once_and_is_ranked_before_it_ends() {
    let node = Node::new();
    for (hour, minutes, token, expected) in [
        (0, 1, None, (1, 1, 1, 0)),
        (13, 2, None, (2, 2, 1, 0)),
        (25, 3, Some(1), (2, 3, 1, 1)),
    ] {
        let (now, minute) = (hour * 3600 * SECOND, 60 * SECOND);
        let attempt = Waited {
            key: key("a"),
            nanos: minute,
            call_nanos: minutes * minute,
            token: token.map(Token::new),
        };
        node.history.waited(now, &mut vec![attempt]);
        let row = &node.history.contention(now, |_| true, 9).keys[0];
        let [sum, longest] = [row.waited_ms, row.longest_ms].map(|ms| ms / 60_000);
        assert_eq!((sum, longest, row.waits, row.granted), expected);
    }
}
