//! Migrates a data directory of layout 1, that of the first release, to today's layout.
//!
//! | step | `format` | after a crash |
//! |---|---|---|
//! | write and verify a new store in the folder `migration` | 1 | the folder is dropped, and the migration begins again |
//! | replace `format` | 13 | |
//! | put the new `wal` and `meta` in place, remove the old files | 13 | the next start does the rest |
//! | replace `format` | 3 | |
//!
//! **Fault: a kill or a power cut.** The old files are only read until the new ones are durable, so
//! up to the first change of `format` even the old release still runs on them. No release opens a
//! directory of layout 13, in which files of both layouts stand side by side.
//!
//! **Fault: the old data is corrupt.** It gets the checks that the old release made at its start.
//! The error is not [`Error::Corrupted`], so no rebuild sets the directory aside.

mod copy;
mod old_metadata;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::directories::{create_directory, lock, remove, sync};
use crate::disk::{Directory, OsDirectory};
use crate::error::Error;
use crate::format::{self, FIRST_VERSION, MIGRATING_VERSION, VERSION};
use crate::store::Options;

pub use copy::Conversion;

/// The folder in which the new store is written.
const FOLDER: &str = "migration";

/// Migrates the data directory if the first release wrote it, and finishes an interrupted
/// migration. Does nothing to any other directory. Blocks on the disk.
pub fn migrate(dir: &Path, options: &Options, conversion: &dyn Conversion) -> Result<(), Error> {
    let directory = OsDirectory(dir.to_owned());
    let is_old = |version| matches!(version, Some(FIRST_VERSION | MIGRATING_VERSION));
    if !is_old(format::read(&directory)) {
        return Ok(());
    }
    let _lock = lock(&directory.path("lock"), options.lock_timeout)?;
    // Read again: the process that had the lock may have migrated it.
    match format::read(&directory) {
        Some(FIRST_VERSION) => {
            tracing::info!(path = %dir.display(), "migrating the data directory from format 1");
            if let Err(error) = prepare(&directory, options, conversion) {
                // Its room may be needed. If this fails too, the next attempt removes it.
                let _ = remove(&directory.path(FOLDER));
                return Err(Error::not_migrated(dir, &error));
            }
        }
        Some(MIGRATING_VERSION) => {}
        _ => return Ok(()),
    }
    // Also after a kill, which may have left the new line visible but not durable.
    format::write(&directory, MIGRATING_VERSION)?;
    replace_files(&directory)?;
    format::write(&directory, VERSION)?;
    tracing::info!(path = %dir.display(), "migrated the data directory");
    Ok(())
}

/// Writes the new store durably into its folder.
fn prepare(
    directory: &OsDirectory,
    options: &Options,
    conversion: &dyn Conversion,
) -> Result<(), Error> {
    check_replaceable(directory)?;
    remove(&directory.path(FOLDER))?;
    let folder = create_directory(&directory.path(FOLDER))?;
    let old = old_metadata::read(&directory.path("sled"), &folder.path("sled"))?;
    copy::copy(directory, old, &folder, options, conversion)
}

/// Refuses an old folder that is a link or a mount point: a rename could not replace it.
fn check_replaceable(directory: &OsDirectory) -> Result<(), Error> {
    let own = fs::metadata(&directory.0).map_err(|error| Error::io("read", &directory.0, error))?;
    for path in ["wal", "sled"].map(|name| directory.path(name)) {
        let found = fs::symlink_metadata(&path);
        if found.is_ok_and(|found| !found.is_dir() || found.dev() != own.dev()) {
            let path = path.display();
            let what = format!("{path} is a link or a mount point; make it a plain directory");
            return Err(Error::Refused(what));
        }
    }
    Ok(())
}

/// Puts the new files in the place of the old ones. It can be repeated after any step.
fn replace_files(directory: &OsDirectory) -> Result<(), Error> {
    let folder = OsDirectory(directory.path(FOLDER));
    for name in ["wal", "meta"] {
        let (from, to) = (folder.path(name), directory.path(name));
        // An error must not pass for a folder that was moved already.
        let exists = from.try_exists();
        if exists.map_err(|error| Error::io("read", &from, error))? {
            remove(&to)?;
            fs::rename(&from, &to).map_err(|error| Error::io("move", &from, error))?;
            sync(&folder)?;
        }
        sync(directory)?;
    }
    // If the folder was deleted by hand, the old database is all that is left.
    let metadata = directory.path("meta");
    fs::metadata(&metadata).map_err(|error| Error::io("find the migrated", &metadata, error))?;
    remove(&directory.path("sled"))?;
    remove(&folder.0)?;
    sync(directory)
}
