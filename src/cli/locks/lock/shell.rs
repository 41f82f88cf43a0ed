//! Checks the line of `-c`, and chooses its shell.
//!
//! Handles: *a line from a crontab with `SHELL=/bin/bash`.* It may rely on bash without showing it,
//! as in a file that it reads with `.`. Any other `SHELL` is ignored: it may be `nologin` or fish.
//!
//! Handles: *a pipe that hides a failure.* Setting `pipefail` for every line would be no cure,
//! because `| head` and `| grep -q` then fail by chance. So the line must choose.
//!
//! Handles: *dash, which may lack that option.* `set -o pipefail` counts as bash's syntax. A
//! leading `set +o pipefail;` asks for what every shell does anyway, so `/bin/sh` does not get it.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::shell_syntax::{DEPTH_MAX, Findings, Host, WITHOUT_PIPEFAIL, scan};
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::signals::stop_ignoring_children;

const SH: &str = "/bin/sh";

/// The directory in which crontabs name bash. It is searched before `PATH`.
const BASH_DIRECTORY: &str = "/bin";

/// Returns the program and the arguments that run `line`, or why it is refused. No error quotes the
/// line, which may contain a password.
pub(super) fn words(line: &OsStr) -> Result<Vec<OsString>, String> {
    let text = line.to_string_lossy();
    let found = scan(&text);
    check(&found)?;
    let needs_bash = found.needs_bash(&ThisHost);
    match bash() {
        // bash would read ~/.bashrc if it seems to be started by sshd.
        Some(bash) if needs_bash || users_bash().is_some() => {
            Ok(vec![bash.into(), "--norc".into(), "-c".into(), line.into()])
        }
        // Other shells, such as BusyBox's, understand most of bash's syntax.
        None if needs_bash && sh_is_dash() => Err(format!(
            "the line has `set -o pipefail` or other syntax that only bash has, which {SH} may \
             misread. Install bash, or use `-- sh -c`"
        )),
        _ => Ok(vec![SH.into(), "-c".into(), for_sh(line).into()]),
    }
}

/// Refuses a line that would report a success for work that has failed, or was never done.
fn check(found: &Findings<'_>) -> Result<(), String> {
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
                 pipefail;` runs the line with bash and makes every part count, but `grep -q` and \
                 `head` stop reading early, which fails the part before them"
            }
            false => {
                "Begin it with `set -o pipefail;` if every part must succeed, as in `dump | gzip`. \
                 That runs the line with bash. Or begin it with `set +o pipefail;` if only the \
                 last part counts, which changes nothing"
            }
        };
        format!("the line has a pipe, which hides a failure of the command before it. {advice}")
    } else {
        return Ok(());
    })
}

/// Lets the shell of these [`words`] parse its line, and fails with its exit code if it cannot.
pub(super) fn check_syntax(words: &[OsString]) -> Result<(), CliError> {
    let [shell, options @ .., _dash_c, line] = words else {
        unreachable!("a line follows the shell and `-c`");
    };
    let mut parser = Command::new(shell);
    // The shell's error would quote the line.
    parser.args(options).arg("-n").stderr(Stdio::null());
    // `-n` does not run `shopt -s extglob`, which changes how bash parses the lines after it.
    let text = line.to_string_lossy();
    if (text.split_once("extglob")).is_some_and(|(_, rest)| rest.trim_end().contains('\n')) {
        parser.env("BASHOPTS", "extglob");
    }
    stop_ignoring_children()?;
    // Some versions of dash run the line of `-c` in spite of `-n`, so it gets the line as input.
    let mut parser = parser.stdin(Stdio::piped()).spawn()?;
    let input = parser.stdin.as_mut().expect("it is piped");
    // The shell stops reading at the first error.
    let _ = input.write_all(line.as_bytes());
    let code = parser.wait()?.code().and_then(|it| u8::try_from(it).ok());
    match code.unwrap_or(EXIT_FAILURE) {
        0 => Ok(()),
        code => Err(CliError::new(
            code,
            format!(
                "the line has a syntax error, such as an unclosed quote. To see it, pass the line \
                 to `{} -n` as input. In a crontab, write \\% for %",
                shell.display()
            ),
        )),
    }
}

/// Returns the part of `line` that `/bin/sh` needs.
fn for_sh(line: &OsStr) -> &OsStr {
    let rest = (line.as_bytes().trim_ascii_start()).strip_prefix(WITHOUT_PIPEFAIL.as_bytes());
    rest.map_or(line, OsStr::from_bytes)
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
