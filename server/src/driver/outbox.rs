//! The queue of a session's unwritten replies. The driver adds to it, and the session takes from
//! it.
//!
//! The driver never waits for a session. It queues a reply and continues, and the session's task
//! encodes and writes it. Waking the session is a separate step, so a session that gets many
//! replies in one round is woken only once.
//!
//! # No grant is lost
//!
//! A grant that got lost here would block its key until its lease expired. So either the session or
//! the driver is always responsible for a reply. If the reply is queued before the session closes
//! the outbox, the session writes it or reports it as undelivered. If the reply comes later,
//! [`Outbox::push`] returns it to the driver.
//!
//! # A session cannot run far ahead of the driver
//!
//! A session sends the driver one message for each read of its socket. The outbox counts the reads
//! that the driver has not handled yet, and at [`READS_AHEAD_MAX`] the session stops reading.
//! Without that limit, a session could send a busy driver hundreds of thousands of requests. Their
//! replies would arrive together and reach [`REPLIES_MAX`], which would close the session of a
//! healthy client.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};

use wire::{Envelope, LEVEL1_FRAME_BYTES_MAX, Reply};

use super::stalls::reply_bytes;

/// The maximum number of queued replies. At this number the session is told to close.
///
/// Other limits bound the requests that one session can have outstanding. This number exceeds their
/// sum, with ample room for refusals and announcements. So a session reaches it only if its client
/// reads nothing.
const REPLIES_MAX: usize = 131_072;

/// The maximum number of one session's reads that may be waiting for the driver.
const READS_AHEAD_MAX: usize = 8;

/// The capacity that an empty queue keeps, so that one burst does not hold memory forever.
const REPLIES_KEPT_MAX: usize = 512;

/// The maximum size of a reply that shares its write with others.
pub(crate) const SHORT_REPLY_BYTES_MAX: usize = 256;

/// The replies of one session on their way from the driver to the socket.
#[derive(Debug, Default)]
pub(crate) struct Outbox(Mutex<OutboxState>);

#[derive(Debug, Default)]
struct OutboxState {
    replies: VecDeque<Envelope<Reply>>,
    /// The memory used by `replies`, as estimated by [`reply_bytes`].
    bytes: usize,
    /// True if the session's socket was full when the session last checked the outbox.
    is_stalled: bool,
    /// True once the driver has told the session to close without writing the queued replies.
    is_cut: bool,
    /// The number of reads whose requests the driver has not handled yet.
    reads_ahead: usize,
    /// The number of the session's acquires that are queued behind others.
    waiters: usize,
    /// No more replies will come: the session writes those in the queue and closes.
    ending: bool,
    /// The session has closed the outbox.
    closed: bool,
    waker: Option<Waker>,
}

/// The state of an outbox after the session took replies out of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutboxContents {
    /// Replies that were taken out.
    pub(crate) taken: usize,
    /// Replies that are still queued.
    pub(crate) left: usize,
    /// The session has reached [`READS_AHEAD_MAX`], and must stop reading until it is woken.
    pub(crate) is_ahead: bool,
    /// The number of the session's acquires that are queued behind others. The session is woken
    /// when this changes.
    pub(crate) waiters: usize,
    /// The client reads too slowly, so the session must close at once, without writing the rest.
    pub(crate) is_cut: bool,
    /// No more replies will come.
    pub(crate) ending: bool,
}

impl Outbox {
    /// Adds `reply` without waking the session. Returns it as an error if the outbox accepts no
    /// more replies.
    pub(crate) fn push(&self, reply: Envelope<Reply>) -> Result<(), Reply> {
        let mut state = self.state();
        if state.ending || state.closed {
            return Err(reply.message);
        }
        state.bytes += reply_bytes(&reply);
        state.replies.push_back(reply);
        if state.replies.len() >= REPLIES_MAX {
            state.ending = true;
        }
        Ok(())
    }

