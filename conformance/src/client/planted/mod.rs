//! Proves the cases of levels 2 to 4: a model client passes each, and fails it with a planted bug.
//!
//! Time is simulated, so all of them together take a moment. Planting the same bugs in a real
//! client would cost a build and a run in real time for each.

// Each group uses only those above it.

mod bug;
mod sent;

mod job;

mod model;

mod probes;
mod sticky;

mod replies;

use std::time::Duration;

use wire::Level;

use self::bug::Bug;
use self::model::Model;
use super::case::Case;
use super::engine::{Engine, Progress};
use super::{
    CASES, dead_connections, level2, level3, level4, records, scopes, single_server, sticky_cases,
};

/// The step of the simulated clock.
const TICK: Duration = Duration::from_millis(2);

/// A case, a bug that it must find, and words of the failure.
#[rustfmt::skip]
const PLANTED: &[(&str, Bug, &str)] = &[
    ("2/slow-hello", Bug::SendsBeforeLevel, "bad_op at level 1"),
    ("2/slow-hello", Bug::NeverClaims, "cannot withdraw"),
    ("2/renewal", Bug::WantsExactlyLevel2, "cannot withdraw"),
    ("2/old-leader", Bug::IgnoresMissingLevel, "needs level 2"),
    ("2/old-followers", Bug::GreetsFollowersInALoop, "a loop"),
    ("2/upgraded-follower", Bug::KeepsFirstLevel, "OldServer"),
    ("2/level-rises", Bug::KeepsFirstLevel, "OldServer"),
    ("2/level-of-the-leader", Bug::AsksFollowersLevel, "OldServer"),
    ("2/label-and-limit", Bug::ReusesClaim, "one claim for two calls"),
    ("2/label-and-limit", Bug::DropsLabel, "should have the label"),
    ("2/invalid-options", Bug::SendsInvalidOptions, "malformed"),
    ("2/waited", Bug::IgnoresWaited, "should be left"),
    ("2/delayed-grant", Bug::CountsFromReply, "at most"),
    ("2/causes", Bug::ForbiddenAsBusy, "no server said so"),
    ("2/withdrawal", Bug::NeverWithdraws, "Withdrawing"),
    ("2/withdrawal", Bug::ClosesOnStaleReply, "Indeterminate"),
    ("2/withdrawal-after-a-failover", Bug::WithdrawsOnce, "node: 3"),
    ("2/withdrawal-forbidden", Bug::RepeatsRefusedWithdrawal, "busy loop"),
    ("2/retry-after-a-failover", Bug::RepeatsAttempt, "higher attempt"),
    ("2/retry-after-a-failover", Bug::ChangesClaim, "same claim"),
    ("2/retry-after-a-failover", Bug::WithdrawsAfterTicket, "returned a ticket"),
    ("2/retry-after-a-failover", Bug::RestartsWait, "never anew"),
    ("2/older-attempt", Bug::UsesOlderGrant, "newest request"),
    ("2/older-attempt", Bug::ReleasesOlderGrant, "older attempt"),
    ("2/retry-after-refusals", Bug::NeverRetries, "Busy"),
    ("2/busy-until-the-end", Bug::RetriesWithoutPause, "busy loop"),
    ("2/forbidden-after-a-failover", Bug::NeverWithdraws, "Withdrawing"),
    ("2/forbidden-after-a-failover", Bug::RetriesForbidden, "is forbidden"),
    ("2/long-waits", Bug::TruncatesWait, "wait of 0 s"),
    ("2/long-waits", Bug::NeverRetries, "TimedOut"),
    ("2/retry-at-level-1", Bug::NeverRetries, "Indeterminate"),
    ("2/renewal", Bug::ExtendsWhenSent, "at most"),
    ("2/renewal", Bug::RenewalCountsFromReply, "at most"),
    ("2/renewal-refused", Bug::IgnoresRefusal, "Lost"),
    ("2/late-renewal", Bug::Revives, "reported as lost"),
    ("2/short-renewal", Bug::IgnoresShortLease, "at most"),
    ("2/automatic-renewal", Bug::RenewsAfterRelease, "released or lost"),
    ("2/automatic-renewal", Bug::RenewsOnce, "ended before it renewed"),
    ("2/renewal-at-a-third", Bug::RenewsLate, "after the grant"),
    ("2/renewal-at-a-third", Bug::IgnoresRefusal, "late"),
    ("2/renewals-unanswered", Bug::ExtendsWhenSent, "Lost"),
    ("2/renewal-after-a-failover", Bug::RenewsOnce, "ended before it renewed"),
    ("2/renewal-on-a-dead-connection", Bug::TrustsConnection, "ended before it renewed"),
    ("2/max-hold", Bug::IgnoresMaxHold, "maximum hold"),
    ("2/max-hold-of-the-server", Bug::SpinsOnShortLease, "busy loop"),
    ("2/forced-release", Bug::IgnoresWatch, "after the grant"),
    ("2/outdated-watch", Bug::TrustsWatch, "lease is over that is not"),
    ("2/ticket-without-a-watch", Bug::TrustsWatch, "lease is over that is not"),
    ("2/watch", Bug::EndsUnchangedWatch, "Watching"),
    ("2/watch-of-1024-holders", Bug::DropsHolders, "no server sent"),
    ("2/watch-across-failovers", Bug::WatchesOneLeader, "Shows"),
    ("2/watch-cancelled", Bug::ClosesOnStaleReply, "Indeterminate"),
    ("2/watch-forbidden", Bug::ForbiddenAsBusy, "no server said so"),
    ("2/several-keys", Bug::SortsByUtf16, "before it held"),
    ("2/several-keys-failure", Bug::RestartsWait, "never anew"),
    ("2/several-keys-failure", Bug::KeepsEarlierKeys, "Releasing"),
    ("2/several-keys-cancelled", Bug::KeepsEarlierKeys, "Releasing"),
    ("2/several-keys-renewed", Bug::LetsEarlierKeysExpire, "Renewing"),
    ("3/pings", Bug::NeverPings, "no `p` with its first acquire"),
    ("3/pings", Bug::PingsOnce, "without a Request"),
    ("3/pings", Bug::PingsWhileIdle, "idle session"),
    ("3/no-ping-below-level-3", Bug::PingsAtLevel2, "bad_op at level 2"),
    ("3/pings", Bug::WantsExactlyLevel3, "no `p`"),
    ("3/silent", Bug::SilentAsBusy, "no server said so"),
    ("3/silent", Bug::PausesAfterSilent, "1000 ms are allowed"),
    ("3/silent", Bug::RepeatsAttempt, "higher attempt"),
    ("3/silent", Bug::RestartsWait, "never anew"),
    ("3/busy-after-silent", Bug::SilentTurnsOnRetries, "not refused"),
    ("3/release-by-claim", Bug::ReleasesByToken, "without its claim"),
    ("3/release-by-claim", Bug::ReleasesByClaimAlone, "returned a ticket"),
    ("3/release-after-a-restart", Bug::ReleasesByToken, "without its claim"),
    ("3/release-after-a-restart", Bug::IgnoresReleaseAnswer, "said Released"),
    ("2/leader-dies-after-the-release", Bug::IgnoresReleaseAnswer, "said Released"),
    ("3/release-after-a-loss", Bug::HidesLoss, "said Released"),
    ("3/release-after-a-loss-at-level-1", Bug::ReleasesLostToken, "another holder's"),
    ("3/silent-leader", Bug::IgnoresOtherNodes, "1500 ms are allowed"),
    ("3/dials-during-an-outage", Bug::BacksOff, "without a Dial"),
    ("3/sticky-convert", Bug::ReturnsShortGrant, "no `S` has confirmed"),
    ("3/sticky-convert", Bug::CountsFromReply, "at most"),
    ("3/sticky-repeated", Bug::SkipsByName, "ByName"),
    ("3/sticky-starts-over", Bug::NeverStartsOver, "ended before it sent ByName"),
    ("3/sticky-convert-refused", Bug::NeverWithdraws, "Releasing"),
    ("3/sticky-cancelled", Bug::NeverWithdraws, "Withdrawing"),
    ("3/sticky-cancelled", Bug::ConvertsAfterCancel, "should not have sent Convert"),
    ("3/sticky-after-a-failover", Bug::SendsOnce, "ended before it sent Convert"),
    ("3/sticky-repeated", Bug::AcquiresAsShared, "do not match"),
    ("3/sticky-repeated", Bug::AcquiresByRenewal, "do not match"),
    ("3/sticky-renewal-and-release", Bug::SkipsLookUp, "do not match"),
    ("3/sticky-renewal-and-release", Bug::RenewsInAcquireForm, "do not match"),
    ("3/sticky-renewal-and-release", Bug::IgnoresFoundToken, "after its look-up"),
    ("3/sticky-release-finds-nothing", Bug::DropsToken, "do not match"),
    ("3/sticky-release-finds-nothing", Bug::ReleasesAfterEnded, "after its look-up"),
    ("3/sticky-release-forbidden", Bug::ForbiddenAsBusy, "said Busy"),
    ("3/sticky-below-level-3", Bug::IgnoresMissingLevel, "bad_op at level 2"),
    ("3/once-runs", Bug::WorksBeforeBegin, "it did the work"),
    ("3/once-runs", Bug::ReleasesBeforeFinish, "released"),
    ("3/once-skips", Bug::IgnoresRecord, "it did the work"),
    ("3/once-skips", Bug::NeverWithdraws, "Releasing"),
    ("3/once-begin-refused", Bug::NeverWithdraws, "Releasing"),
    ("3/once-after-a-failover", Bug::SendsOnce, "ended before it sent Finish"),
    ("3/once-after-a-failover", Bug::IgnoresAtMostOnce, "instead of BeginAtMostOnce"),
    ("3/once-fails", Bug::NeverRecordsFailures, "it sent Finish"),
    ("3/once-fails", Bug::IgnoresRetryFailed, "is missing"),
    ("3/once-not-recorded", Bug::IgnoresRefusal, "said Ran"),
    ("4/slots", Bug::SendsNoAttributes, "the slot Some(2)"),
    ("4/slots", Bug::ReadsOnlyFirstAttribute, "the slot Some(2)"),
    ("4/below-level-4", Bug::AttributesAtLevel3, "bad_op at level 3"),
    ("4/below-level-4", Bug::SlotZeroIfAbsent, "the slot None"),
    ("4/level-rises", Bug::KeepsFirstLevel, "no `p`"),
    ("4/cause", Bug::IgnoresCause, "Says"),
    ("4/once-reports-a-failure", Bug::SendsNoAttributes, "due time"),
    ("4/once-reports-a-failure", Bug::IgnoresRetryFailed, "is missing"),
    ("3/dead-connections-of-a-waiter", Bug::NeverProbes, "Asked"),
    ("3/dead-connections-of-a-waiter", Bug::ProbesOnce, "Asked"),
    ("3/dead-connection-of-a-watch", Bug::ProbesOnlyForAcquires, "Shows"),
    ("3/dead-connection-while-idle", Bug::NeverProbes, "Says"),
    ("3/slow-leader", Bug::ProbesImpatiently, "Indeterminate"),
    ("3/single-server-grants", Bug::AcceptsSingleServer, "said Granted"),
    ("3/single-server-grants", Bug::KeepsSingleServersGrant, "Releasing"),
    ("3/single-server-at-level-1", Bug::AcceptsSingleServer, "said Granted"),
    ("3/single-server-at-level-1", Bug::KeepsSingleServersGrant, "Releasing"),
    ("3/single-server-times-out", Bug::AcceptsSingleServersTimeout, "Says"),
    ("3/release-by-claim", Bug::RefusesOnlyAddress, "said Refused"),
    ("3/election-is-no-single-server", Bug::RefusesWithoutEvidence, "ended before it asked"),
    ("3/block-renews", Bug::BlockNeverRenews, "ended before it renewed"),
    ("3/block-with-a-lease", Bug::LeaseTurnsRenewalOff, "ended before it renewed"),
    ("3/block-at-level-1", Bug::BlockNeedsLevel2, "OldServer"),
    ("3/block-at-level-1", Bug::LeaseNeedsLevel2, "OldServer"),
    ("3/default-budget", Bug::NoDefaultBudget, "after the grant"),
    ("3/budget-of-zero", Bug::ZeroBudgetAsDefault, "took only"),
    ("3/resign", Bug::ResignsWithoutSignal, "[Lost]"),
    ("3/late-finish", Bug::GivesUpFinish, "NotRecorded"),
    ("3/late-finish", Bug::ReleasesWhenFinishIsLate, "it released"),
    ("3/close-under-a-job", Bug::CloseEndsJobs, "NotRecorded"),
    ("3/close-under-a-job", Bug::CloseEndsRenewals, "Renewing"),
    ("3/close-under-a-job", Bug::CloseKeepsWaiters, "Says"),
    ("3/id-without-remember", Bug::RemembersForADay, "[Refused]"),
    ("4/slow-clock", Bug::SendsNoClock, "needs `tick`"),
    ("4/slow-clock", Bug::IgnoresCause, "said Forbidden"),
    ("4/slow-clock", Bug::NeverWithdraws, "Releasing"),
    ("4/begin-with-an-unknown-attribute", Bug::RepeatsRefusedBegin, "Says"),
];

