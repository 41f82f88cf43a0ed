//! Creates, locks and removes directories of the operating system.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use crate::disk::{Directory, OsDirectory};
use crate::error::Error;

/// Time between two attempts to lock a directory that another process has open.
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Makes a directory durably, with its parents.
pub(crate) fn create_directory(path: &Path) -> Result<OsDirectory, Error> {
    let failed = |error| Error::io("create", path, error);
    let new: Vec<_> = path.ancestors().take_while(|path| !path.exists()).collect();
    fs::create_dir_all(path).map_err(failed)?;
    make_private(path).map_err(failed)?;
    for path in new {
        let parent = path.parent().filter(|path| !path.as_os_str().is_empty());
        let parent = OsDirectory(parent.unwrap_or(Path::new(".")).to_owned());
        parent.sync().map_err(failed)?;
    }
    Ok(OsDirectory(path.to_owned()))
}

/// Gives an empty directory the mode 0700. One with content keeps its mode: it may be `/var/lib`,
/// named by mistake. So does one of another user, such as a pod's volume; the directories that are
/// made in it hold all data.
fn make_private(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    let mut entries = fs::read_dir(path)?.flatten();
    let is_empty = entries.all(|entry| entry.file_name() == "lost+found");
    let private = fs::Permissions::from_mode(mode & 0o700);
    let is_closed = is_empty && fs::set_permissions(path, private).is_ok();
    // Only the owner could follow the advice, and a pod does not own its `fsGroup` volume.
    let is_own = fs::metadata(path)?.uid() == rustix::process::geteuid().as_raw();
    if is_own && !is_closed && mode & 0o007 != 0 {
        let path = path.display();
        tracing::warn!(%path, "a directory of this node is open to all users: chmod 700 it");
    }
    Ok(())
}

/// Takes the lock of the directory; waits for another process to release it.
pub(crate) fn lock(path: &Path, timeout: Duration) -> Result<File, Error> {
    let failed = |error| Error::io("lock", path, error);
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = options.open(path).map_err(failed)?;
    let deadline = Instant::now() + timeout;
    loop {
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => std::thread::sleep(LOCK_POLL),
            Err(Errno::WOULDBLOCK) => {
                return Err(Error::Locked {
                    path: path.to_owned(),
                });
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(failed(error.into())),
        }
    }
}

/// Removes a file, or a directory with its content, if it exists. The caller syncs the parent.
pub(crate) fn remove(path: &Path) -> Result<(), Error> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| Error::io("remove", path, error)),
    }
}

/// Makes the creations, renames and removals in a directory durable.
pub(crate) fn sync(directory: &OsDirectory) -> Result<(), Error> {
    let synced = directory.sync();
    synced.map_err(|error| Error::io("sync", &directory.0, error))
}

/// Returns the entries of the log's and the metadata's directory in the data directory `dir`.
pub(crate) fn data_files(dir: &Path) -> impl Iterator<Item = fs::DirEntry> {
    let listings = ["wal", "meta"].map(|name| fs::read_dir(dir.join(name)));
    listings.into_iter().flatten().flatten().flatten()
}
