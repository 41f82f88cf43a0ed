//! Encodes and decodes snapshots of a lock table. Equal tables give equal bytes.
//!
//! A snapshot is the format version (1 byte), the body, and a CRC-32 of both (4 bytes,
//! little-endian). The disk and the network have checksums of their own, but only this one covers
//! the whole way from the encoder to the decoder. Bad bytes can still pass it by chance or by
//! malice, so decoding also checks the table's invariants.
//!
//! The index by deadline and the state hash are not stored, since they follow from the grants.
//!
//! The encoding of a released version must never change. So each version keeps its additions in
//! separate fields and lists, and the types here follow that layout instead of the table's.
//!
//! | version | adds to the body |
//! |---|---|
//! | 2 | each grant's holder; a shared key is listed once for each holder |
//! | 3 | the tenures, in a list of their own, so that an ordinary grant takes no more room |
//! | 4 | the slots, the outcomes and attempts of records, and the jobs; the limit on tenures is higher from this version on |
//! | 5 | each job's `Order`, the state that orders its runs by their scheduled times |
//!
//! A snapshot is made in two steps. First an [`Image`], a copy of the table, is taken between two
//! log entries. That visits every grant, but shares its strings by reference counts instead of
//! copying them. Then the image is encoded. That takes longer, but the table can continue to apply
//! entries meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use support::format_version::{JOBS, ORDERED_RUNS, STICKY};
use wire::{KEY_BYTES_MAX, Key, LABEL_BYTES_MAX, Lease, REASON_BYTES_MAX, Token};

use super::applicant::Applicant;
use super::command::{Grant, Held, Stamp};
use super::endings::Endings;
use super::grants::Grants;
use super::job::Job;
use super::job_table::{JOBS_MAX, JobTable};
use super::ordering::Order;
use super::run_details::Recorded;
use super::slots::Slot;
use super::sticky::end_of;
use super::tenure::Tenure;
use super::{LockTable, STAMP_MAX, places};
use crate::identity::NAME_BYTES_MAX;
use support::codec::{self, Format};

const FORMAT: Format = Format { what: "a snapshot" };

/// Bytes of the checksum at the end.
const CHECKSUM_BYTES: usize = 4;

/// A lock table as it was at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    state: State,
    /// The grants, in order of key and token. A grant from format version 1 has no holder.
    locks: Vec<(HeldKey, Option<Holder>)>,
    /// The tenures, each with the token of its grant, in order of token.
    tenures: Vec<(Token, Arc<Tenure>)>,
    /// `None` until the table has applied the log entry that switches to format version 4.
    ///
    /// Even a snapshot in version 4 can have `None`. A node that restarts after the switch
    /// writes version 4 at once, and may take a snapshot while it is still replaying entries from
    /// before the switch.
    switched: Option<Switched>,
}

/// The state that begins at the switch to format version 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Switched {
    /// The slot of each grant, in the order of `Image::locks`.
    slots: Vec<Slot>,
    /// The outcome and attempts of each record, in the order of `Image::tenures`. `None` for a
    /// tenure that is no record, or a record from before the switch.
    recorded: Vec<Option<Recorded>>,
    /// In order of key.
    jobs: Vec<Arc<Job>>,
    /// The last scheduled or failed job that got no entry because the job table was full.
    without_room: Option<Key>,
    /// True after the switch to format version 5. Encoding this field would change the bytes of
    /// version 4. Instead, version 5 appends an optional list of the jobs' orders, and the decoder
    /// sets this field if that list is present.
    #[serde(skip)]
    is_ordered: bool,
}

/// The table without its grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct State {
    now: Stamp,
    tokens_granted: u64,
    quarantine_end: Stamp,
    active_keys_max: Option<u32>,
}

/// One grant, as format version 1 has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HeldKey {
    key: Key,
    token: Token,
    deadline: Stamp,
    lease: Lease,
}

/// The fields that format version 2 adds to a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Holder {
    since: Stamp,
    applicant: Arc<Applicant>,
}

