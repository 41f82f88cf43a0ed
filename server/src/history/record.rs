//! One grant in the history, and its bytes in memory.
//!
//! A record is its six texts and then a trailer of fixed size. The lengths come last, because
//! records are read from the newest to the oldest.

use engine::history::End;
use engine::lock_table::{Lock, Stamp, Tenure};
use wire::{Key, RECORD_HOLDER};

use super::api::{NANOS_PER_MS, PastGrant};
use super::timeline::Timeline;

/// The size of a record without its texts.
pub(super) const TRAILER_BYTES: usize = 45;

// The offsets of the fields in the trailer.
const TOKEN: usize = 0;
const SINCE: usize = 8;
const UNTIL: usize = 16;
const WAITED: usize = 24;
const TAG: usize = 28;
const LIMIT: usize = 32;
const END: usize = 34;
const IS_OLDEST: usize = 35;
const SLOT: usize = 36;
const OUTCOME: usize = 38;
const LENGTHS: usize = 39;

/// Stands for no known wait.
const NO_WAIT: u32 = u32::MAX;

/// Stands for a grant that ended before slots existed.
const NO_SLOT: u16 = u16::MAX;

/// Every kind of end in the order of its declaration, with its name in the API and the log.
const ENDS: [(End, &str); 7] = [
    (End::Released, "released"),
    (End::Expired, "expired"),
    (End::MaxHold, "max_hold"),
    (End::Forced, "forced"),
    (End::Withdrawn, "withdrawn"),
    (End::Replaced, "replaced"),
    (End::Finished, "finished"),
];

/// The result of a call of `once` for the grant under which it was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Ok,
    Failed,
    /// The run had a record, so this caller did not work.
    Skipped,
    /// The grant ended between the begin and the finish.
    Interrupted,
    Running,
}

/// As [`ENDS`], for outcomes.
const OUTCOMES: [(Outcome, &str); 5] = [
    (Outcome::Ok, "ok"),
    (Outcome::Failed, "failed"),
    (Outcome::Skipped, "skipped"),
    (Outcome::Interrupted, "interrupted"),
    (Outcome::Running, "running"),
];

/// The skip or finish under a grant.
pub(super) struct RunStep {
    /// The key of the run's record.
    pub(super) record: Key,
    pub(super) outcome: Outcome,
    /// Why the run has failed, or empty.
    pub(super) reason: Box<str>,
}

/// A grant, with texts that are borrowed from the lock table or from a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) key: &'a str,
    pub(super) identity: &'a str,
    pub(super) label: &'a str,
    /// The holder name of a sticky grant, or empty.
    pub(super) name: &'a str,
    /// The id of the run that `outcome` is about, or empty.
    pub(super) run: &'a str,
    pub(super) outcome: Option<Outcome>,
    /// Why the run has failed, or empty.
    pub(super) reason: &'a str,
    pub(super) token: u64,
    pub(super) slot: Option<u16>,
    pub(super) limit: u16,
    pub(super) since: Stamp,
    /// When it ended, or the present if it has not.
    pub(super) until: Stamp,
    /// `None` while it is held.
    pub(super) end: Option<End>,
    pub(super) waited_ms: Option<u32>,
}

/// The fixed part of an encoded record.
#[derive(Clone, Copy)]
pub(super) struct Trailer<'a>(&'a [u8; TRAILER_BYTES]);

impl<'a> Record<'a> {
    pub(super) fn of(
        lock: &'a Lock,
        until: Stamp,
        end: Option<End>,
        waited_ms: Option<u32>,
        step: Option<&'a RunStep>,
    ) -> Self {
        // The lock table marks a runner's grant, so this also holds after a snapshot.
        let run = match (lock.tenure.as_deref(), end) {
            (Some(Tenure::Reserving(run)), None) => Some((run, Outcome::Running)),
            (Some(Tenure::Reserving(run)), Some(end)) if end != End::Finished => {
                Some((run, Outcome::Interrupted))
            }
            _ => step.map(|step| (&step.record, step.outcome)),
        };
        let id = run.and_then(|(run, _)| run.as_str().rsplit('@').next());
        Self {
            key: lock.key.as_str(),
            identity: lock.applicant.identity(),
            label: lock.applicant.label(),
            name: lock.sticky().map_or("", |sticky| sticky.holder.as_str()),
            run: id.unwrap_or_default(),
            outcome: run.map(|(_, outcome)| outcome),
            reason: step.map_or("", |step| &step.reason),
            token: lock.grant.token.get(),
            slot: lock.slot,
            limit: lock.applicant.limit.get(),
            since: lock.since,
            until,
            end,
            waited_ms,
        }
    }

    /// Returns the size of its encoding.
    pub(super) fn len(&self) -> usize {
        let holder = self.identity.len() + self.label.len() + self.name.len();
        self.key.len() + holder + self.run.len() + self.reason.len() + TRAILER_BYTES
    }

