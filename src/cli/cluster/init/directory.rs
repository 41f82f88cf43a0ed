//! The directory that `init` writes, and how files get into it.
//!
//! ```text
//! ca/          the CA's key, the shared names, and the files and folders that were replaced
//! clients/     what a client needs
//! nodes/       one folder for each node; together they are the list of the cluster's hosts
//! operator/    what the admin commands need, if the admin port is open
//! prometheus/  the scrape configuration and its token, likewise
//! ```
//!
//! Only the owner can enter these.
//!
//! Handles:
//!
//! - *An interrupted run.* New files are written and synced below [`PARTIAL`]. Renaming that to
//!   [`COMPLETE`] commits them, and they are then moved into place. The next run deletes the first
//!   and finishes the second, so a run takes effect completely or not at all.
//! - *Two runs at once.* A run holds a lock on the directory.
//! - *Files that are there.* A move never replaces one.
//! - *`git add .`* Each of the folders has a `.gitignore` for all that is in it. The directory
//!   itself gets none, because it may be the root of the user's repository.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use ticketing_server::input::{secrets, text};

use crate::cli::destination::{self, Destination};
use crate::cli::error::CliError;

pub(super) const CA: &str = "ca";
pub(super) const CLIENTS: &str = "clients";
pub(super) const NODES: &str = "nodes";
pub(super) const OPERATOR: &str = "operator";
pub(super) const PROMETHEUS: &str = "prometheus";

const IGNORE_ALL: &str = "# This folder has secrets. To commit ca.pem, copy it elsewhere.\n*\n";

const PARTIAL: &str = ".init-partial";
const COMPLETE: &str = ".init-complete";

/// A file to be written.
pub(super) struct NewFile {
    /// Relative to the directory.
    pub(super) path: PathBuf,
    pub(super) content: String,
    pub(super) access: Access,
}

impl NewFile {
    pub(super) fn private(path: impl Into<PathBuf>, content: String) -> Self {
        Self {
            path: path.into(),
            content,
            access: Access::Owner,
        }
    }

    pub(super) fn public(path: impl Into<PathBuf>, content: String) -> Self {
        Self {
            access: Access::Public,
            ..Self::private(path, content)
        }
    }
}

/// The users who may read a file, once they are past the top folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Owner,
    /// All users: it is no secret.
    Public,
    /// All users, and its folder too: it is mounted into a container, whose user is not the owner.
    Container,
}