impl Image {
    /// Removes the claim of every grant. Claims are secrets with which a grant can be renewed, and
    /// a cluster that starts from this image must not renew the old cluster's grants.
    pub fn forget_claims(&mut self) {
        for holder in self.locks.iter_mut().flat_map(|(_, holder)| holder) {
            Arc::make_mut(&mut holder.applicant).claim = None;
        }
        for (_, tenure) in &mut self.tenures {
            Arc::make_mut(tenure).forget_claim();
        }
    }

    /// Encodes the image in this format version. Equal tables give equal bytes.
    ///
    /// # Panics
    ///
    /// If the table has state that `version` cannot express. Only entries of a newer version create
    /// such state, and they follow the switch to it.
    pub fn encode(&self, version: u8) -> Vec<u8> {
        assert!(
            version >= STICKY || self.tenures.is_empty(),
            "format version {version} has no room for sticky grants"
        );
        assert!(
            version >= JOBS || self.switched.is_none(),
            "format version {version} has no room for slots and jobs"
        );
        let orders = self.orders();
        assert!(
            version >= ORDERED_RUNS || orders.is_none(),
            "format version {version} has no room for the order of runs"
        );
        // `self` encodes as the body of version 4. Version 5, in the last arm, appends the jobs'
        // orders, which that body leaves out.
        let mut bytes = match version {
            1 => {
                let is_plain = self.locks.iter().all(|(_, holder)| holder.is_none());
                assert!(is_plain, "format version 1 has no room for holders");
                let locks: Vec<&HeldKey> = self.locks.iter().map(|(lock, _)| lock).collect();
                FORMAT.encode(version, &(self.state, locks))
            }
            2 => FORMAT.encode(version, &(self.state, &self.locks)),
            3 => FORMAT.encode(version, &(self.state, &self.locks, &self.tenures)),
            4 => FORMAT.encode(version, self),
            _ => FORMAT.encode(version, &(self, orders)),
        };
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns the order of each job; `None` before the switch to format version 5.
    fn orders(&self) -> Option<Vec<&Order>> {
        let jobs = &self.switched.as_ref().filter(|it| it.is_ordered)?.jobs;
        Some(jobs.iter().flat_map(|job| &job.order).collect())
    }

    /// Puts the decoded orders back into their jobs, which reverses [`orders`](Self::orders).
    fn with_orders((mut image, orders): (Self, Option<Vec<Order>>)) -> Result<Self, codec::Error> {
        let Some(orders) = orders else {
            return Ok(image);
        };
        let switched = image.switched.as_mut();
        let switched = switched.filter(|switched| switched.jobs.len() == orders.len());
        let switched = switched.ok_or_else(|| FORMAT.damaged("its lists differ in length"))?;
        switched.is_ordered = true;
        for (job, order) in switched.jobs.iter_mut().zip(orders) {
            Arc::make_mut(job).order = Some(order);
        }
        Ok(image)
    }
}

impl LockTable {
    /// Returns a copy of the state, which can be encoded while the table continues to change.
    pub fn image(&self) -> Image {
        let mut locks = support::large_buffer::with_capacity(self.grants.len());
        let mut tenures = Vec::with_capacity(self.grants.tenures());
        let mut slots = Vec::with_capacity(self.grants.len());
        locks.extend(self.grants.with_prefix("").map(|(key, held)| {
            slots.extend(held.slot);
            tenures.extend(held.tenure.clone().map(|tenure| (held.grant.token, tenure)));
            let lock = HeldKey {
                key: key.clone(),
                token: held.grant.token,
                deadline: held.grant.deadline,
                lease: held.lease,
            };
            let holder = held.applicant.is_recorded().then(|| Holder {
                since: held.since,
                applicant: Arc::clone(&held.applicant),
            });
            (lock, holder)
        }));
        let state = State {
            now: self.now,
            tokens_granted: self.tokens_granted,
            quarantine_end: self.quarantine_end,
            active_keys_max: self.active_keys_max,
        };
        tenures.sort_unstable_by_key(|(token, _)| *token);
        let recorded = |(_, tenure): &(Token, Arc<Tenure>)| tenure.sticky()?.recorded;
        let switched = self.jobs.as_ref().map(|jobs| Switched {
            slots,
            recorded: tenures.iter().map(recorded).collect(),
            jobs: jobs.with_prefix("").cloned().collect(),
            without_room: jobs.without_room(),
            is_ordered: jobs.is_ordered(),
        });
        Image {
            state,
            locks,
            tenures,
            switched,
        }
    }

