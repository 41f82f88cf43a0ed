//! The layout of a data directory: one line of text in the file `format`.
//!
//! It is read before anything else in the directory is touched, so a build never writes to a
//! directory that it does not know. The content of the files has another number, the [format
//! version](support::format_version), which can change while a cluster runs. This one can't.

use std::fs;
use std::io;

use crate::disk::{Directory, OsDirectory};
use crate::error::Error;

const FILE: &str = "format";
const PREFIX: &str = "ticketing data, format ";
/// The layout that this build writes.
pub(crate) const VERSION: u32 = 3;
/// The layout of the first release.
pub(crate) const FIRST_VERSION: u32 = 1;
/// The layout of a directory in the middle of its [migration](crate::migration) from 1 to 3.
pub(crate) const MIGRATING_VERSION: u32 = 13;

/// Refuses a directory of an unknown layout. Writes the layout if the directory is new.
pub(crate) fn check(directory: &OsDirectory) -> Result<(), Error> {
    let path = directory.path(FILE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let folders = ["wal", "meta", "sled"];
            if folders.iter().any(|name| directory.path(name).exists()) {
                return Err(Error::corrupted(&path, "the file is missing"));
            }
            return write(directory, VERSION);
        }
        read => read.map_err(|error| Error::io("read", &path, error))?,
    };
    match version(&text) {
        Some(VERSION) => Ok(()),
        Some(FIRST_VERSION | MIGRATING_VERSION) => Err(Error::NeedsMigration {
            path: directory.0.clone(),
        }),
        Some(version) => Err(Error::UnknownFormat {
            path,
            found: format!("the directory has format {version}"),
            known: "format 3",
        }),
        // No version has ever written such a line, so there is none to start.
        None => Err(Error::corrupted(
            &path,
            "the line is not that of a data directory",
        )),
    }
}

fn version(text: &[u8]) -> Option<u32> {
    let line = std::str::from_utf8(text).ok()?.strip_suffix('\n')?;
    line.strip_prefix(PREFIX)?.parse().ok()
}

/// Returns the layout of a directory; `None` if [`check`] has to tell why there is none.
pub(crate) fn read(directory: &OsDirectory) -> Option<u32> {
    version(&fs::read(directory.path(FILE)).ok()?)
}

/// Replaces the layout atomically and durably.
pub(crate) fn write(directory: &OsDirectory, version: u32) -> Result<(), Error> {
    // Under another name until it is whole: a file that is cut off would be refused for good.
    let temporary = "format.tmp";
    let write = || {
        let file = directory.create(temporary)?;
        file.write_at(0, format!("{PREFIX}{version}\n").as_bytes())?;
        file.sync()?;
        directory.rename(temporary, FILE)?;
        directory.sync()
    };
    write().map_err(|error| Error::io("write", &directory.path(FILE), error))
}
