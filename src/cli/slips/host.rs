//! The facts about this machine that the rules depend on.

use std::env;
use std::ffi::OsStr;
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, accessat};

/// Where `execvp` searches if `PATH` is unset.
const DEFAULT_PATH: &str = match cfg!(target_env = "musl") {
    true => "/usr/local/bin:/bin:/usr/bin",
    false => "/bin:/usr/bin",
};

/// The machine on which the command would run.
pub(in crate::cli) trait Host {
    /// Returns true if the launch would find `word`, and may execute it.
    fn has_program(&self, word: &OsStr) -> bool;

    fn has_directory(&self, path: &str) -> bool;
}

/// This process's file system and `PATH`, which the command inherits.
pub(in crate::cli) struct ThisHost;

impl Host for ThisHost {
    fn has_program(&self, word: &OsStr) -> bool {
        if word.as_encoded_bytes().contains(&b'/') {
            return is_executable(Path::new(word));
        }
        let path = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
        // An empty entry gives a relative path, and so means the working directory.
        env::split_paths(&path).any(|directory| is_executable(&directory.join(word)))
    }

    fn has_directory(&self, path: &str) -> bool {
        Path::new(path).is_dir()
    }
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS).is_ok()
}
