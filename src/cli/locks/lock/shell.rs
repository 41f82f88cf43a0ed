//! Checks the line of `-c`, and chooses its shell.
//!
//! Handles: *a line from a crontab with `SHELL=/bin/bash`.* It may rely on bash without showing it,
//! as in a file that it reads with `.`. Any other `SHELL` is ignored: it may be `nologin` or fish.
//!
//! Handles: *a pipe that hides a failure.* Setting `pipefail` for every line would be no cure,
//! because `| head` and `| grep -q` then fail by chance. So the line must choose.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::shell_syntax::{Host, scan};
use crate::cli::output::shell_word;

const SH: &str = "/bin/sh";

/// The directory in which crontabs name bash. It is searched before `PATH`.
const BASH_DIRECTORY: &str = "/bin";

/// Refuses a line that would report a success for work that has failed, or was never done.
pub(super) fn check(line: &OsStr) -> Result<(), String> {
    let line = line.to_string_lossy();
    let found = scan(&line);
    if found.ends_in_background {
        return Err(
            "the line ends with a job in the background, which would be killed. Remove the `&`, \
             or `wait` for the job. To leave a daemon running, start it with `setsid -f`"
                .to_owned(),
        );
    }
    if found.hides_failure {
        return Err(format!(
            "the line has a pipe, which hides a failure of the command before it. To ignore such \
             failures, begin it with `set +o pipefail;`, or use `-- sh -c`. Otherwise write: -c {}",
            shell_word(&format!("set -o pipefail; {line}"))
        ));
    }
    // Other shells, such as BusyBox's, understand most of bash's syntax.
    if bash().is_none() && sh_is_dash() && found.needs_bash(&ThisHost) {
        return Err(format!(
            "the line has syntax that only bash has, which {SH} may misread. Install bash, or use \
             `-- sh -c`"
        ));
    }
    Ok(())
}

/// Returns the program and the arguments that run `line`.
pub(super) fn words(line: &OsStr) -> Vec<OsString> {
    let wants_bash = users_bash().is_some() || scan(&line.to_string_lossy()).needs_bash(&ThisHost);
    match wants_bash.then(bash).flatten() {
        // bash would read ~/.bashrc if it seems to be started by sshd.
        Some(bash) => vec![bash.into(), "--norc".into(), "-c".into(), line.into()],
        None => vec![SH.into(), "-c".into(), line.into()],
    }
}

/// Returns `SHELL` if it names bash. A container may have inherited a path that it lacks.
fn users_bash() -> Option<PathBuf> {
    Some(PathBuf::from(env::var_os("SHELL")?)).filter(|shell| shell.ends_with("bash"))
}

fn bash() -> Option<PathBuf> {
    (users_bash().filter(|shell| shell.is_absolute() && is_program(shell)))
        .or_else(|| program_in(BASH_DIRECTORY.into(), "bash"))
        .or_else(|| in_path("bash"))
}

fn sh_is_dash() -> bool {
    fs::canonicalize(SH).is_ok_and(|shell| shell.ends_with("dash"))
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
