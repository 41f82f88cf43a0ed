//! The timeouts of a session. The session reports its events here, and asks which timeout is due
//! next.
//!
//! A session normally closes in two stages. When its input ends, it waits for the replies to the
//! requests that it has already read ([`SessionTimeout::Answers`]). When no more replies will come,
//! it writes those that are left ([`SessionTimeout::Flush`]).

use std::time::Duration;

use tokio::time::Instant;
use wire::SILENCE_MAX;

use super::probes::{CHECK_PERIOD, FIRST_CHECK};

/// How long a request's frame may take to arrive, from its first byte to its final newline. The
/// time in which the server does not read is not counted.
const FRAME_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the socket may accept no bytes while too many replies are unsent.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long requests are still answered after the input has ended.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the last replies may take to be written, if the server ends a session whose input is
/// still open.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the last replies may take to be written after [`ANSWERS_TIMEOUT`] has expired.
const LATE_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeouts of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionTimeout {
    /// A frame has started but is still incomplete.
    Frame,
    /// The socket accepts no bytes.
    Stall,
    /// The input has ended, and some requests are still unanswered.
    Answers,
    /// The last replies are still unwritten.
    Flush,
    /// It is time to check on a client that has queued acquires and is sending nothing. This
    /// timeout repeats, and does not end the session; see [`SilenceTimer`].
    Quiet,
    /// A session on a spare slot has used up its time. Such a session is above the limit on
    /// connections, and is admitted only briefly, so that a holder can renew or release.
    Spare,
}

/// The timeouts that currently apply to a session.
#[derive(Debug, Default)]
pub(super) struct Timeouts {
    /// The timeout of the incomplete frame.
    pub(super) frame: FrameTimer,
    /// The silence of a client with queued acquires.
    pub(super) silence: SilenceTimer,
    /// When the socket stopped accepting bytes, and how many it had accepted by then.
    stalled: Option<(Instant, u64)>,
    /// The deadline for outstanding replies. It is set when the input ends.
    answers_until: Option<Instant>,
    /// The deadline for writing the last replies. It is set when no more replies will come.
    flush_until: Option<Instant>,
    /// When a session on a spare slot must stop reading.
    spare_until: Option<Instant>,
}

impl Timeouts {
    /// Records an attempt to write. `bytes_taken` is the total that the socket has accepted, and
    /// `flushed` is true if nothing is left to write.
    pub(super) fn written(&mut self, bytes_taken: u64, flushed: bool) {
        self.stalled = match self.stalled {
            _ if flushed => None,
            // The socket has accepted nothing since the last attempt, so the stall continues. Any
            // progress restarts it.
            Some((since, before)) if before == bytes_taken => Some((since, before)),
            _ => Some((Instant::now(), bytes_taken)),
        };
    }

    /// Makes a session on a spare slot stop reading within `time`, unless its deadline is already
    /// sooner.
    pub(super) fn end_spare_within(&mut self, time: Duration) {
        let until = Instant::now() + time;
        self.spare_until = Some(self.spare_until.map_or(until, |before| before.min(until)));
    }

    /// Starts the timeout for outstanding replies, because the input has ended.
    pub(super) fn input_ended(&mut self) {
        self.frame.stop();
        self.spare_until = None;
        self.answers_until = Some(Instant::now() + ANSWERS_TIMEOUT);
    }

    /// Records that no more replies will come. Starts the timeout for the flush, unless it is
    /// already running.
    pub(super) fn answered(&mut self) {
        // If the input has ended, the flush keeps the deadline that was set then. So waiting for
        // the replies and writing them share one `ANSWERS_TIMEOUT`.
        let answers_until = self.answers_until;
        self.flush_until
            .get_or_insert_with(|| answers_until.unwrap_or_else(|| Instant::now() + FLUSH_TIMEOUT));
    }

    /// Allows a short time to flush the replies that exist, after the wait for the others has timed
    /// out.
    pub(super) fn answers_given_up(&mut self) {
        self.flush_until = Some(Instant::now() + LATE_FLUSH_TIMEOUT);
    }

    /// Returns the next timeout and its deadline. A stalled socket counts only while there are
    /// `too_many_unsent` replies.
    pub(super) fn next(&self, too_many_unsent: bool) -> Option<(Instant, SessionTimeout)> {
        let stalled = self.stalled.filter(|_| too_many_unsent);
        // Once the flush has a deadline, no more replies are awaited.
        let answers_until = self.answers_until.filter(|_| self.flush_until.is_none());
        let limits = [
            self.frame.deadline().map(|at| (at, SessionTimeout::Frame)),
            stalled.map(|(since, _)| (since + STALL_TIMEOUT, SessionTimeout::Stall)),
            answers_until.map(|at| (at, SessionTimeout::Answers)),
            self.flush_until.map(|at| (at, SessionTimeout::Flush)),
            self.spare_until.map(|at| (at, SessionTimeout::Spare)),
            self.silence
                .next_check
                .map(|at| (at, SessionTimeout::Quiet)),
        ];
        limits.into_iter().flatten().min_by_key(|(at, _)| *at)
    }
}

