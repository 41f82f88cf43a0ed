//! Sticky locks and runs against servers that refuse or fall silent.

use wire::{Limit, RunStep, Stick, StickForm, Unstick};

use super::level4::*;
use super::*;
use crate::{FOREVER, OnceOutcome, ReleaseOutcome, StickyGrant};

fn acquire(client: &Client) -> JoinHandle<Result<StickyGrant, Error>> {
    tokio::spawn(client.acquire_sticky("k", "me", FOREVER).into_future())
}

fn release(
    client: &Client,
    token: Option<u64>,
) -> JoinHandle<Result<(ReleaseOutcome, bool), Error>> {
    let (client, token) = (client.clone(), token.map(Token::new));
    tokio::spawn(async move { client.release_sticky_explained("k", "me", token).await })
}

async fn succeed(client: Client) -> Result<OnceOutcome<()>, Error> {
    client.once("k", by_id(), async |_| Ok(())).await
}

/// Starts a run whose work ends at once, and leaves its finish unanswered.
async fn finishing(
    client: &Client,
    peer: &mut Peer,
    once: Once,
) -> JoinHandle<Result<OnceOutcome<()>, Error>> {
    let client = client.clone();
    let call = tokio::spawn(async move { client.once("k", once, async |_| Ok(())).await });
    peer.grant_key().await;
    peer.step(RunStep::Begin, Some(false)).await;
    peer.step(RunStep::Finish, None).await;
    call
}

impl Peer {
    /// Expects an ordinary acquire, and grants it under token 7.
    async fn grant_key(&mut self) {
        let Request::Claim(attempt) = self.any_request().await else {
            panic!("expected an acquire");
        };
        self.grant_attempt(7, &attempt).await;
    }

    async fn stick(&mut self) -> Stick {
        match self.any_request().await {
            Request::Stick(stick) => *stick,
            other => panic!("expected an `s`, got {other:?}"),
        }
    }

    /// Refuses the request by name, and returns the acquire that follows.
    async fn named(&mut self) -> Attempt {
        let by_name = self.stick().await;
        assert_eq!(by_name.short, StickForm::Acquire(Limit::EXCLUSIVE).short());
        self.refuse(by_name.owner, &by_name.key, Cause::Ended).await;
        match self.any_request().await {
            Request::Named(named) => named.acquire,
            other => panic!("expected an `n`, got {other:?}"),
        }
    }

    /// Grants a short lease under token 7, and returns the convert.
    async fn convert(&mut self) -> Stick {
        let attempt = self.named().await;
        assert_eq!(attempt.lease.seconds(), 10);
        self.grant_attempt(7, &attempt).await;
        let convert = self.stick().await;
        assert_eq!(convert.short, Some((Token::new(7), attempt.claim)));
        convert
    }

    async fn stuck(&mut self, stick: Stick, left_ms: u64) {
        self.say(Reply::Sticky {
            owner: stick.owner,
            token: Token::new(7),
            left_ms,
            durable: true,
            key: stick.key,
        })
        .await;
    }

    /// Returns the next request, which must be a look-up.
    async fn look_up(&mut self) -> Stick {
        let stick = self.stick().await;
        assert_eq!(StickForm::of(stick.short), StickForm::LookUp);
        assert_eq!(
            (stick.lease.unwrap().seconds(), &stick.label),
            (Some(1), &None)
        );
        stick
    }

    /// Answers a look-up with a token or a refusal, as a server in single mode.
    async fn finds(&mut self, found: Result<u64, Cause>) {
        let Stick { owner, key, .. } = self.look_up().await;
        self.say(match found {
            Ok(token) => Reply::Sticky {
                owner,
                token: Token::new(token),
                left_ms: 1000,
                durable: false,
                key,
            },
            Err(cause) => Reply::Refused { owner, cause, key },
        })
        .await;
    }

    /// Expects an `x` with this token, and answers it if `released` is given.
    async fn unstick(&mut self, expected: u64, released: Option<bool>) {
        let Request::Unstick(unstick) = self.any_request().await else {
            panic!("expected an `x`");
        };
        let Unstick {
            owner, token, key, ..
        } = *unstick;
        assert_eq!(token, Some(Token::new(expected)));
        if let Some(released) = released {
            self.say(Reply::Withdrawn {
                owner,
                released,
                key,
            })
            .await;
        }
    }