    /// Decodes the output of [`Image::encode`]. Any other input gives an error, never a panic, and
    /// memory use is proportional to the input's size.
    pub fn decode(bytes: &[u8]) -> Result<Self, codec::Error> {
        // Check the version first. An unknown one may use another checksum, and should not be
        // reported as corruption.
        let version = format_version(bytes)?;
        let (sealed, checksum) = bytes
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or_else(|| FORMAT.damaged("it ends too early"))?;
        if crc32fast::hash(sealed) != u32::from_le_bytes(*checksum) {
            return Err(FORMAT.damaged("its checksum does not match"));
        }
        let (_, body) = FORMAT.split(sealed)?;
        // Versions 1 to 3 have only these three parts.
        let older = |(state, locks, tenures)| Image {
            state,
            locks,
            tenures,
            switched: None,
        };
        let image: Image = match version {
            1 => {
                let (state, locks): (State, Vec<HeldKey>) = FORMAT.decode_body(body)?;
                let locks = locks.into_iter().map(|lock| (lock, None)).collect();
                older((state, locks, Vec::new()))
            }
            2 => {
                let (state, locks) = FORMAT.decode_body(body)?;
                older((state, locks, Vec::new()))
            }
            3 => older(FORMAT.decode_body(body)?),
            4 => FORMAT.decode_body(body)?,
            5 => Image::with_orders(FORMAT.decode_body(body)?)?,
            _ => return Err(FORMAT.unknown(version)),
        };
        // Each tenure takes one of a limited number of places. Sticky locks may use all of them, so
        // their limit is also the maximum for the whole table.
        if image.tenures.len() > places::for_lock(version) {
            return Err(FORMAT.damaged("it has too many sticky grants"));
        }
        check(&image).map_err(|why| FORMAT.damaged(why))?;
        check_switched(&image).map_err(|why| FORMAT.damaged(why))?;
        Ok(image.into())
    }
}

/// Returns the format version of a snapshot. An error if this build does not read it.
pub fn format_version(snapshot: &[u8]) -> Result<u8, codec::Error> {
    FORMAT.split(snapshot).map(|(version, _)| version)
}

/// Checks the invariants that hold for every table that `apply` can produce.
fn check(
    Image {
        state,
        locks,
        tenures,
        ..
    }: &Image,
) -> Result<(), &'static str> {
    if state.now > STAMP_MAX {
        return Err("its cluster time is past the end");
    }
    // A table whose cap is not set grants nothing, so it must be empty.
    if locks.len() > state.active_keys_max.unwrap_or(0) as usize {
        return Err("it has more keys than its cap");
    }
    if !locks.is_sorted_by(|(a, _), (b, _)| (&a.key, a.token) < (&b.key, b.token)) {
        return Err("its keys are not in order");
    }
    let mut tokens: Vec<Token> = locks.iter().map(|(lock, _)| lock.token).collect();
    tokens.sort_unstable();
    if !tokens.is_sorted_by(|a, b| a < b) {
        return Err("two keys have one token");
    }
    if tokens.first().is_some_and(|token| token.get() == 0)
        || tokens
            .last()
            .is_some_and(|token| token.get() > state.tokens_granted)
    {
        return Err("a token was never granted");
    }
    let is_held = |(token, _): &(Token, _)| tokens.binary_search(token).is_ok();
    if !tenures.is_sorted_by(|(a, _), (b, _)| a < b) || !tenures.iter().all(is_held) {
        return Err("a tenure has no grant of its own");
    }
    let sticky = |lock: &HeldKey| {
        let at = tenures.binary_search_by_key(&lock.token, |(token, _)| *token);
        tenures[at.ok()?].1.sticky()
    };
    let mut names = BTreeSet::new();
    for (lock, holder) in locks {
        let Some(sticky) = sticky(lock) else { continue };
        let Some(holder) = holder
            .as_ref()
            .filter(|holder| holder.applicant.claim.is_none())
        else {
            return Err("a sticky grant has a claim, or no identity");
        };
        if !names.insert((&lock.key, &sticky.holder, holder.applicant.identity())) {
            return Err("a name holds a key twice");
        }
    }
    // Each deadline must be in the future, but at most one lease away. That holds for a renewed
    // grant too, because a renewal that moves the deadline also stores its lease.
    //
    // A sticky grant has two leases. `lock.lease` is that of the short grant from which it was
    // converted, and `sticky.lease` is its own. Either may have set the deadline, so the deadline
    // must be within the longer one.
    //
    // The addition does not wrap, because `now` is at most `STAMP_MAX`.
    let runs = |(lock, _): &(HeldKey, _)| {
        let short = Stamp(state.now.0 + lock.lease.nanos());
        let long = sticky(lock).map_or(short, |sticky| end_of(sticky.lease, state.now));
        lock.deadline > state.now && lock.deadline <= short.max(long)
    };
    if !locks.iter().all(runs) {
        return Err("a deadline is not within its lease");
    }
    let mut holders = locks.iter().filter_map(|(_, holder)| holder.as_ref());
    if holders.any(|holder| holder.since > state.now) {
        return Err("a grant begins in the future");
    }
    let keys = locks.chunk_by(|(a, _), (b, _)| a.key == b.key);
    keys.filter(|grants| grants.len() > 1)
        .try_for_each(check_shared)
}

