//! The states of a call between its attempts, as a table: a state and the end of an attempt give
//! the next state and the next step.
//!
//! Handles: a caller that is told "not acquired" although an attempt that got no reply may hold
//! the key. A later attempt replaces an earlier one under the same claim, so its reply also settles
//! the earlier one. Nothing settles a lost attempt that was sent without the claim, and the call
//! stays [`RetryState::InDoubt`] to its end.

/// The state of a call between two attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryState {
    /// The caller did not ask for retries.
    Once,
    Retrying,
    /// Retrying, but the outcome of an earlier attempt can never be known.
    InDoubt,
}

/// The way in which an attempt ended without a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptEnd {
    /// The server dropped it from the queue because this client was silent.
    Dropped,
    /// The longest wait of a frame has run out or is about to, and the call's wait is longer.
    FrameExpired,
    /// The server is busy, and the call can wait.
    Busy,
    /// It got no reply.
    Lost,
    /// It got no reply, and was sent without its claim.
    LostUnclaimed,
    /// Another attempt would not help.
    Failed,
}

/// The next step of a call. Each is taken only while the wait lasts and the client is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryStep {
    /// The next attempt is sent at once, and the caller does not notice.
    Continue,
    /// The caller is notified, and the next attempt is sent at once.
    Retry,
    /// The caller is notified, and the next attempt is sent after a pause.
    RetryLater,
    Fail,
}

pub(crate) fn after(state: RetryState, end: AttemptEnd) -> (RetryState, RetryStep) {
    use AttemptEnd::*;
    use RetryState::*;
    use RetryStep::*;

    match (state, end) {
        (_, Dropped | FrameExpired) => (state, Continue),
        (_, Failed) | (Once, Busy | Lost | LostUnclaimed) => (state, Fail),
        (Retrying | InDoubt, Busy) => (state, RetryLater),
        (Retrying | InDoubt, Lost) => (state, Retry),
        (Retrying | InDoubt, LostUnclaimed) => (InDoubt, Retry),
    }
}
