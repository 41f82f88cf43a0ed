//! The driver with sessions that are outboxes and messages only, in single mode.

use std::task::{Context, Waker};

use engine::SingleNode;
use support::clock::ManualClock;
use tokio::time::timeout;
use wire::{Acquire, AuthToken, Lease, Owner, Release, Reply, Token, Wait};

use super::*;

const SESSION: SessionId = SessionId(1);

fn start_single() -> (Inbox, DriverTask) {
    start_for(Identities::unnamed([AuthToken::default()]))
}

fn start_for(identities: Identities) -> (Inbox, DriverTask) {
    let limits = Limits {
        waiters_per_key_max: 10,
        waiters_max: 10,
        acquires_in_flight_max: 4096,
        allows_volatile_state: true,
    };
    let clock = Arc::new(ManualClock::default());
    start(
        SingleNode::new(0),
        None,
        limits,
        identities.into(),
        clock,
        None,
    )
}

fn open(inbox: &Inbox, session: SessionId) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox::default());
    let opened = SessionMessage::Opened {
        session,
        outbox: Arc::clone(&outbox),
        client: ProvenClient {
            address: ([127, 0, 0, 1], 1).into(),
            token: AuthToken::default(),
        },
    };
    inbox.messages.try_send(opened).unwrap();
    outbox
}

fn request(inbox: &Inbox, session: SessionId, requests: Vec<Request>) {
    let requests = SessionMessage::Requests {
        session,
        arrived: 0,
        requests: requests.into_iter().map(Envelope::from).collect(),
    };
    inbox.messages.try_send(requests).unwrap();
}

fn acquire(number: u64) -> Request {
    Request::Acquire(Acquire {
        wait: Wait(0),
        lease: Lease::from_seconds(30).unwrap(),
        owner: Owner(number),
        key: number.to_string().parse().unwrap(),
    })
}

fn replies(outbox: &Outbox) -> Vec<Reply> {
    let mut replies = Vec::new();
    let mut cx = Context::from_waker(Waker::noop());
    outbox.take(&mut cx, usize::MAX, |reply| replies.push(reply.message));
    replies
}

#[tokio::test]
async fn many_requests_at_once_meet_no_limit_while_the_lock_table_is_idle() {
    let (inbox, _task) = start_single();
    let outbox = open(&inbox, SESSION);
    for message in 0..MESSAGES_PER_ROUND_MAX as u64 {
        let acquires = (message * 100..(message + 1) * 100).map(acquire);
        request(&inbox, SESSION, acquires.collect());
    }
    let mut granted = 0;
    while granted < 6400 {
        tokio::task::yield_now().await;
        for reply in replies(&outbox) {
            assert!(matches!(reply, Reply::Granted { .. }), "{reply:?}");
            granted += 1;
        }
    }
}

#[tokio::test]
async fn a_grant_that_no_outbox_takes_is_given_back() {
    let (inbox, _task) = start_single();
    let closed = open(&inbox, SESSION);
    closed.close();
    request(&inbox, SESSION, vec![acquire(7)]);
    let other = SessionId(2);
    let outbox = open(&inbox, other);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    request(&inbox, other, vec![acquire(7)]);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    let replies = replies(&outbox);
    let [Reply::Granted { token, .. }] = replies[..] else {
        panic!("{replies:?}");
    };
    assert_eq!(token, Token::new(2));
}

#[tokio::test]
async fn a_release_of_a_session_that_was_told_to_close_gives_its_permit_back() {
    let (inbox, task) = start_single();
    open(&inbox, SESSION);
    task.quiesce().await;
    task.stop();
    tokio::task::yield_now().await;
    inbox.release_lane.try_acquire().unwrap().forget();
    let release = Request::Release(Release {
        token: Token::new(1),
        key: "job".parse().unwrap(),
    });
    request(&inbox, SESSION, vec![release]);
    let all = u32::try_from(RELEASES_IN_FLIGHT_MAX).unwrap();
    let permits = inbox.release_lane.acquire_many(all);
    let permits = timeout(Duration::from_secs(10), permits).await;
    assert!(permits.is_ok_and(|permits| permits.is_ok()));
}

#[tokio::test]
async fn a_token_that_was_withdrawn_during_the_handshake_gets_nothing() {
    let file = "[[identity]]\nname='a'\ntokens=['0123456789abcdef']\nprefixes=['']\nrights=[]";
    let (inbox, task) = start_for(Identities::parse(file.as_bytes()).unwrap());
    let outbox = open(&inbox, SESSION);
    request(&inbox, SESSION, vec![acquire(7)]);
    task.queries().report().await.unwrap();
    assert_eq!(replies(&outbox), [Reply::Error(Reason::AuthFailed)]);
}

#[tokio::test]
async fn a_session_learns_of_its_waiters_and_can_have_them_dropped() {
    let (inbox, task) = start_single();
    let outbox = open(&inbox, SESSION);
    let has_waiters = async || {
        // The first report may overtake the messages, but ends a round that takes them in.
        task.queries().report().await.unwrap();
        let mut cx = Context::from_waker(Waker::noop());
        outbox.take(&mut cx, 0, drop).waiters > 0
    };
    request(&inbox, SESSION, vec![acquire(7)]);
    assert!(!has_waiters().await);
    let waiting = Request::Acquire(Acquire {
        wait: Wait(60),
        lease: Lease::from_seconds(30).unwrap(),
        owner: Owner(8),
        key: "7".parse().unwrap(),
    });
    request(&inbox, SESSION, vec![waiting]);
    assert!(has_waiters().await);
    let silent = SessionMessage::Silent { session: SESSION };
    inbox.messages.try_send(silent).unwrap();
    assert!(!has_waiters().await);
    let replies = replies(&outbox);
    let is_dropped = matches!(replies[..], [Reply::Granted { .. }, Reply::Busy { .. }]);
    assert!(is_dropped, "{replies:?}");
}

#[tokio::test]
async fn the_namings_of_one_identity_do_not_hold_up_those_of_another() {
    let file = ["a", "b"].map(|name| {
        let rights = "prefixes=['']\nrights=['acquire']";
        format!("[[identity]]\nname='{name}'\ntokens=['{name:x<16}']\n{rights}\n")
    });
    let (inbox, _task) = start_for(Identities::parse(file.concat().as_bytes()).unwrap());
    let sessions = LocalSessions::new(inbox);
    let frame = [
        &b"+schedule @daily\n+tz UTC\n+now 90000\nu\x01\0"[..],
        &[1; 35],
        b"job -\n",
    ];
    let decoded = wire::envelope::decode_request(&frame.concat(), Level::Four);
    let wire::Decode::Complete(naming, _) = decoded else {
        panic!("{decoded:?}")
    };
    let mut calls = tokio::task::JoinSet::new();
    for name in "aaaaaaaab".chars() {
        let (sessions, naming) = (sessions.clone(), naming.clone());
        let client = ProvenClient {
            address: ([127, 0, 0, 1], 1).into(),
            token: AuthToken::new(format!("{name:x<16}").as_bytes()),
        };
        calls.spawn(async move {
            let reply = sessions.call(client, naming).await.unwrap();
            assert_eq!(reply.attributes.get("due"), Some("172800"));
            name
        });
    }
    assert_eq!(String::from_iter(calls.join_all().await), "abaaaaaaa");
}
