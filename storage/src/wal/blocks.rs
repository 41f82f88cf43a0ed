//! Writes whole blocks of a segment, which is one file of the log, so that the writes can bypass
//! the page cache. Such a write is called *direct* (`O_DIRECT`).
//!
//! A direct write costs less CPU than a write to the cache and its writeback, and the kernel
//! accounts for it at its true size. It is still followed by a sync, which empties the device's
//! cache.
//!
//! Some file systems, such as mergerfs, open a file for direct writes but then reject them. A
//! rejected write is repeated through the page cache, as are all later writes to that segment. That
//! is safe, because nothing in its blocks has been acknowledged yet.

use std::io;
use std::sync::Arc;

use super::segment::{self, Segment};
use crate::disk::{BLOCK_BYTES, Directory, DiskFile};

/// The buffer capacity that is kept between writes, so that one large batch does not hold memory
/// forever.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// The handles through which a segment is written.
pub(crate) struct BlockWriter {
    /// The ordinary handle, which goes through the page cache.
    buffered: Arc<dyn DiskFile>,
    /// The handle in use: the direct one if that works, and otherwise a clone of `buffered`.
    file: Arc<dyn DiskFile>,
    /// A buffer in which the blocks of a write are aligned, as direct I/O requires.
    memory: Vec<u8>,
}

impl BlockWriter {
    pub(crate) fn open(directory: &dyn Directory, segment: &Segment) -> Self {
        // The last write to a segment may end at the end of the file. So direct writes are possible
        // only if the file's size is a multiple of the block size.
        let direct = match segment.bytes as usize % BLOCK_BYTES {
            0 => directory.open_direct(&segment::name(segment.number)),
            _ => None,
        };
        Self {
            buffered: Arc::clone(&segment.file),
            file: direct.unwrap_or_else(|| Arc::clone(&segment.file)),
            memory: Vec::new(),
        }
    }

    /// Writes whole blocks. `offset` must be at a block boundary.
    pub(crate) fn write(&mut self, offset: usize, blocks: &[u8]) -> io::Result<()> {
        self.memory.clear();
        self.memory.reserve(BLOCK_BYTES + blocks.len());
        // Skip ahead to the first aligned address in the buffer.
        let start = self.memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        self.memory.resize(start, 0);
        self.memory.extend_from_slice(blocks);
        let written = self.file.write_at(offset as u64, &self.memory[start..]);
        if self.memory.capacity() > KEPT_BYTES_MAX {
            self.memory = Vec::new();
        }
        match written {
            // The file system rejects direct writes (`EINVAL`), so use the page cache from now on.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                tracing::debug!(%error, "direct write refused; using the page cache");
                self.file = Arc::clone(&self.buffered);
                self.file.write_at(offset as u64, blocks)
            }
            written => written,
        }
    }

    /// Makes all earlier writes durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::OsDirectory;

    #[test]
    fn writes_of_any_number_of_blocks_can_be_read_through_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let directory = OsDirectory(dir.path().to_owned());
        let mut random = fastrand::Rng::with_seed(1);
        for bytes in [16 * BLOCK_BYTES, 16 * BLOCK_BYTES + 100] {
            let file = directory.create(&segment::name(1)).unwrap();
            file.write_at(0, &vec![0xff; bytes]).unwrap();
            let segment = Segment::unused(1, bytes as u32, file).unwrap();
            let mut writer = BlockWriter::open(&directory, &segment);
            let mut expected = Vec::new();
            while expected.len() < bytes {
                let length = random.usize(1..4) * BLOCK_BYTES;
                let mut more = vec![0; length.min(bytes - expected.len())];
                random.fill(&mut more);
                writer.write(expected.len(), &more).unwrap();
                expected.extend(more);
                let mut found = vec![0; expected.len()];
                segment.file.read_at(0, &mut found).unwrap();
                assert!(found == expected, "after {} bytes", expected.len());
            }
            assert_eq!(segment.file.length().unwrap(), bytes as u64);
        }
    }
}
