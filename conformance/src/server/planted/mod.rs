//! Proves the cases of levels 2 to 4: a model server passes each, and fails it with a planted bug.

mod attributes;
mod model;
mod sticky;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use wire::envelope::{decode_request, encode_reply};
use wire::{Decode, Level, Nonce, Reason, Reply, Request};

use self::model::{Bug, Table};
use super::{Case, Server, level2, level3, level4, run_cases};
use crate::result::Verdict;

/// A case, a bug that it must find, and words of the failure.
#[rustfmt::skip]
const PLANTED: &[(&str, Bug, &str)] = &[
    ("2/hello", Bug::AnswersEveryAcquireAtLevel2, "not the grant"),
    ("2/op-before-hello", Bug::NeedsNoHello, "BadOp"),
    ("2/higher-attempt", Bug::KeepsToken, "not greater"),
    ("2/stale-attempt", Bug::IgnoresAttempts, "Repeated"),
    ("2/attempt-keeps-its-place", Bug::RequeuesAtTheEnd, "released: false"),
    ("2/waited", Bug::OverstatesWait, "more than has passed"),
    ("2/waited", Bug::ReportsNoWait, "is only 0"),
    ("2/waited", Bug::LeaseFromArrival, "is not over"),
    ("2/withdrawal", Bug::WithdrawsAnyClaim, "released: false"),
    ("2/withdrawal-of-a-waiter", Bug::WithdrawsAnyClaim, "released: false"),
    ("2/withdrawal-by-token", Bug::WithdrawsAnyToken, "released: false"),
    ("2/withdrawal-behind-its-acquire", Bug::ReordersRequests, "released: true"),
    ("2/renewal", Bug::ForgetsRenewal, "is not over"),
    ("2/renewal-never-shortens", Bug::ShortensLease, "TimedOut"),
    ("2/renewal-refused", Bug::RenewsAnyClaim, "Ended"),
    ("2/permits", Bug::IgnoresLimitsOfHolders, "TimedOut"),
    ("2/readers-and-writers", Bug::LetsReadersPass, "TimedOut"),
    ("2/writer-withdrawn", Bug::GrantsOnlyAtRelease, "Granted(\"r2\")"),
    ("2/watch", Bug::DropsLabels, "the holders are"),
    ("2/watch", Bug::VersionZeroWhenFree, "version 0"),
    ("2/watch-without-a-change", Bug::AnswersWatchesAtOnce, "was not over"),
    ("2/longest-frame", Bug::LimitOfLevel1, "LineTooLong"),
    ("2/bad-limit", Bug::OneReasonForAll, "BadLimit"),
    ("2/bad-claim", Bug::OneReasonForAll, "BadClaim"),
    ("2/bad-label", Bug::OneReasonForAll, "BadLabel"),
    ("2/bad-fields", Bug::OneReasonForAll, "BadLease"),
    ("2/follower", Bug::FollowerRefusesHello, "answer to a hello"),
    ("3/ping", Bug::AnswersPing, "and not for"),
    ("3/ping", Bug::EndsGrantsOfSilent, "not a renewal"),
    ("3/ping-before-hello", Bug::NeedsNoHello, "BadOp"),
    ("3/silent-waiter", Bug::KeepsSilentWaiters, "TimedOut"),
    ("3/silent-waiter", Bug::DropsWaitersEarly, "after only"),
    ("3/live-waiter", Bug::CountsOnlyFirstPing, "not the grant"),
    ("3/waiter-without-pings", Bug::ExpectsPingsOfAll, "not the grant"),
    ("3/convert", Bug::KeepsClaim, "released: false"),
    ("3/convert", Bug::ForgetsRenewal, "TimedOut"),
    ("3/by-name", Bug::IgnoresNames, "Ended"),
    ("3/by-name", Bug::ShortensLease, "not the sticky grant"),
    ("3/release-by-name", Bug::IgnoresNames, "released: false"),
    ("3/release-by-name", Bug::WithdrawsAnyToken, "released: false"),
    ("3/held-by-name", Bug::KeepsWaitersOfName, "at Denied(\"b\""),
    ("3/held-by-name", Bug::QueuesBehindOwnName, "at Denied(\"c\""),
    ("3/one-permit-for-a-name", Bug::KeepsSecondPermit, "not the grant"),
    ("3/run", Bug::RecordsAtBegin, "recorded: false"),
    ("3/run", Bug::KeepsKeyAtFinish, "not the grant"),
    ("3/run", Bug::RefusesRepeats, "Ended"),
    ("3/run-at-most-once", Bug::RecordsOnlyAtFinish, "at Run(\"b\""),
    ("3/run-at-most-once", Bug::RefusesRepeats, "at Run(\"a\""),
    ("3/run-without-its-grant", Bug::RecordsWithoutGrant, "Ended"),
    ("3/bad-holder", Bug::OneReasonForAll, "BadHolder"),
    ("4/unknown-attribute", Bug::IgnoresAttribute, "Forbidden"),
    ("4/slots", Bug::SendsAttributesUnasked, "without any"),
    ("4/slots", Bug::ReplacementChangesSlot, "`+slot 1` is missing"),
];

/// Returns the cases that the model can play.
fn cases() -> impl Iterator<Item = &'static Case> {
    level2::CASES
        .iter()
        .chain(level3::CASES)
        .chain(super::sticky::CASES)
        .chain(level4::CASES)
}

