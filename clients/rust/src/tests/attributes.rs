//! The attributes that calls send, and those that they read.

use std::time::UNIX_EPOCH;

use wire::Level::Four;
use wire::{Envelope, name};

use super::level4::{Attempt, Cause, Request, accept, connected4};
use super::*;
use crate::{OnceOutcome, Run};

/// Starts work that returns its run.
fn start(client: &Client, once: Once) -> JoinHandle<Result<OnceOutcome<Run>, Error>> {
    let (client, work) = (client.clone(), async |it: &Ticket| {
        Ok(it.run().unwrap().clone())
    });
    tokio::spawn(async move { client.once("k", once, work).await })
}

impl Peer {
    async fn attributed(&mut self) -> (Request, String) {
        loop {
            let next = soon("a request", self.next_at(Four)).await;
            let Envelope {
                message,
                attributes,
            } = next.unwrap();
            if message != Request::Ping {
                return (message, attributes.frames().replace('\n', ""));
            }
        }
    }

    async fn attempt_with(&mut self, expected: &str) -> Attempt {
        match self.attributed().await {
            (Request::Claim(attempt), sent) if sent == expected => attempt,
            other => panic!("expected an acquire with {expected:?}, got {other:?}"),
        }
    }

    async fn grant_job(&mut self) {
        let attempt = self.attempt_with("").await;
        self.grant_attempt(7, &attempt).await;
    }

