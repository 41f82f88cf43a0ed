//! Proves the cases of level 2: a model client passes each, and fails it with a planted bug.
//!
//! Time is simulated, so all of them together take a moment.

mod model;
mod replies;

use std::time::Duration;

use self::model::{Bug, Model};
use super::case::Case;
use super::engine::{Engine, Progress};
use super::level2::CASES;

/// The step of the simulated clock.
const TICK: Duration = Duration::from_millis(2);

/// A case, a bug that it must find, and words of the failure.
#[rustfmt::skip]
const PLANTED: &[(&str, Bug, &str)] = &[
    ("slow-hello", Bug::SendsBeforeLevel, "bad_op at level 1"),
    ("slow-hello", Bug::NeverClaims, "cannot withdraw"),
    ("higher-level", Bug::WantsExactlyLevel2, "OldServer"),
    ("old-leader", Bug::IgnoresMissingLevel, "needs level 2"),
    ("old-followers", Bug::GreetsFollowersInALoop, "a loop"),
    ("upgraded-follower", Bug::KeepsFirstLevel, "OldServer"),
    ("level-rises", Bug::KeepsFirstLevel, "OldServer"),
    ("level-of-the-leader", Bug::AsksFollowersLevel, "OldServer"),
    ("label-and-limit", Bug::ReusesClaim, "one claim for two calls"),
    ("label-and-limit", Bug::DropsLabel, "should have the label"),
    ("invalid-options", Bug::SendsInvalidOptions, "malformed"),
    ("waited", Bug::IgnoresWaited, "should be left"),
    ("delayed-grant", Bug::CountsFromReply, "at most"),
    ("causes", Bug::ForbiddenAsBusy, "no server said so"),
    ("withdrawal", Bug::NeverWithdraws, "Withdrawing"),
    ("withdrawal", Bug::ClosesOnStaleReply, "Indeterminate"),
    ("withdrawal-after-a-failover", Bug::WithdrawsOnce, "node: 3"),
    ("withdrawal-forbidden", Bug::RepeatsRefusedWithdrawal, "busy loop"),
    ("retry-after-a-failover", Bug::RepeatsAttempt, "higher attempt"),
    ("retry-after-a-failover", Bug::ChangesClaim, "same claim"),
    ("retry-after-a-failover", Bug::WithdrawsAfterTicket, "returned a ticket"),
    ("retry-after-a-failover", Bug::RestartsWait, "never anew"),
    ("older-attempt", Bug::UsesOlderGrant, "newest request"),
    ("older-attempt", Bug::ReleasesOlderGrant, "older attempt"),
    ("retry-after-refusals", Bug::NeverRetries, "Busy"),
    ("busy-until-the-end", Bug::RetriesWithoutPause, "busy loop"),
    ("forbidden-after-a-failover", Bug::NeverWithdraws, "Withdrawing"),
    ("forbidden-after-a-failover", Bug::RetriesForbidden, "is forbidden"),
    ("long-waits", Bug::TruncatesWait, "wait of 0 s"),
    ("long-waits", Bug::NeverRetries, "TimedOut"),
    ("retry-at-level-1", Bug::NeverRetries, "Indeterminate"),
    ("renewal", Bug::ExtendsWhenSent, "at most"),
    ("renewal", Bug::RenewalCountsFromReply, "at most"),
    ("renewal-refused", Bug::IgnoresRefusal, "Lost"),
    ("late-renewal", Bug::Revives, "reported as lost"),
    ("short-renewal", Bug::IgnoresShortLease, "at most"),
    ("automatic-renewal", Bug::RenewsAfterRelease, "released or lost"),
    ("automatic-renewal", Bug::RenewsOnce, "ended before it renewed"),
    ("renewal-at-a-third", Bug::RenewsLate, "after the grant"),
    ("renewal-at-a-third", Bug::IgnoresRefusal, "late"),
    ("renewals-unanswered", Bug::ExtendsWhenSent, "Lost"),
    ("renewal-after-a-failover", Bug::RenewsOnce, "ended before it renewed"),
    ("renewal-on-a-dead-connection", Bug::TrustsConnection, "ended before it renewed"),
    ("max-hold", Bug::IgnoresMaxHold, "maximum hold"),
    ("max-hold-of-the-server", Bug::SpinsOnShortLease, "busy loop"),
    ("forced-release", Bug::IgnoresWatch, "after the grant"),
    ("outdated-watch", Bug::TrustsWatch, "lease is over that is not"),
    ("ticket-without-a-watch", Bug::TrustsWatch, "lease is over that is not"),
    ("watch", Bug::EndsUnchangedWatch, "Watching"),
    ("watch-of-1024-holders", Bug::DropsHolders, "no server sent"),
    ("watch-across-failovers", Bug::WatchesOneLeader, "Shows"),
    ("watch-cancelled", Bug::ClosesOnStaleReply, "Indeterminate"),
    ("watch-forbidden", Bug::ForbiddenAsBusy, "no server said so"),
    ("several-keys", Bug::SortsByUtf16, "before it held"),
    ("several-keys-failure", Bug::RestartsWait, "never anew"),
    ("several-keys-failure", Bug::KeepsEarlierKeys, "Releasing"),
    ("several-keys-cancelled", Bug::KeepsEarlierKeys, "Releasing"),
    ("several-keys-renewed", Bug::LetsEarlierKeysExpire, "Renewing"),
];

/// Plays a case to the model. Returns why it failed, with all that happened.
fn play(case: &'static Case, bug: Option<Bug>) -> Result<(), (String, String)> {
    let addresses: Vec<_> = (1..=case.nodes.len()).map(|n| format!("n:{n}")).collect();
    let mut engine = Engine::new(case, &addresses);
    let mut model = Model::new(bug, addresses.len());
    let ended = (|| {
        while let Progress::Waiting(_) = engine.advance(model.now)? {
            model.now += TICK;
            for event in model.step(std::mem::take(&mut engine.out.actions)) {
                engine.event(event, model.now)?;
                engine.advance(model.now)?;
            }
        }
        Ok(())
    })();
    ended.map_err(|failure: super::event::Failure| (failure.why, engine.out.seen.join("\n")))
}

#[test]
fn the_model_passes_every_case() {
    for case in CASES.into_iter().flatten() {
        if let Err((why, seen)) = play(case, None) {
            panic!("{}: {why}\n{seen}", case.name);
        }
    }
}

#[test]
fn every_case_finds_its_planted_bugs() {
    let mut missed = Vec::new();
    let mut tried = 0;
    for case in CASES.into_iter().flatten() {
        let mut planted = PLANTED
            .iter()
            .filter(|row| row.0 == &case.name[2..])
            .peekable();
        assert!(planted.peek().is_some(), "{} has no bug", case.name);
        for (name, bug, words) in planted {
            tried += 1;
            match play(case, Some(*bug)) {
                Err((why, _)) if why.contains(words) => {}
                other => missed.push((name, bug, other.map_err(|(why, _)| why))),
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
    assert_eq!(tried, PLANTED.len());
}
