//! Tests the job table at its limit, and compares the state of jobs with what random runners did.

use std::collections::BTreeMap;

use wire::{RunStep::Begin, RunStep::BeginAtMostOnce, RunStep::Finish};

use super::runners::Runners;
use crate::lock_table::{JOBS_MAX, JobState, RunDetails, Stamp, Verdict, WallTime};

/// Runs `job` a second later, and returns true if it has an entry then.
fn run(runners: &mut Runners, job: &str, details: RunDetails) -> bool {
    runners.seconds += 1;
    let record = format!("{job}@{}", runners.seconds);
    let begun = runners.step(Begin, &record, 1, "", details).unwrap();
    assert!(begun.reserving.is_some(), "a full table refuses no run");
    let details = runners.details(None);
    runners.step(Finish, &record, 1, "ok", details).unwrap();
    !runners.jobs(job).is_empty()
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_full_table_evicts_only_unscheduled_jobs_and_reports_a_scheduled_one_without_room() {
    let runners = &mut Runners::new();
    let (scheduled, plain) = (runners.details(Some(9)), RunDetails::LEVEL_3);
    for number in 3..JOBS_MAX {
        assert!(run(runners, &format!("{number:04}"), scheduled));
    }
    // Each row has the job to run or retire, whether it has an entry, the jobs kept under `j`, and
    // the job without room.
    for (job, details, has_entry, kept, without_room) in [
        ("jc", Some(plain), true, "jc", None),
        ("jb", Some(plain), true, "jb jc", None),
        ("ja", Some(plain), true, "ja jb jc", None),
        ("jc", Some(plain), true, "ja jb jc", None),
        ("jd", Some(plain), true, "ja jc jd", None),
        ("ja", Some(scheduled), true, "ja jc jd", None),
        ("je", Some(scheduled), true, "ja jd je", None),
        ("jf", Some(scheduled), true, "ja je jf", None),
        ("jg", Some(plain), false, "ja je jf", None),
        ("jh", Some(scheduled), false, "ja je jf", Some("jh")),
        ("ja", Some(scheduled), true, "ja je jf", Some("jh")),
        ("jg", None, false, "ja je jf", Some("jh")),
        ("ja", None, true, "je jf", None),
        ("jh", Some(scheduled), true, "je jf jh", None),
        ("ji", Some(scheduled), false, "je jf jh", Some("ji")),
        ("je", Some(plain), true, "je jf jh", None),
    ] {
        let found = match details {
            Some(details) => run(runners, job, details),
            None => runners.retire(job),
        };
        runners.restart();
        let listing = runners.table.jobs("j", Stamp(0));
        let keys = Vec::from_iter(listing.jobs.iter().map(|listed| listed.job.key.as_str()));
        let left_out = listing.without_room.as_ref().map(|key| key.as_str());
        assert_eq!(
            (found, &*keys.join(" "), left_out),
            (has_entry, kept, without_room)
        );
        assert_eq!(
            runners.table.census().job_without_room,
            listing.without_room
        );
    }
    assert_eq!(runners.jobs("").len(), JOBS_MAX);
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_crowd_evicts_no_job_that_needs_attention_and_a_failure_without_room_is_reported() {
    let runners = &mut Runners::new();
    runners.version = 5;
    let (scheduled, plain) = (runners.details(Some(9)), runners.details(None));
    let end = |runners: &mut Runners, job: &str, tail| {
        let record = format!("{job}@1");
        runners.step(Begin, &record, 1, "", plain).unwrap();
        match tail {
            "interrupted" => runners.release(job, 1),
            _ => drop(runners.step(Finish, &record, 1, tail, plain).unwrap()),
        }
    };
    end(runners, "a-failed", "exit 3");
    end(runners, "a-interrupted", "interrupted");
    end(runners, "a-ok", "ok");
    for number in 3..JOBS_MAX {
        let is_crowded = runners.table.jobs.as_ref().unwrap().kept() >= 3_277;
        if number % 100 == 0 || (3_270..3_280).contains(&number) {
            assert_eq!(runners.table.census().job_crowd.is_some(), is_crowded);
        }
        assert!(run(runners, &format!("user/{number}"), scheduled));
    }
    let crowd = runners.table.census().job_crowd.unwrap();
    assert_eq!(
        (crowd.jobs, &*crowd.prefix, crowd.with_prefix),
        (4_095, "user/", 4_093)
    );
    let kept = |runners: &mut Runners| {
        runners.restart();
        let listing = runners.table.jobs("a", Stamp(0));
        let keys = Vec::from_iter(listing.jobs.iter().map(|listed| listed.job.key.as_str()));
        (
            keys.join(" "),
            listing.without_room.map(|key| key.to_string()),
        )
    };
    assert!(run(runners, "user/last", scheduled));
    assert!(!run(runners, "a-unlisted", plain));
    let both = "a-failed a-interrupted".to_owned();
    assert_eq!(kept(runners), (both.clone(), None));
    end(runners, "a-lost", "exit 3");
    assert_eq!(kept(runners), (both.clone(), Some("a-lost".to_owned())));
    // There is room again, but the failure is still missing.
    assert!(run(runners, "a-failed", plain));
    assert_eq!(kept(runners), (both.clone(), Some("a-lost".to_owned())));
    runners.retire("user/last");
    assert_eq!(kept(runners), (both, None));
}

#[test]
#[ignore = "heavy: searches many states"]
fn the_state_of_a_job_is_what_its_runners_did() {
    for seed in 0..200 {
        let (mut random, mut runners) = (fastrand::Rng::with_seed(seed), Runners::new());
        let limit = random.bool().then(|| random.u16(1..4));
        let begin = limit.map_or(Begin, |_| BeginAtMostOnce);
        // For each id: the attempts so far, and true after a finish without `retry`.
        let mut runs = BTreeMap::<u64, (u32, bool)>::new();
        let (mut id, mut last_success, mut ended) = (0, None, JobState::Ok);
        for by in 1..40 {
            id += u64::from(random.u8(..3) == 0);
            let (record, (attempts, is_done)) = (format!("j@{id}"), runs.entry(id).or_default());
            let skips = *is_done || limit.is_some_and(|limit| *attempts == u32::from(limit));
            *attempts += u32::from(!skips);
            let work = Verdict::Work {
                attempt: *attempts,
                last_success: last_success.clone(),
            };
            let expected = Some(if skips { Verdict::Skip } else { work });
            let mut details = runners.details(Some(id));
            details.max_attempts = limit.unwrap_or(1);
            for _ in 0..random.u8(1..3) {
                let change = runners.step(begin, &record, by, "", details).unwrap();
                assert_eq!(change.verdict, expected, "seed {seed}");
            }
            let check = |runners: &mut Runners, state, ended| {
                runners.restart();
                let job = &runners.jobs("")[0];
                let states = [id + 5, id + 6].map(|now| job.state(WallTime(now)));
                assert_eq!(states, [state, JobState::Overdue], "seed {seed}");
                assert_eq!(job.is_failing(), ended != JobState::Ok, "seed {seed}");
            };
            if !skips {
                check(&mut runners, JobState::Running, ended);
                ended = [JobState::Ok, JobState::Failed, JobState::Interrupted][random.usize(..3)];
                details.retry = ended == JobState::Failed && random.bool();
                match ended {
                    JobState::Interrupted if random.bool() => runners.release("j", by),
                    JobState::Interrupted => runners.seconds += 100,
                    _ => {
                        runners
                            .step(Finish, &record, by, ended.as_str(), details)
                            .unwrap();
                        *is_done = !details.retry;
                    }
                }
                last_success = (ended == JobState::Ok)
                    .then(|| id.to_string())
                    .or(last_success);
            }
            check(&mut runners, ended, ended);
        }
    }
}
