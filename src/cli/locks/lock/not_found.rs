//! Explains why `exec` has reported a missing file, and predicts that for a dry run.
//!
//! Handles: *a program that exists, and is still "not found".* The kernel gives the same error if
//! the script's interpreter is missing. It also takes the CR of a Windows line end for a part of
//! the interpreter's name.
//!
//! This needs no time limit, because it touches only what the `exec` reads.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

/// Where `execvp` searches if `PATH` is unset.
const DEFAULT_PATH: &str = match cfg!(target_env = "musl") {
    true => "/usr/local/bin:/bin:/usr/bin",
    false => "/bin:/usr/bin",
};

/// How much of a script Linux reads to find its interpreter.
const HEAD_BYTES_MAX: u64 = 256;

/// Returns the error that an `exec` of `program` would give, as far as the files show it.
pub(super) fn check(program: &OsStr) -> io::Result<()> {
    let mut error = Errno::NOENT;
    for path in program_paths(program).iter().filter(|it| it.exists()) {
        if !path.is_file() || access(path, Access::EXEC_OK).is_err() {
            error = Errno::ACCESS;
        } else if interpreter_of(path).is_none_or(|it| it.exists()) {
            return Ok(());
        }
    }
    Err(error.into())
}

/// Returns a sentence with the cause or the remedy, unless `program` is simply missing.
pub(super) fn hint(program: &OsStr) -> Option<String> {
    let Some(file) = program_paths(program).into_iter().find(|it| it.is_file()) else {
        let is_line = program.as_bytes().contains(&b' ');
        return is_line.then(|| "To run a shell line, pass it with -c".to_owned());
    };
    Some(match interpreter_of(&file) {
        Some(path) if path.as_os_str().as_bytes().ends_with(b"\r") => {
            "The script exists, but has Windows line ends (CRLF). Convert them to LF".to_owned()
        }
        Some(path) if !path.exists() => {
            format!("The script exists, but its interpreter {path:?} does not")
        }
        // For example, a binary for glibc on Alpine.
        _ => "The file exists, but an interpreter or loader that it needs does not".to_owned(),
    })
}

/// Returns the paths that an `exec` tries for `word`, in order.
fn program_paths(word: &OsStr) -> Vec<PathBuf> {
    if word.as_bytes().contains(&b'/') {
        return vec![word.into()];
    }
    let path = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    // An empty entry gives a relative path, and so means the working directory.
    let directories = env::split_paths(&path);
    directories.map(|directory| directory.join(word)).collect()
}

/// Returns the first word after `#!`.
fn interpreter_of(script: &Path) -> Option<PathBuf> {
    let (file, mut head) = (File::open(script).ok()?, Vec::new());
    file.take(HEAD_BYTES_MAX).read_to_end(&mut head).ok()?;
    let line = head.strip_prefix(b"#!")?.split(|it| *it == b'\n').next()?;
    let mut words = line.split(|it| matches!(it, b' ' | b'\t'));
    let word = words.find(|word| !word.is_empty())?;
    Some(OsStr::from_bytes(word).into())
}
