//! A disk in memory that knows which bytes are durable, for tests.
//!
//! A power cut can come at any operation of any thread. Of the unsynced writes it keeps each sector
//! (512 bytes) or loses it, at random. Some cuts also leave garbage in whole blocks that those
//! writes touch, whatever was durable there. Of the unsynced creations, renames and removals it
//! keeps all up to some point.
//!
//! A block is one sector unless a test asks for more, to suit the small segments of simulations.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;

use super::{Directory, DiskFile};

const SECTOR_BYTES: usize = 512;

/// A file: its durable bytes, the bytes that readers see, and the writes between the two.
#[derive(Clone, Debug, Default)]
struct Inode {
    durable: Vec<u8>,
    seen: Vec<u8>,
    unsynced: Vec<(usize, Vec<u8>)>,
}

/// A change of a directory.
#[derive(Clone, Debug)]
enum NameChange {
    Link(String, u64),
    Rename(String, String),
    Unlink(String),
}

impl NameChange {
    fn name(&self) -> &str {
        match self {
            NameChange::Link(name, _) | NameChange::Rename(name, _) | NameChange::Unlink(name) => {
                name
            }
        }
    }
}

/// Inodes by the paths of their files.
type Names = BTreeMap<String, u64>;

/// The content of a simulated disk, and the faults that it is to have.
#[derive(Debug)]
pub(crate) struct DiskState {
    inodes: BTreeMap<u64, Inode>,
    names: Names,
    durable_names: Names,
    unsynced: Vec<NameChange>,
    /// Number of writes, syncs and changes of names so far.
    pub(crate) operations: u64,
    random: Rng,
    pub(crate) block_bytes: usize,
    /// The operation at which the power is cut.
    cut_at: u64,
    /// Kills the process instead of cutting the power.
    pub(crate) kill: bool,
    pub(crate) cut: Option<Cut>,
    /// The operation that fails.
    pub(crate) fail_at: u64,
    has_failed: bool,
    /// Counted by the test: the operations of the store that were acknowledged.
    pub(crate) completed: Arc<AtomicU64>,
    /// The disk has no room: no file can be made, and none can grow.
    pub(crate) full: bool,
    pub(crate) reads: u64,
    /// The read that fails.
    pub(crate) fail_read_at: u64,
}

/// The end of a process that was not asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// All that was written stays.
    Kill,
    /// Writes that were not synced may be lost.
    PowerCut,
}

/// The disk after a power cut.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) disk: SimulatedDisk,
    /// The value of [`DiskState::completed`] when the power was cut.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "only tests of this crate count them")
    )]
    pub(crate) completed: u64,
}

/// A directory of a simulated disk. Handles share the disk.
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    state: Arc<Mutex<DiskState>>,
    /// The path of the directory with a slash; empty for the disk's root.
    directory: String,
}

