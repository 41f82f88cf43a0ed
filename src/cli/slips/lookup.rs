//! Looks files up in a child process, with a time limit.
//!
//! Handles: *a mount that does not answer.* A lookup there can block for good. After
//! [`LOOKUP_TIME_MAX`] the answer is unknown, and the line runs unchecked. So does a line on a
//! starved host, or one that may start no more processes.
//!
//! A thread would not do. Once a FUSE daemon has read a request, even KILL does not end the wait
//! for its reply, and a process cannot exit before all of its threads have. The child has none of
//! our standard streams and takes none of our signals, so it can be left behind.
//!
//! Limit: such a child stays until the daemon replies or ends. Whatever waits for all processes,
//! such as the end of a container, waits for it too.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::setsid;

use super::host::{Answer, FileSystem, Host};
use crate::cli::error::CliError;
use crate::cli::own_binary::own_binary;

/// The subcommand's name.
pub(in crate::cli) const NAME: &str = "lock-lookup";

/// The longest that one question may delay a command.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// The arguments of the child process.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct LookupArgs {
    /// Looks for a directory, and not for a program
    #[arg(long)]
    directory: bool,
    name: OsString,
}

/// The [`FileSystem`], as far as it answers in time.
pub(in crate::cli) struct ThisHost;

impl Host for ThisHost {
    fn has_program(&self, word: &OsStr) -> Answer {
        ask(&[], word).unwrap_or(Answer::Unknown)
    }

    fn has_directory(&self, path: &OsStr) -> Answer {
        ask(&["--directory"], path).unwrap_or(Answer::Unknown)
    }
}

fn ask(flags: &[&str], name: &OsStr) -> io::Result<Answer> {
    // An exit code could be lost: the kernel drops it if our parent has ignored CHLD.
    let (mut ours, theirs) = UnixStream::pair()?;
    ours.set_read_timeout(Some(LOOKUP_TIME_MAX))?;
    let mut child = own_binary("ticketing-lock-lookup")
        .arg(NAME)
        .args(flags)
        .args([OsStr::new("--"), name])
        .stdin(Stdio::null())
        .stdout(OwnedFd::from(theirs))
        .stderr(Stdio::null())
        .spawn()?;
    let mut reply = [0];
    // A signal also ends the read. It is not retried, which would restart the time limit.
    match ours.read(&mut reply) {
        // The child is exiting. The wait fails only if CHLD is ignored, which leaves no zombie.
        Ok(_) => drop(child.wait()),
        // No wait, because the child may be unable to die.
        Err(_) => child.kill()?,
    }
    Ok(match &reply {
        b"y" => Answer::Yes,
        b"n" => Answer::No,
        _ => Answer::Unknown,
    })
}

/// Answers one question, in the child process.
pub(crate) fn run(args: &LookupArgs) -> Result<(), CliError> {
    // An enclosing `lock` waits for every process in its command's session, with its key held.
    setsid().map_err(io::Error::from)?;
    let answer = match args.directory {
        true => FileSystem.has_directory(&args.name),
        false => FileSystem.has_program(&args.name),
    };
    let reply = match answer {
        Answer::Yes => b"y",
        Answer::No => b"n",
        Answer::Unknown => b"?",
    };
    let mut stdout = io::stdout();
    stdout.write_all(reply)?;
    Ok(stdout.flush()?)
}
