//! The log of a run: the lines of all nodes and clients, each behind its virtual time and host.

use std::fmt;
use std::io;
use std::panic;
use std::sync::{Mutex, PoisonError};

use checker::history::{HistoryRecords, Record, Sink};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::context::{host, now_ms};

/// The lines that are printed unless others are asked for.
pub(crate) const FILTER: &str = "info,openraft=error,raft=debug,ticketing=debug";

/// The panics of this process. Some are caught by the product, and all are defects.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let (now, host) = (now_ms(), host().0);
        write!(writer, "{:>4}.{:03} host {host}", now / 1000, now % 1000)
    }
}

/// A history whose calls are in the log, too.
pub(crate) struct TracedCalls(pub(crate) HistoryRecords);

impl Sink for TracedCalls {
    fn write(&mut self, record: Record) {
        if let Record::Operation(op) = &record {
            tracing::info!(
                "#{} client {} {:?}: {:?}",
                op.id,
                op.client,
                op.call,
                op.outcome
            );
        }
        self.0.write(record);
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Notes panics from now on, and prints the log if there is a filter for it.
pub(crate) fn start(filter: Option<&str>) {
    panic::set_hook(Box::new(|panic| {
        let text = format!("at {} ms on host {}: {panic}", now_ms(), host().0);
        let mut panics = PANICS.lock().unwrap_or_else(PoisonError::into_inner);
        panics.push(text);
    }));
    if let Some(filter) = filter {
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(filter))
            .with_timer(VirtualTime)
            .with_ansi(false)
            // A reader like `head` may leave early.
            .log_internal_errors(false)
            .with_writer(io::stdout)
            .init();
    }
}

/// Returns what panicked so far.
pub(crate) fn panics() -> Vec<String> {
    let panics = PANICS.lock().unwrap_or_else(PoisonError::into_inner);
    panics.clone()
}
