//! The engine against clients that are played here, right ones and wrong ones.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use wire::{
    Acquire, AuthToken, Claim, Decode, Label, Lease, Level, Limit, Owner, Release, Request, Token,
    Wait, decode_challenge, digest, encode_request,
};

use super::case::{Role, Step};
use super::engine::{Engine, Progress, STEP_TIMEOUT};
use super::event::{Action, Event, Failure, SessionId};
use super::nodes::AUTH_TOKEN;
use super::once_options::{BY_ID, OnceOptions, RunName};
use super::{CASES, DEFAULTS, run_cases};
use crate::result::{CaseResult, Verdict};

/// A client that does what a test says, and the case that it is in.
struct Client {
    engine: Engine,
    now: Duration,
}

impl Client {
    fn new(name: &str) -> Self {
        let case = CASES.iter().find(|case| case.name == name);
        let case = case.expect("there is such a case");
        let addresses: Vec<_> = (1..=case.nodes.len())
            .map(|node| format!("n{node}:5225"))
            .collect();
        Self {
            engine: Engine::new(case, Level::One, &addresses),
            now: Duration::ZERO,
        }
    }

    /// Begins a case with a connection to each of the first `count` nodes, under the node's number.
    fn connected(name: &str, count: u8) -> Self {
        let mut client = Self::new(name);
        for node in 1..=count {
            client.connect(node.into(), node.into());
        }
        client
    }

    /// Tells the engine of an event; returns what came of it.
    fn event(&mut self, event: Event) -> Result<Progress, Failure> {
        self.engine.event(event, self.now)?;
        self.engine.advance(self.now)
    }

    fn connect(&mut self, session: SessionId, node: usize) {
        self.connect_with(session, node, AUTH_TOKEN)
            .expect("the handshake is right");
    }

    fn connect_with(
        &mut self,
        session: SessionId,
        node: usize,
        auth_token: &str,
    ) -> Result<Progress, Failure> {
        self.event(Event::Connected { session, node })?;
        let challenge = self.written(session);
        let Decode::Complete(nonce, _) = decode_challenge(&challenge) else {
            panic!("{challenge:?} is no challenge");
        };
        let mut bytes = digest(&AuthToken::new(auth_token), &nonce).to_vec();
        bytes.push(b'\n');
        self.event(Event::Received { session, bytes })
    }

    /// Takes all bytes that were written to a connection.
    fn written(&mut self, session: SessionId) -> Vec<u8> {
        let actions = std::mem::take(&mut self.engine.out.actions);
        let pieces = actions.into_iter().filter_map(|action| match action {
            Action::Write {
                session: to,
                pieces,
            } if to == session => Some(pieces.concat()),
            _ => None,
        });
        pieces.flatten().collect()
    }

    fn ask(&mut self, session: SessionId, key: &str, wait: u8) -> Result<Progress, Failure> {
        self.send(
            session,
            &Request::Acquire(Acquire {
                wait: Wait(wait),
                lease: Lease::from_seconds(30).expect("it is a lease"),
                owner: Owner(session),
                key: key.parse().expect("it is a key"),
            }),
        )
    }

    fn release(&mut self, session: SessionId, token: u64) -> Result<Progress, Failure> {
        self.send(
            session,
            &Request::Release(Release {
                token: Token::new(token),
                key: "a".parse().expect("it is a key"),
            }),
        )
    }

    fn send(&mut self, session: SessionId, request: &Request) -> Result<Progress, Failure> {
        let mut bytes = Vec::new();
        encode_request(request, &mut bytes);
        self.event(Event::Received { session, bytes })
    }

    /// Sends a hello, and then an attempt for the lock `key`, whose claim is made of that letter.
    fn attempt(&mut self, session: SessionId, key: u8, attempt: u32) -> Result<Progress, Failure> {
        let mut send = |request| {
            let mut bytes = Vec::new();
            wire::encode_request(&request, &mut bytes);
            self.event(Event::Received { session, bytes })
        };
        send(wire::Request::Hello)?;
        send(wire::Request::Claim(wire::ClaimedAcquire {
            wait: Wait(60),
            lease: Lease::from_seconds(30).expect("it is a lease"),
            owner: Owner(attempt.into()),
            limit: Limit::EXCLUSIVE,
            claim: Claim::new([key; 16]).expect("it is a claim"),
            attempt,
            key: char::from(key).to_string().parse().expect("it is a key"),
            label: Label::default(),
        }))
    }

