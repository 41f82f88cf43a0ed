//! The client's errors. [`Error`] has one variant for each way in which a caller should react, and
//! [`AcquireError`] adds the causes. [`DisconnectReason`] is internal: it records why a connection
//! ended, and so whether its requests may have been executed.

use std::time::Duration;
use std::{fmt, io};

use wire::{Attributes, Cause, Key, LEASE_SECONDS_MAX, name};

use crate::logging;

const UNKNOWN: &str = "the outcome is unknown";
const NOT_COVERED: &str = "the lease does not cover the work budget";
const LOCK_LOST: &str = "the lock was lost before the work was done";

/// The remedy for an unknown outcome of an acquire that does not retry.
const RETRY_ADVICE: &str = "with `.retry()`, an acquire survives a failover";

/// The likely causes when an address connects without TLS, and then stays silent.
pub(crate) const NO_CHALLENGE: &str = "accepted the connection but sent no challenge: it may \
                                       expect TLS (set TICKETING_CA), this may be the wrong port, \
                                       or the server is full or frozen";

/// The reason why a call did not do what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The wait has expired and the lock was not acquired, because others held it. The leader
    /// replied with a timeout, or had the request in its queue. For
    /// [`Client::once`](crate::Client::once) it can also mean that the call waited for longer than
    /// a record lasts.
    #[error("the wait is over")]
    Timeout,
    /// The server is at one of its limits, in quarantine, or out of disk space;
    /// [`AcquireError::busy_cause`] tells which. The lock was not acquired.
    #[error("the server is busy")]
    Busy,
    /// The cluster has as many sticky locks and records of runs as it can keep. This is a kind of
    /// busy that is not retried.
    #[error("the server is busy: it has its limit of sticky locks and records")]
    StickyLimit,
    /// The name already holds the key as a sticky lock, in a less strict mode than this acquire
    /// asks for. It keeps that lock unchanged.
    #[error(
        "this name already holds the key in a less strict mode (shared, or with more permits): \
         release it first"
    )]
    HeldByName,
    /// The identity lacks the right or the prefix, or the lease would outlast its maximum hold.
    /// That counts from the grant, also when a name repeats its acquire. A sticky lock or a record
    /// of more than 250 s needs the right `sticky`, and an urgent acquire the right `urgent`. An
    /// old server reports this as [`Error::Busy`].
    #[error(
        "this identity lacks the right or the prefix, or the lease would outlast its maximum hold, \
         which counts from the grant (more than 250 s needs the right `sticky`)"
    )]
    Forbidden,
    /// The leader is an [old server](crate#older-servers), and the call needs more than a plain
    /// lock. Nothing was sent.
    #[error("the leader lacks the protocol level for this call: finish upgrading the cluster")]
    Unsupported,
    /// The leader refused an option that it does not support yet, the run of a caller whose clock
    /// is behind, or a run or sticky lock that it would forget in a restart. The text is its
    /// explanation. Nothing was changed.
    #[error("the leader refused this call: {0}")]
    UnsupportedOption(String),
    /// The request may have reached a server, and its outcome is unknown. An acquire may have been
    /// granted: it is withdrawn in the background, or else its lease ends it. A release or a
    /// renewal may have been done. With [`retry`](crate::Acquire::retry), an acquire ends like this
    /// only if no later attempt makes the outcome certain.
    #[error(
        "{UNKNOWN} (the request may have reached a server, but no reply came, or this client was \
         closed while the call was waiting)"
    )]
    Indeterminate,
    /// The lease does not cover the work budget. The lock was not acquired.
    #[error("{NOT_COVERED}: {}", budget_advice(*granted))]
    #[non_exhaustive]
    InsufficientLease {
        /// True if there was a grant, but too little was left of its lease when it arrived. It is
        /// released in the background; if that fails, its lease ends it. False if the lease that
        /// was asked for is too short; nothing was sent then.
        granted: bool,
    },
    /// A duration is out of its range. Nothing was sent.
    #[error("{what} must be {}{}", describe_range(*min, *max), range_advice(what, *max))]
    #[non_exhaustive]
    UnsupportedDuration {
        /// The name of the duration: `wait`, `lease`, `work budget`, `period`, `remember` or
        /// `grace`.
        what: &'static str,
        /// The shortest one.
        min: Duration,
        /// The longest one.
        max: Duration,
    },
    /// An argument other than a duration is invalid; the text says which and why. Nothing was sent,
    /// unless only a server can tell: a bad schedule, or a single server among several addresses.
    #[error("{0}")]
    InvalidInput(String),
    /// No server accepts the auth token.
    #[error("the auth token was refused")]
    Auth,
    /// The lock was lost before the work under it was done, so the work was cancelled. A longer
    /// [`lease`](crate::Acquire::lease) survives a longer outage or pause.
    /// [`is_lock_lost`](Self::is_lock_lost) covers this and [`Error::LockLost`].
    #[error(
        "{LOCK_LOST} (its lease was not renewed in time, its maximum hold was reached, or another \
         client released it)"
    )]
    LeaseOver,
    /// The work under a lock was done, but the lock may have been lost before its end: another
    /// client released it by its token, or the work blocked its thread until the lease had expired.
    /// For a renewal: the lock is lost.
    #[error("{LOCK_LOST} (its lease was not renewed in time, or another client released it)")]
    LockLost,
    /// The work of [`Client::once`](crate::Client::once) was done, but writing its record failed
    /// with this error. It may run again.
    #[error("the work was done but not recorded, and may run again: {}", .0.without_remedy())]
    NotRecorded(Box<Error>),
    /// No server could be reached in time. Nothing was sent. If TLS may be missing or the port may
    /// be wrong, [`AcquireError`] and the log report that.
    #[error("no server could be reached")]
    NotConnected,
    /// Servers were connected, but no leader accepted the request in time: the cluster has no
    /// quorum, or no leader yet. The lock was not acquired. Others may hold it or not.
    #[error("no server that leads took the request")]
    NoLeader,
    /// The client was [closed](crate::Client::close).
    #[error("the client is closed")]
    Closed,
    /// The tokio runtime in which the client was built has ended, and the client with it. This
    /// happens to a client in a `static` that several `#[tokio::test]`s share.
    #[error(
        "the tokio runtime in which this client was built has ended: build a client in each \
         runtime, such as in each `#[tokio::test]`"
    )]
    RuntimeEnded,
    /// This client had too many calls in flight until the call's deadline. Nothing was sent.
    #[error("too many calls at once")]
    ClientCapacity,
    /// TLS failed, as with a certificate that is not trusted, or the other end does not speak the
    /// protocol.
    #[error("the server's TLS certificate is not trusted, or it does not speak the protocol")]
    Protocol,
    /// The server ended the connection for a reason that this version of the client does not know.
    /// Newer servers may have new ones.
    #[error("the server refused for a reason that this client does not know: {reason}")]
    #[non_exhaustive]
    UnknownReason {
        /// The reason as the server sent it: 1 to 191 characters of printable ASCII.
        reason: String,
        /// True if the request may have been sent. Its outcome is unknown then, as with
        /// [`Error::Indeterminate`].
        sent: bool,
    },
    /// A file could not be read, or a thread could not be started.
    #[error(transparent)]
    Io(io::Error),
}