impl SimulatedDisk {
    /// Makes an empty disk. The seed decides what a power cut loses.
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk::with(
            BTreeMap::new(),
            Names::new(),
            Rng::with_seed(seed),
            SECTOR_BYTES,
        )
    }

    fn with(
        inodes: BTreeMap<u64, Inode>,
        names: Names,
        random: Rng,
        block_bytes: usize,
    ) -> SimulatedDisk {
        let state = DiskState {
            inodes,
            durable_names: names.clone(),
            names,
            unsynced: Vec::new(),
            operations: 0,
            random,
            block_bytes,
            cut_at: u64::MAX,
            kill: false,
            cut: None,
            fail_at: u64::MAX,
            has_failed: false,
            completed: Arc::default(),
            full: false,
            reads: 0,
            fail_read_at: u64::MAX,
        };
        SimulatedDisk {
            state: Arc::new(Mutex::new(state)),
            directory: String::new(),
        }
    }

    /// Makes a disk with the same files, all of them durable.
    pub fn copy(&self) -> SimulatedDisk {
        let state = self.state();
        let mut inodes = state.inodes.clone();
        for inode in inodes.values_mut() {
            inode.unsynced.clear();
            inode.durable = inode.seen.clone();
        }
        SimulatedDisk::with(
            inodes,
            state.names.clone(),
            state.random.clone(),
            state.block_bytes,
        )
    }

    /// Returns a directory of this disk.
    pub(crate) fn directory(&self, name: &str) -> SimulatedDisk {
        SimulatedDisk {
            state: Arc::clone(&self.state),
            directory: format!("{name}/"),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cuts the power at the operation after `operations` more.
    pub(crate) fn cut_after(&self, operations: u64) {
        let mut state = self.state();
        state.cut_at = state.operations + operations + 1;
    }

    /// Lets the operation after `operations` more fail.
    pub fn fail_after(&self, operations: u64) {
        let mut state = self.state();
        state.fail_at = state.operations + operations + 1;
    }

    /// Returns the disk after the power cut; cuts the power now if that has not happened yet.
    #[cfg(test)]
    pub(crate) fn cut(&self) -> Cut {
        let mut state = self.state();
        match state.cut.take() {
            Some(cut) => cut,
            None => state.cut_power(),
        }
    }

    /// Returns the number of files that were ever created.
    #[cfg(test)]
    pub(crate) fn files_made(&self) -> usize {
        self.state().inodes.len()
    }

    /// Has the process crash at the operation after `operations` more. It lives on, and must be
    /// ended when [`has_crashed`](Self::has_crashed) says so.
    pub fn crash_after(&self, operations: u64, by: Crash) {
        self.state().kill = by == Crash::Kill;
        self.cut_after(operations);
    }

    /// Calls off the crash and the failure that have not happened yet.
    pub fn call_off_faults(&self) {
        let mut state = self.state();
        (state.cut_at, state.fail_at) = (u64::MAX, u64::MAX);
    }

    /// Returns true if an operation has failed with EIO.
    pub fn has_failed(&self) -> bool {
        self.state().has_failed
    }

    /// Takes all room on the disk, or gives it back.
    pub fn set_full(&self, is_full: bool) {
        self.state().full = is_full;
    }

    /// Writes `bytes` durably into a file. Its number counts round the files in the order of their
    /// names, and `offset` round its length.
    pub fn overwrite(&self, file: usize, offset: usize, bytes: &[u8]) {
        let state = &mut *self.state();
        let inode = state.names.values().cycle().nth(file);
        if let Some(inode) = inode.and_then(|inode| state.inodes.get_mut(inode)) {
            let offset = offset % (inode.seen.len() + 1);
            write(&mut inode.seen, offset, bytes);
            write(&mut inode.durable, offset, bytes);
        }
    }

    /// Changes one durable bit before the zeros at the end of a file. Returns the file and the
    /// offset, or `None` if all files are zeros.
    pub fn change_bit(&self) -> Option<(String, usize)> {
        let state = &mut *self.state();
        let used = state.names.iter().filter_map(|(name, inode)| {
            let last = state.inodes[inode]
                .durable
                .iter()
                .rposition(|byte| *byte != 0)?;
            Some((name, inode, last))
        });
        let (name, inode, last) = state.random.choice(used.collect::<Vec<_>>())?;
        let (offset, bit) = (state.random.usize(..=last), 1 << state.random.u8(..8));
        let inode = state.inodes.get_mut(inode)?;
        inode.durable[offset] ^= bit;
        inode.seen[offset] ^= bit;
        Some((name.clone(), offset))
    }

    /// Returns true if the process has crashed at an operation.
    pub fn has_crashed(&self) -> bool {
        self.state().cut.is_some()
    }

    /// Returns the disk that the next process finds: after the crash at an operation, if there was
    /// one, or after a crash of this moment.
    pub fn after(&self, crash: Crash) -> SimulatedDisk {
        let mut state = self.state();
        let cut = match (state.cut.take(), crash) {
            (Some(cut), _) => cut,
            (None, Crash::Kill) => state.kill(),
            (None, Crash::PowerCut) => state.cut_power(),
        };
        cut.disk
    }

    fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.directory)
    }

    fn file(&self, inode: u64) -> Arc<dyn DiskFile> {
        let disk = self.clone();
        Arc::new(SimulatedFile { disk, inode })
    }
}

impl DiskState {
    /// Counts a read, which may fail.
    fn read(&mut self) -> io::Result<()> {
        self.reads += 1;
        match self.reads == self.fail_read_at {
            true => Err(io::Error::from_raw_os_error(5)),
            false => Ok(()),
        }
    }

    /// Counts an operation, at which the power may be cut and which may fail.
    fn step(&mut self) -> io::Result<()> {
        self.operations += 1;
        if self.operations == self.cut_at {
            self.cut = Some(if self.kill {
                self.kill()
            } else {
                self.cut_power()
            });
        }
        self.has_failed |= self.operations == self.fail_at;
        match self.operations == self.fail_at {
            true => Err(io::Error::from_raw_os_error(5)),
            false => Ok(()),
        }
    }

    /// Returns the disk after a kill, which leaves everything as the kernel has it.
    fn kill(&mut self) -> Cut {
        let completed = self.completed.load(Ordering::SeqCst);
        let names = self.names.clone();
        let disk = SimulatedDisk::with(
            self.inodes.clone(),
            names,
            self.random.clone(),
            self.block_bytes,
        );
        let mut state = disk.state();
        state.durable_names = self.durable_names.clone();
        state.unsynced = self.unsynced.clone();
        drop(state);
        Cut { disk, completed }
    }