    fn say(&mut self, report: &Value) -> Result<Progress, Failure> {
        self.event(Event::Said(report.to_string()))
    }

    fn exit(&mut self, success: bool) -> Result<Progress, Failure> {
        let status = String::from("its status");
        self.event(Event::Exited { success, status })
    }
}

fn granted(remaining_ms: u64) -> Value {
    json!({ "call": "a", "outcome": "granted", "token": "7", "remaining_ms": remaining_ms })
}

/// The fault that was found; the test fails if there is none.
fn fault(result: Result<Progress, Failure>) -> String {
    result.expect_err("this is a fault").why
}

#[test]
fn a_client_that_does_its_duty_passes() {
    let mut client = Client::new("grant");
    client.connect(1, 1);
    client.ask(1, "a", 60).expect("it was told to");
    assert_eq!(
        client.written(1),
        b"A\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01a\n"
    );
    client.say(&granted(30_000)).expect("it was granted");
    client.release(1, 7).expect("it is its own");
    assert_eq!(client.written(1), b"R\0\0\0\0\0\0\0\x07a\n");
    let released = json!({ "call": "a", "outcome": "released" });
    client.say(&released).expect("it was released");
    assert_eq!(client.exit(true), Ok(Progress::Passed));
}

#[test]
fn a_client_that_ends_too_early_or_with_an_error_fails() {
    let mut client = Client::new("grant");
    client.connect(1, 1);
    assert!(fault(client.exit(true)).contains("ended"));
    let mut client = Client::new("try");
    client.connect(1, 1);
    client.ask(1, "a", 0).expect("it was told to");
    let over = json!({ "call": "a", "outcome": "timed_out" });
    client.say(&over).expect("the wait is over");
    assert!(fault(client.exit(false)).contains("ended"));
}

#[test]
fn a_wrong_proof_and_a_malformed_frame_are_faults() {
    let mut client = Client::new("grant");
    assert!(fault(client.connect_with(1, 1, "another")).contains("does not prove"));
    let mut client = Client::new("grant");
    client.connect(1, 1);
    let bytes = b"what\n".to_vec();
    let session = 1;
    assert!(fault(client.event(Event::Received { session, bytes })).contains("malformed"));
}

#[test]
fn what_has_no_definitive_answer_must_not_be_sent_again() {
    let mut client = Client::new("leader-dies-after-the-request");
    client.connect(1, 1);
    client.connect(2, 2);
    client.ask(1, "a", 60).expect("it was told to");
    client
        .event(Event::Disconnected(1))
        .expect("its leader died");
    assert!(fault(client.ask(2, "a", 60)).contains("not refused"));
}

#[test]
fn what_was_refused_may_be_asked_again() {
    let mut client = Client::new("leader-found");
    client.connect(1, 1);
    client.ask(1, "a", 60).expect("it was told to");
    assert_eq!(client.written(1), b"Ln2:5225\nMn2:5225\n");
    client.connect(2, 2);
    client.ask(2, "a", 60).expect("it was refused");
    // It may have been on its way since before the refusal came.
    client.ask(1, "a", 60).expect("it can't be granted");
    client.say(&granted(30_000)).expect("it was granted");
}

#[test]
fn no_more_of_a_lease_is_left_than_since_the_request() {
    for (remaining_ms, is_right) in [(28_500, true), (28_700, false)] {
        let mut client = Client::new("lease-from-before-the-request");
        client.connect(1, 1);
        client.ask(1, "a", 60).expect("it was told to");
        client.now = Duration::from_millis(1000);
        // Its answer is kept back, so it does not count.
        client.release(1, 0).expect("it may probe");
        client.now = Duration::from_millis(1500);
        client
            .engine
            .advance(client.now)
            .expect("the pause is over");
        let said = client.say(&granted(remaining_ms));
        assert_eq!(said.is_ok(), is_right, "{remaining_ms}");
    }
}