/// Checks the grants of a key that has several holders.
fn check_shared(grants: &[(HeldKey, Option<Holder>)]) -> Result<(), &'static str> {
    let mut claims = BTreeSet::new();
    for (_, holder) in grants {
        let applicant = holder.as_ref().map(|holder| &*holder.applicant);
        let accepts_all =
            |applicant: &&Applicant| usize::from(applicant.limit.get()) >= grants.len();
        let Some(applicant) = applicant.filter(accepts_all) else {
            return Err("a key has more holders than one of them accepts");
        };
        if applicant.claim.is_some_and(|claim| !claims.insert(claim)) {
            return Err("a claim holds a key twice");
        }
    }
    Ok(())
}

/// Checks the state that format versions 4 and 5 add.
fn check_switched(image: &Image) -> Result<(), &'static str> {
    let Some(Switched {
        slots,
        recorded,
        jobs,
        without_room,
        is_ordered,
    }) = &image.switched
    else {
        return Ok(());
    };
    if slots.len() != image.locks.len() || recorded.len() != image.tenures.len() {
        return Err("its lists differ in length");
    }
    let mut taken = BTreeSet::new();
    for ((lock, holder), slot) in image.locks.iter().zip(slots) {
        let limit = holder
            .as_ref()
            .map_or(1, |holder| holder.applicant.limit.get());
        // An exclusive grant is alone on its key, so only shared ones can collide.
        if *slot >= limit || limit > 1 && !taken.insert((&lock.key, slot)) {
            return Err("a slot is taken twice, or is not below its limit");
        }
    }
    for ((_, tenure), recorded) in image.tenures.iter().zip(recorded) {
        if recorded.is_some() && !tenure.sticky().is_some_and(|sticky| sticky.is_record()) {
            return Err("a lock has the fields of a record");
        }
    }
    if jobs.len() > JOBS_MAX || !jobs.is_sorted_by(|a, b| a.key < b.key) {
        return Err("its jobs are too many, or not in order");
    }
    // `without_room` names a job that found the job table full. The table clears it as soon as
    // there is room again, so it must be `None` if there is room now. There is room below
    // `JOBS_MAX` entries and, before format version 5, also if an entry can be evicted.
    let has_room = jobs.len() < JOBS_MAX || !is_ordered && jobs.iter().any(|it| it.is_evictable());
    if without_room.is_some() && has_room {
        return Err("a job was left out although there is room");
    }
    for job in jobs {
        let mut ids = job
            .success
            .iter()
            .map(|success| &success.id)
            .chain([&job.latest.id])
            .chain(job.order.iter().flat_map(Order::ids));
        let failure = job.order.as_ref().and_then(|order| order.failure.as_ref());
        if ids.any(|id| id.len() > KEY_BYTES_MAX)
            || failure.is_some_and(|failure| failure.reason.len() > REASON_BYTES_MAX)
            || job.identity.len() > NAME_BYTES_MAX
            || job.latest.runner.len() > LABEL_BYTES_MAX
        {
            return Err("a job has a text that is too long");
        }
        if job.latest.since > image.state.now {
            return Err("a run begins in the future");
        }
    }
    Ok(())
}

