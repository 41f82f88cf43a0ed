//! The history of grants: who held a key, when, and how each grant ended.
//!
//! ```text
//!  lock table ──ended grants──► History ──► `grants`: a bounded store ──► the admin endpoint
//!  (every node)                  ▲     └──► `log`: a line for each, under given prefixes
//!  driver ──────waits────────────┘ `ranking`
//!  (the leader)
//! ```
//!
//! Every node applies every entry, so each keeps its own history, and a failover loses none of it.
//! Only the waits are known to the leader alone. Records carry cluster time, and `timeline` turns
//! that into the time of day. Nothing here is replicated, and nothing flows back into a decision.
//!
//! # Cost
//!
//! One mutex guards everything. Raft's thread takes it and reads the wall clock once per batch, and
//! the driver takes it once per round in which a wait ended. A query holds it only while it copies
//! a bucket or the ranking. All memory is allocated on first use, and stays within 16 MiB:
//!
//! | part | at most |
//! |---|---|
//! | `grants` | 13 MiB, and 64 KiB for compaction |
//! | notes on current grants | 0.8 MiB, and 0.5 MiB for runs |
//! | `ranking` | 1 MiB |
//! | `timeline` | 0.1 MiB |

mod api;
mod grants;
mod log;
mod ranking;
mod record;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

use engine::history::{AppliedBatch, End, Recorder, Timing, Waited};
use engine::lock_table::{Lock, Stamp, Verdict};
use wire::{Key, RunOutcome, Token};

pub use api::{ContendedKey, Contention, KeyHistory, Moment, PastGrant};

use api::NANOS_PER_MS;
use grants::Grants;
use log::GrantLog;
use ranking::Ranking;
use record::{Outcome, Record, RunStep};
use timeline::{Reading, Timeline};

/// The maximum number of notes: what a hash table of 32,768 slots holds at half its load, so that
/// removed entries never make it grow.
const NOTES_MAX: usize = 14_000;

/// The maximum number of skips whose callers still hold the key. They release it at once.
const SKIPS_MAX: usize = 1_700;

/// The history of one node.
pub struct History {
    state: Mutex<State>,
    log: GrantLog,
}

struct State {
    grants: Grants,
    /// Facts about current grants that the lock table does not keep.
    notes: HashMap<Token, Note>,
    /// The skip or finish under a grant, until that grant ends.
    steps: HashMap<Token, RunStep>,
    ranking: Ranking,
    timeline: Timeline,
    /// Every batch after this stamp was recorded.
    unbroken_since: Stamp,
    /// True if grants may have ended unlogged since the last line about that.
    has_log_gap: bool,
}

#[derive(Clone, Copy, Default)]
struct Note {
    waited_ms: Option<u32>,
    /// The end of its maximum hold, once a renewal has reached it.
    hold_end: Stamp,
}

impl History {
    /// Creates an empty history, which logs the ended grants of keys with one of `log_prefixes`.
    pub(crate) fn new(log_prefixes: Vec<String>) -> Self {
        let wall = wall_clock();
        Self {
            state: Mutex::new(State {
                grants: Grants::default(),
                notes: HashMap::new(),
                steps: HashMap::new(),
                ranking: Ranking::default(),
                timeline: Timeline::new(wall),
                unbroken_since: Stamp(0),
                has_log_gap: false,
            }),
            log: GrantLog::new(log_prefixes),
        }
    }

    /// Adds the waits that ended on this node at `now`, and leaves `waits` empty.
    pub(crate) fn waited(&self, now: u64, waits: &mut Vec<Waited>) {
        let mut state = self.state();
        for wait in waits.drain(..) {
            if let Some(token) = wait.token {
                state.note(token).waited_ms = u32::try_from(wait.call_nanos / NANOS_PER_MS).ok();
            }
            state.ranking.add(now, wait);
        }
    }