    /// Appends an ended grant to `bytes`, with `tag` from the hash of its key.
    pub(super) fn encode(&self, tag: u32, bytes: &mut Vec<u8>) {
        let mut trailer = [0; TRAILER_BYTES];
        trailer[TOKEN..SINCE].copy_from_slice(&self.token.to_le_bytes());
        trailer[SINCE..UNTIL].copy_from_slice(&self.since.0.to_le_bytes());
        trailer[UNTIL..WAITED].copy_from_slice(&self.until.0.to_le_bytes());
        trailer[WAITED..TAG].copy_from_slice(&self.waited_ms.unwrap_or(NO_WAIT).to_le_bytes());
        trailer[TAG..LIMIT].copy_from_slice(&tag.to_le_bytes());
        trailer[LIMIT..END].copy_from_slice(&self.limit.to_le_bytes());
        trailer[END] = self.end.map_or(u8::MAX, |end| end as u8);
        trailer[SLOT..OUTCOME].copy_from_slice(&self.slot.unwrap_or(NO_SLOT).to_le_bytes());
        trailer[OUTCOME] = self.outcome.map_or(u8::MAX, |outcome| outcome as u8);
        let texts = [
            self.key,
            self.identity,
            self.label,
            self.name,
            self.run,
            self.reason,
        ];
        for (text, length) in texts.into_iter().zip(&mut trailer[LENGTHS..]) {
            *length = u8::try_from(text.len()).expect("each text has at most 128 bytes");
            if !text.is_empty() {
                bytes.extend_from_slice(text.as_bytes());
            }
        }
        bytes.extend_from_slice(&trailer);
    }

    /// Reads the record with which `bytes` end.
    pub(super) fn last_of(bytes: &'a [u8]) -> Self {
        let trailer = Trailer::last_of(bytes);
        let mut texts = &bytes[bytes.len() - trailer.record_len()..];
        let [key, identity, label, name, run, reason] = trailer.field(LENGTHS).map(|length| {
            let text = texts.split_off(..length.into());
            let text = text.and_then(|text| str::from_utf8(text).ok());
            text.expect("it was encoded from a text")
        });
        let outcome = OUTCOMES.get(usize::from(trailer.0[OUTCOME]));
        let waited_ms = u32::from_le_bytes(trailer.field(WAITED));
        Self {
            key,
            identity,
            label,
            name,
            run,
            reason,
            outcome: outcome.map(|(outcome, _)| *outcome),
            token: u64::from_le_bytes(trailer.field(TOKEN)),
            slot: Some(u16::from_le_bytes(trailer.field(SLOT))).filter(|slot| *slot != NO_SLOT),
            limit: u16::from_le_bytes(trailer.field(LIMIT)),
            since: Stamp(u64::from_le_bytes(trailer.field(SINCE))),
            until: trailer.until(),
            end: ENDS.get(usize::from(trailer.0[END])).map(|(end, _)| *end),
            waited_ms: Some(waited_ms).filter(|waited| *waited != NO_WAIT),
        }
    }

    /// Returns it as the admin endpoint and the log show it.
    pub(super) fn shown(&self, timeline: &Timeline) -> PastGrant {
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let is_record = self.name == RECORD_HOLDER;
        PastGrant {
            token: self.token,
            identity: text(self.identity),
            label: self.label.to_owned(),
            limit: self.limit,
            name: text(self.name).filter(|_| !is_record),
            record: is_record,
            started: timeline.moment(self.since),
            ended: self.end.map(|_| timeline.moment(self.until)),
            end: self.end.map(|end| ENDS[end as usize].1.to_owned()),
            held_ms: self.until.0.saturating_sub(self.since.0) / NANOS_PER_MS,
            waited_ms: self.waited_ms.map(u64::from),
            slot: self.slot,
            run: text(self.run),
            outcome: self.outcome.map(|it| OUTCOMES[it as usize].1.to_owned()),
            reason: text(self.reason),
        }
    }
}

impl<'a> Trailer<'a> {
    /// Returns the trailer with which `bytes` end.
    pub(super) fn last_of(bytes: &'a [u8]) -> Self {
        Self(bytes.last_chunk().expect("a record ends here"))
    }

    /// Marks the record with which `bytes` end as the oldest that is left of its key.
    pub(super) fn mark_oldest(bytes: &mut [u8]) {
        bytes[bytes.len() - TRAILER_BYTES + IS_OLDEST] = 1;
    }

    /// Returns true if older records of its key were dropped.
    pub(super) fn is_oldest(self) -> bool {
        self.0[IS_OLDEST] != 0
    }

    pub(super) fn record_len(self) -> usize {
        let lengths = self.field::<6>(LENGTHS).map(usize::from);
        lengths.iter().sum::<usize>() + TRAILER_BYTES
    }

    pub(super) fn tag(self) -> u32 {
        u32::from_le_bytes(self.field(TAG))
    }

    pub(super) fn until(self) -> Stamp {
        Stamp(u64::from_le_bytes(self.field(UNTIL)))
    }

    fn field<const N: usize>(self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("it is in the trailer")
    }
}
