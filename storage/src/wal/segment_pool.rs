//! Prepares the next segment and recycles old ones, on a background thread.
//!
//! A segment is one file of the log. The writer *releases* a segment when all of its entries have
//! been purged. The pool then *recycles* the file, by renaming it to be a spare. To *prepare* a
//! segment, the pool renames a spare file, or fills a new file with zeros if there is no spare.
//!
//! Filling a segment with zeros takes longer than many appends, and even a directory sync takes
//! longer than one. So both are done ahead of time, not while an append is waiting. On disk the log
//! consists of the live segments, one prepared segment, and the files of the [disk
//! reserve](super::disk_reserve).

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use support::machine;

use super::disk_reserve::{DiskReserve, SPARE_SEGMENTS, SpareFiles};
use super::segment::{self, Segment};
use crate::disk::{Directory, DiskFile};
use crate::error::Error;

/// Time between two checks of the room on the disk, and between two attempts to fill the reserve.
const FILL_PERIOD: Duration = Duration::from_secs(2);

/// Time between two attempts to recycle a purged segment that is still being read.
const READ_PERIOD: Duration = Duration::from_millis(20);

/// The writer's handle on the background thread.
#[derive(Debug)]
pub(crate) struct SegmentPool {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// The spare files, in a simulation only; otherwise the background thread owns them. A
    /// simulation has no such thread, so files are prepared and recycled when the writer asks.
    spares: Option<Mutex<SpareFiles>>,
}

#[derive(Debug)]
struct Shared {
    directory: Arc<dyn Directory>,
    segment_bytes: u32,
    requests: Mutex<Requests>,
    /// Signals a change of `requests`, in either direction.
    changed: Condvar,
    reserve: Arc<DiskReserve>,
}

/// The writer's requests to the thread, and the thread's response.
#[derive(Debug, Default)]
struct Requests {
    /// The number of the segment to prepare. It stays set until the segment is ready.
    wanted: Option<u64>,
    /// The prepared segment, or the reason why there is none.
    ready: Option<Result<Segment, Error>>,
    /// Segments that are not needed any more.
    released: VecDeque<Arc<Segment>>,
    /// Tells the thread to stop.
    closed: bool,
    /// The thread has ended.
    ended: bool,
}

impl SegmentPool {
    /// Starts the thread. `ready` is a segment that was prepared earlier.
    pub(crate) fn start(
        directory: Arc<dyn Directory>,
        segment_bytes: u32,
        spares: SpareFiles,
        ready: Option<Segment>,
    ) -> io::Result<SegmentPool> {
        let requests = Requests {
            ready: ready.map(Ok),
            ..Requests::default()
        };
        let count = spares.iter().flatten().count();
        let reserve = DiskReserve::new(
            segment_bytes,
            directory.block_bytes(),
            count,
            directory.free_bytes()?,
        );
        reserve.set_prepared(requests.ready.is_some());
        let shared = Arc::new(Shared {
            directory,
            segment_bytes,
            requests: Mutex::new(requests),
            changed: Condvar::new(),
            reserve: Arc::new(reserve),
        });
        if machine::is_simulated() {
            return Ok(SegmentPool {
                shared,
                thread: None,
                spares: Some(Mutex::new(spares)),
            });
        }
        let thread = std::thread::Builder::new()
            .name("wal-files".to_owned())
            .spawn({
                let shared = Arc::clone(&shared);
                move || {
                    // This guard tells a waiting writer when the thread ends, even by a panic.
                    let _ended = ThreadEnd(&shared);
                    shared.run(spares);
                }
            })?;
        Ok(SegmentPool {
            shared,
            thread: Some(thread),
            spares: None,
        })
    }

    /// Returns the state of the disk reserve.
    pub(crate) fn reserve(&self) -> Arc<DiskReserve> {
        Arc::clone(&self.shared.reserve)
    }

    /// Creates one missing file for the reserve, as the thread would. Only a simulation calls this.
    pub(crate) fn step(&self) {
        if let Some(spares) = &self.spares {
            let mut spares = spares.lock().unwrap_or_else(PoisonError::into_inner);
            self.shared.fill_reserve(&mut spares);
            self.shared.count(&spares);
        }
    }

    /// Starts to prepare a segment, unless one is ready.
    pub(crate) fn prepare(&self, number: u64) {
        let mut requests = self.shared.lock();
        if requests.ready.is_none() {
            self.shared.ask(&mut requests, number);
        }
    }