    /// Returns the newest `limit` grants of `key`. `held` are its current grants at cluster time
    /// `now`, and must have been listed before this call, so that no grant is missed between them.
    /// With `during`, in milliseconds since 1970, only grants that may have been held then count.
    pub(crate) fn of_key(
        &self,
        key: &Key,
        held: &[Lock],
        now: Stamp,
        during: Option<&RangeInclusive<u64>>,
        limit: usize,
    ) -> KeyHistory {
        let state = self.state();
        let (bucket, timeline) = (state.grants.copy_bucket(key), state.timeline.clone());
        let all_since = state.unbroken_since.max(state.grants.forgotten_until());
        let unbroken_since = state.unbroken_since;
        let current = held.iter().rev().map(|lock| {
            let note = state.notes.get(&lock.grant.token);
            Record::of(lock, now, None, note.and_then(|note| note.waited_ms), None)
        });
        let mut records = Vec::from_iter(current);
        drop(state);

        // A time that is not exact is an upper bound. Such an end can rule a grant out, and such a
        // start can only confirm it.
        let is_possible = |record: &Record<'_>| {
            during.is_none_or(|during| {
                let (start, end) = (timeline.moment(record.since), timeline.moment(record.until));
                (!start.exact || start.unix_ms <= *during.end())
                    && (record.end.is_none() || end.unix_ms >= *during.start())
            })
        };
        let (ended, kept_since) = bucket.of_key(key);
        let ended = Vec::from_iter(ended.filter(is_possible).take(limit + 1));
        records.retain(|held| is_possible(held) && ended.iter().all(|it| it.token != held.token));
        records.extend(ended);
        let grants = Vec::from_iter(records.iter().take(limit).map(|it| it.shown(&timeline)));
        let complete_since_unix_ms = timeline.moment(unbroken_since.max(kept_since)).unix_ms;
        let certain = during.map(|during| {
            let is_sure = |grant: &PastGrant| {
                grant.started.unix_ms <= *during.end() && grant.ended.is_none_or(|end| end.exact)
            };
            complete_since_unix_ms < *during.start() && grants.iter().all(is_sure)
        });
        KeyHistory {
            key: key.to_string(),
            grants,
            more: records.len() > limit,
            complete_since_unix_ms,
            all_keys_since_unix_ms: timeline.moment(all_since).unix_ms,
            certain,
        }
    }

    /// Returns the `limit` keys with the most time waited among those that `is_shown` picks. `now`
    /// is the monotonic clock.
    pub(crate) fn contention(
        &self,
        now: u64,
        is_shown: impl Fn(&str) -> bool,
        limit: usize,
    ) -> Contention {
        let mut state = self.state();
        let (rows, age) = state.ranking.copy(now);
        let all_since = state.unbroken_since.max(state.grants.forgotten_until());
        let all_since = state.timeline.moment(all_since);
        let started_ms = state.timeline.started_unix_ms();
        drop(state);

        let shown = rows.iter().filter(|(key, _)| is_shown(key.as_str()));
        let keys = shown.map(|(key, totals)| ContendedKey {
            key: key.to_string(),
            waited_ms: totals.nanos / NANOS_PER_MS,
            longest_ms: totals.longest / NANOS_PER_MS,
            waits: totals.waits,
            granted: totals.granted,
        });
        let since = age.map(|age| wall_clock().saturating_sub(age) / NANOS_PER_MS);
        let mut contention = Contention {
            keys: keys.collect(),
            more: false,
            waits_since_unix_ms: since.unwrap_or(started_ms),
            all_keys_since_unix_ms: all_since.unix_ms,
        };
        contention.rank(limit);
        for row in &mut contention.keys {
            // A call may have been counted in a period that has been dropped.
            row.waits = row.waits.max(row.granted).max(1);
        }
        contention
    }

    /// Returns the number of ended grants whose log lines were dropped.
    pub(crate) fn dropped_lines(&self) -> u64 {
        self.log.dropped()
    }

    /// Records a batch, and returns the grants to log.
    fn record(&self, reading: Reading, batch: AppliedBatch<'_>) -> Vec<(Key, PastGrant)> {
        let state = &mut *self.state();
        let now = batch.applied.now;
        let is_replayed = batch.timing == Timing::Replayed;
        let timeline = &mut state.timeline;
        timeline.observe(reading, &batch);
        for (token, hold_end) in batch.capped() {
            state.note(token).hold_end = hold_end;
        }
        state.note_steps(&batch);
        let expired = batch.applied.ended.iter().map(|lock| (lock, End::Expired));
        let endings = batch.endings.iter().map(|one| (&one.lock, one.end));
        let mut lines = Vec::new();
        for (lock, end) in expired.chain(endings) {
            let step = take_note(&mut state.steps, lock);
            let record = state.ended(lock, end, now, step.as_ref());
            state.grants.push(&record);
            if !is_replayed && self.log.admits(&lock.key, lines.len()) {
                lines.push((lock.key.clone(), record.shown(&state.timeline)));
            }
        }
        if is_replayed {
            state.has_log_gap = true;
        } else if std::mem::take(&mut state.has_log_gap) {
            self.log.report_gap();
        }
        lines
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the note on a current grant. Notes add only detail, so a full table starts over.
    /// That also removes the rare note that arrives after its grant has ended.
    fn note(&mut self, token: Token) -> &mut Note {
        if self.notes.len() >= NOTES_MAX {
            self.notes.clear();
        }
        self.notes.entry(token).or_default()
    }

    /// Notes the skips and finishes of a batch. A finish ends its grant in the same batch, so
    /// starting over loses only skips.
    fn note_steps(&mut self, batch: &AppliedBatch<'_>) {
        if self.steps.len() >= SKIPS_MAX {
            self.steps.clear();
        }
        for (run, extras, change) in batch.steps() {
            let outcome = match change.verdict {
                Some(Verdict::Skip) => Outcome::Skipped,
                Some(Verdict::Ended { outcome, .. }) => match outcome {
                    RunOutcome::Ok => Outcome::Ok,
                    _ => Outcome::Failed,
                },
                _ => continue,
            };
            let reason = Some(extras.reason(run.label.as_str())).filter(|reason| {
                outcome == Outcome::Failed && *reason != RunOutcome::Failed.as_str()
            });
            let (record, reason) = (run.record.clone(), reason.unwrap_or_default().into());
            self.steps.insert(
                run.token,
                RunStep {
                    record,
                    outcome,
                    reason,
                },
            );
        }
    }

    /// Makes the record of a grant that a batch ended at cluster time `now`.
    fn ended<'a>(
        &mut self,
        lock: &'a Lock,
        end: End,
        now: Stamp,
        step: Option<&'a RunStep>,
    ) -> Record<'a> {
        let note = take_note(&mut self.notes, lock).unwrap_or_default();
        let deadline = lock.grant.deadline;
        let (until, end) = match end {
            End::Expired if deadline == note.hold_end => (deadline, End::MaxHold),
            End::Expired => (deadline, end),
            _ => (now, end),
        };
        Record::of(lock, until, Some(end), note.waited_ms, step)
    }
}

/// Removes the note on a grant. The table is usually empty, and then no hash is computed.
fn take_note<T>(notes: &mut HashMap<Token, T>, lock: &Lock) -> Option<T> {
    (!notes.is_empty()).then(|| notes.remove(&lock.grant.token))?
}

impl Recorder for History {
    fn applied(&self, now: u64, batch: AppliedBatch<'_>) {
        let wall = wall_clock();
        self.log.write(&self.record(Reading { now, wall }, batch));
    }

    fn skipped_to(&self, now: u64, stamp: Stamp) {
        let (wall, mut state) = (wall_clock(), self.state());
        state.timeline.skip_to(Reading { now, wall }, stamp);
        state.notes.clear();
        state.steps.clear();
        (state.unbroken_since, state.has_log_gap) = (stamp, true);
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

/// Returns the nanoseconds since 1970. They are for display only.
fn wall_clock() -> u64 {
    let since = UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
