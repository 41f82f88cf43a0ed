//! A preallocated file that is written round and round, with one write and one sync for each batch.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use rustix::fs::{Advice, fadvise};

const LOG_BYTES: u64 = 32 << 20;

pub struct Log {
    file: File,
    end: u64,
}

impl Log {
    pub fn create(path: &str) -> io::Result<Self> {
        let mut file = File::create(path)?;
        file.write_all(&vec![0; LOG_BYTES as usize])?;
        file.sync_all()?;
        // Small writes into the large folios of that one write would be slower.
        fadvise(&file, 0, None, Advice::DontNeed)?;
        Ok(Self { file, end: 0 })
    }

    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.end + bytes.len() as u64 > LOG_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.file.sync_data()
    }
}