#[test]
fn an_answered_probe_proves_more_of_a_lease() {
    let mut client = Client::new("long-wait");
    client.connect(1, 1);
    let request = Request::Acquire(Acquire {
        wait: Wait(60),
        lease: Lease::from_seconds(5).expect("it is a lease"),
        owner: Owner(1),
        key: "a".parse().expect("it is a key"),
    });
    client.send(1, &request).expect("it was told to");
    client.now = Duration::from_secs(6);
    client.release(1, 0).expect("it may probe");
    client
        .say(&granted(5000))
        .expect("it counts from the probe");
}

#[test]
fn an_outcome_that_no_server_told_is_a_fault() {
    for outcome in ["timed_out", "busy", "granted", "released"] {
        let mut client = Client::new("grant");
        client.connect(1, 1);
        assert!(!fault(client.say(&json!({ "call": "a", "outcome": outcome }))).is_empty());
    }
}

#[test]
fn a_request_without_an_answer_was_not_refused() {
    let mut client = Client::new("answers-out-of-order");
    client.connect(1, 1);
    client.ask(1, "a", 60).expect("it was told to");
    let refused = json!({ "call": "a", "outcome": "refused" });
    assert!(fault(client.say(&refused)).contains("may have been granted"));
}

#[test]
fn the_wait_in_a_frame_is_what_is_left() {
    for (wait, is_right) in [(60, true), (58, true), (57, false), (61, false)] {
        let mut client = Client::new("grant");
        client.connect(1, 1);
        client.now = Duration::from_secs(2);
        assert_eq!(client.ask(1, "a", wait).is_ok(), is_right, "{wait}");
    }
}

#[test]
fn a_step_that_is_awaited_in_vain_ends_the_case() {
    let mut client = Client::new("grant");
    client.connect(1, 1);
    assert_eq!(
        client.engine.advance(client.now),
        Ok(Progress::Waiting(STEP_TIMEOUT))
    );
    let why = fault(client.engine.advance(STEP_TIMEOUT));
    assert!(why.contains("Asked"), "{why}");
}

#[test]
fn a_client_that_came_too_late_is_told_apart_from_one_that_is_wrong() {
    for (seconds, is_late) in [(0, false), (2, true)] {
        let mut client = Client::new("late-grant");
        client.connect(1, 1);
        client.ask(1, "a", 60).expect("it was told to");
        client.say(&granted(30_000)).expect("it was granted");
        client.now = Duration::from_secs(seconds);
        let refused = json!({ "call": "b", "outcome": "refused" });
        let failure = client.say(&refused).expect_err("it did not ask");
        assert_eq!(failure.may_be_late, is_late, "{failure:?}");
    }
}

#[test]
fn an_unknown_release_is_tried_again_only_if_an_outdated_announcement_explains_it() {
    for (nodes, releases, is_late) in [(3, 2, true), (3, 1, false), (2, 2, false)] {
        let mut client = Client::connected("leader-dies-after-the-grant", nodes);
        client.ask(1, "a", 60).expect("it was told to");
        client.say(&granted(30_000)).expect("it was granted");
        client.event(Event::Disconnected(1)).expect("it died");
        for _ in 0..releases {
            client.release(2, 7).expect("it may be repeated");
        }
        let unknown = json!({ "call": "a", "outcome": "indeterminate" });
        let failure = client.say(&unknown).expect_err("it was released");
        assert!(failure.why.contains("[Released]"), "{failure:?}");
        assert_eq!(failure.may_be_late, is_late, "{nodes}, {releases}");
    }
}

#[test]
fn an_outdated_announcement_explains_an_attempt_that_crosses_a_refusal() {
    for (nodes, is_late) in [(3, true), (2, false)] {
        let mut client = Client::connected("2/forbidden-after-a-failover", nodes);
        client.attempt(1, b'a', 1).expect("it was told to");
        client.event(Event::Disconnected(1)).expect("it died");
        client.attempt(2, b'a', 2).expect("it retries");
        let failure = client.attempt(2, b'a', 3).expect_err("it was refused");
        assert!(failure.why.contains("is forbidden"), "{failure:?}");
        assert_eq!(failure.may_be_late, is_late, "{nodes}");
    }
}