    /// Waits for the prepared segment and takes it. If preparing it failed, retries once, because a
    /// full disk may have room again.
    pub(crate) fn take(&self, number: u64) -> Result<Segment, Error> {
        if let Some(spares) = &self.spares {
            return self.shared.prepare_now(number, spares);
        }
        let mut requests = self.shared.lock();
        let mut failed_before = false;
        loop {
            match self.shared.take_ready(&mut requests) {
                Some(Ok(segment)) if segment.number == number => return Ok(segment),
                Some(Err(error)) if failed_before => return Err(error),
                Some(Err(_)) => failed_before = true,
                // Nothing is ready yet, or only a segment with another number, which is of no use.
                Some(Ok(_)) | None => {}
            }
            if requests.ended {
                let why = "the thread that prepares segments has ended";
                return Err(Error::Poisoned(why.to_owned()));
            }
            self.shared.ask(&mut requests, number);
            let waited = self.shared.changed.wait(requests);
            requests = waited.unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Recycles segments that are no longer needed. The purge that freed them must already be
    /// durable.
    pub(crate) fn release(&self, segments: impl IntoIterator<Item = Arc<Segment>>) {
        // The writer calls this after every sync, nearly always with no segments, and then no
        // thread is woken.
        for segment in segments {
            self.shared.lock().released.push_back(segment);
            self.shared.changed.notify_all();
        }
        if let Some(spares) = &self.spares {
            self.shared.recycle_now(spares);
        }
    }
}

impl Drop for SegmentPool {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // An error means that the thread panicked, which the panic hook has already reported.
            let _ = thread.join();
        }
    }
}

/// Wakes a waiting writer when the thread ends, also by a panic.
struct ThreadEnd<'a>(&'a Shared);

