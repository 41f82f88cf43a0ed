//! The calls of each job in the order of their tokens, and the tick that each one counts with.
//!
//! A step takes effect only under its caller's grant, so this is also the order of their effects,
//! and a call that never learned of a grant has none.

use std::collections::BTreeMap;

use crate::history::{History, JobCall, JobCaller, JobStep, wall_ms};

/// The first format version that orders runs by their ticks.
const ORDERED_VERSION: u8 = 5;

/// How far a tick may be ahead of the leader's clock.
const AHEAD_SECONDS_MAX: u64 = 120;

/// One call that got its job's key, with the times of its steps.
#[derive(Default)]
pub(super) struct Call<'a> {
    pub(super) runner: &'a str,
    pub(super) plan: JobCall,
    pub(super) called: u64,
    pub(super) granted: u64,
    pub(super) token: u64,
    pub(super) started: Option<u64>,
    pub(super) attempt: u32,
    pub(super) last_success: Option<&'a str>,
    pub(super) worked: Option<u64>,
    pub(super) is_ok: bool,
    pub(super) held_until: u64,
    pub(super) confirmed: Option<u64>,
    pub(super) skipped: Option<u64>,
    /// False if the cluster may not have ordered it: see [`first_ordered`].
    pub(super) is_ordered: bool,
    pub(super) rank: Rank,
}

/// The bounds of the tick that a call counts with. At 0 it is older than every scheduled run.
#[derive(Clone, Copy, Default)]
pub(super) struct Rank {
    pub(super) low: u64,
    pub(super) high: u64,
}

impl Call<'_> {
    /// Returns true if its tick is in the future. The workload's are then days ahead, so it does
    /// not matter when the leader read its clock.
    pub(super) fn is_ahead(&self) -> bool {
        self.plan.tick_s > Some(latest_valid_tick(self.called))
    }

    /// Returns the tick of its id, unless that is in the future.
    pub(super) fn tick(&self) -> Option<u64> {
        self.plan.tick_s.filter(|_| !self.is_ahead())
    }

    /// Returns false if it surely began no run. Below level 4, a peek is sent as a begin.
    pub(super) fn may_begin(&self) -> bool {
        self.skipped.is_none() && !(self.is_ordered && self.plan.caller == JobCaller::Peek)
    }

    fn is_scheduled(&self) -> bool {
        matches!(
            self.plan.caller,
            JobCaller::Current | JobCaller::WithoutTick
        )
    }
}

/// Returns the greatest tick that is not in the future at this time of the history.
pub(super) fn latest_valid_tick(at: u64) -> u64 {
    wall_ms(at) / 1_000 + AHEAD_SECONDS_MAX
}

pub(super) fn is_before(step: Option<u64>, time: u64) -> bool {
    step.is_some_and(|at| at < time)
}

pub(super) fn by_job(history: &History) -> BTreeMap<&str, Vec<Call<'_>>> {
    let mut jobs: BTreeMap<&str, BTreeMap<&str, Call>> = BTreeMap::new();
    for &(at, ref event) in &history.jobs {
        let calls = jobs.entry(&event.job).or_default();
        let call = calls.entry(&event.runner).or_default();
        match event.step {
            JobStep::Called(ref plan) => {
                (call.runner, call.plan, call.called) = (&event.runner, plan.clone(), at);
            }
            JobStep::Granted { token } => (call.granted, call.token) = (at, token),
            JobStep::Started {
                attempt,
                ref last_success,
            } => {
                (call.started, call.attempt) = (Some(at), attempt);
                call.last_success = last_success.as_deref();
            }
            JobStep::Worked { is_ok, held_until } => {
                (call.worked, call.is_ok, call.held_until) = (Some(at), is_ok, held_until);
            }
            JobStep::Confirmed => call.confirmed = call.confirmed.or(Some(at)),
            JobStep::Skipped => call.skipped = Some(at),
        }
    }
    let mut statuses = history.statuses.iter();
    let switch = statuses.find(|(_, status)| status.format_version >= ORDERED_VERSION);
    let switched = switch.map_or(u64::MAX, |(at, _)| *at);
    let ranked = jobs.into_iter().map(|(job, calls)| {
        let mut calls = Vec::from_iter(calls.into_values().filter(|call| call.token > 0));
        calls.sort_by_key(|call| call.token);
        rank(&mut calls, switched);
        (job, calls)
    });
    ranked.collect()
}

/// Returns the first call from which the rules surely apply: a scheduled run that was called after
/// the format switch, and that no earlier call is newer than.
/// Whatever the earlier ones did, the job then has a due time, and this is its newest run.
fn first_ordered(calls: &[Call], switched: u64) -> Option<usize> {
    let mut newest = None;
    calls.iter().position(|call| {
        newest = newest.max(call.tick());
        let is_newest = call.is_scheduled() && newest.is_some() && call.tick() == newest;
        is_newest && call.started.is_some() && call.called > switched
    })
}

fn rank(calls: &mut [Call], switched: u64) {
    let first = first_ordered(calls, switched).unwrap_or(calls.len());
    let (earlier, ordered) = calls.split_at_mut(first);
    let high = ordered.first().and_then(Call::tick).unwrap_or(u64::MAX);
    for call in earlier {
        call.rank = Rank { low: 0, high };
    }
    let mut newest = Rank::default();
    for call in ordered {
        call.is_ordered = true;
        let Some(tick) = call.tick() else { continue };
        let tick_if = |condition: bool| if condition { tick } else { 0 };
        if call.is_scheduled() && call.may_begin() {
            (call.rank.low, call.rank.high) = (tick, tick);
            newest.low = newest.low.max(tick_if(call.started.is_some()));
            newest.high = newest.high.max(tick);
        } else {
            // A skip, or a run by hand, counts only if it names the newest run.
            call.rank.low = tick_if(newest.low == tick && newest.high == tick);
            call.rank.high = tick_if((newest.low..=newest.high).contains(&tick));
        }
    }
}