#[test]
fn no_announcement_explains_a_second_attempt_of_a_call_without_retries() {
    let mut client = Client::connected("2/leader-dies-after-the-request", 3);
    client.attempt(1, b'a', 1).expect("it was told to");
    client.event(Event::Disconnected(1)).expect("it died");
    let unknown = json!({ "call": "a", "outcome": "indeterminate" });
    client.say(&unknown).expect("it had no answer");
    client.attempt(2, b'b', 1).expect("it was told to");
    let failure = client.attempt(2, b'b', 2).expect_err("it may not retry");
    assert!(failure.why.contains("not refused"), "{failure:?}");
    assert!(!failure.may_be_late);
}

#[test]
fn a_client_can_say_that_it_does_not_support_a_case() {
    let mut client = Client::new("withdrawn-call");
    client.connect(1, 1);
    client.ask(1, "a", 60).expect("it was told to");
    let unsupported = json!({ "call": "a", "outcome": "unsupported" });
    assert_eq!(client.say(&unsupported), Ok(Progress::Unsupported));
}

#[test]
fn a_period_is_found_for_a_boundary_in_most_seconds() {
    let options = OnceOptions {
        name: RunName::BoundaryIn(5),
        ..BY_ID
    };
    let found = (1_800_000_000..1_800_000_100).filter_map(|now| {
        let RunName::Per(per_s) = options.resolved(Duration::from_secs(now))?.name else {
            panic!("it is resolved");
        };
        assert!((3600..=366 * 86_400).contains(&per_s) && (now + 5).is_multiple_of(per_s));
        Some(per_s)
    });
    assert!(found.count() > 60);
}

#[test]
fn the_cases_are_sound() {
    let all = [&CASES[..], &DEFAULTS].concat();
    let names: BTreeSet<_> = all.iter().map(|case| case.name).collect();
    assert_eq!(names.len(), all.len(), "each has a name of its own");
    for case in all {
        let mut numbers = Vec::new();
        let mut role = |role: &Role| {
            if let Role::Follows(leader) = role {
                numbers.push(*leader);
            }
        };
        case.nodes.iter().for_each(&mut role);
        for step in case.steps {
            match step {
                Step::Asked { node, .. } | Step::Releasing { node, .. } | Step::Elect(node) => {
                    role(&Role::Follows(*node));
                }
                Step::Become(node, new) => {
                    role(&Role::Follows(*node));
                    role(new);
                }
                _ => {}
            }
        }
        let is_node = |number: &usize| (1..=case.nodes.len()).contains(number);
        assert!(numbers.iter().all(is_node), "{}", case.name);
    }
}

/// Passes the case `2/try`, with the same claim each time.
const ADAPTER_WITH_ONE_CLAIM: &str = r#"
import base64, hashlib, os, socket, sys
host, port = os.environ["TICKETING_ADDRS"].split(":")
node = socket.create_connection((host, int(port))).makefile("rwb")
proof = hashlib.sha256(os.environ["TICKETING_AUTH_TOKEN"].encode() + node.readline()[8:16])
hello = base64.urlsafe_b64encode(proof.digest())[:43] + b"\nR" + bytes(9) + b"level2\n"
for request in (hello, b"a\0\x1e" + bytes(9) + b"\1" * 21 + b"a\n"):
    node.write(request)
    node.flush()
    node.readline()
print('{"call": "a", "outcome": "timed_out"}', flush=True)
sys.stdin.read()
"#;

#[tokio::test]
#[ignore = "needs python3"]
async fn two_processes_must_not_draw_the_same_claim() {
    let case = CASES.iter().find(|case| case.name == "2/try").unwrap();
    let command = ["python3", "-c", ADAPTER_WITH_ONE_CLAIM].map(Into::into);
    let mut verdicts = Vec::new();
    let done = |result: &CaseResult| verdicts.push(result.verdict.clone());
    run_cases(vec![case; 2], Level::Two, command.to_vec(), done)
        .await
        .unwrap();
    verdicts.retain(|verdict| *verdict != Verdict::Passed);
    let is_found = matches!(&verdicts[..], [Verdict::Failed(why)] if why.contains("same claim"));
    assert!(is_found, "{verdicts:?}");
}
