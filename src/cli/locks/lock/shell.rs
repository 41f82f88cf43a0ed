//! Checks the line of `-c`, and chooses its shell.
//!
//! Handles: *a line from a crontab with `SHELL=/bin/bash`.* It may rely on bash without showing it,
//! as in a file that it reads with `.`. Any other `SHELL` is ignored: it may be `nologin` or fish.
//!
//! Handles: *a pipe that hides a failure.* Setting `pipefail` for every line would be no cure,
//! because `| head` and `| grep -q` then fail by chance. So the line must choose.
//!
//! Handles: *a line that changes its meaning when it gets that choice,* because dash lacks the
//! option. So bash imitates dash. Every other `/bin/sh` has the option. Without bash,
//! `set +o pipefail;` is cut off, because that is dash's only behaviour. A line that sets the
//! option in another way, as with `set -euo pipefail`, was written for bash.
//!
//! Handles: *`echo "$JSON" | jq`, whose data dash would corrupt.* Only a line that has a backslash
//! itself gets dash's `echo`, because only such a line can be expected to rely on it.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::shell_syntax::{DEPTH_MAX, Host, scan};

const SH: &str = "/bin/sh";

/// The directory in which crontabs name bash. It is searched before `PATH`.
const BASH_DIRECTORY: &str = "/bin";

const WITH_PIPEFAIL: &[u8] = b"set -o pipefail;";
const WITHOUT_PIPEFAIL: &[u8] = b"set +o pipefail;";

/// Gives bash the `echo` of dash. With `-O xpg_echo` instead, `--posix` would make it print `-n`.
const ECHO_OF_DASH: &str = concat!(
    r#"echo() { local IFS=' '; case ${1-} in -n) shift; printf %b "$*";; "#,
    r#"*) printf '%b\n' "$*";; esac; }; "#
);

/// The shell that a line is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Sh,
    DashWithPipefail,
    Bash,
}

/// Refuses a line that would report a success for work that has failed, or was never done. The
/// error does not quote the line, which may contain a password.
pub(super) fn check(line: &OsStr) -> Result<(), String> {
    let text = line.to_string_lossy();
    let found = scan(&text);
    Err(if found.is_too_deep {
        format!(
            "the line nests more than {DEPTH_MAX} levels deep, so it cannot be checked. Put it in \
             a script, or use `-- sh -c`"
        )
    } else if found.ends_in_background {
        "the line ends with a job in the background, which would be killed. Remove the `&`, or \
         add `wait $!` after it. To leave a daemon running, start it with `setsid -f`"
            .to_owned()
    } else if found.may_miss_match {
        "the line has a pipe into `grep -q` under pipefail, so a match can count as a failure: \
         grep stops reading, which kills the command before it. Replace `-q` with `>/dev/null`. \
         Or use `set +o pipefail;`, and keep other options such as `set -eu;`"
            .to_owned()
    } else if found.hides_failure {
        let advice = match found.has_early_reader {
            true => {
                "Begin it with `set +o pipefail;`, so that only the last part counts. `set -o \
                 pipefail;` makes every part count, but `grep -q` and `head` stop reading early, \
                 which fails the part before them"
            }
            false => {
                "Begin it with `set -o pipefail;` if every part must succeed, as in `dump | gzip`, \
                 or with `set +o pipefail;` if only the last part counts, as in any shell"
            }
        };
        format!("the line has a pipe, which hides a failure of the command before it. {advice}")
    } else if dialect(for_sh(line)) != Dialect::Sh && bash().is_none() && sh_is_dash() {
        // Other shells, such as BusyBox's, understand most of bash's syntax.
        format!(
            "the line has syntax that only bash has, which {SH} may misread. Install bash, or use \
             `-- sh -c`"
        )
    } else {
        return Ok(());
    })
}

/// Returns the program and the arguments that run `line`.
pub(super) fn words(line: &OsStr) -> Vec<OsString> {
    let dialect = dialect(line);
    let wants_bash = users_bash().is_some() || dialect == Dialect::Bash;
    match bash() {
        // bash would read ~/.bashrc if it seems to be started by sshd.
        Some(bash) if wants_bash => vec![bash.into(), "--norc".into(), "-c".into(), line.into()],
        Some(bash) if dialect == Dialect::DashWithPipefail => {
            let echo = line.as_bytes().contains(&b'\\').then_some(ECHO_OF_DASH);
            let line = OsString::from_iter([echo.unwrap_or_default().as_ref(), line]);
            // `--posix` lets a failed `.` end the line, and `+B` leaves `{1,3}` as it is.
            let options = ["--norc", "--posix", "+B", "-c"].map(OsString::from);
            [&[bash.into()], &options[..], &[line]].concat()
        }
        _ => vec![SH.into(), "-c".into(), for_sh(line).into()],
    }
}

/// Returns the part of `line` that `/bin/sh` needs.
fn for_sh(line: &OsStr) -> &OsStr {
    let rest = (line.as_bytes().trim_ascii_start()).strip_prefix(WITHOUT_PIPEFAIL);
    rest.map_or(line, OsStr::from_bytes)
}

fn dialect(line: &OsStr) -> Dialect {
    let start = line.as_bytes().trim_ascii_start();
    let has_prefix = start.starts_with(WITH_PIPEFAIL) || start.starts_with(WITHOUT_PIPEFAIL);
    match scan(&line.to_string_lossy()) {
        found if found.needs_bash(&ThisHost) => Dialect::Bash,
        _ if has_prefix && sh_is_dash() => Dialect::DashWithPipefail,
        found if found.names_pipefail && !has_prefix => Dialect::Bash,
        _ => Dialect::Sh,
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
