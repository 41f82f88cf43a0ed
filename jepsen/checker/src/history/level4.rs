//! The events of slots, and of the state of jobs.

use serde::{Deserialize, Serialize};

use super::name::Name;

/// A caller was told the slot of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotEvent {
    pub key: Name,
    pub token: u64,
    pub slot: u16,
}

/// Something that a caller did or learned about one call of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEvent {
    pub job: Name,
    /// The label of the call. No two calls have the same.
    pub runner: Name,
    pub step: JobStep,
}

/// The kinds of [`JobEvent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStep {
    /// The call begins.
    Called(JobCall),
    /// It got the job's key, and has sent no step of the run yet.
    Granted { token: u64 },
    /// The work began, at level 4.
    Started {
        attempt: u32,
        last_success: Option<Name>,
    },
    /// The work came to its end. Its ticket was valid until `held_until`; 0 if it had expired.
    Worked { is_ok: bool, held_until: u64 },
    /// The cluster has confirmed the outcome, to this call or to one that it skipped.
    Confirmed,
    /// The call got the key, and found a record.
    Skipped,
}

/// The run that a call is for. Times are seconds from 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCall {
    pub id: Name,
    pub caller: JobCaller,
    /// The time that the id stands for, if it is a schedule's.
    pub tick_s: Option<u64>,
    /// The due time that the call sends, plus its grace.
    pub late_s: Option<u64>,
    pub attempts_max: Option<u16>,
}

/// The attributes that a call sends besides the id of its run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobCaller {
    /// The run's tick, and the due time that follows from it.
    #[default]
    Current,
    /// No tick, and a due time that follows from its own clock. The protocol allows that to other
    /// people's clients, and the server has a rule for it.
    WithoutTick,
    /// Nothing: a person has chosen the id.
    ByHand,
    /// That it will not work, and only asks for the record.
    Peek,
}

/// The jobs that one node reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobReport {
    /// The node had applied the grants up to this token, which bounds its lag.
    pub tokens_granted: u64,
    /// The reader's wall clock.
    pub now_s: u64,
    pub jobs: Vec<ReportedJob>,
}

/// One job of a [`JobReport`], with its latest run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedJob {
    pub job: Name,
    /// The word that users see, and the one for its latest run alone.
    pub state: Name,
    pub run_state: Name,
    pub id: Name,
    pub runner: Name,
    pub token: u64,
    pub attempt: u32,
    /// Its due time plus the grace.
    pub late_s: Option<u64>,
    pub last_success: Option<Name>,
    pub failure: Option<ReportedFailure>,
}

/// The run for which a job needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedFailure {
    pub id: Name,
    pub is_interrupted: bool,
}