/// Measures how long a frame has been incomplete. It pauses while the server is not reading,
/// because the client cannot finish the frame then.
#[derive(Debug, Default)]
pub(super) struct FrameTimer {
    /// The time that the current frame had left when the timer last started or paused. `None`
    /// between frames.
    left: Option<Duration>,
    /// When the timer last started or resumed. `None` while it is paused, and between frames.
    since: Option<Instant>,
    /// True while the server is reading from the socket.
    reading: bool,
}

impl FrameTimer {
    /// Starts the timer, unless it has been started: a frame has begun.
    pub(super) fn start(&mut self) {
        if self.left.is_none() {
            self.left = Some(FRAME_TIMEOUT);
            self.since = self.reading.then(Instant::now);
        }
    }

    /// Stops the timer: the frame is complete.
    pub(super) fn stop(&mut self) {
        self.left = None;
        self.since = None;
    }

    /// Returns true if a frame has begun and is not complete.
    pub(super) fn has_started(&self) -> bool {
        self.left.is_some()
    }

    /// Lets the timer run while the server reads, and stand still while it does not.
    pub(super) fn set_reading(&mut self, reading: bool) {
        if self.reading == reading {
            return;
        }
        self.reading = reading;
        let Some(left) = self.left else {
            return;
        };
        self.since = if reading {
            Some(Instant::now())
        } else {
            let used = self.since.map_or(Duration::ZERO, |since| since.elapsed());
            self.left = Some(left.saturating_sub(used));
            None
        };
    }

    /// Returns the frame's deadline, if the timer is running.
    fn deadline(&self) -> Option<Instant> {
        Some(self.since? + self.left?)
    }
}

/// Measures for how long a client with queued acquires has sent nothing.
///
/// The timer divides the silence into *periods*, each of which ends with a check. The first period
/// lasts [`FIRST_CHECK`], and the others [`CHECK_PERIOD`]. A period counts as silence only if, at
/// its check, the server is reading and the check is on time. So the client is not blamed when the
/// server stopped reading, or when this process was paused.
#[derive(Debug, Default)]
pub(super) struct SilenceTimer {
    /// When the current period ends. `None` while the timer is stopped.
    next_check: Option<Instant>,
    /// The length of the current period.
    period: Duration,
    /// The sum of the periods that have counted as silence.
    silent_for: Duration,
    /// True while the server is reading from the socket.
    reading: bool,
}

impl SilenceTimer {
    /// Lets the timer run while the session has waiters.
    pub(super) fn update(&mut self, has_waiters: bool, reading: bool) {
        self.reading = reading;
        // Start the timer if there are waiters and it is stopped, or stop it if there are none and
        // it is running. Either way, the count begins again.
        if has_waiters != self.next_check.is_some() {
            self.next_check = has_waiters.then(|| Instant::now() + FIRST_CHECK);
            (self.period, self.silent_for) = (FIRST_CHECK, Duration::ZERO);
        }
    }

    /// Records that the client has sent something, which ends its silence. This stops the timer, so
    /// that the next [`update`](Self::update) starts it again from zero.
    pub(super) fn received(&mut self) {
        self.next_check = None;
    }

    /// Ends a period. Returns true if it completes a silence of [`SILENCE_MAX`].
    pub(super) fn period_ended(&mut self) -> bool {
        let now = Instant::now();
        let due = self.next_check.replace(now + CHECK_PERIOD);
        // A check that is over a period late means that this process was paused. The client's bytes
        // may then be waiting in the socket, unnoticed by the runtime, so the period does not
        // count.
        let was_paused = due.is_some_and(|due| now > due + CHECK_PERIOD);
        if self.reading && !was_paused {
            self.silent_for += self.period;
        }
        self.period = CHECK_PERIOD;
        let is_silent = self.silent_for >= SILENCE_MAX;
        if is_silent {
            // Start over, so that the same silence is not reported at every later check.
            self.silent_for = Duration::ZERO;
        }
        is_silent
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[tokio::test(start_paused = true)]
    async fn the_frame_timer_stands_still_while_the_server_does_not_read() {
        let mut timer = FrameTimer::default();
        assert_eq!(timer.deadline(), None);
        timer.set_reading(true);
        timer.start();
        assert_eq!(timer.deadline(), Some(Instant::now() + seconds(5)));
        advance(seconds(2)).await;
        timer.set_reading(false);
        assert_eq!(timer.deadline(), None);
        advance(seconds(60)).await;
        timer.set_reading(true);
        assert_eq!(timer.deadline(), Some(Instant::now() + seconds(3)));
        timer.stop();
        assert_eq!(timer.deadline(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_does_not_grow_while_the_server_is_paused_or_does_not_read() {
        let mut timer = SilenceTimer::default();
        let periods = [(true, FIRST_CHECK)]
            .into_iter()
            .chain([(true, CHECK_PERIOD); 7]);
        for (reading, time) in periods.chain([(false, CHECK_PERIOD), (true, seconds(60))]) {
            timer.update(true, reading);
            advance(time).await;
            assert!(!timer.period_ended());
        }
        advance(CHECK_PERIOD).await;
        assert!(timer.period_ended());
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_that_begins_while_the_server_does_not_read_has_all_its_time_left() {
        let mut timer = FrameTimer::default();
        timer.start();
        advance(seconds(60)).await;
        timer.set_reading(true);
        assert_eq!(timer.deadline(), Some(Instant::now() + seconds(5)));
    }
}