impl Drop for ThreadEnd<'_> {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.changed.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the thread to prepare segment `number`.
    fn ask(&self, requests: &mut Requests, number: u64) {
        requests.wanted = Some(number);
        self.changed.notify_all();
    }

    /// Takes the result of the last preparation, if there is one.
    fn take_ready(&self, requests: &mut Requests) -> Option<Result<Segment, Error>> {
        self.reserve.set_prepared(false);
        requests.ready.take()
    }

    /// Updates the reserve's count of spare files.
    fn count(&self, spares: &SpareFiles) {
        self.reserve.set_spares(spares.iter().flatten().count());
    }

    /// Runs the thread until the pool is dropped. Each turn does the first of these that applies:
    ///
    /// 1. Recycle a released segment.
    /// 2. Prepare the segment that the writer wants.
    /// 3. Sleep, if 4 and 5 are not due yet (`next_check`).
    /// 4. Retry the released segments that were still being read.
    /// 5. Create a file that the reserve is missing.
    ///
    /// The lock is released for all work on files, so that the writer does not wait for it.
    fn run(&self, mut spares: SpareFiles) {
        let mut next_check = Instant::now();
        // Purged segments that are still being read, and so must not be reused yet.
        let mut in_use = Vec::new();
        let mut requests = self.lock();
        while !requests.closed {
            let has_spare = spares.iter().any(Option::is_some);
            // Normally, prepare the next segment before recycling. Preparing uses up a spare file,
            // so there is then room for one more spare. In the other order, a released file might
            // be deleted as one spare too many, and a full disk may have no room to replace it.
            //
            // But if a segment is wanted and there is no spare, recycle first, because that
            // provides one. So `is_next_made` means "recycling may go ahead".
            let is_next_made =
                requests.ready.is_some() || (requests.wanted.is_some() && !has_spare);
            if is_next_made && let Some(segment) = requests.released.pop_front() {
                drop(requests);
                // Another reference means that a reader is still using the file.
                match Arc::try_unwrap(segment) {
                    Ok(segment) => self.recycle(segment, &mut spares),
                    Err(segment) => {
                        in_use.push(segment);
                        next_check = Instant::now() + READ_PERIOD;
                    }
                }
            } else if let Some(number) = requests.wanted {
                drop(requests);
                let ready = self.prepare(number, &mut spares).transpose();
                if let Some(Err(error)) = &ready {
                    // Not a failure of the store yet: the writer tries again when it needs the
                    // segment.
                    tracing::warn!(%error, "cannot prepare the next log segment");
                }
                self.count(&spares);
                requests = self.lock();
                self.reserve.set_prepared(matches!(ready, Some(Ok(_))));
                requests.ready = ready;
                requests.wanted = None;
                self.changed.notify_all();
                drop(requests);
                // Preparing may have used a spare file, so check the reserve at once.
                next_check = Instant::now();
            } else if let Some(left) = next_check.checked_duration_since(Instant::now()) {
                let waited = self.changed.wait_timeout(requests, left);
                drop(waited.unwrap_or_else(PoisonError::into_inner));
            } else if !in_use.is_empty() {
                requests.released.extend(in_use.drain(..));
                drop(requests);
                next_check = Instant::now() + READ_PERIOD;
            } else {
                drop(requests);
                // After a success, continue at once, because more files may be missing.
                if !self.fill_reserve(&mut spares) {
                    next_check = Instant::now() + FILL_PERIOD;
                }
            }
            self.count(&spares);
            requests = self.lock();
        }
    }

    /// Returns the next segment in a simulation, which has no background thread.
    fn prepare_now(&self, number: u64, spares: &Mutex<SpareFiles>) -> Result<Segment, Error> {
        match self.take_ready(&mut self.lock()) {
            Some(Ok(segment)) if segment.number == number => return Ok(segment),
            _ => {}
        }
        let mut spares = spares.lock().unwrap_or_else(PoisonError::into_inner);
        let prepared = self.prepare(number, &mut spares)?;
        self.count(&spares);
        prepared.ok_or_else(|| Error::Poisoned("the store is closing".to_owned()))
    }

    /// Recycles all released segments that are not being read, in a simulation.
    fn recycle_now(&self, spares: &Mutex<SpareFiles>) {
        let mut spares = spares.lock().unwrap_or_else(PoisonError::into_inner);
        let released = std::mem::take(&mut self.lock().released);
        for segment in released {
            match Arc::try_unwrap(segment) {
                Ok(segment) => self.recycle(segment, &mut spares),
                Err(segment) => self.lock().released.push_back(segment),
            }
        }
    }

    /// Makes one file for the reserve if one is missing and the disk has room. Returns true if it
    /// did.
    fn fill_reserve(&self, spares: &mut SpareFiles) -> bool {
        // If the file system cannot report its free space, assume that there is enough. On a full
        // disk, creating the file then fails.
        let free = self.directory.free_bytes().unwrap_or(u64::MAX);
        self.reserve.set_disk_free_bytes(free);
        let is_short = spares.iter().flatten().count() < SPARE_SEGMENTS;
        let Some(place) = spares.iter().position(Option::is_none).filter(|_| is_short) else {
            return false;
        };
        let name = segment::spare_name(place);
        let made = if free < u64::from(self.segment_bytes) {
            // Do not even try, because the attempt would take the last space from other programs on
            // this disk.
            let full = io::ErrorKind::StorageFull.into();
            Err(Error::io("prepare", &self.directory.path(&name), full))
        } else {
            segment::create_file(&*self.directory, &name, self.segment_bytes, self.go_on())
        };
        self.reserve.note_attempt(made.as_ref().err());
        // `note_attempt` has recorded any error. The file is then still missing, for a later
        // attempt.
        spares[place] = made.unwrap_or_default();
        spares[place].is_some()
    }

    /// Returns the callback that runs after each chunk of a new file. It syncs the chunk, because
    /// one large sync at the end would delay the log's own syncs. It stops the work if the store is
    /// closing.
    fn go_on(&self) -> impl FnMut(&dyn DiskFile) -> io::Result<bool> {
        |file| {
            file.sync()?;
            Ok(!self.lock().closed)
        }
    }

    /// Makes a segment from a file of the reserve, or from zeros. Returns `None` if the store
    /// closes.
    fn prepare(&self, number: u64, spares: &mut SpareFiles) -> Result<Option<Segment>, Error> {
        let name = segment::name(number);
        let failed = |error| Error::io("prepare", &self.directory.path(&name), error);
        let spare = spares.iter_mut().enumerate();
        let spare = spare
            .rev()
            .find_map(|(place, spare)| Some((place, spare.take()?)));
        let file = match spare {
            Some((place, file)) => {
                self.directory
                    .rename(&segment::spare_name(place), &name)
                    .and_then(|()| self.directory.sync())
                    .map_err(failed)?;
                Some(file)
            }
            None => {
                segment::create_file(&*self.directory, &name, self.segment_bytes, self.go_on())?
            }
        };
        let segment = file.map(|file| Segment::unused(number, self.segment_bytes, file));
        segment.transpose().map_err(failed)
    }

    /// Keeps a segment's file as a spare. Deletes it instead if it has the wrong size, or if the
    /// maximum number of spare files is reached. An error is harmless, because the next startup
    /// finds the file and tries again.
    fn recycle(&self, segment: Segment, spares: &mut SpareFiles) {
        let name = segment::name(segment.number);
        // `place` is the first free index among the spare files. It determines the file's name.
        let place = spares.iter().position(Option::is_none);
        // Check the file's real length, which corruption may have changed.
        let fits = segment.file.length().ok() == Some(self.segment_bytes.into());
        let done = match place {
            Some(place) if fits => {
                let renamed = self.directory.rename(&name, &segment::spare_name(place));
                spares[place] = Some(segment.file).filter(|_| renamed.is_ok());
                renamed
            }
            _ => self.directory.remove(&name),
        };
        if let Err(error) = done {
            let path = self.directory.path(&name);
            tracing::warn!(path = %path.display(), %error, "cannot recycle a purged segment");
        }
    }
}
