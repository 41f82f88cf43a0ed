//! The replies of all levels: bytes to values and back.

use std::sync::Arc;

use super::sticky::space_before;
use super::{Decode, Holders, Label, Level, Reason};
use crate::level2::framing::{Frame, decode, encode, op};
use crate::{Key, Owner, Token, level2};

/// A server's reply, or its news. The first eight are those of [level 1](crate::Reply).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `A`: an `A` is granted.
    Granted {
        /// The grant's fencing token.
        token: Token,
        /// The acquire's owner.
        owner: Owner,
        /// The acquire's key.
        key: Key,
    },
    /// `T`: the wait of an `A` or `a` has expired.
    TimedOut {
        /// The acquire's owner.
        owner: Owner,
        /// The acquire's key.
        key: Key,
    },
    /// `B`: an `A` is refused.
    Busy {
        /// The acquire's owner.
        owner: Owner,
        /// The acquire's key.
        key: Key,
    },
    /// `R`: the grant was ended.
    Released {
        /// The release's token.
        token: Token,
        /// The release's key.
        key: Key,
    },
    /// `N`: nothing was released; the token does not hold the key.
    NotCurrent {
        /// The release's token.
        token: Token,
        /// The release's key.
        key: Key,
    },
    /// `M`: refused; the leader is at this client address.
    Moved(String),
    /// `L`: the node at this client address leads now.
    Leader(String),
    /// `E`: an error, which ends the session.
    Error(Reason),
    /// `H`: the level that this node offers. It answers a hello, and is pushed when it rises.
    Level(Level),
    /// `g`: an `a` is granted.
    Claimed {
        /// The grant's fencing token.
        token: Token,
        /// The acquire's owner.
        owner: Owner,
        /// The lease began at least this long after the request was sent.
        waited_ms: u32,
        /// The acquire's key.
        key: Key,
    },
    /// `b`: a request with an owner is refused.
    Refused {
        /// The request's owner.
        owner: Owner,
        /// The reason.
        cause: Cause,
        /// The request's key.
        key: Key,
    },
    /// `k`: the grant is still current.
    Renewed {
        /// The renewal's owner.
        owner: Owner,
        /// The grant lasts at least this long, counted from when the renewal was sent. Less than
        /// the requested lease means that the identity's maximum hold is reached.
        lease_ms: u32,
        /// The renewal's key.
        key: Key,
    },
    /// `d`: the withdrawal, or the release by name, is done.
    Withdrawn {
        /// The withdrawal's owner.
        owner: Owner,
        /// True if it ended a grant.
        released: bool,
        /// The withdrawal's key.
        key: Key,
    },
    /// `h`, and one `e` for each holder: the answer to a watch.
    Holders {
        /// The watch's owner.
        owner: Owner,
        /// The state of the key, shared by all watches that get it.
        holders: Arc<Holders>,
        /// The watch's key.
        key: Key,
    },
    /// `S`: the name holds the key.
    Sticky {
        /// The request's owner.
        owner: Owner,
        /// The grant's fencing token.
        token: Token,
        /// The grant lasts at least this long, counted from when the request was sent. It is
        /// [`Reply::NO_END`] if the grant lasts until it is released.
        left_ms: u64,
        /// False if a restart of the server forgets the grant.
        durable: bool,
        /// The request's key.
        key: Key,
    },
    /// `U`: the step of a run is done.
    Run {
        /// The request's owner.
        owner: Owner,
        /// False if the caller is to do the work.
        recorded: bool,
        /// False if a restart of the server forgets the record.
        durable: bool,
        /// The job's key.
        key: Key,
        /// The record's label if `recorded`, else empty.
        label: Label,
    },
}

/// The reason in a `b`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A limit of the server, or the identity's quota, is reached.
    Limit = 1,
    /// The cluster was recovered and grants nothing until earlier leases have expired.
    Quarantine = 2,
    /// The leader's disk is full.
    DiskFull = 3,
    /// The identity may not make this request.
    Forbidden = 4,
    /// The claim holds the key or waits for it under the same or a higher attempt.
    Repeated = 5,
    /// The queued acquire was replaced by a higher attempt, or withdrawn.
    Superseded = 6,
    /// The grant that was to be renewed is not current, or has another claim.
    Ended = 7,
    /// The queued acquire was dropped, because its session was silent for too long.
    Silent = 8,
    /// The name in an `n` holds the key already.
    HeldByName = 9,
    /// There are [`STICKY_GRANTS_MAX`](super::STICKY_GRANTS_MAX) sticky grants, records and
    /// reservations.
    StickyLimit = 10,
}