    /// Adds `last`, if given, and rejects all later replies. Does not wake the session.
    pub(crate) fn finish(&self, last: Option<Reply>) {
        let mut state = self.state();
        if !state.ending && !state.closed {
            let last = last.map(Envelope::from);
            state.bytes += last.as_ref().map_or(0, reply_bytes);
            state.replies.extend(last);
            state.ending = true;
        }
    }

    /// Returns the memory used by the queue if the session's socket is full. Returns `None` if the
    /// socket is not full, or if the session has already been told to close without writing.
    pub(super) fn stalled_bytes(&self) -> Option<usize> {
        let state = self.state();
        (state.is_stalled && !state.is_cut).then_some(state.bytes)
    }

    /// Rejects all later replies, and tells the session to close without writing. Does not wake it.
    pub(super) fn cut(&self) {
        let mut state = self.state();
        (state.ending, state.is_cut) = (true, true);
    }

    /// Records that the session is sending the requests of one read to the driver.
    pub(crate) fn add_read_ahead(&self) {
        self.state().reads_ahead += 1;
    }

    /// Records that the driver has handled the requests of one read. Returns true if the session
    /// had stopped reading to wait for that.
    pub(crate) fn remove_read_ahead(&self) -> bool {
        let mut state = self.state();
        let waits = state.reads_ahead >= READS_AHEAD_MAX;
        state.reads_ahead = state.reads_ahead.saturating_sub(1);
        waits
    }

