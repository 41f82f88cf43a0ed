//! Lets root work on a data directory as the user who owns it.
//!
//! Handles: root runs `recover` or `snapshot restore`, and the node cannot open the files. Under
//! systemd's `DynamicUser` the operator has no other account to use: the owner has no name while
//! the unit is stopped, and may not pass through `/var/lib/private`.
//!
//! So root enters the directory first, and then becomes its owner for good. Unlike a `chown` at
//! the end, that leaves the right owner after a crash too, and root never writes through a link
//! that a compromised server has left there.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const ROOT: u32 = 0;

/// Becomes the owner of the data in `dir`, and returns the path that leads there from now on.
/// Call it once, after all other files have been read.
pub(super) fn assume(dir: &Path) -> io::Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    // The files decide, because a pod's volume belongs to root and the files in it to the node.
    let data = dir.join("format").metadata().ok();
    if user != ROOT {
        return match data.map(|file| file.uid()) {
            Some(owner) if owner != user => Err(io::Error::other(format!(
                "run this as root, or as user {owner}, who owns the files"
            ))),
            _ => Ok(dir.to_owned()),
        };
    }
    let absolute = std::path::absolute(dir)?;
    let existing = absolute.ancestors().find(|path| path.exists());
    let existing = existing.unwrap_or(&absolute);
    let directory = existing.metadata()?;
    let owner = data.as_ref().unwrap_or(&directory);
    if owner.uid() == ROOT {
        let is_for_others = directory.uid() != ROOT || directory.mode() & 0o022 != 0;
        if is_for_others {
            complain!(
                "warning: the files in {} are root's: if the node runs as another user, give them \
                 to that user with `chown -R`",
                dir.display()
            );
        }
        return Ok(dir.to_owned());
    }
    std::env::set_current_dir(existing)?;
    switch_user(owner).map_err(|error| {
        let owner = owner.uid();
        io::Error::other(format!("cannot become its owner, user {owner}: {error}"))
    })?;
    let missing = absolute.strip_prefix(existing).expect("it is an ancestor");
    Ok(Path::new(".").join(missing))
}

/// Changes the calling thread. The store's threads start later, and inherit from it.
#[cfg(target_os = "linux")]
fn switch_user(owner: &Metadata) -> io::Result<()> {
    use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};

    set_thread_groups(&[])?;
    set_thread_gid(Gid::from_raw(owner.gid()))?;
    Ok(set_thread_uid(Uid::from_raw(owner.uid()))?)
}

#[cfg(not(target_os = "linux"))]
fn switch_user(_: &Metadata) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