fn describe_range(min: Duration, max: Duration) -> String {
    format!("{} to {} seconds", min.as_secs(), max.as_secs())
}

/// Returns the remedy for a wait or an ordinary lease that is out of range. A sticky lease has a
/// larger `max`.
fn range_advice(what: &str, max: Duration) -> &'static str {
    if what == "lease" && max.as_secs() == u64::from(LEASE_SECONDS_MAX) {
        ": a short lease is enough for long work, because `run`, `once` and `elect` renew it, and \
         so does a ticket with `.renew()`"
    } else if what == "wait" {
        ": a longer wait needs `.retry()`"
    } else {
        ""
    }
}

/// Returns the remedy for [`Error::InsufficientLease`].
fn budget_advice(granted: bool) -> &'static str {
    if granted {
        "too little of the lease was left when the acquire ended. Choose a longer `.lease(..)` or \
         a shorter budget, and a longer `.max_hold(..)` if you have set one"
    } else {
        "choose a `.lease(..)` that is longer than the budget, up to 250 s, or a shorter budget. \
         If you have set `.max_hold(..)`, it must cover the budget too"
    }
}

impl Error {
    /// Returns the error of a refusal that names its cause in an attribute.
    pub(crate) fn of_refusal(attributes: &Attributes) -> Option<Self> {
        let cause = attributes.get(name::CAUSE)?;
        let message = attributes.get(name::MESSAGE).unwrap_or(cause).to_owned();
        Some(match cause {
            name::BAD_ATTRIBUTE => Self::InvalidInput(message),
            _ => Self::UnsupportedOption(message),
        })
    }