    /// Updates the session's number of waiters, and wakes its task.
    pub(crate) fn wake(&self, waiters: usize) {
        let mut state = self.state();
        state.waiters = waiters;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Passes up to `count_max` replies to `each`, and registers `cx` for the next
    /// [`wake`](Self::wake). A `count_max` of 0 signals that the socket is full.
    ///
    /// The session sends the replies of one call in one write. A write that contains a grant must
    /// fit into one TLS record, or the session could not tell whether the client may have read that
    /// grant. So only *short* replies, of at most [`SHORT_REPLY_BYTES_MAX`], are taken together. A
    /// reply that may be longer is taken alone.
    pub(crate) fn take(
        &self,
        cx: &mut Context<'_>,
        count_max: usize,
        each: impl FnMut(Envelope<Reply>),
    ) -> OutboxContents {
        let mut state = self.state();
        let short = state
            .replies
            .iter()
            .take(count_max)
            .take_while(|reply| is_short(reply))
            .count();
        // Take the short replies at the front. If there are none, take the one long reply.
        let taken = short.max(1).min(state.replies.len()).min(count_max);
        // Remove them one at a time, so that the rest stay in the queue if `each` panics.
        (0..taken)
            .filter_map(|_| {
                let reply = state.replies.pop_front()?;
                state.bytes -= reply_bytes(&reply);
                Some(reply)
            })
            .for_each(each);
        state.is_stalled = count_max == 0;
        if state.replies.is_empty() {
            state.replies.shrink_to(REPLIES_KEPT_MAX);
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            waker @ None => *waker = Some(cx.waker().clone()),
        }
        OutboxContents {
            taken,
            left: state.replies.len(),
            is_ahead: state.reads_ahead >= READS_AHEAD_MAX,
            waiters: state.waiters,
            is_cut: state.is_cut,
            ending: state.ending,
        }
    }

    /// Rejects all later replies, and returns those that are still queued.
    pub(crate) fn close(&self) -> Vec<Reply> {
        let mut state = self.state();
        state.closed = true;
        state.waker = None;
        (state.bytes, state.is_stalled) = (0, false);
        let left = std::mem::take(&mut state.replies).into_iter();
        left.map(|reply| reply.message).collect()
    }

    fn state(&self) -> MutexGuard<'_, OutboxState> {
        // A session that panics while it encodes a reply must not make the driver panic, too. The
        // state is consistent after each step.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if the encoded reply certainly fits into [`SHORT_REPLY_BYTES_MAX`].
fn is_short(reply: &Envelope<Reply>) -> bool {
    // Estimate the size without encoding. Apart from its label and its attributes, a reply is no
    // longer than the longest frame of protocol level 1, plus 1 byte for the newline. The exception
    // is a list of holders, which can be far longer.
    let label_bytes = match &reply.message {
        Reply::Holders { .. } => return false,
        Reply::Run { label, .. } => label.as_str().len(),
        _ => 0,
    };
    LEVEL1_FRAME_BYTES_MAX + 1 + label_bytes + reply.attributes.frames().len()
        <= SHORT_REPLY_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use wire::{Reason, Token};

    use super::*;

    fn reply(token: u64) -> Reply {
        Reply::Released {
            token: Token::new(token),
            key: "job".parse().unwrap(),
        }
    }

    fn take(outbox: &Outbox, count_max: usize) -> (Vec<Reply>, OutboxContents) {
        let mut replies = Vec::new();
        let mut cx = Context::from_waker(Waker::noop());
        let contents = outbox.take(&mut cx, count_max, |reply| replies.push(reply.message));
        (replies, contents)
    }

    #[test]
    fn replies_come_out_in_order_and_in_portions() {
        let outbox = Outbox::default();
        for token in 1..=3 {
            outbox.push(reply(token).into()).unwrap();
        }
        let (replies, contents) = take(&outbox, 2);
        assert_eq!(replies, [reply(1), reply(2)]);
        assert_eq!(
            contents,
            OutboxContents {
                taken: 2,
                left: 1,
                is_ahead: false,
                waiters: 0,
                is_cut: false,
                ending: false
            }
        );
    }

    #[test]
    fn a_long_reply_shares_no_write_with_other_replies() {
        let holders = Reply::Holders {
            owner: wire::Owner(1),
            holders: std::sync::Arc::new(wire::Holders::new(wire::Version(1), [])),
            key: "job".parse().unwrap(),
        };
        let record = Reply::Run {
            owner: wire::Owner(1),
            recorded: true,
            durable: true,
            key: "k".repeat(126).parse().unwrap(),
            label: "l".repeat(128).parse().unwrap(),
        };
        let with = |token, bytes| {
            let attributes = wire::Attributes::default();
            Envelope::new(reply(token), attributes.with("a", "v".repeat(bytes)))
        };
        for long in [holders.into(), record.into(), with(0, 128)] {
            let outbox = Outbox::default();
            for next in [reply(1).into(), long.clone(), with(2, 8), with(3, 8)] {
                outbox.push(next).unwrap();
            }
            assert_eq!(take(&outbox, 64).0, [reply(1)]);
            assert_eq!(take(&outbox, 0).0, []);
            assert_eq!(take(&outbox, 64).0, [long.message]);
            assert_eq!(take(&outbox, 64).0, [reply(2), reply(3)]);
        }
    }

    #[test]
    fn nothing_follows_the_last_reply() {
        let outbox = Outbox::default();
        outbox.push(reply(1).into()).unwrap();
        outbox.finish(Some(Reply::Error(Reason::BadOp)));
        outbox.finish(Some(Reply::Error(Reason::BadKey)));
        assert_eq!(outbox.push(reply(2).into()), Err(reply(2)));
        let (replies, contents) = take(&outbox, 64);
        assert_eq!(replies, [reply(1), Reply::Error(Reason::BadOp)]);
        assert!(contents.ending);
    }

    #[test]
    fn a_closed_outbox_gives_back_what_is_pushed_and_what_was_left() {
        let outbox = Outbox::default();
        outbox.push(reply(1).into()).unwrap();
        assert_eq!(outbox.close(), [reply(1)]);
        assert_eq!(outbox.push(reply(2).into()), Err(reply(2)));
        assert_eq!(take(&outbox, 64).0, []);
    }

    #[test]
    fn an_outbox_that_is_never_emptied_ends_at_its_bound() {
        let outbox = Outbox::default();
        for token in 0..REPLIES_MAX as u64 {
            outbox.push(reply(token).into()).unwrap();
        }
        assert!(outbox.push(reply(0).into()).is_err());
        let (_, contents) = take(&outbox, 64);
        assert!(contents.ending);
    }
}
