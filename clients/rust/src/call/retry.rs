//! The retry policy of an acquire, as a table. The call's state and the way in which its last
//! attempt ended give the next state and the next step.
//!
//! Handles: a caller that gets "not acquired" although an attempt without a reply may hold the key.
//! All attempts of a call share a secret, its *claim*. The server lets a later attempt replace an
//! earlier one with the same claim, so the later reply also decides the earlier attempt. An old
//! server gets no claim. If an attempt is lost there, no reply can decide it, and the call stays
//! [`RetryState::InDoubt`] to its end.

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
    /// The server dropped the attempt from the queue because this client was silent.
    Dropped,
    /// One request can wait for at most 255 s. That time has expired or is about to, and the call's
    /// wait is longer.
    FrameExpired,
    /// The server is busy, and the call can wait.
    Busy,
    /// The attempt was sent with its claim, and got no reply.
    Lost,
    /// The attempt was sent without its claim, and got no reply.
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

/// Returns the call's next state and step after an attempt that ended without a grant.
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
