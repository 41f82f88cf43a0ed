//! Keeps the data of a corrupt directory in its folder `damaged`, as long as there is room for it.
//!
//! **Fault: a crash in the middle.** The file `format` goes first and the metadata last. So the
//! directory is still refused as corrupt, and a second attempt moves the rest.
//!
//! **Fault: a full disk.** The old data has the room that the new node needs, so no start would
//! ever succeed. The old data is kept for diagnosis only: it was set aside because a leader with a
//! quorum has everything. So it is deleted where it is in the way.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::directories::{create_directory, data_files, remove, sync};
use crate::disk::{Directory, OsDirectory};
use crate::error::Error;

const FOLDER: &str = "damaged";

/// The parts of a data directory, in the order in which they are moved.
const PARTS: [&str; 3] = ["format", "wal", "meta"];

/// Room for the small files and the file system's own records, in bytes.
const OVERHEAD_BYTES: u64 = 2 << 20;

/// Moves the data into the folder and returns its path. The caller holds the directory's lock.
pub(crate) fn move_data(directory: &OsDirectory) -> Result<PathBuf, Error> {
    match move_parts(directory) {
        // Even a new folder or a rename may need a block.
        Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull => {
            for name in ["format", "wal"] {
                remove(&directory.path(name))?;
                sync(directory)?;
            }
            move_parts(directory)
        }
        moved => moved,
    }
}

fn move_parts(directory: &OsDirectory) -> Result<PathBuf, Error> {
    let aside = create_directory(&directory.path(FOLDER))?;
    for name in PARTS {
        let (from, to) = (directory.path(name), aside.path(name));
        if from.exists() {
            remove(&to)?;
            fs::rename(&from, &to).map_err(|error| Error::io("set aside", &from, error))?;
            sync(&aside)?;
            sync(directory)?;
        }
    }
    Ok(aside.0)
}

/// Deletes the data in the folder if the node's files cannot grow to `wanted_bytes` beside it. The
/// caller holds the directory's lock.
pub(crate) fn make_room(directory: &OsDirectory, wanted_bytes: u64) -> Result<(), Error> {
    let aside = directory.path(FOLDER);
    if !PARTS.iter().any(|name| aside.join(name).exists()) {
        return Ok(());
    }
    let files = data_files(&directory.0).filter_map(|file| file.metadata().ok());
    let missing_bytes = wanted_bytes.saturating_sub(files.map(|file| file.len()).sum());
    let free_bytes = directory.free_bytes();
    let free_bytes = free_bytes.map_err(|error| Error::io("measure", &directory.0, error))?;
    if missing_bytes == 0 || free_bytes >= missing_bytes.saturating_add(OVERHEAD_BYTES) {
        return Ok(());
    }
    for name in PARTS {
        remove(&aside.join(name))?;
    }
    // Some file systems reuse freed blocks only after the removal is durable.
    sync(&OsDirectory(aside.clone()))?;
    tracing::warn!(
        path = %aside.display(), free_bytes,
        "deleted the data that was set aside: the disk has no room for it beside the new data"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_was_set_aside_is_deleted_only_if_its_room_is_needed() {
        let dir = tempfile::tempdir().unwrap();
        let directory = OsDirectory(dir.path().to_owned());
        fs::create_dir(directory.path("wal")).unwrap();
        fs::write(directory.path("wal/segment"), "records").unwrap();
        let aside = move_data(&directory).unwrap();
        fs::write(aside.join("notes"), "of the operator").unwrap();

        make_room(&directory, 1).unwrap();
        assert!(aside.join("wal/segment").exists());
        make_room(&directory, u64::MAX).unwrap();
        assert!(!aside.join("wal").exists());
        assert!(aside.join("notes").exists());
    }
}