impl Cause {
    /// All causes, in the order of their numbers.
    pub const ALL: [Self; 10] = [
        Self::Limit,
        Self::Quarantine,
        Self::DiskFull,
        Self::Forbidden,
        Self::Repeated,
        Self::Superseded,
        Self::Ended,
        Self::Silent,
        Self::HeldByName,
        Self::StickyLimit,
    ];

    /// Returns the name of the cause in the protocol's specification.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Quarantine => "quarantine",
            Self::DiskFull => "disk_full",
            Self::Forbidden => "forbidden",
            Self::Repeated => "repeated",
            Self::Superseded => "superseded",
            Self::Ended => "ended",
            Self::Silent => "silent",
            Self::HeldByName => "held_by_name",
            Self::StickyLimit => "sticky_limit",
        }
    }
}

impl From<level2::Cause> for Cause {
    fn from(cause: level2::Cause) -> Self {
        match cause {
            level2::Cause::Limit => Self::Limit,
            level2::Cause::Quarantine => Self::Quarantine,
            level2::Cause::DiskFull => Self::DiskFull,
            level2::Cause::Forbidden => Self::Forbidden,
            level2::Cause::Repeated => Self::Repeated,
            level2::Cause::Superseded => Self::Superseded,
            level2::Cause::Ended => Self::Ended,
        }
    }
}

impl From<level2::Reply> for Reply {
    fn from(reply: level2::Reply) -> Self {
        use level2::Reply as Old;
        match reply {
            Old::Granted { token, owner, key } => Self::Granted { token, owner, key },
            Old::TimedOut { owner, key } => Self::TimedOut { owner, key },
            Old::Busy { owner, key } => Self::Busy { owner, key },
            Old::Released { token, key } => Self::Released { token, key },
            Old::NotCurrent { token, key } => Self::NotCurrent { token, key },
            Old::Claimed {
                token,
                owner,
                waited_ms,
                key,
            } => Self::Claimed {
                token,
                owner,
                waited_ms,
                key,
            },
            Old::Renewed {
                owner,
                lease_ms,
                key,
            } => Self::Renewed {
                owner,
                lease_ms,
                key,
            },
            Old::Withdrawn {
                owner,
                released,
                key,
            } => Self::Withdrawn {
                owner,
                released,
                key,
            },
            Old::Moved(address) => Self::Moved(address),
            Old::Leader(address) => Self::Leader(address),
            Old::Error(reason) => Self::Error(reason),
            Old::Level(level) => Self::Level(level.into()),
            Old::Refused { owner, cause, key } => {
                let cause = cause.into();
                Self::Refused { owner, cause, key }
            }
            Old::Holders {
                owner,
                holders,
                key,
            } => Self::Holders {
                owner,
                holders: Arc::new(Holders::from(&*holders)),
                key,
            },
        }
    }
}

impl From<crate::Reply> for Reply {
    fn from(reply: crate::Reply) -> Self {
        level2::Reply::from(reply).into()
    }
}

impl Reply {
    /// The `left_ms` of a grant without an end.
    pub const NO_END: u64 = u64::MAX;

    /// Returns the key and the token if this reply grants a lock that must be given back when the
    /// reply cannot be delivered. A sticky grant stays: its name can find it again.
    pub fn grant(&self) -> Option<(&Key, Token)> {
        match self {
            Self::Granted { key, token, .. } | Self::Claimed { key, token, .. } => {
                Some((key, *token))
            }
            _ => None,
        }
    }
}

/// Decodes one reply of any level from the front of `buf`. An `h` is incomplete until all its `e`
/// frames are there.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::level3::{Decode, Level, Reply, decode_reply};
/// assert_eq!(decode_reply(b"H\x03\n"), Decode::Complete(Reply::Level(Level::Three), 3));
/// ```
pub fn decode_reply(buf: &[u8]) -> Decode<Reply> {
    match op(buf) {
        Some(b'H') => decode(buf, 1, level),
        Some(b'b') => decode(buf, 9, refused),
        Some(b'S') => decode(buf, 25, sticky),
        Some(b'U') => decode(buf, 10, run),
        Some(b'h') => Holders::decode(buf).map(|(owner, holders, key)| Reply::Holders {
            owner,
            holders: Arc::new(holders),
            key,
        }),
        _ => level2::decode_reply(buf).map(From::from),
    }
}

fn level(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    match (frame.byte(), frame.body) {
        (1, []) => Ok(Reply::Level(Level::One)),
        (2, []) => Ok(Reply::Level(Level::Two)),
        // A higher level includes this one.
        (3.., []) => Ok(Reply::Level(Level::Three)),
        _ => Err(Reason::BadRequest),
    }
}

