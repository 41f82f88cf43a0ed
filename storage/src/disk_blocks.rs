//! Makes sure that the files of a data directory own their disk blocks.
//!
//! **Fault: a copy takes the preallocated room away.** On XFS, `cp -a` and backup tools make the
//! original and the copy share their blocks (reflinks). A sparse copy has no blocks where the
//! original has zeros. Either way a write into the file needs a new block, so the
//! [disk reserve](crate::DiskReserve) is gone and a full disk stops the node.
//!
//! `fallocate` gives the blocks back without changing a byte, also while another thread writes to
//! the file. A copy can be made at any time, so the node does this at each start and while it runs.
//! It is a best effort: on a disk that is full already, the next write reports the error.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::directories::data_files;

/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// Gives blocks of their own to all files of the log and the metadata in `dir`.
pub(crate) fn claim(dir: &Path) {
    let mut paths: Vec<_> = data_files(dir).map(|file| file.path()).collect();
    // If the room does not suffice for all, the node can do without spare segments the longest.
    paths.sort_by_key(|path| path.extension().is_some_and(|kind| kind == "spare"));
    for path in paths {
        // Not a warning: the log renames files meanwhile, and a full XFS refuses the call even for
        // a file that has all its blocks.
        if let Err(error) = claim_file(&path) {
            tracing::debug!(path = %path.display(), %error, "cannot claim the blocks of a file");
        }
    }
}

fn claim_file(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let found = file.metadata()?;
    let allocate = |flags| fallocate(&file, flags | FallocateFlags::KEEP_SIZE, 0, found.len());
    // Unsharing fills holes too. Other file systems share no blocks, or copy on each write.
    match allocate(FallocateFlags::UNSHARE_RANGE) {
        Err(Errno::OPNOTSUPP) if found.blocks() * BLOCK_BYTES >= found.len() => Ok(()),
        Err(Errno::OPNOTSUPP) => Ok(allocate(FallocateFlags::empty())?),
        unshared => Ok(unshared?),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_sparse_file_gets_its_blocks_and_keeps_its_content() {
        const BYTES: u64 = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal/segment");
        fs::create_dir(dir.path().join("wal")).unwrap();
        fs::write(&path, "records").unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        file.set_len(BYTES).unwrap();
        let before = fs::read(&path).unwrap();

        claim(dir.path());
        assert!(file.metadata().unwrap().blocks() * BLOCK_BYTES >= BYTES);
        assert!(fs::read(&path).unwrap() == before);
    }
}
