//! The coordinator's input and output.

use std::sync::Arc;

use super::options::ScheduledCall;
use crate::feed::{Activation, LeaderEpoch, Status};
use crate::history::Waited;
use crate::identity::{Denial, Requester, Right};
use crate::lock_table::{Applicant, Applied, Tenure};
use wire::{Envelope, Key, Owner, Reason, Reply, Request, Token};

/// One authenticated client connection of this process; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// Something that happened. Every event comes with the process's monotonic time in nanoseconds.
#[derive(Clone, Debug)]
pub enum Event {
    /// A connection came through its handshake.
    Opened(SessionId, Arc<Requester>),
    /// The identity of a session was changed: its later requests are judged by the new one.
    IdentityChanged(SessionId, Arc<Requester>),
    /// A session has sent a request.
    Request {
        /// The requester.
        session: SessionId,
        /// Monotonic time, in nanoseconds, at which the frame was complete: a wait counts from it.
        arrived: u64,
        /// The request.
        request: Envelope<Request>,
    },
    /// The wall clock, in milliseconds from 1970. It precedes each step of a run, whose command
    /// carries it into the log. Nothing is decided by it.
    WallClock(u64),
    /// The reply to an [`Effect::Name`].
    Named(SessionId, Envelope<Reply>),
    /// The session's input is over: no more requests will come. With `last` the input was
    /// malformed, or its auth token was withdrawn: what was asked before and needs no waiting is
    /// still answered, then `last` is sent. Without it the client closed its side: undecided
    /// acquires are given back when granted.
    InputEnded {
        /// The session.
        session: SessionId,
        /// The last reply.
        last: Option<Reason>,
    },
    /// The session has promised to show that it is alive, and has not: its queued acquires are
    /// dropped. It stays open, and keeps its grants.
    Silent(SessionId),
    /// The session has written its [long list](super::is_long_list) of holders.
    ListWritten(SessionId),
    /// The session is gone: nothing can be delivered to it any more.
    Closed(SessionId),
    /// An `A` could not be handed to the session's socket.
    Undelivered {
        /// The lock's name.
        key: Key,
        /// The grant that no client was told of.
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
    /// The apply stream: this process may serve.
    Activated(Activation),
    /// The apply stream: the log takes the commands of this format version.
    FormatVersion(u8),
    /// The apply stream: a batch was applied.
    Applied {
        /// The epoch it belongs to; one that is not the coordinator's current one is ignored.
        epoch: LeaderEpoch,
        /// The outcomes.
        applied: Applied,
    },
    /// The newest truth about leadership.
    Status(Status),
    /// The process is stopping: refuse everything from here on.
    Stopping,
    /// Time passed: the moment that [`Coordinator::wakeup`](super::Coordinator::wakeup) named has
    /// come.
    Tick,
}

/// Returns true if `request` needs a place in the release lane. A new kind of request must be
/// named here, so this has no catch-all arm.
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

/// Something to do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Put a reply into a session's outbox.
    Reply(SessionId, Envelope<Reply>),
    /// Name a run by its schedule, without delaying other events.
    Name(Box<Naming>),
    /// Write what is in this session's outbox and then this last reply, and close it. The
    /// coordinator has forgotten the session.
    Finish(SessionId, Option<Reply>),
    /// Close this session: what became of one of its requests is unknown, and only the missing
    /// answer may say so. What is in its outbox already was decided, so it still goes out as far as
    /// the socket takes it; nothing is put behind it. The coordinator has forgotten the session.
    Close(SessionId),
    /// A place in the release lane is free again. Exactly one for each request that
    /// [`uses_release_lane`].
    ReleaseSettled,
    /// Count and log a request that its identity may not make. Its reply is an effect of its own.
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
    /// Log a grant that has ended by its lease.
    Expired {
        /// The lock's name.
        key: Key,
        /// The grant.
        token: Token,
        /// The client that got it; `None` if it was made before this epoch.
        holder: Option<Arc<Requester>>,
        /// Its identity and label, which every leader knows.
        applicant: Arc<Applicant>,
        /// The holder name of a sticky grant is in here.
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