/// The levels of a client that speaks every one.
const ALL: &[Level] = &[Level::One, Level::Two, Level::Three, Level::Four];

/// The levels of the official clients.
const FIRST_AND_LAST: &[Level] = &[Level::One, Level::Four];

/// The clients that the kit must judge: those that end at level 2, 3 or 4, and the official ones.
const CLIENTS: [&[Level]; 4] = [ALL.split_at(2).0, ALL.split_at(3).0, ALL, FIRST_AND_LAST];

/// Returns the cases of `--defaults` that the model can play: it derives no defaults for `once`.
fn recommended() -> impl Iterator<Item = &'static Case> {
    let all = [
        dead_connections::CASES,
        &records::CASES,
        scopes::CASES,
        single_server::CASES,
    ];
    all.into_iter().flatten()
}

/// Returns the cases that levels 2 to 4 add, and the recommended ones.
fn own_cases() -> impl Iterator<Item = &'static Case> {
    let level_3 = level3::CASES.iter().chain(sticky_cases::CASES);
    level2::CASES
        .into_iter()
        .flatten()
        .chain(level_3)
        .chain(level4::CASES)
        .chain(recommended())
}

fn find(name: &str) -> &'static Case {
    let found = CASES.iter().chain(recommended()).find(|it| it.name == name);
    found.expect("there is such a case")
}