/// Serves a connection: of a follower if there is a `leader`.
async fn serve(stream: TcpStream, number: u8, table: Arc<Mutex<Table>>, leader: Option<String>) {
    let (mut reader, mut writer) = stream.into_split();
    let (session, mut replies) = unbounded_channel::<Reply>();
    let shared = Arc::clone(&table);
    let write = async move {
        writer
            .write_all(&Nonce::from_random([number; 6]).challenge())
            .await?;
        while let Some(reply) = replies.recv().await {
            let mut bytes = Vec::new();
            encode_reply(&shared.lock().unwrap().wrap(reply.clone()), &mut bytes);
            writer.write_all(&bytes).await?;
            if let Reply::Error(_) = reply {
                break;
            }
        }
        writer.shutdown().await
    };
    let read = async move {
        let bug = table.lock().unwrap().bug;
        let mut level = if bug == Some(Bug::NeedsNoHello) {
            Level::Three
        } else {
            Level::One
        };
        // Large enough for requests that were sent together to be read together.
        let mut input = Vec::with_capacity(4096);
        reader.read_exact(&mut [0; wire::DIGEST_BYTES + 1]).await?;
        while reader.read_buf(&mut input).await? > 0 {
            let mut requests = Vec::new();
            let refusal = loop {
                match decode_request(&input, level) {
                    Decode::Complete(_, 194..) if bug == Some(Bug::LimitOfLevel1) => {
                        break Some(Reason::LineTooLong);
                    }
                    Decode::Complete(request, consumed) => {
                        input.drain(..consumed);
                        requests.push(request);
                    }
                    Decode::Incomplete(_) => break None,
                    Decode::Refused(_) if bug == Some(Bug::OneReasonForAll) => {
                        break Some(Reason::BadRequest);
                    }
                    Decode::Refused(reason) => break Some(reason),
                }
            };
            if bug == Some(Bug::ReordersRequests) {
                requests.reverse();
            }
            for request in requests {
                let is_hello = request.message == Request::Hello;
                match &leader {
                    Some(leader) if !is_hello || bug == Some(Bug::FollowerRefusesHello) => {
                        let _ = session.send(Reply::Moved(leader.clone()));
                    }
                    _ => table.lock().unwrap().receive(request, &session),
                }
                level = if is_hello { Level::Four } else { level };
            }
            if let Some(reason) = refusal {
                let _ = session.send(Reply::Error(reason));
            }
        }
        std::io::Result::Ok(())
    };
    let (_, _) = tokio::join!(write, read);
}

/// Plays a case to a leader and a follower.
async fn play(case: &'static Case, bug: Option<Bug>) -> Verdict {
    let table = Arc::new(Mutex::new(Table::new(bug)));
    let mut addresses = Vec::new();
    let mut nodes = JoinSet::new();
    for _ in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (table, leader) = (Arc::clone(&table), addresses.first().cloned());
        addresses.push(listener.local_addr().unwrap().to_string());
        nodes.spawn(async move {
            let mut connections = JoinSet::new();
            for number in 0..=u8::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                connections.spawn(serve(stream, number, Arc::clone(&table), leader.clone()));
            }
        });
    }
    nodes.spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(20)).await;
            table.lock().unwrap().settle();
        }
    });
    let auth_token = Vec::new();
    let server = Server {
        addresses,
        auth_token,
    };
    let mut verdict = None;
    let ended = run_cases(vec![case], &server, |result| {
        verdict = Some(result.verdict.clone())
    });
    ended.await.unwrap();
    verdict.unwrap()
}

/// Plays a case with a bug. A stall of the machine can hide a lease that ends early, so a case that
/// passes is played again.
async fn find(case: &'static Case, bug: Bug) -> Verdict {
    for _ in 0..4 {
        match play(case, Some(bug)).await {
            Verdict::Passed => {}
            verdict => return verdict,
        }
    }
    Verdict::Passed
}

#[tokio::test]
async fn the_model_passes_every_case() {
    let plays = cases().map(|case| async move { (case.name, play(case, None).await) });
    for (name, verdict) in JoinSet::from_iter(plays).join_all().await {
        assert_eq!(verdict, Verdict::Passed, "{name}");
    }
}

#[tokio::test]
#[ignore = "heavy: replays the conformance kit"]
async fn every_case_finds_its_planted_bugs() {
    let mut plays = JoinSet::new();
    for case in cases() {
        let mut planted = PLANTED.iter().filter(|row| row.0 == case.name).peekable();
        assert!(planted.peek().is_some(), "{} has no bug", case.name);
        for row in planted {
            plays.spawn(async move { (row, find(case, row.1).await) });
        }
    }
    let mut missed = plays.join_all().await;
    assert_eq!(missed.len(), PLANTED.len());
    missed.retain(|(row, verdict)| !matches!(verdict, Verdict::Failed(why) if why.contains(row.2)));
    assert!(missed.is_empty(), "{missed:#?}");
}

#[tokio::test]
async fn the_cases_are_not_run_below_level_2() {
    for bug in [Bug::PredatesLevel2, Bug::OffersLevel1] {
        assert!(matches!(
            play(&level2::CASES[0], Some(bug)).await,
            Verdict::NotRun(_)
        ));
    }
}

#[tokio::test]
async fn a_server_of_level_2_passes_its_cases_and_is_not_asked_for_more() {
    let bug = Some(Bug::OffersLevel2);
    assert_eq!(play(&level2::CASES[0], bug).await, Verdict::Passed);
    let verdict = play(&level3::CASES[0], bug).await;
    assert!(matches!(verdict, Verdict::NotRun(_)), "{verdict:?}");
}