    /// Answers a `u` with these attributes or this refusal, and returns its own attributes.
    async fn answer_step(&mut self, answer: Result<&str, Cause>) -> String {
        let (Request::Run(run), sent) = self.attributed().await else {
            panic!("expected a `u`");
        };
        let (owner, key) = (run.owner, run.key.job().clone());
        self.raw(answer.unwrap_or_default().as_bytes()).await;
        let reply = match answer {
            Ok(_) => Reply::Run {
                owner,
                recorded: false,
                durable: true,
                key,
                label: Default::default(),
            },
            Err(cause) => Reply::Refused { owner, cause, key },
        };
        self.say(reply).await;
        sent
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_has_only_the_attributes_that_it_needs() {
    type Set = fn(Acquire) -> Acquire;
    let pool: Set = |it| it.permits(3).wait_forever();
    let announced: Set = |it| it.wait_forever().announce_wait();
    // The request, its two attempts, the grant's attributes, and the slot.
    for (set, sent, reply, slot) in [
        (Acquire::retry as Set, ["", ""], "", Some(0)),
        (Acquire::wait_forever, ["", "+forever"], "", Some(0)),
        (announced, ["+forever"; 2], "", Some(0)),
        (Acquire::urgent, ["+urgent"; 2], "", Some(0)),
        (Acquire::shared, ["+details"; 2], "", None),
        (pool, ["+details+forever"; 2], "+x\n+slot 2\n", Some(2)),
    ] {
        let (mut server, client, mut peer) = connected4().await;
        let call = ask_with(&client, "k", 0, move |it| set(it).retry());
        peer.attempt_with(sent[0]).await;
        drop(peer);
        let mut peer = accept(&mut server).await;
        let attempt = peer.attempt_with(sent[1]).await;
        peer.raw(reply.as_bytes()).await;
        peer.grant_attempt(7, &attempt).await;
        assert_eq!(outcome(call).await.unwrap().slot(), slot, "{sent:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_named_cause_ends_a_call_that_retries() {
    for (cause, expected) in [
        ("bad_attribute", r#"InvalidInput("why")"#),
        ("of_tomorrow", r#"UnsupportedOption("why")"#),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let call = ask_with(&client, "k", 0, |it| it.urgent().retry());
        let attempt = peer.attempt_with("+urgent").await;
        let attributes = format!("+cause {cause}\n+message why\n");
        peer.raw(attributes.as_bytes()).await;
        peer.refuse(attempt.owner, &attempt.key, Cause::Limit).await;
        assert_eq!(format!("{:?}", failure(call).await), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_an_exclusive_sticky_lock_has_the_servers_message() {
    let (_server, client, mut peer) = connected4().await;
    let (refused, ()) = tokio::join!(client.acquire_sticky("k", "me", ms(1000)), async {
        let (Request::Stick(stick), sent) = peer.attributed().await else {
            panic!("expected an `s`");
        };
        assert_eq!(sent, "+details");
        peer.raw(b"+cause volatile\n+message why\n").await;
        peer.refuse(stick.owner, &stick.key, Cause::Forbidden).await;
    });
    assert_eq!(
        refused.unwrap_err().to_string(),
        "the leader refused this call: why"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_is_to_be_retried_is_reported() {
    let (_server, client, mut peer) = connected4().await;
    let once = Once::per(ms(100_000))
        .at(UNIX_EPOCH)
        .remember(ms(300_000))
        .grace(ms(1500));
    let fail = async |_: &Ticket| Err::<(), _>(Error::Busy);
    let (failed, ()) = tokio::join!(client.once("k", once.retry_failed(), fail), async {
        peer.grant_job().await;
        let begin = without_clock(&peer.answer_step(Ok("")).await);
        assert_eq!(begin, "+details+due 200+grace 2+tick 0+next 100");
        assert_eq!(peer.answer_step(Ok("")).await, "+outcome failed+retry");
    });
    assert_error!(failed, Err(Error::Busy));
    peer.expect_silence(60_000).await;
}

/// Removes `now` from the attributes of a begin. It must be there if they have a tick.
fn without_clock(attributes: &str) -> String {
    let (clock, others): (Vec<_>, Vec<_>) =
        attributes.split('+').partition(|it| it.starts_with("now "));
    assert_eq!(clock.len(), usize::from(attributes.contains("+tick")));
    others.join("+")
}

#[tokio::test(start_paused = true)]
async fn a_refused_begin_runs_nothing_and_fails_with_the_servers_message() {
    for cause in [name::UNKNOWN_ATTRIBUTE, name::SLOW_CLOCK] {
        let (_server, client, mut peer) = connected4().await;
        let call = start(&client, Once::schedule("@daily", "UTC").wait(ms(20_000)));
        let named = "+id x\n+remember 300\n+due 900\n+tick 5\n+next 9\n+late 3\n";
        peer.answer_step(Ok(named)).await;
        peer.grant_job().await;
        peer.raw(format!("+cause {cause}\n+message why\n").as_bytes())
            .await;
        let begin = peer.answer_step(Err(Cause::Forbidden)).await;
        // Without `late`, the leader does not warn of a late call.
        assert_eq!(without_clock(&begin), "+details+due 9+tick 5+next 9");
        peer.expect_claimed_release(7).await;
        let error = call.await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "the leader refused this call: why");
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_named_through_a_failover_and_a_busy_leader() {
    let (mut server, client, mut peer) = connected4().await;
    let call = start(&client, Once::schedule("@daily", "UTC").wait(ms(20_000)));
    let (_, question) = peer.attributed().await;
    assert!(question.ends_with("+schedule @daily+tz UTC"), "{question}");
    tokio::time::sleep(ms(3000)).await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    let named = "+id x\n+remember 300\n+due 9\n+tick 5\n+next 9\n";
    for answer in [Err(Cause::Limit), Ok(named)] {
        assert_eq!(peer.answer_step(answer).await, question);
    }
    let attempt = peer.attempt_with("").await;
    assert_eq!(attempt.wait.0, 17, "naming counts towards the wait");
    peer.grant_attempt(7, &attempt).await;
    let begin = peer.answer_step(Ok("+attempt 2\n+last_success w\n"));
    assert_eq!(without_clock(&begin.await), "+details+due 9+tick 5+next 9");
    assert_eq!(peer.answer_step(Ok("")).await, "+outcome ok");
    let run = Run {
        id: "x".into(),
        attempt: Some(2),
        last_success: Some("w".into()),
        due: Some(UNIX_EPOCH + ms(9000)),
    };
    assert_eq!(call.await.unwrap().unwrap(), OnceOutcome::Ran(run));
}

#[tokio::test(start_paused = true)]
async fn naming_gives_up_after_the_wait_or_five_minutes() {
    let daily = || Once::schedule("@daily", "UTC");
    for (once, seconds) in [
        (daily(), 300),
        (daily().wait(ms(0)), 5),
        (daily().wait(ms(400_000)), 400),
    ] {
        let (client, started) = (Server::alone().client(), Instant::now());
        let ended = start(&client, once).await.unwrap();
        assert_error!(ended, Err(Error::NotConnected));
        assert_eq!(started.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn an_early_call_sleeps_until_its_tick_and_then_begins_to_wait() {
    let (_server, client, mut peer) = connected4().await;
    let tick = UNIX_EPOCH.elapsed().unwrap().as_secs() + 30;
    let (once, started) = (Once::schedule("@daily", "UTC"), Instant::now());
    let call = start(&client, once.remember(ms(5000)));
    let due = tick + 60;
    let named = format!("+id x\n+remember 300\n+due {due}\n+not_before {tick}\n");
    let named = format!("{named}+tick {tick}\n+next {due}\n");
    peer.answer_step(Ok(&named)).await;
    tokio::time::sleep(ms(20_000)).await;
    let attempt = peer.attempt_with("").await;
    assert!(started.elapsed() > ms(25_000), "{:?}", started.elapsed());
    assert_eq!(attempt.wait.0, 60, "it lasts from one tick to the next");
    peer.grant_attempt(7, &attempt).await;
    for _ in ["begin", "finish"] {
        peer.answer_step(Ok("")).await;
    }
    // The sleep does not count towards `remember`.
    assert!(matches!(call.await.unwrap(), Ok(OnceOutcome::Ran(_))));
}

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn an_early_call_sleeps_until_its_period_unless_it_has_a_time_or_is_closed() {
    let client = crate::testing::Server::new().client().unwrap();
    // A period that ends in four to five seconds. Most seconds are the end of one.
    let (period, end) = loop {
        let end = UNIX_EPOCH.elapsed().unwrap().as_secs() + 5;
        match (50..100_000).find(|period| end % period == 0) {
            Some(period) => break (Duration::from_secs(period), Duration::from_secs(end)),
            None => std::thread::sleep(ms(100)),
        }
    };
    let (once, started) = (Once::per(period).wait(ms(0)), Instant::now());
    start(&client, once.clone().at(UNIX_EPOCH).remember(period))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(started.elapsed(), ms(0));
    start(&client, once.clone()).await.unwrap().unwrap();
    let left = end.saturating_sub(UNIX_EPOCH.elapsed().unwrap());
    assert!(started.elapsed() >= left, "{:?}", started.elapsed());

    let (call, started) = (start(&client, once), Instant::now());
    tokio::task::yield_now().await;
    client.close().await;
    assert_error!(call.await.unwrap(), Err(Error::Closed));
    assert!(started.elapsed() < ms(1000));
}
