//! Appends to a segment in whole blocks, so that the writes can bypass the page cache.
//!
//! A direct write costs less CPU than a write to the cache and its writeback, and the kernel
//! accounts it at its true size. It is still followed by a sync, which empties the device's cache.
//!
//! Each write begins with the records that are already in its first block, and ends with zeros. The
//! page cache writes whole blocks too, so a power cut can do no new harm: a sector has its old or
//! its new content, and both have the same acknowledged records. Those come from memory, so a write
//! also repairs any corruption in its first block.

use std::io;
use std::sync::Arc;

use super::segment::{self, Segment};
use crate::disk::{BLOCK_BYTES, Directory, DiskFile};

/// Memory that is kept between two writes. One large batch does not hold its memory forever.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// The end of a segment.
pub(crate) struct BlockWriter {
    file: Arc<dyn DiskFile>,
    segment_bytes: usize,
    /// The offset of the block in which the next write begins.
    block: usize,
    /// The bytes of that block that are written already.
    written: Vec<u8>,
    /// Holds the blocks of a write, at an address that is a multiple of their size.
    memory: Vec<u8>,
}

impl BlockWriter {
    /// Prepares to append to `segment` at offset `end`.
    pub(crate) fn open(directory: &dyn Directory, segment: &Segment, end: u32) -> io::Result<Self> {
        let (segment_bytes, end) = (segment.bytes as usize, end as usize);
        let mut written = vec![0; end % BLOCK_BYTES];
        let block = end - written.len();
        if !written.is_empty() {
            segment.file.read_at(block as u64, &mut written)?;
        }
        let direct = match segment_bytes % BLOCK_BYTES {
            0 => directory.open_direct(&segment::name(segment.number)),
            _ => None,
        };
        Ok(Self {
            file: direct.unwrap_or_else(|| Arc::clone(&segment.file)),
            segment_bytes,
            block,
            written,
            memory: Vec::new(),
        })
    }

    /// Writes `bytes` behind what is written. They must fit into the segment.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let used = self.written.len() + bytes.len();
        let length = used.next_multiple_of(BLOCK_BYTES);
        let length = length.min(self.segment_bytes - self.block);
        self.memory.clear();
        self.memory.reserve(BLOCK_BYTES + length);
        let start = self.memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        self.memory.resize(start, 0);
        self.memory.extend_from_slice(&self.written);
        self.memory.extend_from_slice(bytes);
        self.memory.resize(start + length, 0);
        let blocks = &self.memory[start..];
        self.file.write_at(self.block as u64, blocks)?;

        let full = used - used % BLOCK_BYTES;
        self.block += full;
        self.written.clear();
        self.written.extend_from_slice(&blocks[full..used]);
        if self.memory.capacity() > KEPT_BYTES_MAX {
            self.memory = Vec::new();
        }
        Ok(())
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
    fn appends_of_any_length_can_be_read_through_the_cache_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let directory = OsDirectory(dir.path().to_owned());
        let mut random = fastrand::Rng::with_seed(1);
        for bytes in [16 * BLOCK_BYTES, 16 * BLOCK_BYTES + 100] {
            let file = directory.create(&segment::name(1)).unwrap();
            file.write_at(0, &vec![0xff; bytes]).unwrap();
            let segment = Segment::unused(1, bytes as u32, file).unwrap();
            let mut writer = BlockWriter::open(&directory, &segment, 0).unwrap();
            let mut expected = Vec::new();
            while expected.len() < bytes {
                let length = random.choice([1, 700, BLOCK_BYTES, 9000]).unwrap();
                let mut more = vec![0; length.min(bytes - expected.len())];
                random.fill(&mut more);
                writer.append(&more).unwrap();
                expected.extend(more);
                let mut found = vec![0; expected.len()];
                segment.file.read_at(0, &mut found).unwrap();
                assert!(found == expected, "after {} bytes", expected.len());
                if random.bool() {
                    let end = expected.len() as u32;
                    writer = BlockWriter::open(&directory, &segment, end).unwrap();
                }
            }
            assert_eq!(segment.file.length().unwrap(), bytes as u64);
        }
    }
}
