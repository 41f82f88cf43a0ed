//! Finds out what is at the path of a file that a command replaces by a rename.
//!
//! Handles: *a symbolic link.* A rename replaces the link and not its target. That would lose a
//! backup to `/dev/stdout`, and for root it would replace that link for the whole machine. Writing
//! to the target is no cure: `latest` may point to yesterday's backup, and another user can plant a
//! link in a shared folder. So no link is ever opened for writing, and one that is swapped after
//! this check is merely replaced.

use std::iter::successors;
use std::path::{Path, PathBuf};

/// The longest chain of links that Linux follows.
const LINKS_MAX: usize = 40;

/// The last part of a path.
#[derive(PartialEq, Eq)]
pub(super) enum Destination {
    /// No link.
    Plain,
    /// A link that leads to the standard output of this process.
    StandardOutput,
    /// A link to any other descriptor, or to something that is not a regular file.
    Special,
    /// Any other link, with its target, which may not exist.
    Link(PathBuf),
}

impl Destination {
    pub(super) fn of(path: &Path) -> Self {
        // One link at a time, because the end of the chain does not show a descriptor on the way.
        let follow = |link: &PathBuf| Some(folder_of(link)?.join(link.read_link().ok()?));
        let mut chain = successors(std::path::absolute(path).ok(), follow).take(LINKS_MAX);
        if let Some(descriptor) = chain.find_map(|step| Self::of_descriptor(&step)) {
            return descriptor;
        }
        match path.read_link() {
            Err(_) => Self::Plain,
            Ok(_) if path.metadata().is_ok_and(|target| !target.is_file()) => Self::Special,
            Ok(target) => Self::Link(target),
        }
    }

    /// Returns `None` unless `path` is in a process's folder of descriptors.
    fn of_descriptor(path: &Path) -> Option<Self> {
        let folder = folder_of(path)?;
        // On macOS this folder is no link into `/proc`.
        let is_dev_fd = folder == Path::new("/dev/fd");
        if !(is_dev_fd || folder.starts_with("/proc") && folder.ends_with("fd")) {
            return None;
        }
        let is_own = is_dev_fd || folder.starts_with(resolved(Path::new("/proc/self")));
        Some(match is_own && path.ends_with("1") {
            true => Self::StandardOutput,
            false => Self::Special,
        })
    }

    /// Warns if the file that was just written to `path` has replaced a link.
    pub(super) fn warn_if_link(&self, path: &Path) {
        if let Self::Link(target) = self {
            complain!(
                "warning: replaced the symbolic link {} with a file: its target {} was not changed",
                path.display(),
                target.display()
            );
        }
    }
}

/// Explains why the link at `path` is not replaced.
pub(super) fn refusal(path: &Path) -> String {
    let path = path.display();
    format!("{path} is a link to a descriptor, or to something that is not a regular file")
}

fn folder_of(path: &Path) -> Option<PathBuf> {
    path.parent().map(resolved)
}

/// Keeps a path that does not exist, so that `/dev/stdout` is also known without a mounted `/proc`.
fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