impl From<Image> for LockTable {
    fn from(
        Image {
            state,
            locks,
            mut tenures,
            switched,
        }: Image,
    ) -> Self {
        let has_switched = switched.is_some();
        let switched = switched.unwrap_or_default();
        for ((_, tenure), recorded) in tenures.iter_mut().zip(switched.recorded) {
            if let Tenure::Sticky(sticky) = Arc::make_mut(tenure) {
                sticky.recorded = recorded;
            }
        }
        // Before the switch this list is empty, so every grant gets `None`.
        let mut slots = switched.slots.into_iter();
        let mut tenures = BTreeMap::from_iter(tenures);
        let mut grants = Grants::default();
        for (lock, holder) in locks {
            let grant = Grant {
                token: lock.token,
                deadline: lock.deadline,
            };
            // Format version 1 stores no start. Its grants cannot be renewed, so the start is one
            // lease before the deadline.
            let granted = Stamp(lock.deadline.0.saturating_sub(lock.lease.nanos()));
            let held = Held {
                grant,
                lease: lock.lease,
                since: holder.as_ref().map_or(granted, |holder| holder.since),
                applicant: holder.map_or_else(Applicant::unrecorded, |holder| holder.applicant),
                tenure: tenures.remove(&lock.token),
                slot: slots.next(),
            };
            grants.insert(&lock.key, held);
        }
        Self {
            now: state.now,
            tokens_granted: state.tokens_granted,
            quarantine_end: state.quarantine_end,
            active_keys_max: state.active_keys_max,
            grants,
            jobs: has_switched
                .then(|| JobTable::of(switched.jobs, switched.without_room, switched.is_ordered)),
            endings: Endings::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a valid table in which each value is at the boundary of what `check` allows.
    fn image() -> Image {
        let held = |key: &str, token, deadline| {
            let lock = HeldKey {
                key: key.parse().unwrap(),
                token: Token::new(token),
                deadline: Stamp(deadline),
                lease: Lease::from_seconds(1).unwrap(),
            };
            (lock, None)
        };
        let state = State {
            now: Stamp(5),
            tokens_granted: 2,
            quarantine_end: Stamp(0),
            active_keys_max: Some(2),
        };
        let locks = vec![held("a", 1, 6), held("b", 2, 1_000_000_005)];
        Image {
            state,
            locks,
            tenures: Vec::new(),
            switched: None,
        }
    }

    /// Returns the same table with both grants on one key, each with a limit of 2.
    fn shared_image() -> Image {
        let mut image = image();
        for ((lock, holder), claim) in image.locks.iter_mut().zip(1..) {
            lock.key = "a".parse().unwrap();
            let applicant = crate::testscripts::applicant(claim, 3, 2, "web");
            let since = Stamp(5);
            *holder = Some(Holder { since, applicant });
        }
        image
    }

    #[test]
    fn a_table_that_no_log_can_make_is_refused_despite_its_checksum() {
        let refused = |why: &str, change: fn(&mut Image)| {
            let mut image = image();
            change(&mut image);
            for version in [1, 2] {
                let error = LockTable::decode(&image.encode(version)).unwrap_err();
                assert!(error.to_string().contains(why), "{error}");
            }
        };
        assert_eq!(
            LockTable::decode(&image().encode(1)).unwrap().image(),
            image()
        );
        refused("past the end", |image| image.state.now.0 = STAMP_MAX.0 + 1);
        refused("its cap", |image| image.state.active_keys_max = Some(1));
        refused("not in order", |image| image.locks.reverse());
        refused("more holders", |image| {
            image.locks[1].0.key = image.locks[0].0.key.clone()
        });
        refused("one token", |image| image.locks[1].0.token = Token::new(1));
        refused("never granted", |image| {
            image.locks[0].0.token = Token::new(0)
        });
        refused("never granted", |image| image.state.tokens_granted = 1);
        refused("its lease", |image| image.locks[0].0.deadline.0 -= 1);
        refused("its lease", |image| image.locks[1].0.deadline.0 += 1);
    }

    #[test]
    fn holders_that_no_log_can_make_are_refused() {
        let refused = |why: &str, change: fn(&mut Holder)| {
            let mut image = shared_image();
            change(image.locks[1].1.as_mut().unwrap());
            let error = LockTable::decode(&image.encode(2)).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        };
        use crate::testscripts::applicant;
        refused("future", |holder| holder.since.0 += 1);
        refused("twice", |holder| holder.applicant = applicant(1, 4, 2, ""));
        refused("accepts", |holder| {
            holder.applicant = applicant(2, 1, 1, "")
        });
    }

    #[test]
    #[should_panic(expected = "no room for holders")]
    fn holders_are_never_dropped_by_an_older_format() {
        shared_image().encode(1);
    }

    #[test]
    fn version_2_keeps_its_bytes() {
        let bytes = shared_image().encode(2);
        assert_eq!(LockTable::decode(&bytes).unwrap().image(), shared_image());
        let checksum = u32::from_le_bytes(*bytes.last_chunk().unwrap());
        assert_eq!((bytes.len(), checksum), (188, 3_517_932_052));
    }

    /// Returns the shared table with a record and a reservation.
    fn sticky_image() -> Image {
        let mut image = shared_image();
        Arc::make_mut(&mut image.locks[0].1.as_mut().unwrap().applicant).claim = None;
        image.locks[0].0.deadline = Stamp(300_000_000_005);
        let sticky = Tenure::Sticky(crate::lock_table::Sticky {
            holder: "once".parse().unwrap(),
            lease: 300.try_into().unwrap(),
            writer: Some((crate::testscripts::claim(9), wire::RunStep::Finish)),
            recorded: None,
        });
        let reserving = Tenure::Reserving("a@1".parse().unwrap());
        image.tenures = vec![
            (Token::new(1), sticky.into()),
            (Token::new(2), reserving.into()),
        ];
        image
    }

    #[test]
    fn tenures_that_no_log_can_make_are_refused() {
        let refused = |why: &str, change: fn(&mut Image)| {
            let mut image = sticky_image();
            change(&mut image);
            let error = LockTable::decode(&image.encode(3)).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        };
        refused("no grant", |image| image.tenures[1].0 = Token::new(3));
        refused("no grant", |image| image.tenures[1].0 = Token::new(1));
        refused("its lease", |image| image.locks[0].0.deadline.0 += 1);
        refused("has a claim", |image| {
            image.tenures[1].1 = image.tenures[0].1.clone()
        });
        refused("a name holds a key twice", |image| {
            image.tenures[1].1 = image.tenures[0].1.clone();
            image.forget_claims();
        });
    }

    #[test]
    #[should_panic(expected = "no room for sticky grants")]
    fn tenures_are_never_dropped_by_an_older_format() {
        sticky_image().encode(2);
    }

    #[test]
    fn version_3_keeps_its_bytes_and_its_state_hash() {
        let bytes = sticky_image().encode(3);
        let table = LockTable::decode(&bytes).unwrap();
        assert_eq!(table.image(), sticky_image());
        let checksum = u32::from_le_bytes(*bytes.last_chunk().unwrap());
        assert_eq!(
            (bytes.len(), checksum, table.state_hash()),
            (252, 1_046_595_127, 4_430_763_419_194_034_026)
        );
    }

    /// Returns the shared table after the switch to format version 4. One holder has finished a
    /// successful run, which released its grant, and a new holder has joined.
    fn switched_image() -> Image {
        use crate::lock_table::{Batch, Command, Due, DueChange, RunCommand, RunDetails, WallTime};
        let mut table = LockTable::from(shared_image());
        table.active_keys_max = Some(3);
        let run = RunCommand {
            step: wire::RunStep::Finish,
            job: "a".parse().unwrap(),
            token: Token::new(1),
            claim: crate::testscripts::claim(1),
            identity: "all".to_owned(),
            record: "a@1".parse().unwrap(),
            remember: 300.try_into().unwrap(),
            label: "web ok".parse().unwrap(),
            hold_seconds_max: None,
        };
        let (at, grace_seconds) = (WallTime(7), 8);
        let details = RunDetails {
            at: Some(WallTime(6)),
            due: DueChange::Set(Due { at, grace_seconds }),
            ..RunDetails::LEVEL_3
        };
        let acquire = Command::AcquireAs {
            key: run.job.clone(),
            lease: Lease::from_seconds(1).unwrap(),
            applicant: crate::testscripts::applicant(3, 1, 2, ""),
            hold_seconds_max: None,
        };
        table.apply_in(
            4,
            &Batch {
                origin: 1,
                sequence: 1,
                stamp: Stamp(5),
                commands: vec![Command::RunWith(run.into(), details.into()), acquire],
            },
        );
        table.image()
    }

    #[test]
    fn slots_and_jobs_that_no_log_can_make_are_refused() {
        let refused = |why: &str, change: fn(&mut Switched)| {
            let mut image = switched_image();
            change(image.switched.as_mut().unwrap());
            let error = LockTable::decode(&image.encode(4)).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        };
        fn job(new: &mut Switched) -> &mut Job {
            Arc::make_mut(&mut new.jobs[0])
        }
        refused("length", |new| new.slots.clear());
        refused("length", |new| new.recorded.clear());
        refused("twice", |new| new.slots.fill(0));
        refused("its limit", |new| new.slots[0] = 2);
        refused("not in order", |new| new.jobs.extend_from_within(..));
        refused("room", |new| new.without_room = "b".parse().ok());
        refused("too long", |new| job(new).identity = "x".repeat(65));
        refused("future", |new| job(new).latest.since.0 += 1);
    }

    #[test]
    #[should_panic(expected = "no room for slots and jobs")]
    fn jobs_are_never_dropped_by_an_older_format() {
        switched_image().encode(3);
    }

    #[test]
    fn version_4_keeps_its_bytes_and_its_state_hash() {
        let bytes = switched_image().encode(4);
        let table = LockTable::decode(&bytes).unwrap();
        assert_eq!(table.image(), switched_image());
        let checksum = u32::from_le_bytes(*bytes.last_chunk().unwrap());
        assert_eq!(
            (bytes.len(), checksum, table.state_hash()),
            (462, 3_541_420_680, 14_431_092_295_360_259_541)
        );
    }

    /// A node stops if its hash differs from that of the others, which may run another release.
    #[test]
    fn the_state_hash_of_a_table_never_changes() {
        let hash = |image| LockTable::from(image).summary().state_hash;
        assert_eq!(hash(image()), 0x480b_6b18_0913_a69c);
        let mut without_cap = image();
        without_cap.state.active_keys_max = None;
        without_cap.locks.clear();
        assert_eq!(hash(without_cap), 0x25c2_a5de_475d_406a);
        assert_eq!(hash(shared_image()), 0xcbc9_5a59_7503_68ef);
    }

    #[test]
    fn an_unknown_version_is_told_before_its_checksum_is_read() {
        assert_eq!(LockTable::decode(&[200]).unwrap_err(), FORMAT.unknown(200));
    }
}