    /// Expects this step of a run, and answers it if `recorded` is given.
    async fn step(&mut self, step: RunStep, recorded: Option<bool>) {
        let Request::Run(run) = self.any_request().await else {
            panic!("expected a `u`");
        };
        assert_eq!(run.step, step);
        if let Some(recorded) = recorded {
            self.say(Reply::Run {
                owner: run.owner,
                recorded,
                durable: true,
                key: run.key.job().clone(),
                label: Default::default(),
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_convert_that_ended_starts_over_and_the_lease_counts_from_the_request() {
    let (_server, client, mut peer) = connected4().await;
    let call = acquire(&client);
    let first = peer.convert().await;
    peer.refuse(first.owner, &first.key, Cause::Ended).await;
    peer.expect_claimed_release(7).await;
    let second = peer.convert().await;
    assert_ne!(first.short, second.short);
    peer.expect_silence(300).await;
    peer.stuck(second, 60_000).await;
    assert_eq!(call.await.unwrap().unwrap().remaining, Some(ms(59_700)));
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_convert_that_is_refused_or_cancelled_gives_the_short_grant_back() {
    let (_server, client, mut peer) = connected4().await;
    let call = acquire(&client);
    let convert = peer.convert().await;
    peer.refuse(convert.owner, &convert.key, Cause::Forbidden)
        .await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::Forbidden);
    peer.expect_claimed_release(7).await;

    let call = acquire(&client);
    peer.convert().await;
    call.abort();
    peer.expect_claimed_release(7).await;
}

#[tokio::test(start_paused = true)]
async fn a_convert_whose_first_reply_is_lost_is_not_reported_as_refused() {
    let (mut server, client, mut peer) = connected4().await;
    let call = acquire(&client);
    let first = peer.convert().await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    let repeat = peer.stick().await;
    assert_eq!(repeat.short, first.short);
    peer.refuse(repeat.owner, &repeat.key, Cause::Limit).await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::Indeterminate);
    peer.expect_claimed_release(7).await;
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_limit_is_retried_and_the_sticky_limit_is_not() {
    let (_server, client, mut peer) = connected4().await;
    let call = acquire(&client);
    let first = peer.named().await;
    peer.refuse(first.owner, &first.key, Cause::Limit).await;
    let Request::Named(second) = peer.any_request().await else {
        panic!("expected another attempt");
    };
    peer.refuse(second.acquire.owner, &first.key, Cause::StickyLimit)
        .await;
    peer.expect_silence(2000).await;
    let error = call.await.unwrap().unwrap_err();
    assert!(
        error.to_string().contains("limit of sticky locks"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_that_finds_nothing_is_over() {
    let (mut server, client, mut peer) = connected4().await;
    let call = release(&client, None);
    peer.finds(Ok(7)).await;
    peer.unstick(7, None).await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    peer.unstick(7, Some(false)).await;
    assert_eq!(call.await.unwrap().unwrap(), (ReleaseOutcome::Over, false));
}

#[tokio::test(start_paused = true)]
async fn an_acquire_names_its_limit_and_is_not_retried_after_a_refusal() {
    for (cause, words) in [
        (Cause::HeldByName, "less strict"),
        (
            Cause::Forbidden,
            "maximum hold, which counts from the grant",
        ),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let call = tokio::spawn(
            client
                .acquire_sticky("k", "me", FOREVER)
                .permits(2)
                .detailed(),
        );
        let stick = peer.stick().await;
        assert_eq!(
            StickForm::of(stick.short),
            StickForm::Acquire(Limit::new(2).unwrap())
        );
        peer.refuse(stick.owner, &stick.key, cause).await;
        peer.expect_silence(20_000).await;
        let error = call.await.unwrap().unwrap_err().error;
        assert!(
            error.is_definitive() && error.to_string().contains(words),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stricter_acquire_is_refused_definitively_after_a_lost_reply() {
    let (mut server, client, mut peer) = connected4().await;
    let call = acquire(&client);
    peer.stick().await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    let repeat = peer.stick().await;
    peer.refuse(repeat.owner, &repeat.key, Cause::HeldByName)
        .await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::HeldByName);
}

#[tokio::test(start_paused = true)]
async fn a_release_acts_on_the_answer_to_its_look_up() {
    use ReleaseOutcome::{NotCurrent, Released};
    // The caller's token, the answer, the token in the `x` if one follows, and the result.
    for (given, found, sent, expected) in [
        (None, Ok(7), Some(7), (Released, false)),
        (Some(7), Ok(7), Some(7), (Released, false)),
        (Some(6), Ok(7), None, (NotCurrent, false)),
        (None, Err(Cause::Ended), None, (NotCurrent, false)),
        (None, Err(Cause::HeldByName), None, (NotCurrent, true)),
    ] {
        // A look-up changes nothing, so a lost reply to an earlier one makes no difference.
        for is_repeat in [false, true] {
            let (mut server, client, mut peer) = connected4().await;
            let call = release(&client, given);
            if is_repeat {
                peer.look_up().await;
                drop(peer);
                peer = accept(&mut server).await;
            }
            peer.finds(found).await;
            if let Some(token) = sent {
                peer.unstick(token, Some(true)).await;
            }
            assert_eq!(
                call.await.unwrap().unwrap(),
                expected,
                "{given:?} {found:?}"
            );
            peer.expect_silence(10_000).await;
            assert!(!client.is_volatile());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_whose_look_up_is_forbidden_fails() {
    let (_server, client, mut peer) = connected4().await;
    let call = release(&client, None);
    peer.finds(Err(Cause::Forbidden)).await;
    peer.expect_silence(1000).await;
    assert_error!(call.await.unwrap(), Err(Error::Forbidden));
}

/// Whichever frame is delayed, it is a look-up or names the token of the old grant.
#[tokio::test(start_paused = true)]
async fn a_release_that_gives_up_leaves_no_frame_that_could_end_a_later_grant() {
    let (_server, client, mut peer) = connected4().await;
    let call = release(&client, None);
    peer.look_up().await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::NoLeader);
    assert_eq!(peer.next().await, None);

    let (_server, client, mut peer) = connected4().await;
    let (call, started) = (release(&client, None), Instant::now());
    tokio::time::sleep(ms(4000)).await;
    peer.finds(Ok(7)).await;
    peer.unstick(7, None).await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::Indeterminate);
    assert_eq!(started.elapsed(), ms(9000), "each step has 5 s");
    assert_eq!(peer.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_gives_up_ends_its_connection_at_once() {
    let (mut server, client, mut peer) = connected4().await;
    let (call, started) = (release(&client, None), Instant::now());
    peer.finds(Ok(7)).await;
    peer.unstick(7, None).await;
    tokio::time::sleep(ms(3000)).await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    peer.unstick(7, None).await;
    assert_eq!((peer.next().await, started.elapsed()), (None, ms(5000)));
    assert_error!(call.await.unwrap().unwrap_err(), Error::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cut_off_is_cancelled_a_third_of_its_lease_early() {
    let (_server, client, mut peer) = connected4().await;
    let (hang, started) = (
        async |_: &Ticket| std::future::pending().await,
        Instant::now(),
    );
    let (ended, ()) = tokio::join!(client.once::<(), _>("k", by_id(), hang), async {
        peer.grant_key().await;
        peer.step(RunStep::Begin, Some(false)).await;
    });
    assert_error!(ended, Err(Error::LeaseOver));
    assert_eq!(started.elapsed(), ms(20_000));
}

#[tokio::test(start_paused = true)]
async fn closing_finishes_a_release_and_cancelling_stops_it() {
    let (_server, client, mut peer) = connected4().await;
    let cancelled = release(&client, None);
    let look_up = peer.look_up().await;
    cancelled.abort();
    peer.stuck(look_up, 1000).await;
    peer.expect_silence(1000).await;

    let call = release(&client, None);
    let look_up = peer.look_up().await;
    tokio::join!(client.close(), async {
        peer.expect_silence(1000).await;
        peer.stuck(look_up, 1000).await;
        peer.unstick(7, Some(true)).await;
    });
    assert_eq!(call.await.unwrap().unwrap().0, ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn work_does_not_start_if_the_lock_was_lost_during_the_begin() {
    let (_server, client, mut peer) = connected4().await;
    // This is the part that the blocking client shares.
    let begin = client.begin_once(Ok("k".parse().unwrap()), by_id().max_hold(ms(1000)));
    let (begun, ()) = tokio::join!(begin, async {
        peer.grant_key().await;
        tokio::time::sleep(ms(600)).await;
        peer.step(RunStep::Begin, Some(false)).await;
    });
    assert_error!(begun.err().unwrap(), Error::LeaseOver);
}

#[tokio::test(start_paused = true)]
async fn a_finish_outlasts_a_silent_connection_and_the_lease() {
    for is_current in [true, false] {
        let (mut server, client, mut peer) = connected4().await;
        let call = finishing(&client, &mut peer, by_id().wait(ms(0))).await;
        tokio::time::sleep(ms(500_000)).await;
        while server.is_dialled() {}
        let mut next = accept(&mut server).await;
        if is_current {
            next.step(RunStep::Finish, Some(true)).await;
            assert_eq!(call.await.unwrap().unwrap(), OnceOutcome::Ran(()));
        } else if let Request::Run(finish) = next.request().await {
            next.refuse(finish.owner, finish.key.job(), Cause::Ended)
                .await;
            let error = call.await.unwrap().unwrap_err();
            assert!(matches!(error, Error::NotRecorded(_)) && error.is_lock_lost());
        } else {
            panic!("expected the finish");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_finish_is_given_up_after_ten_minutes_or_a_longer_wait() {
    let hourly = || {
        Once::per(ms(3_600_000))
            .at(std::time::UNIX_EPOCH)
            .remember(ms(7_200_000))
    };
    for (once, seconds) in [
        (hourly().wait(ms(1000)), 600),
        (hourly(), 3600),
        (by_id().wait(ms(700_000)), 700),
    ] {
        let (server, client, mut peer) = connected4().await;
        let (call, started) = (finishing(&client, &mut peer, once).await, Instant::now());
        drop((server, peer));
        assert_error!(call.await.unwrap(), Err(Error::NotRecorded(_)));
        assert_eq!(started.elapsed().as_secs(), seconds);
    }
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_finish_warns_once_after_30_s_without_a_leader() {
    let log = capture_log();
    let (server, client, mut peer) = connected4().await;
    let _call = finishing(&client, &mut peer, Once::id("stuck").remember(ms(1000))).await;
    drop((server, peer));
    for (wait_ms, count) in [(29_000, 0), (2000, 1), (100_000, 1)] {
        tokio::time::sleep(ms(wait_ms)).await;
        let lines = log("record=k@stuck");
        assert_eq!(lines.len(), count, "{lines:#?}");
        assert!(lines.iter().all(|line| line.contains("no leader for 30s")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_is_to_be_retried_is_reported_for_only_5_s() {
    let (_server, client, mut peer) = connected4().await;
    let (fail, started) = (async |_: &Ticket| Err::<(), _>(Error::Busy), Instant::now());
    let (failed, ()) = tokio::join!(client.once("k", by_id().retry_failed(), fail), async {
        peer.grant_key().await;
        peer.step(RunStep::Begin, Some(false)).await;
    });
    assert_error!(failed, Err(Error::Busy));
    assert_eq!(started.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn the_finish_of_a_supervised_run_continues_until_it_is_cancelled() {
    let (mut server, client, mut peer) = connected4().await;
    let call = ask_with(&client, "k", 0, Acquire::renew);
    peer.grant_key().await;
    let mut ticket = outcome(call).await.unwrap();
    let (begun, ()) = tokio::join!(
        ticket.begin_run(by_id()),
        peer.step(RunStep::Begin, Some(false))
    );
    assert_eq!(begun.unwrap(), None);
    drop(peer);
    let finish = tokio::time::timeout(ms(1_000_000), ticket.finish_run("ok"));
    finish.await.expect_err("an id waits without a limit");
    while server.is_dialled() {}
    let mut peer = accept(&mut server).await;
    peer.expect_claimed_release(7).await;
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn sticky_locks_and_runs_stay_out_of_the_backlog() {
    let (mut server, client, mut peer) = connected4().await;
    let sticky = acquire(&client);
    peer.convert().await;
    let waiting = tokio::spawn(succeed(client.clone()));
    assert!(matches!(peer.any_request().await, Request::Claim(_)));
    let (mut ticket, _) = hold(&client, &mut peer, Acquire::retry).await;
    let begun = tokio::spawn(async move { ticket.begin_run(by_id()).await });
    assert!(matches!(peer.any_request().await, Request::Run(_)));

    drop(peer);
    sticky.abort();
    waiting.abort();
    begun.abort();
    tokio::time::sleep(ms(6000)).await;
    while server.is_dialled() {}
    let mut peer = accept(&mut server).await;
    peer.expect_silence(60_000).await;
}
