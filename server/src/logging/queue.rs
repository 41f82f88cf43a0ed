//! The bounded queue between the threads that log and the one that writes.
//!
//! `tracing-appender` has such a queue, but bounds it in lines of any length, and has neither
//! reserved room for last words nor a way to wait for them from a panic hook.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Most bytes of log lines that wait for the writer: some thousand lines.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// Further room that only last words may use.
const RESERVED_BYTES: usize = 64 * 1024;

/// See the module's documentation. Its lock is never held during a write.
pub(super) struct LineQueue {
    state: Mutex<State>,
    queued: Condvar,
    drained: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// When the write in progress began.
    writing_since: Option<Instant>,
    dropped: u64,
    /// The part of `dropped` that the log has reported.
    reported: u64,
}

impl State {
    fn is_drained(&self) -> bool {
        self.lines.is_empty() && self.writing_since.is_none()
    }
}

impl LineQueue {
    pub(super) const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                lines: VecDeque::new(),
                bytes: 0,
                writing_since: None,
                dropped: 0,
                reported: 0,
            }),
            queued: Condvar::new(),
            drained: Condvar::new(),
        }
    }

    /// Queues a text that explains a failure, even if log lines have filled the queue.
    pub(super) fn push_last_words(&self, text: String) {
        self.push(text.into_bytes(), QUEUED_BYTES_MAX + RESERVED_BYTES);
    }

    fn push(&self, line: Vec<u8>, bytes_max: usize) {
        let mut state = self.state();
        if state.bytes + line.len() > bytes_max {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        self.queued.notify_one();
    }

    /// Waits for a line and writes it. If that ends a backlog in which lines were dropped, returns
    /// their number.
    pub(super) fn write_next(&self, output: &mut impl Write) -> Option<u64> {
        let state = self.queued.wait_while(self.state(), |s| s.lines.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front()?;
        state.bytes -= line.len();
        state.writing_since = Some(Instant::now());
        drop(state);
        let written = output.write_all(&line);
        let mut state = self.state();
        state.writing_since = None;
        state.dropped += u64::from(written.is_err());
        if !state.is_drained() {
            return None;
        }
        self.drained.notify_all();
        // After a failed write the report would fail too, and cause the next one.
        if written.is_err() || state.reported == state.dropped {
            return None;
        }
        let unreported = state.dropped - state.reported;
        state.reported = state.dropped;
        Some(unreported)
    }

    /// Waits until all lines are written, for `timeout` at most. A write that is already in
    /// progress uses up that time, so a caller does not wait for an output that has long stalled.
    pub(super) fn wait_until_written(&self, timeout: Duration) {
        let state = self.state();
        let stalled = state.writing_since.map(|since| since.elapsed());
        let left = timeout.saturating_sub(stalled.unwrap_or_default());
        drop(
            self.drained
                .wait_timeout_while(state, left, |s| !s.is_drained()),
        );
    }

    pub(super) fn is_half_empty(&self) -> bool {
        self.state().bytes < QUEUED_BYTES_MAX / 2
    }

    /// Returns the number of lines that found no room, or whose write failed.
    pub(super) fn dropped(&self) -> u64 {
        self.state().dropped
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each call queues one line, or drops it as a whole.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec(), QUEUED_BYTES_MAX);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_lines_keeps_last_words_and_reports_once() {
        let (queue, mut output) = (LineQueue::new(), Vec::new());
        for _ in 0..7 {
            (&queue)
                .write_all(&vec![b'x'; QUEUED_BYTES_MAX / 4])
                .unwrap();
        }
        queue.push_last_words("why".to_owned());
        let reports = [(); 5].map(|()| queue.write_next(&mut output));
        assert_eq!(reports, [None, None, None, None, Some(3)]);
        assert_eq!(&output[QUEUED_BYTES_MAX..], b"why");
        (&queue).write_all(b"later").unwrap();
        assert_eq!((queue.write_next(&mut output), queue.dropped()), (None, 3));
    }

    #[test]
    fn a_failed_write_is_reported_after_the_next_one_that_succeeds() {
        let queue = LineQueue::new();
        let mut full: &mut [u8] = &mut [];
        (&queue).write_all(b"lost").unwrap();
        assert_eq!(queue.write_next(&mut full), None);
        (&queue).write_all(b"written").unwrap();
        assert_eq!(queue.write_next(&mut Vec::new()), Some(1));
    }
}