/// The directory, locked.
pub(super) struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Opens the directory, creating it if need be, and cleans up after an interrupted run.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        create_folders(path).map_err(about(path))?;
        let lock = File::open(path).map_err(about(path))?;
        // A file system without locks is no reason to refuse.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            let line = format!("another `ticketing init` is using {}", path.display());
            return Err(CliError::failure(line));
        }
        let partial = path.join(PARTIAL);
        if partial.exists() {
            fs::remove_dir_all(&partial).map_err(about(&partial))?;
        }
        let directory = Self {
            path: path.to_owned(),
            _lock: lock,
        };
        directory.finish()?;
        Ok(directory)
    }

    pub(super) fn join(&self, path: impl AsRef<Path>) -> PathBuf {
        self.path.join(path)
    }

    pub(super) fn read(&self, path: impl AsRef<Path>) -> Result<String, CliError> {
        let path = self.join(path);
        let fail = |why: String| CliError::failure(format!("{}: {why}", path.display()));
        let bytes = text::read_file(&path, secrets::FILE_BYTES_MAX).map_err(fail)?;
        // UTF-8 is kept byte for byte, because nodes compare the hashes of their identities.
        let decoded = String::from_utf8(bytes).or_else(|other| text::decode(other.as_bytes()));
        decoded.map_err(|line| fail(format!("line {line} is not UTF-8")))
    }

    /// Returns the names of the nodes' folders, sorted.
    pub(super) fn node_names(&self) -> Result<Vec<String>, CliError> {
        let path = self.join(NODES);
        let mut names = Vec::new();
        for entry in fs::read_dir(&path).map_err(about(&path))? {
            let entry = entry.map_err(about(&path))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() && !name.starts_with('.') {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Adds all of these files, or none.
    pub(super) fn add(&self, files: &[NewFile]) -> Result<(), CliError> {
        let mut targets = files.iter().map(|file| self.join(&file.path));
        if let Some(taken) = targets.find(|path| path.symlink_metadata().is_ok()) {
            return Err(exists(&taken));
        }
        if files.is_empty() {
            return Ok(());
        }
        // These come first, so that they also cover what an interrupted run leaves behind.
        self.stage(&self.missing_ignore_files(files))?;
        self.stage(files)?;
        rename(&self.join(PARTIAL), &self.join(COMPLETE))?;
        self.finish()
    }

    /// Returns a `.gitignore` for each folder that gets one of `files`, and has none.
    fn missing_ignore_files(&self, files: &[NewFile]) -> Vec<NewFile> {
        let is_used = |folder: &&str| files.iter().any(|file| file.path.starts_with(folder));
        let folders = [CA, CLIENTS, NODES, OPERATOR, PROMETHEUS].into_iter();
        let paths = folders
            .filter(is_used)
            .map(|folder| Path::new(folder).join(".gitignore"));
        let missing = paths.filter(|path| self.join(path).symlink_metadata().is_err());
        Vec::from_iter(missing.map(|path| NewFile::private(path, IGNORE_ALL.to_owned())))
    }

    /// Returns a path in the directory, not yet in use, for what this run takes out of service.
    pub(super) fn free_archive(&self) -> PathBuf {
        let mut paths = (1_u32..).map(|number| Path::new(CA).join(format!("replaced-{number}")));
        let free = paths.find(|path| !self.join(path).exists());
        free.expect("a directory has fewer entries")
    }

    /// Fails if one of `files` is a link that must not be replaced.
    pub(super) fn check_replaceable(&self, files: &[NewFile]) -> Result<(), CliError> {
        for path in files.iter().map(|file| self.join(&file.path)) {
            if let Destination::StandardOutput | Destination::Special = Destination::of(&path) {
                let line = format!("{}: nothing was changed", destination::refusal(&path));
                return Err(CliError::failure(line));
            }
        }
        Ok(())
    }

    /// Writes `files` in their order, after copying those that exist to an archive, which it
    /// returns. After an interruption, only some of them are new.
    pub(super) fn update(&self, files: Vec<NewFile>) -> Result<PathBuf, CliError> {
        self.check_replaceable(&files)?;
        let (archive, mut copies) = (self.free_archive(), Vec::new());
        for NewFile { path, .. } in files.iter().filter(|file| self.join(&file.path).exists()) {
            let copy = match path.strip_prefix(NODES) {
                Ok(of_node) => archive.join(of_node),
                // A host may have the name of another folder.
                Err(_) => archive.join("shared").join(path),
            };
            copies.push(NewFile::private(copy, self.read(path)?));
        }
        self.add(&copies)?;
        files.into_iter().try_for_each(|file| self.replace(file))?;
        Ok(archive)
    }

    /// Replaces one file atomically, so that a node that watches it never sees a part.
    fn replace(&self, file: NewFile) -> Result<(), CliError> {
        let (partial, path) = (self.join(PARTIAL), file.path.clone());
        self.stage(&[file])?;
        let target = self.join(&path);
        let destination = Destination::of(&target);
        rename(&partial.join(path), &target)?;
        destination.warn_if_link(&target);
        fs::remove_dir_all(&partial).map_err(about(&partial))
    }

    /// Moves a folder to a path that is free.
    pub(super) fn move_folder(&self, from: &Path, to: &Path) -> Result<(), CliError> {
        let to = self.join(to);
        create_folders(parent(&to)).map_err(about(&to))?;
        rename(&self.join(from), &to)
    }

    fn stage(&self, files: &[NewFile]) -> Result<(), CliError> {
        for file in files {
            let path = self.join(PARTIAL).join(&file.path);
            write(&path, file).map_err(about(&path))?;
        }
        for file in files {
            let folder = parent(&file.path);
            if file.access == Access::Container {
                let folder = self.join(PARTIAL).join(folder);
                let open = Permissions::from_mode(0o755);
                fs::set_permissions(&folder, open).map_err(about(&folder))?;
            }
            for folder in folder.ancestors() {
                sync(&self.join(PARTIAL).join(folder))?;
            }
        }
        Ok(())
    }

    fn finish(&self) -> Result<(), CliError> {
        let complete = self.join(COMPLETE);
        match complete.exists() {
            true => merge(&complete, &self.path),
            false => Ok(()),
        }
    }
}

/// Returns the directory of a cluster that `path` lies below, if there is one.
pub(super) fn enclosing_cluster(path: &Path) -> Option<PathBuf> {
    // `path` may not exist yet, and may lead elsewhere through `..` or a link.
    let absolute = std::path::absolute(path).ok()?;
    let mut ancestors = absolute.ancestors().enumerate();
    let (steps, existing) = ancestors.find_map(|(at, it)| Some((at, it.canonicalize().ok()?)))?;
    let is_cluster = |it: &&Path| {
        [CA, CLIENTS, NODES]
            .iter()
            .all(|name| it.join(name).is_dir())
    };
    let mut above = existing.ancestors().skip(usize::from(steps == 0));
    above.find(is_cluster).map(Path::to_owned)
}

fn write(path: &Path, file: &NewFile) -> io::Result<()> {
    create_folders(parent(path))?;
    let mut options = File::options();
    let mut opened = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    opened.write_all(file.content.as_bytes())?;
    if file.access != Access::Owner {
        // Not at creation, where the umask would apply.
        opened.set_permissions(Permissions::from_mode(0o644))?;
    }
    opened.sync_all()
}

/// Moves everything in `from` into `to`, and removes `from`.
fn merge(from: &Path, to: &Path) -> Result<(), CliError> {
    let entries = fs::read_dir(from).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for entry in entries.map_err(about(from))? {
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if target.symlink_metadata().is_err() {
            rename(&source, &target)?;
        } else if source.is_dir() && target.is_dir() {
            merge(&source, &target)?;
        } else {
            return Err(exists(&target));
        }
    }
    fs::remove_dir(from).map_err(about(from))
}

/// Renames durably: the user may copy the result to other machines at once, and a CA that a power
/// cut took back could not be made again.
fn rename(from: &Path, to: &Path) -> Result<(), CliError> {
    fs::rename(from, to).map_err(about(to))?;
    sync(parent(to))
}

fn sync(folder: &Path) -> Result<(), CliError> {
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(about(folder))
}

fn create_folders(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("the path is inside the directory")
}

fn exists(path: &Path) -> CliError {
    let path = path.display();
    CliError::failure(format!("{path} exists, and `init` overwrites nothing"))
}

fn about(path: &Path) -> impl Fn(io::Error) -> CliError {
    move |error| CliError::failure(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(paths: &[&str]) -> Vec<NewFile> {
        let file = |path: &&str| NewFile {
            path: path.into(),
            content: (*path).to_owned(),
            access: Access::Owner,
        };
        paths.iter().map(file).collect()
    }

    #[test]
    fn an_interrupted_run_takes_effect_completely_or_not_at_all() {
        let paths = ["ca/key", "nodes/a/key", "nodes/b/key"];
        for steps in 0..3 {
            let root = tempfile::tempdir().unwrap();
            let first = Directory::open(root.path()).unwrap();
            first.stage(&files(&paths)).unwrap();
            if steps > 0 {
                rename(&first.join(PARTIAL), &first.join(COMPLETE)).unwrap();
            }
            if steps > 1 {
                rename(&first.join(COMPLETE).join(CA), &first.join(CA)).unwrap();
            }
            drop(first);
            // A child that another test is starting holds a copy of the lock for a moment.
            let reopen = || Directory::open(root.path()).ok();
            let second = testkit::wait::eventually("the lock", PATIENCE, reopen);
            assert_eq!(paths.map(|path| second.read(path).is_ok()), [steps > 0; 3]);
            assert!(!second.join(PARTIAL).exists() && !second.join(COMPLETE).exists());
        }
    }

    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(10);

    #[test]
    fn neither_a_file_nor_another_run_is_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path()).unwrap();
        assert!(Directory::open(root.path()).is_err());
        directory.add(&files(&["nodes/a/key"])).unwrap();
        let both = files(&["nodes/b/key", "nodes/a/key"]);
        assert!(directory.add(&both).is_err());
        assert_eq!(directory.node_names().unwrap(), ["a"]);
    }
}