fn refused(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    let (owner, number) = (frame.owner(), frame.byte());
    let cause = Cause::ALL.into_iter().find(|cause| *cause as u8 == number);
    Ok(Reply::Refused {
        owner,
        cause: cause.ok_or(Reason::BadRequest)?,
        key: frame.key()?,
    })
}

fn flag(frame: &mut Frame<'_>) -> Result<bool, Reason> {
    match frame.byte() {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Reason::BadRequest),
    }
}

fn sticky(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Sticky {
        owner: frame.owner(),
        token: level2::issued(frame.token())?,
        left_ms: frame.number(),
        durable: flag(&mut frame)?,
        key: frame.key()?,
    })
}

fn run(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    let (owner, recorded, durable) = (frame.owner(), flag(&mut frame)?, flag(&mut frame)?);
    let (key, label) = frame.key_and_label()?;
    Ok(Reply::Run {
        owner,
        recorded,
        durable,
        key,
        label,
    })
}

/// Appends the frames of `reply` to `out`.
pub fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
    let of_owner = |owner: &Owner| owner.0.to_be_bytes();
    let of_token = |token: &Token| token.get().to_be_bytes();
    let (op, parts): (u8, &[&[u8]]) = match reply {
        Reply::Granted { token, owner, key } => {
            (b'A', &[&of_token(token), &of_owner(owner), key.as_bytes()])
        }
        Reply::TimedOut { owner, key } => (b'T', &[&of_owner(owner), key.as_bytes()]),
        Reply::Busy { owner, key } => (b'B', &[&of_owner(owner), key.as_bytes()]),
        Reply::Released { token, key } => (b'R', &[&of_token(token), key.as_bytes()]),
        Reply::NotCurrent { token, key } => (b'N', &[&of_token(token), key.as_bytes()]),
        Reply::Moved(address) => (b'M', &[address.as_bytes()]),
        Reply::Leader(address) => (b'L', &[address.as_bytes()]),
        Reply::Error(reason) => (b'E', &[reason.as_str().as_bytes()]),
        Reply::Level(level) => (b'H', &[&[*level as u8]]),
        Reply::Claimed {
            token,
            owner,
            waited_ms,
            key,
        } => {
            let (token, owner) = (of_token(token), of_owner(owner));
            let waited = waited_ms.to_be_bytes();
            return encode(b'g', &[&token, &owner, &waited, key.as_bytes()], out);
        }
        Reply::Refused { owner, cause, key } => {
            (b'b', &[&of_owner(owner), &[*cause as u8], key.as_bytes()])
        }
        Reply::Renewed {
            owner,
            lease_ms,
            key,
        } => {
            let lease = lease_ms.to_be_bytes();
            return encode(b'k', &[&of_owner(owner), &lease, key.as_bytes()], out);
        }
        Reply::Withdrawn {
            owner,
            released,
            key,
        } => {
            let released = [u8::from(*released)];
            return encode(b'd', &[&of_owner(owner), &released, key.as_bytes()], out);
        }
        Reply::Holders {
            owner,
            holders,
            key,
        } => {
            encode_holders_head(*owner, holders, key, out);
            return out.extend_from_slice(holders.frames());
        }
        Reply::Sticky {
            owner,
            token,
            left_ms,
            durable,
            key,
        } => {
            let (owner, token, left) = (of_owner(owner), of_token(token), left_ms.to_be_bytes());
            let durable = [u8::from(*durable)];
            return encode(
                b'S',
                &[&owner, &token, &left, &durable, key.as_bytes()],
                out,
            );
        }
        Reply::Run {
            owner,
            recorded,
            durable,
            key,
            label,
        } => {
            let flags = [u8::from(*recorded), u8::from(*durable)];
            let (space, label) = (space_before(label), label.as_str().as_bytes());
            return encode(
                b'U',
                &[&of_owner(owner), &flags, key.as_bytes(), space, label],
                out,
            );
        }
    };
    encode(op, parts, out);
}

/// Appends only the `h` of a [`Reply::Holders`]. [`Holders::frames`] must follow it, which a server
/// can so write to many sessions without a copy for each.
pub fn encode_holders_head(owner: Owner, holders: &Holders, key: &Key, out: &mut Vec<u8>) {
    let head: [&[u8]; 4] = [
        &owner.0.to_be_bytes(),
        &holders.version().0.to_be_bytes(),
        &holders.count.to_be_bytes(),
        key.as_bytes(),
    ];
    encode(b'h', &head, out);
}