    /// Returns the message without the methods of this crate that would have helped. For the
    /// command line, and no part of the public API.
    #[doc(hidden)]
    pub fn without_remedy(&self) -> String {
        match self {
            Self::Indeterminate => UNKNOWN.to_owned(),
            Self::InsufficientLease { .. } => NOT_COVERED.to_owned(),
            // The message around this one says whether the work was done, or never began.
            Self::LeaseOver | Self::LockLost => "the lock was lost".to_owned(),
            Self::UnsupportedDuration { what, min, max } => {
                format!("{what} must be {}", describe_range(*min, *max))
            }
            _ => self.to_string(),
        }
    }

    /// Returns whether the call surely changed nothing that lasts, and never will. After any other
    /// error the lock may stay held until its lease ends, by a grant that no caller got.
    pub fn is_definitive(&self) -> bool {
        match self {
            Self::Indeterminate | Self::LeaseOver | Self::LockLost | Self::NotRecorded(_) => false,
            Self::InsufficientLease { granted } => !granted,
            Self::UnknownReason { sent, .. } => !sent,
            _ => true,
        }
    }

    /// Returns whether a lock was lost, whether or not the work under it ran to its end.
    pub fn is_lock_lost(&self) -> bool {
        match self {
            Self::NotRecorded(cause) => cause.is_lock_lost(),
            _ => matches!(self, Self::LockLost | Self::LeaseOver),
        }
    }

    /// Returns whether the same call may succeed later without anyone's help.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Timeout
                | Self::Busy
                | Self::Indeterminate
                | Self::NotConnected
                | Self::NoLeader
                | Self::ClientCapacity
                | Self::UnknownReason { .. }
        )
    }

    /// Returns whether the request may have been sent and has no reply.
    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(
            self,
            Self::Indeterminate | Self::UnknownReason { sent: true, .. }
        )
    }
}

/// The error of one acquire together with its causes, from
/// [`Acquire::detailed`](crate::Acquire::detailed). Its message names all of them.
#[derive(Debug)]
#[non_exhaustive]
pub struct AcquireError {
    /// The error that awaiting the request returns.
    pub error: Error,
    /// The cause of [`Error::Busy`]. An old server gives none.
    pub busy_cause: Option<BusyCause>,
    /// The reason why the call could not reach the leader, if the client knows one.
    pub obstacle: Option<Obstacle>,
    /// True if the call gave up on a key that the same task or thread holds.
    pub is_nested: bool,
    /// The cause that the server gave, if it refused the request.
    pub(crate) refusal: Option<Cause>,
    /// True if the outcome is unknown, and the caller had not asked for retries.
    pub(crate) lacks_retry: bool,
    /// An address that connected without TLS and sent no challenge, if no server was reached.
    pub(crate) mute_address: Option<String>,
}

impl AcquireError {
    pub(crate) fn new(error: Error, refusal: Option<Cause>) -> Self {
        Self {
            error: match refusal {
                Some(Cause::StickyLimit) => Error::StickyLimit,
                _ => error,
            },
            busy_cause: refusal.and_then(BusyCause::of),
            obstacle: None,
            is_nested: false,
            refusal,
            lacks_retry: false,
            mute_address: None,
        }
    }

    /// Adds and logs the advice to retry, if that would have helped this acquire of `key`.
    pub(crate) fn with_advice(mut self, key: &Key, has_retries: bool) -> Self {
        self.lacks_retry = matches!(self.error, Error::Indeterminate) && !has_retries;
        if self.lacks_retry {
            logging::warn!(%key, "the outcome of an acquire is unknown: {RETRY_ADVICE}");
        }
        self
    }
}

impl From<Error> for AcquireError {
    fn from(error: Error) -> Self {
        Self::new(error, None)
    }
}

