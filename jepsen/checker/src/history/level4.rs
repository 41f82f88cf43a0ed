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

/// Something that a caller did or learned about one call of `once`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEvent {
    pub job: Name,
    /// The label of the call. No two calls have the same.
    pub runner: Name,
    pub step: JobStep,
}

/// The kinds of [`JobEvent`]. The id of a run is the number of its period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStep {
    /// The call begins. `late_s` is its due time plus its grace, the same for all calls of a run.
    Called {
        id: u64,
        late_s: u64,
        attempts_max: Option<u16>,
    },
    /// The work began, at level 4.
    Started {
        token: u64,
        attempt: u32,
        last_success: Option<u64>,
    },
    /// The work came to its end. Its ticket was valid until `held_until`; 0 if it had expired.
    Worked { is_ok: bool, held_until: u64 },
    /// The cluster has confirmed the outcome, to this call or to one that it skipped.
    Confirmed,
    /// The call got the key, and found a record.
    Skipped,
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
    /// The word that users see, and the one that they would see without a due time.
    pub state: Name,
    pub run_state: Name,
    pub id: u64,
    pub runner: Name,
    pub token: u64,
    pub attempt: u32,
    pub last_success: Option<u64>,
}
