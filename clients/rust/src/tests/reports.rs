//! The causes in an error, the log lines, and the contact of a watch.

use std::sync::{Arc, Mutex};

use tokio::sync::mpsc::unbounded_channel;
use tokio::time::sleep;

use super::level4::*;
use super::*;
use crate::{BusyCause, Obstacle};

#[tokio::test(start_paused = true)]
async fn each_call_gets_its_own_cause_of_busy() {
    let (_server, client, mut peer) = connected4().await;
    let ask = |key| client.lock(key, ms(0)).detailed();
    let (first, second, ()) = tokio::join!(ask("a"), ask("b"), async {
        for cause in [Cause::Quarantine, Cause::DiskFull] {
            let attempt = peer.attempt().await;
            peer.refuse(attempt.owner, &attempt.key, cause).await;
        }
    });
    let (first, second) = (first.unwrap_err(), second.unwrap_err());
    assert_eq!(first.busy_cause, Some(BusyCause::Quarantine));
    assert_eq!(
        second.to_string(),
        "the server is busy: the leader's disk is full"
    );
}

#[tokio::test(start_paused = true)]
async fn the_listener_gets_the_error_of_each_attempt_that_is_retried() {
    let (mut server, client, mut peer) = connected4().await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&seen);
    let _call = ask_with(&client, "k", 0, |request| {
        request.on_retry(move |failure| {
            log.lock()
                .unwrap()
                .push((failure.error.is_definitive(), failure.busy_cause));
        })
    });
    let attempt = peer.attempt().await;
    peer.refuse(attempt.owner, &attempt.key, Cause::Limit).await;
    peer.attempt().await;
    drop(peer);
    accept(&mut server).await.attempt().await;
    assert_eq!(
        *seen.lock().unwrap(),
        [(true, Some(BusyCause::Limit)), (false, None)]
    );
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_leader_that_is_not_followed_and_the_setting() {
    let (_server, client, mut peer) = connected4().await;
    let (failure, ()) = tokio::join!(client.lock("k", ms(0)).detailed(), async {
        peer.attempt().await;
        peer.say(Reply::Moved("b:1".into())).await;
    });
    let failure = failure.unwrap_err();
    assert_eq!(
        failure.obstacle,
        Some(Obstacle::UnlistedLeader("b:1".into()))
    );
    assert!(
        ["b:1", "follow_leader"]
            .iter()
            .all(|part| failure.to_string().contains(part))
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_reports_that_the_caller_holds_the_key_itself() {
    // The permits of both requests, whether the first one is made by another task, and whether its
    // ticket is gone before the second.
    for (permits, is_other_task, is_gone, expected) in [
        (1, false, false, true),
        (1, true, false, false),
        (1, false, true, false),
        (2, false, false, false),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let request = client.lock("k", ms(0)).permits(permits);
        let first = request.clone().into_future();
        let first = async {
            match is_other_task {
                true => tokio::spawn(first).await.unwrap(),
                false => first.await,
            }
        };
        let (ticket, ()) = tokio::join!(first, async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
        });
        let mut ticket = Some(ticket.unwrap());
        let _ = ticket.take_if(|_| is_gone).map(Ticket::detach);
        let (failure, ()) = tokio::join!(request.detailed(), async {
            let attempt = peer.attempt().await;
            peer.time_out_attempt(&attempt).await;
        });
        let failure = failure.unwrap_err();
        assert_eq!(failure.is_nested, expected);
        assert_eq!(
            failure.to_string().contains("holds the key itself"),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_an_outage_and_an_overdue_answer_but_no_short_gap() {
    let (mut server, client, mut peer) = connected4().await;
    let (sender, mut reports) = unbounded_channel();
    let mut watch = client
        .watch("k")
        .on_contact(move |contact| sender.send(contact).unwrap());
    let watching = tokio::spawn(async move {
        watch.next().await.unwrap();
        // A caller that keeps dropping its wait is informed all the same.
        while tokio::time::timeout(ms(300), watch.next()).await.is_err() {}
    });
    let poll = peer.poll().await;
    peer.held_by(&poll, 1, &[7]).await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    peer.poll().await;
    sleep(ms(5000)).await;
    assert!(reports.is_empty());

    let started = Instant::now();
    drop(peer);
    assert_eq!(
        (reports.recv().await, started.elapsed()),
        (Some(false), ms(2000))
    );
    let mut peer = accept(&mut server).await;
    let poll = peer.poll().await;
    assert_eq!(poll.after, Version::NONE);
    peer.held_by(&poll, 1, &[7]).await;
    assert_eq!(reports.recv().await, Some(true));

    let started = Instant::now();
    // The server answers probes, but not the poll.
    let report = async { (reports.recv().await, started.elapsed()) };
    let (report, ()) = tokio::join!(report, async {
        peer.poll().await;
        peer.expect_silence(34_000).await;
    });
    assert_eq!(report, (Some(false), ms(35_000)));
    assert!(!watching.is_finished(), "nothing has changed");
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_loss_a_nested_acquire_and_a_name_of_another_identity_are_logged_once() {
    let logged = capture_log();
    let (_server, client, mut peer) = connected4().await;
    let mut tickets = Vec::new();
    for key in ["log-released", "log-checked", "log-unchecked"] {
        let (ticket, ()) = tokio::join!(client.lock(key, ms(0)), async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
        });
        tickets.push(ticket.unwrap());
    }
    let lost = tickets[0].lost();
    drop(tickets.remove(0));
    client.lock("log-unchecked", ms(0)).await.unwrap_err();
    lost.await;
    assert!(tickets[0].is_lost() && tickets[0].is_lost());
    drop(tickets);

    let (_server, client, mut peer) = connected4().await;
    let (released, ()) = tokio::join!(client.release_sticky("log-foreign", "me", None), async {
        let Request::Stick(look_up) = peer.any_request().await else {
            panic!("expected a look-up");
        };
        peer.refuse(look_up.owner, &look_up.key, Cause::HeldByName)
            .await;
    });
    assert_eq!(released.unwrap(), crate::ReleaseOutcome::NotCurrent);

    let log = logged("WARN").join("\n");
    let count = |text, key| {
        log.lines()
            .filter(|line| line.contains(text) && line.contains(key))
            .count()
    };
    assert_eq!(count("lock lost", "log-released"), 0, "{log}");
    assert_eq!(count("lock lost", "log-checked"), 1, "{log}");
    assert_eq!(count("lock lost", "log-unchecked"), 1, "{log}");
    assert_eq!(count("holds itself", "log-unchecked"), 1, "{log}");
    assert_eq!(count("another identity", "log-foreign"), 1, "{log}");
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn only_a_lock_without_renewal_is_advised_to_renew() {
    let logged = capture_log();
    for (key, renews) in [("log-plain", false), ("log-kept-alive", true)] {
        let (_server, client, mut peer) = connected4().await;
        let request = client.lock(key, ms(0)).lease(ms(30_000));
        let request = if renews { request.renew() } else { request };
        let (ticket, ()) = tokio::join!(request, async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
        });
        ticket.unwrap().lost().await;
        let said = logged(key).join(" ");
        assert_eq!(said.contains("`.renew()`"), !renews, "{said}");
    }
}

#[cfg(all(feature = "testing", feature = "tracing"))]
#[tokio::test(start_paused = true)]
async fn a_lock_that_was_renewed_by_hand_is_not_advised_to_renew() {
    let logged = capture_log();
    let client = crate::testing::Server::new().client().unwrap();
    // A renewal after the loss comes too late to count.
    for (key, after_ms, is_advised) in [("log-watchdog", 1000, false), ("log-tardy", 3000, true)] {
        let ticket = client.lock(key, ms(0)).lease(ms(3000)).await.unwrap();
        sleep(ms(after_ms)).await;
        assert_eq!(ticket.renew().await.is_err(), is_advised);
        ticket.lost().await;
        let said = logged(key).join(" ");
        assert!(said.contains("the lease was not renewed in time"), "{said}");
        assert_eq!(said.contains("`.renew()`"), is_advised, "{said}");
    }
}

#[cfg(all(feature = "testing", feature = "tracing"))]
#[tokio::test(start_paused = true)]
async fn a_key_that_was_renewed_only_during_the_wait_for_another_is_advised_to_renew() {
    let logged = capture_log();
    let client = crate::testing::Server::new().client().unwrap();
    let later = client.lock("z", ms(0)).await.unwrap();
    let request = client.lock_all(["log-first-key", "z"], ms(0));
    let (tickets, ()) = tokio::join!(request.lease(ms(3000)), async {
        sleep(ms(5000)).await;
        drop(later);
    });
    let tickets = tickets.unwrap();
    tickets.iter().next().unwrap().lost().await;
    let said = logged("log-first-key").join(" ");
    assert!(said.contains("`.renew()`"), "{said}");
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_lock_of_an_old_server_is_not_advised_to_renew() {
    let logged = capture_log();
    let (_server, client, mut peer) = connected().await;
    let call = ask(&client, "log-old", 5000);
    let acquire = peer.acquire().await;
    peer.grant(7, &acquire).await;
    outcome(call).await.unwrap().lost().await;
    let said = logged("log-old").join(" ");
    assert!(said.contains("an old server cannot renew it"), "{said}");
}

#[cfg(all(feature = "testing", feature = "tracing"))]
#[tokio::test(start_paused = true)]
async fn a_lease_that_expires_between_two_renewals_does_not_blame_the_cluster() {
    let (logged, client) = (capture_log(), crate::testing::Server::new().client());
    let request = client.unwrap().lock("log-slow", ms(0)).lease(ms(3000));
    let ticket = request.await.unwrap();
    ticket.renew().await.unwrap();
    sleep(ms(4000)).await;
    let error = ticket.renew().await.unwrap_err();
    let said = format!("{error} {}", logged("log-slow").join(" "));
    assert!(
        said.contains("the lease was not renewed in time") && !said.contains("server"),
        "{said}"
    );
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_loss_names_an_obstacle_only_if_a_renewal_was_tried() {
    let logged = capture_log();
    for (key, is_paused) in [("log-paused", true), ("log-blocked", false)] {
        let (_server, client, mut peer) = connected4().await;
        let (ticket, ()) = tokio::join!(client.lock(key, ms(0)).renew(), async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
        });
        let redirected = client.lock("other", ms(0)).wait(ms(500));
        let _ = tokio::join!(redirected, async {
            peer.attempt().await;
            peer.say(Reply::Moved("b:1".into())).await;
        });
        assert!(client.obstacle().is_some());
        if is_paused {
            tokio::time::advance(ms(40_000)).await;
        }
        ticket.unwrap().lost().await;
        let said = logged(key).join(" ");
        assert!(said.contains("lock lost"), "{said}");
        assert_eq!(said.contains("b:1"), !is_paused, "{said}");
    }
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn only_a_release_by_name_is_advised_to_repeat_it() {
    let logged = capture_log();
    let (_server, client, mut peer) = connected4().await;
    let (failure, ()) = tokio::join!(client.lock("log-unknown", ms(0)).detailed(), async {
        peer.attempt().await;
        drop(peer);
    });
    let said = failure.unwrap_err().to_string();
    assert!(
        said.contains("`.retry()`") && !said.contains("sticky"),
        "{said}"
    );

    let (_server, client, mut peer) = connected4().await;
    let (released, ()) = tokio::join!(client.release_sticky("log-by-name", "me", None), async {
        let Request::Stick(look_up) = peer.any_request().await else {
            panic!("expected a look-up");
        };
        let found = Reply::Sticky {
            owner: look_up.owner,
            token: Token::new(7),
            left_ms: 1000,
            durable: true,
            key: look_up.key,
        };
        peer.say(found).await;
        peer.any_request().await;
        drop(peer);
    });
    assert_error!(released, Err(Error::Indeterminate));
    let said = logged("log-by-name").join(" ");
    assert!(said.contains("repeat `release_sticky`"), "{said}");
}

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn the_refusal_of_at_gives_no_number_and_both_its_remedies_work() {
    let client = crate::testing::Server::new().client().unwrap();
    let run = async |key, once| client.once(key, once, async |_| Ok::<_, Error>(())).await;
    let daily = Once::schedule("@daily", "UTC");
    let queued = daily.clone().at(std::time::SystemTime::now());
    let said = run("a", queued.clone()).await.unwrap_err().to_string();
    assert!(said.contains("two intervals") && said.contains("needs no `at`"));
    assert!(
        !said.contains(|letter: char| letter.is_ascii_digit()),
        "{said}"
    );
    for (key, once) in [("a", queued.remember(ms(3 * 86_400_000))), ("b", daily)] {
        assert_eq!(run(key, once).await.unwrap(), crate::OnceOutcome::Ran(()));
    }
}
