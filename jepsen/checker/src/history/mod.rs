//! The history of a run, that is what clients saw and what was done to the cluster: one call or one
//! event a line, as JSON.
//!
//! All clients live in one process, so there is one clock, whose nanoseconds are counted since the
//! run began. Clock and file are given to the [`Recorder`] from outside: a real run has
//! `CLOCK_MONOTONIC_RAW`, which is not slewed, and which the servers count leases with, so bounds
//! are judged without any tolerance.
//!
//! A call is an [`Operation`]. Its outcome is `ok` (what was answered), `fail` (definitive: surely
//! not done) or `info` (open: it may have been done, or may yet be). A call without an end is open
//! as well. The line of a call has all of it, so `grep` with a key or a token shows what became of
//! it. Calls are written in order of their ends; in a [`History`], which is all that the checkers
//! see, they are in order of their beginnings.

mod event;
mod level3;
mod level4;
mod name;
mod operation;
mod reader;
mod recorder;
mod sink;
mod wall_clock;

#[cfg(test)]
pub mod builder;

pub use event::{
    Answer, Call, ClientKind, Damage, EventKind, FaultBegan, FaultEnded, LAST_CLIENT, MS,
    NodeStatus, OpId, Probe, Refusal, RegisterAccess, RunInfo, S, Sighting, Terms, UnknownReason,
};
pub use level3::{OnceEvent, OnceStep, REMEMBER_SECONDS, StickyEvent, StickyStep};
pub use level4::{
    JobCall, JobCaller, JobEvent, JobReport, JobStep, ReportedFailure, ReportedJob, SlotEvent,
};
pub use name::Name;
pub use operation::{Grant, Operation, Outcome};
pub use reader::{DamagedNode, Death, History};
pub use recorder::Recorder;
pub use sink::{HistoryFile, HistoryRecords, Record, Sink};
pub use wall_clock::wall_ms;