impl From<AcquireError> for Error {
    fn from(detailed: AcquireError) -> Self {
        detailed.error
    }
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)?;
        if let Some(cause) = self.busy_cause {
            write!(f, ": {cause}")?;
        }
        if let Some(obstacle) = &self.obstacle {
            write!(f, ": {obstacle}")?;
        }
        if let Some(address) = &self.mute_address {
            write!(f, ": {address} {NO_CHALLENGE}")?;
        }
        if self.lacks_retry {
            write!(f, ": {RETRY_ADVICE}")?;
        }
        if self.is_nested {
            f.write_str(": this task or thread holds the key itself, and locks are not reentrant")?;
        }
        Ok(())
    }
}

impl std::error::Error for AcquireError {}

/// A reason why calls do not reach the leader that an operator can fix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// A node refuses the auth token.
    Auth,
    /// A node's certificate does not pass the check.
    Certificate,
    /// The leader is at this address, which the client neither lists nor follows.
    UnlistedLeader(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auth => f.write_str("a node refuses the auth token"),
            Self::Certificate => f.write_str("a node's TLS certificate is not trusted"),
            Self::UnlistedLeader(address) => write!(
                f,
                "the leader is at {address}, which is not among the client's addresses: add it, \
                 or turn on follow_leader (TICKETING_FOLLOW)"
            ),
        }
    }
}

/// The reason why a server was busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BusyCause {
    /// A limit of the server, or the identity's quota, is reached.
    Limit,
    /// The cluster was recovered, and grants nothing until earlier leases have expired.
    Quarantine,
    /// The leader's disk is full.
    DiskFull,
}

impl BusyCause {
    /// Returns `None` for a refusal that does not mean [`Error::Busy`].
    pub(crate) fn of(cause: Cause) -> Option<Self> {
        match cause {
            Cause::Limit => Some(Self::Limit),
            Cause::Quarantine => Some(Self::Quarantine),
            Cause::DiskFull => Some(Self::DiskFull),
            Cause::Forbidden
            | Cause::Repeated
            | Cause::Superseded
            | Cause::Ended
            | Cause::HeldByName
            | Cause::StickyLimit
            | Cause::Silent => None,
        }
    }
}

impl fmt::Display for BusyCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Limit => "a limit or this identity's quota is reached",
            Self::Quarantine => "it is in quarantine until earlier leases have expired",
            Self::DiskFull => "the leader's disk is full",
        })
    }
}

/// The reason why there is no connection to an address: it could not be made, or it ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum DisconnectReason {
    /// The address cannot be reached, or the connection was lost, or a reply did not arrive in
    /// time. A request that was sent may have been executed.
    #[default]
    Lost,
    /// The connection is still open, but the server did not reply to a liveness probe. Otherwise it
    /// is like [`Self::Lost`].
    Dead,
    /// The server refused the whole session: it granted no request that is unanswered, and never
    /// will. A release may have been done.
    Refused,
    /// As [`Self::Refused`], by a node that did not lead during this connection. So no release was
    /// done either.
    NotLeading,
    /// The server refused the auth token, and so every request that was sent after it.
    Auth,
    /// The server's certificate did not pass the check.
    #[cfg_attr(
        not(feature = "tls-no-provider"),
        allow(dead_code, reason = "only TLS checks one")
    )]
    Certificate,
    /// The other end broke the protocol, or does not speak it.
    Protocol,
    /// The server gave a reason that this version does not know. What was sent may have been done.
    UnknownReason(String),
    /// The client was closed.
    Closed,
}

impl DisconnectReason {
    /// Returns whether another token or other certificate authorities may help.
    pub(crate) fn is_about_credentials(&self) -> bool {
        matches!(self, Self::Auth | Self::Certificate)
    }
}

impl From<DisconnectReason> for Error {
    /// Returns the error of a call that could not be sent for this reason.
    fn from(reason: DisconnectReason) -> Self {
        match reason {
            DisconnectReason::Auth => Self::Auth,
            DisconnectReason::Certificate | DisconnectReason::Protocol => Self::Protocol,
            DisconnectReason::UnknownReason(reason) => Self::UnknownReason {
                reason,
                sent: false,
            },
            DisconnectReason::Lost
            | DisconnectReason::Dead
            | DisconnectReason::Refused
            | DisconnectReason::NotLeading
            | DisconnectReason::Closed => Self::NotConnected,
        }
    }
}
