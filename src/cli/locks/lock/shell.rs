//! Chooses the shell for the line of `-c`.
//!
//! It is not `$SHELL`, which may be `nologin`, and would change the result of lines for `/bin/sh`.
//! Where a line may rely on `SHELL=/bin/bash` without showing it, the user is asked to choose.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::bash_syntax::{Host, needs_bash, sources_file};

const SH: &str = "/bin/sh";

/// The directory in which crontabs name bash. It is searched before `PATH`.
const BASH_DIRECTORY: &str = "/bin";

/// Returns the program and the arguments that run `line`.
pub(super) fn words(line: &OsStr) -> Vec<OsString> {
    if needs_bash(&line.to_string_lossy(), &ThisHost) {
        if let Some(bash) = program_in(BASH_DIRECTORY.into(), "bash").or_else(|| in_path("bash")) {
            // bash would read ~/.bashrc if it seems to be started by sshd.
            return vec![bash.into(), "--norc".into(), "-c".into(), line.into()];
        }
        // Other shells, such as BusyBox's, understand most of it.
        if sh_is_dash() {
            complain!(
                "warning: the line has syntax that only bash has, and bash is not installed. It \
                 runs with {SH}, which may misread it"
            );
        }
    } else if env::var_os("SHELL").is_some_and(|shell| Path::new(&shell).ends_with("bash"))
        && sh_is_dash()
        && let Some(difference) = difference_in_dash(line)
    {
        complain!(
            "warning: SHELL is bash, but -c runs this line with dash, which {difference}. Replace \
             -c with `-- bash -c`, or with `-- sh -c` to keep dash"
        );
    }
    vec![SH.into(), "-c".into(), line.into()]
}

fn sh_is_dash() -> bool {
    fs::canonicalize(SH).is_ok_and(|shell| shell.ends_with("dash"))
}

/// Returns what dash would silently do differently from bash, although it can parse `line`.
fn difference_in_dash(line: &OsStr) -> Option<&'static str> {
    let path = env::var_os("PATH").unwrap_or_default();
    if sources_file(&line.to_string_lossy(), &ThisHost) {
        Some("may misread the file after `.`")
    } else if env::var_os("BASH_ENV").is_some_and(|file| !file.is_empty()) {
        Some("ignores BASH_ENV")
    } else if env::split_paths(&path).any(|entry| entry.to_string_lossy().starts_with('~')) {
        Some("does not expand the ~ in PATH")
    } else {
        None
    }
}

struct ThisHost;

impl Host for ThisHost {
    fn has_program(&self, name: &str) -> bool {
        in_path(name).is_some()
    }

    fn has_variable(&self, name: &str) -> bool {
        env::var_os(name).is_some()
    }
}

fn in_path(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path).find_map(|directory| program_in(directory, name))
}

fn program_in(directory: PathBuf, name: &str) -> Option<PathBuf> {
    Some(directory.join(name)).filter(|path| is_program(path))
}

fn is_program(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}
