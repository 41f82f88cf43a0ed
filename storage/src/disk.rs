//! The file operations that the store needs, as two traits.
//!
//! A power cut can lose any unsynced sector, leave garbage in the blocks that were being written,
//! and undo renames. A sync can also fail. Tests must try these faults thousands of times a minute,
//! so they replace [`OsDirectory`], which just calls the operating system, with a simulated disk.

#[cfg(any(test, feature = "simulation"))]
pub(crate) mod simulated;

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// Bytes that are read or written at a time where a file is long.
pub(crate) const PART_BYTES: usize = 1 << 20;

/// The unit of direct writes, and the unit that an interrupted write may destroy. It is a multiple
/// of the sector size of nearly every disk.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// A directory of files.
pub(crate) trait Directory: Debug + Send + Sync {
    /// Returns the path of a file, for messages. An empty name gives the directory's own path.
    fn path(&self, name: &str) -> PathBuf;
    /// Returns the size of the disk's blocks, a divisor of [`BLOCK_BYTES`].
    fn block_bytes(&self) -> usize {
        BLOCK_BYTES
    }
    /// Returns the names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes a new file, replacing one of that name.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file to read and write.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file for writes that bypass the page cache. Their offsets, lengths and addresses
    /// must be multiples of [`BLOCK_BYTES`]. Returns `None` if that is not possible.
    fn open_direct(&self, _name: &str) -> Option<Arc<dyn DiskFile>> {
        None
    }
    /// Gives a file another name, replacing one of that name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns the number of bytes that the file system has left for new files.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// An open file.
pub(crate) trait DiskFile: Debug + Send + Sync {
    /// Returns the length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Fills `bytes` from `offset`, or fails.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`, or fails.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes all earlier writes durable.
    fn sync(&self) -> io::Result<()>;
    /// Allocates disk blocks for the first `bytes` bytes, so that later writes there need no free
    /// space. Their content is unchanged. Does nothing if the file system does not support this, or
    /// is full. A full disk is no error, because XFS needs free space even for bytes that already
    /// have their blocks.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Drops synced bytes from the page cache, so that the next reads come from the disk. Does
    /// nothing where the system cannot do so.
    fn drop_cache(&self) -> io::Result<()>;
}

/// Opens or creates a file, and appends zeros until it has `bytes` bytes. Syncs the directory if it
/// created the file, and the file if it added zeros.
///
/// It allocates the blocks even if the file is long enough, because the file may have a hole: a
/// power cut during an earlier call may have kept the last zeros and lost earlier ones. A write
/// into that hole would need free space, and would fail on a full disk.
pub(crate) fn open_preallocated(
    directory: &dyn Directory,
    name: &str,
    bytes: u64,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = match directory.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let file = directory.create(name)?;
            directory.sync()?;
            file
        }
        opened => opened?,
    };
    if bytes > 0 {
        let length = file.length()?;
        // The callback never stops the writing, so the result is always true.
        write_zeros(&*file, length..bytes, |_| Ok(true))?;
        file.allocate(bytes)?;
        if length < bytes {
            file.sync()?;
        }
    }
    Ok(file)
}

/// Opens a file so that the next reads come from the disk.
pub(crate) fn open_uncached(
    directory: &dyn Directory,
    name: &str,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = directory.open(name)?;
    file.drop_cache()?;
    Ok(file)
}

/// Writes zeros to a range of a file, part by part. Calls `go_on` after each part, and stops early
/// if that returns false. Returns true if it wrote them all.
pub(crate) fn write_zeros(
    file: &dyn DiskFile,
    range: Range<u64>,
    mut go_on: impl FnMut(&dyn DiskFile) -> io::Result<bool>,
) -> io::Result<bool> {
    let length = range.end.saturating_sub(range.start);
    let zeros = vec![0; PART_BYTES.min(length as usize)];
    for offset in range.clone().step_by(PART_BYTES) {
        let part = zeros.len().min((range.end - offset) as usize);
        file.write_at(offset, &zeros[..part])?;
        if !go_on(file)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A directory of the operating system.
#[derive(Debug)]
pub(crate) struct OsDirectory(pub(crate) PathBuf);

impl Directory for OsDirectory {
    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for file in fs::read_dir(&self.0)? {
            // The store gives no file a name that is not UTF-8.
            if let Ok(name) = file?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        Ok(Arc::new(options.open(self.path(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = File::options();
        options.read(true).write(true);
        Ok(Arc::new(options.open(self.path(name))?))
    }

    #[cfg(target_os = "linux")]
    fn open_direct(&self, name: &str) -> Option<Arc<dyn DiskFile>> {
        use rustix::fs::{Mode, OFlags, open};
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
        let file = File::from(open(self.path(name), flags, Mode::empty()).ok()?);
        // A file system may accept `O_DIRECT`, but require an alignment above `BLOCK_BYTES`. Test
        // that by reading one block, with the file offset and the memory address both aligned to
        // `BLOCK_BYTES`. If the read fails, direct writes would fail too. `start` is the index of
        // the first aligned byte in `memory`.
        let mut memory = vec![0; 2 * BLOCK_BYTES];
        let start = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        let block = &mut memory[start..][..BLOCK_BYTES];
        file.read_exact_at(block, BLOCK_BYTES as u64).ok()?;
        Some(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let room = rustix::fs::statvfs(&self.0)?;
        Ok(room.f_bavail.saturating_mul(room.f_frsize))
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        // This is fdatasync. It makes the data and the file's length durable, and skips the
        // timestamps, which recovery does not need. On macOS, where fsync does not flush the drive,
        // both this and `sync_all` use `F_FULLFSYNC`.
        self.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};
        use rustix::io::Errno;
        match fallocate(self, FallocateFlags::empty(), 0, bytes) {
            // The file system lacks this call, or is full. XFS reports a full disk even if all the
            // blocks are already allocated.
            Err(Errno::OPNOTSUPP | Errno::NOSPC) => Ok(()),
            done => Ok(done?),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    #[cfg(not(target_os = "linux"))]
    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) -> io::Result<()> {
        let advice = rustix::fs::Advice::DontNeed;
        Ok(rustix::fs::fadvise(self, 0, None, advice)?)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn what_a_power_cut_left_without_blocks_gets_them() {
        const BYTES: u64 = 3 << 20;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        // A whole file that is one hole, and a short one.
        for length in [BYTES, BYTES / 2] {
            File::create(&path).unwrap().set_len(length).unwrap();
            open_preallocated(&OsDirectory(dir.path().to_owned()), "file", BYTES).unwrap();
            let found = fs::metadata(&path).unwrap();
            assert_eq!(found.len(), BYTES);
            assert!(found.blocks() * 512 >= BYTES, "{} blocks", found.blocks());
        }
    }
}
