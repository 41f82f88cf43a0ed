//! The coordinator's input and output.
//!
//! The server's *driver* runs the coordinator. It passes in events from sessions, operators and
//! consensus, and carries out the effects. Consensus reports through its *feed*, a stream of
//! messages in log order. Replies go into a session's *outbox*, from which the session writes them
//! to its socket.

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
    /// The identity of a session has changed. Its later requests are checked against the new rights
    /// and quota.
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
    /// The wall clock, in milliseconds since 1970. The driver must send this event before each
    /// begin or finish of a run, whose command carries the time into the log.
    ///
    /// The time dates the run. It also reveals a caller whose clock is wrong, or whose run is
    /// scheduled in the future. It never affects a lease.
    WallClock(u64),
    /// The driver has computed the reply that an [`Effect::Name`] asked for.
    Named(SessionId, Envelope<Reply>),
    /// No more requests will come from the session.
    ///
    /// If `last` is `Some`, the input was malformed or the session's auth token was withdrawn.
    /// Earlier requests that need no waiting are still answered, and then the error `last` is sent.
    ///
    /// If `last` is `None`, the client has closed its side. If one of its proposed acquires is
    /// still granted, the coordinator releases that grant.
    InputEnded {
        /// The session.
        session: SessionId,
        /// The error to send before the session is closed.
        last: Option<Reason>,
    },
    /// The client has promised to send signs of life while it waits, and has stopped. Its waiters
    /// are refused, but the session stays open and keeps its grants.
    Silent(SessionId),
    /// The session has finished writing a [long list](super::is_long_list) of holders, the reply to
    /// a watch. A session is sent only one such list at a time, and may now get the next.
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

/// Returns true if `request` goes through the lane. The lane has a fixed number of *places*, and
/// the session must take one before it passes such a request to the coordinator.
///
/// There is no catch-all arm, so that each new kind of request forces a decision.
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
    /// Compute the id of a run from a cron schedule and a time. That is slow, so the driver must do
    /// it without delaying other events, and then send [`Event::Named`].
    Name(Box<Naming>),
    /// Write the session's outbox and then this last reply, if any, and close the session. The
    /// coordinator has forgotten it.
    Finish(SessionId, Option<Reply>),
    /// Close the session without another reply. The outcome of one of its acquires is unknown, and
    /// no reply can express that. The replies already in its outbox are valid, so send as many as
    /// the socket takes. The coordinator has forgotten the session.
    Close(SessionId),
    /// A place in the lane is free again. The coordinator emits exactly one of these for each
    /// request for which [`uses_release_lane`] is true.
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
        /// The holder's identity and label. They are replicated, so every leader knows them.
        applicant: Arc<Applicant>,
        /// Its tenure, which has the holder name if it was sticky.
        tenure: Option<Arc<Tenure>>,
    },
    /// Record in the node's history how long an acquire has waited. An acquire that did not queue
    /// behind others causes no such effect.
    Waited(Waited),
}

/// A request to compute the id of a run from its schedule. Answer it with one [`Event::Named`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The requester.
    pub session: SessionId,
    /// The name of its identity.
    pub identity: Arc<str>,
    /// The schedule and the time.
    pub call: ScheduledCall,
    /// The client's id for the request, which the reply repeats.
    pub(super) owner: Owner,
    /// The job's key.
    pub(super) key: Key,
    /// True if this server's state survives a restart. The reply reports it.
    pub(super) durable: bool,
}
