//! The facts about this machine that the rules depend on.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, FileType, accessat, stat};
use rustix::io::Errno;

/// Where `execvp` searches if `PATH` is unset.
const DEFAULT_PATH: &str = match cfg!(target_env = "musl") {
    true => "/usr/local/bin:/bin:/usr/bin",
    false => "/bin:/usr/bin",
};

/// The answer to a question about the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Answer {
    Yes,
    No,
    /// The lookup failed or timed out. No warning and no refusal may rest on that.
    Unknown,
}

impl Answer {
    fn of(lookup: Result<bool, Errno>) -> Self {
        match lookup {
            Ok(true) => Self::Yes,
            // No file can be reached by that name, or it may not be executed.
            Ok(false)
            | Err(
                Errno::NOENT | Errno::NOTDIR | Errno::NAMETOOLONG | Errno::LOOP | Errno::ACCESS,
            ) => Self::No,
            // That includes EPERM, with which old seccomp filters reject `faccessat2`.
            Err(_) => Self::Unknown,
        }
    }
}

/// The machine on which the command would run.
pub(in crate::cli) trait Host {
    /// Returns `Yes` if the launch would find `word`, and may execute it.
    fn has_program(&self, word: &OsStr) -> Answer;

    fn has_directory(&self, path: &OsStr) -> Answer;
}

/// This process's file system and `PATH`, which the command inherits. On a dead mount, its methods
/// never return.
pub(in crate::cli) struct FileSystem;

impl Host for FileSystem {
    fn has_program(&self, word: &OsStr) -> Answer {
        let mut answer = Answer::No;
        for path in program_paths(word) {
            match Answer::of(is_executable(&path)) {
                Answer::Yes => return Answer::Yes,
                Answer::No => {}
                Answer::Unknown => answer = Answer::Unknown,
            }
        }
        answer
    }

    fn has_directory(&self, path: &OsStr) -> Answer {
        Answer::of(file_type(Path::new(path)).map(FileType::is_dir))
    }
}

/// Returns the paths that the launch tries for `word`, in order.
pub(in crate::cli) fn program_paths(word: &OsStr) -> Vec<PathBuf> {
    if word.as_encoded_bytes().contains(&b'/') {
        return vec![word.into()];
    }
    let path = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    // An empty entry gives a relative path, and so means the working directory.
    let directories = env::split_paths(&path);
    directories.map(|directory| directory.join(word)).collect()
}

fn is_executable(path: &Path) -> Result<bool, Errno> {
    if !file_type(path)?.is_file() {
        return Ok(false);
    }
    accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS).map(|()| true)
}

fn file_type(path: &Path) -> Result<FileType, Errno> {
    stat(path).map(|file| FileType::from_raw_mode(file.st_mode))
}
