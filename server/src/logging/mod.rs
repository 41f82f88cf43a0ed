//! The log of a server: which lines are written, and how they reach standard error.
//!
//! Handles: *a blocked standard error*, such as a full pipe to a log collector that hangs. A thread
//! that wrote a line itself would block, and stop sending heartbeats or handling signals. So all
//! lines go through a bounded `queue` to one thread that only writes them. If the queue is full,
//! lines are dropped and counted.
//!
//! A panic message and the error that ends the process take the same way. They have reserved room,
//! and the process waits for them, but only for a bounded time.

mod filter;
mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::panic::{self, PanicHookInfo};
use std::time::Duration;
use std::{io, thread};

pub use filter::LogFilter;

use crate::config::LogFormat;
use crate::escape::{self, LogWriter};
use queue::LineQueue;

/// How long the end of the process waits for standard error.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a panicking thread waits for its message, in case the process aborts next. It is short
/// because the thread may have other clients to serve.
const PANIC_TIMEOUT: Duration = Duration::from_millis(200);

/// The process has one standard error, so it has one queue.
static QUEUE: LineQueue = LineQueue::new();

/// The running log. Dropping it writes the queued lines, if standard error takes them.
pub struct Log(());

impl Log {
    /// Starts the log. Fails if the system refuses a thread.
    pub fn start(format: LogFormat, filter: LogFilter) -> io::Result<Self> {
        thread::Builder::new().name("stderr".into()).spawn(|| {
            loop {
                if let Some(lines) = QUEUE.write_next(&mut io::stderr()) {
                    tracing::warn!(
                        lines,
                        "log lines were dropped: standard error did not take them"
                    );
                }
            }
        })?;
        panic::set_hook(Box::new(report_panic));
        // These lines have a setting of their own. A quieter log must not silently lose them.
        let grants = "ticketing_server::history::log=info".parse();
        let filter = filter.filter.add_directive(grants.expect("it is valid"));
        let log = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(|| LogWriter(&QUEUE))
            // The writer can't tell colours from what a peer has sent.
            .with_ansi(false)
            // Such errors would go to standard error directly.
            .log_internal_errors(false);
        match format {
            LogFormat::Text => log.init(),
            LogFormat::Json => log.json().init(),
        }
        Ok(Self(()))
    }

    /// Ends the log with the error that ends the process.
    pub fn fail(self, error: impl Display) {
        QUEUE.push_last_words(escape::lines(&format!("ticketing: {error}\n")));
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        QUEUE.wait_until_written(EXIT_TIMEOUT);
    }
}

/// Returns the number of lines that were lost since the process started.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// Returns true if lines that come in bulk may be logged now without displacing others.
pub(crate) fn has_spare_room() -> bool {
    QUEUE.is_half_empty()
}

/// Replaces the default hook, which writes to standard error directly.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    QUEUE.push_last_words(escape::lines(&format!("thread '{name}' {panic}\n")));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        QUEUE.push_last_words(format!("stack backtrace:\n{backtrace}"));
    }
    QUEUE.wait_until_written(PANIC_TIMEOUT);
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in the copy of this test that panics: the hook belongs to the whole process.
    const IS_CHILD: &str = "LOG_TEST_CHILD";

    #[test]
    fn a_panic_is_written_behind_the_lines_before_it() {
        if std::env::var_os(IS_CHILD).is_some() {
            let _log = Log::start(LogFormat::Text, LogFilter::parse("info")).unwrap();
            tracing::info!("the line before");
            panic!("a planted defect");
        }
        let name = thread::current().name().unwrap().to_owned();
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", &name]).env(IS_CHILD, "1").output();
        let errors = String::from_utf8(output.unwrap().stderr).unwrap();
        let (_, rest) = errors.split_once("the line before\n").expect(&errors);
        assert!(
            rest.contains("panicked at server/src/logging/mod.rs"),
            "{errors}"
        );
        assert!(rest.contains("a planted defect"), "{errors}");
    }
}