    fn cut_power(&mut self) -> Cut {
        // Read before anything else: an operation that completes later may be lost.
        let completed = self.completed.load(Ordering::SeqCst);
        let mut random = self.random.clone();
        let mut names = self.durable_names.clone();
        let kept = random.usize(..=self.unsynced.len());
        self.unsynced[..kept]
            .iter()
            .for_each(|change| apply(&mut names, change));
        // Some cuts lose everything, some nothing.
        let odds = random.u8(..3);
        let leaves_garbage = random.u8(..3) == 0;
        let mut inodes = self.inodes.clone();
        for inode in inodes.values_mut() {
            let mut touched = BTreeSet::new();
            for (offset, bytes) in std::mem::take(&mut inode.unsynced) {
                for (offset, sector) in sectors(offset, &bytes) {
                    touched.insert(offset / self.block_bytes);
                    if random.u8(..2) + odds >= 2 {
                        write(&mut inode.durable, offset, sector);
                    }
                }
            }
            for (number, block) in inode.durable.chunks_mut(self.block_bytes).enumerate() {
                if leaves_garbage && touched.contains(&number) && random.bool() {
                    random.fill(block);
                }
            }
            inode.seen = inode.durable.clone();
        }
        Cut {
            disk: SimulatedDisk::with(inodes, names, random, self.block_bytes),
            completed,
        }
    }

    /// Makes the changes of names in a directory durable.
    fn sync_names(&mut self, directory: &str) -> io::Result<()> {
        self.step()?;
        let (synced, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut self.unsynced)
            .into_iter()
            .partition(|change| change.name().starts_with(directory));
        self.unsynced = rest;
        for change in synced {
            apply(&mut self.durable_names, &change);
        }
        Ok(())
    }

    fn change(&mut self, change: NameChange) -> io::Result<()> {
        apply(&mut self.names, &change);
        self.unsynced.push(change);
        self.step()
    }
}

/// Splits a write at the borders of sectors.
fn sectors(offset: usize, bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(at..).filter(|rest| !rest.is_empty())?;
        let length = (SECTOR_BYTES - (offset + at) % SECTOR_BYTES).min(rest.len());
        at += length;
        Some((offset + at - length, &rest[..length]))
    })
}

fn write(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    file.resize(file.len().max(offset + bytes.len()), 0);
    file[offset..offset + bytes.len()].copy_from_slice(bytes);
}

fn apply(names: &mut Names, change: &NameChange) {
    match change {
        NameChange::Link(name, inode) => drop(names.insert(name.clone(), *inode)),
        NameChange::Unlink(name) => drop(names.remove(name)),
        NameChange::Rename(from, to) => {
            let inode = names.remove(from).expect("the file was linked before");
            names.insert(to.clone(), inode);
        }
    }
}

impl Directory for SimulatedDisk {
    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("/sim").join(self.full_name(name))
    }

    fn block_bytes(&self) -> usize {
        self.state().block_bytes
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let state = self.state();
        let names = state.names.keys();
        let names = names.filter_map(|name| name.strip_prefix(&self.directory));
        Ok(names.map(str::to_owned).collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        if state.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let inode = state.inodes.keys().next_back().map_or(1, |last| last + 1);
        state.inodes.insert(inode, Inode::default());
        state.change(NameChange::Link(self.full_name(name), inode))?;
        Ok(self.file(inode))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let inode = self.state().names.get(&self.full_name(name)).copied();
        Ok(self.file(inode.ok_or(io::ErrorKind::NotFound)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.full_name(from), self.full_name(to));
        self.state().change(NameChange::Rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let name = self.full_name(name);
        self.state().change(NameChange::Unlink(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.state().sync_names(&self.directory)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(if self.state().full { 0 } else { u64::MAX })
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    inode: u64,
}

impl SimulatedFile {
    fn with<T>(&self, call: impl FnOnce(&mut Inode) -> T) -> T {
        let mut state = self.disk.state();
        call(state.inodes.get_mut(&self.inode).expect("inodes stay"))
    }
}

impl DiskFile for SimulatedFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.with(|inode| inode.seen.len() as u64))
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.disk.state().read()?;
        self.with(|inode| {
            let part = inode
                .seen
                .get(offset as usize..)
                .and_then(|rest| rest.get(..bytes.len()));
            bytes.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        if end > self.length()? && self.disk.state().full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.with(|inode| {
            write(&mut inode.seen, offset as usize, bytes);
            inode.unsynced.push((offset as usize, bytes.to_vec()));
        });
        self.disk.state().step()
    }

    /// A simulated file has no holes.
    fn allocate(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        // A cut at this step is one in the middle of the sync.
        let stepped = self.disk.state().step();
        self.with(|inode| match &stepped {
            Ok(()) => {
                inode.unsynced.clear();
                inode.durable.clone_from(&inode.seen);
            }
            // The kernel gives up on the dirty pages: they stay readable and are never written.
            Err(_) => inode.unsynced.clear(),
        });
        stepped
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}