fn highest(levels: &[Level]) -> Level {
    *levels.last().unwrap()
}

/// Plays a case to a model that speaks `levels`. Returns why it failed, with all that happened.
fn play(
    case: &'static Case,
    bug: Option<Bug>,
    levels: &'static [Level],
) -> Result<(), (String, String)> {
    let addresses: Vec<_> = (1..=case.nodes.len()).map(|n| format!("n:{n}")).collect();
    let mut engine = Engine::new(case, highest(levels), &addresses);
    let mut model = Model::new(bug, levels, addresses.len());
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
fn the_model_passes_every_case_of_its_levels() {
    for levels in CLIENTS {
        for case in own_cases().filter(|case| case.level() <= highest(levels)) {
            if let Err((why, seen)) = play(case, None, levels) {
                panic!("{} with {levels:?}: {why}\n{seen}", case.name);
            }
        }
    }
}

#[test]
fn the_duties_of_level_3_hold_in_the_cases_of_level_2_only_for_a_client_that_has_them() {
    for (bug, words) in [
        (Bug::NeverPings, "no `p`"),
        (Bug::ReleasesByToken, "without its claim"),
    ] {
        for case in level2::CASES.into_iter().flatten() {
            let played = play(case, Some(bug), CLIENTS[0]);
            assert_eq!(played, Ok(()), "{}, {bug:?}", case.name);
        }
        let (why, _) = play(find("2/several-keys"), Some(bug), ALL).unwrap_err();
        assert!(why.contains(words), "{bug:?}: {why}");
    }
}

#[test]
fn every_case_finds_its_planted_bugs() {
    for case in own_cases() {
        let has_bug = PLANTED.iter().any(|row| row.0 == case.name);
        assert!(has_bug, "{} has no bug", case.name);
    }
    let mut missed = Vec::new();
    for (name, bug, words) in PLANTED {
        // A client that ends at the case's level is judged as strictly as one that speaks all.
        let case = find(name);
        for levels in [&ALL[..case.level() as usize], ALL] {
            match play(case, Some(*bug), levels) {
                Err((why, _)) if why.contains(words) => {}
                other => missed.push((name, bug, levels, other.map_err(|(why, _)| why))),
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn a_client_that_skips_levels_2_and_3_must_notice_the_switch() {
    let played = play(
        find("4/level-rises"),
        Some(Bug::KeepsFirstLevel),
        FIRST_AND_LAST,
    );
    let (why, _) = played.unwrap_err();
    assert!(why.contains("OldServer"), "{why}");
}
