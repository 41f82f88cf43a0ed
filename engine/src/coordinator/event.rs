//! The coordinator's input and output.

use std::sync::Arc;

use super::options::ScheduledCall;
use crate::feed::{Activation, LeaderEpoch, Status};
use crate::history::Waited;
use crate::identity::{Denial, Requester, Right};
use crate::lock_table::{Applicant, Applied, Tenure};
use wire::{Envelope, Key, Owner, Reason, Reply, Request, Token};

/// Identifies one authenticated client connection of this process. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// An input to the coordinator. Each is handled with the process's monotonic time in nanoseconds.
#[derive(Clone, Debug)]
pub enum Event {
    /// A connection has completed its handshake.
    Opened(SessionId, Arc<Requester>),
    /// The identity of a session was changed: its later requests are judged by the new one.
    IdentityChanged(SessionId, Arc<Requester>),
    /// A session has sent a request.
    Request {
        /// The requester.
        session: SessionId,
        /// The monotonic time, in nanoseconds, at which the whole frame had been read. A wait
        /// counts from then.
        arrived: u64,
        /// The request.
        request: Envelope<Request>,
    },
    /// The wall clock, in milliseconds since 1970. Send it before each step of a run, whose command
    /// carries it into the log. It dates the run, and reveals ticks in the future and callers with
    /// a wrong clock. It never affects a lease.
    WallClock(u64),
    /// The reply to an [`Effect::Name`].
    Named(SessionId, Envelope<Reply>),
    /// No more requests will come from the session.
    ///
    /// With `last`, the input was malformed or its auth token was withdrawn. Earlier requests that
    /// need no waiting are still answered, and then `last` is sent. Without `last`, the client has
    /// closed its side, and any grant that is still made for it is released.
    InputEnded {
        /// The session.
        session: SessionId,
        /// The error to send before the session is closed.
        last: Option<Reason>,
    },
    /// The client has promised to show that it is alive, and has failed to. Its waiters are
    /// refused, but the session stays open and keeps its grants.
    Silent(SessionId),
    /// The session has written its [long list](super::is_long_list) of holders.
    ListWritten(SessionId),
    /// The session has closed, and nothing more can be delivered to it.
    Closed(SessionId),
    /// The reply with a grant could not be written to the session's socket.
    Undelivered {
        /// The lock's name.
        key: Key,
        /// The grant, which no client knows of.
        token: Token,
    },
    /// An operator ends a grant without its holder.
    ForcedRelease {
        /// The lock's name.
        key: Key,
        /// The grant to end.
        token: Token,
    },
    /// An operator removes the entry of a job.
    Retire(Key),
    /// From the feed: this process may begin to serve.
    Activated(Activation),
    /// From the feed: the log accepts the commands of this format version.
    FormatVersion(u8),
    /// From the feed: a batch was applied.
    Applied {
        /// The batch's epoch. The event is ignored unless this is the current one.
        epoch: LeaderEpoch,
        /// The outcomes.
        applied: Applied,
    },
    /// The latest state of leadership.
    Status(Status),
    /// The process is stopping: refuse everything from here on.
    Stopping,
    /// The time that [`Coordinator::wakeup`](super::Coordinator::wakeup) returned has come.
    Tick,
}

/// Returns true if `request` needs a place in the release lane. There is no catch-all arm, so that
/// each new kind of request forces a decision.
pub fn uses_release_lane(request: &Request) -> bool {
    match request {
        Request::Release(_)
        | Request::Renew(_)
        | Request::Withdraw(_)
        | Request::Stick(_)
        | Request::Unstick(_)
        | Request::Run(_) => true,
        Request::Acquire(_)
        | Request::Claim(_)
        | Request::Named(_)
        | Request::Watch(_)
        | Request::Hello
        | Request::Ping => false,
    }
}

/// An output of the coordinator. The caller must carry effects out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Put a reply into a session's outbox.
    Reply(SessionId, Envelope<Reply>),
    /// Name a run by its schedule, without delaying other events.
    Name(Box<Naming>),
    /// Write the session's outbox and then this last reply, if any, and close the session. The
    /// coordinator has forgotten it.
    Finish(SessionId, Option<Reply>),
    /// Close the session without another reply. The outcome of one of its acquires is unknown, and
    /// no reply can express that. The replies already in its outbox are valid, so send as many as
    /// the socket takes. The coordinator has forgotten the session.
    Close(SessionId),
    /// A place in the release lane is free again. Exactly one for each request that
    /// [`uses_release_lane`].
    ReleaseSettled,
    /// Count and log a request that its identity may not make. The reply is a separate effect.
    Denied {
        /// The client that asked.
        requester: Arc<Requester>,
        /// The kind of request.
        request: Right,
        /// The lock's name.
        key: Key,
        /// The reason.
        denial: Denial,
    },
    /// Log a grant whose lease has expired.
    Expired {
        /// The lock's name.
        key: Key,
        /// The grant.
        token: Token,
        /// The client that got it; `None` if it was made before this epoch.
        holder: Option<Arc<Requester>>,
        /// Its identity and label, which every leader knows.
        applicant: Arc<Applicant>,
        /// Its tenure, which has the holder name if it was sticky.
        tenure: Option<Arc<Tenure>>,
    },
    /// Add a wait to the history. An acquire that did not queue behind others causes none.
    Waited(Waited),
}

/// A request to name a run. Answer it with one [`Event::Named`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The requester.
    pub session: SessionId,
    /// The name of its identity.
    pub identity: Arc<str>,
    /// The schedule and the time.
    pub call: ScheduledCall,
    pub(super) owner: Owner,
    pub(super) key: Key,
    pub(super) durable: bool,
}
