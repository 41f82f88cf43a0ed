//! The replies of both levels: bytes to values and back.

use std::ops::Range;
use std::sync::Arc;

use super::framing::{Decode, FRAME_BYTES_MAX, Frame, Reason, decode, encode, op};
use super::types::{HOLDERS_MAX, LABEL_BYTES_MAX, Label, Level, Version};
use crate::{Key, Owner, Token};

/// The longest reply in bytes: an `h` with all its `e` frames. A buffer for [`decode_reply`] must
/// be able to grow to this size.
pub const REPLY_BYTES_MAX: usize =
    FRAME_BYTES_MAX + 1 + HOLDERS_MAX as usize * (1 + 8 + LABEL_BYTES_MAX + 1);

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
    /// `b`: a request of level 2 is refused.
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
    /// `d`: the withdrawal is done.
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
}

impl Cause {
    /// All causes, in the order of their numbers.
    pub const ALL: [Self; 7] = [
        Self::Limit,
        Self::Quarantine,
        Self::DiskFull,
        Self::Forbidden,
        Self::Repeated,
        Self::Superseded,
        Self::Ended,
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
        }
    }
}

/// The holders of a key at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holders {
    /// Differs whenever `holders` differ.
    pub version: Version,
    /// At most [`HOLDERS_MAX`], in order of token.
    pub holders: Vec<Holder>,
}

/// One holder of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its fencing token.
    pub token: Token,
    /// Its description of itself; empty if it gave none.
    pub label: Label,
}

impl From<crate::Reply> for Reply {
    fn from(reply: crate::Reply) -> Self {
        match reply {
            crate::Reply::Granted { token, owner, key } => Self::Granted { token, owner, key },
            crate::Reply::TimedOut { owner, key } => Self::TimedOut { owner, key },
            crate::Reply::Busy { owner, key } => Self::Busy { owner, key },
            crate::Reply::Released { token, key } => Self::Released { token, key },
            crate::Reply::NotCurrent { token, key } => Self::NotCurrent { token, key },
            crate::Reply::Moved(address) => Self::Moved(address),
            crate::Reply::Leader(address) => Self::Leader(address),
            crate::Reply::Error(reason) => Self::Error(reason.into()),
        }
    }
}

impl Reply {
    /// Returns the key and the token if this reply grants a lock.
    pub fn grant(&self) -> Option<(&Key, Token)> {
        match self {
            Self::Granted { key, token, .. } | Self::Claimed { key, token, .. } => {
                Some((key, *token))
            }
            _ => None,
        }
    }
}

/// Decodes one reply of either level from the front of `buf`. An `h` is incomplete until all its
/// `e` frames are there.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::level2::{Decode, Level, Reply, decode_reply};
/// assert_eq!(decode_reply(b"H\x02\n"), Decode::Complete(Reply::Level(Level::Two), 3));
/// ```
pub fn decode_reply(buf: &[u8]) -> Decode<Reply> {
    match op(buf) {
        Some(b'H') => decode(buf, 1, level),
        Some(b'g') => decode(buf, 20, claimed),
        Some(b'b') => decode(buf, 9, refused),
        Some(b'k') => decode(buf, 12, renewed),
        Some(b'd') => decode(buf, 9, withdrawn),
        Some(b'h') => holders(buf),
        // An `E` keeps the limit of level 1. Only its new reasons are decoded here.
        Some(b'E') if crate::decode_unknown_reason(buf).is_some() => decode(buf, 0, |frame| {
            let reason = Reason::from_bytes(frame.body);
            reason.map(Reply::Error).ok_or(Reason::BadRequest)
        }),
        _ => crate::decode_reply(buf).into(),
    }
}

fn level(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    match (frame.byte(), frame.body) {
        (1, []) => Ok(Reply::Level(Level::One)),
        // A higher level includes this one.
        (2.., []) => Ok(Reply::Level(Level::Two)),
        _ => Err(Reason::BadRequest),
    }
}

pub(crate) fn issued(token: Token) -> Result<Token, Reason> {
    (token.get() != 0)
        .then_some(token)
        .ok_or(Reason::BadRequest)
}

fn claimed(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Claimed {
        token: issued(frame.token())?,
        owner: frame.owner(),
        waited_ms: u32::from_be_bytes(frame.bytes()),
        key: frame.key()?,
    })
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

fn renewed(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Renewed {
        owner: frame.owner(),
        lease_ms: u32::from_be_bytes(frame.bytes()),
        key: frame.key()?,
    })
}

fn withdrawn(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Withdrawn {
        owner: frame.owner(),
        released: match frame.byte() {
            0 => false,
            1 => true,
            _ => return Err(Reason::BadRequest),
        },
        key: frame.key()?,
    })
}

fn holders(buf: &[u8]) -> Decode<Reply> {
    let mut holders = Vec::new();
    let scanned = scan_holders(buf, |token, label| {
        let label = label.parse().expect("it was checked");
        holders.push(Holder { token, label });
    });
    scanned.map(|(owner, version, key, _)| Reply::Holders {
        owner,
        holders: Arc::new(Holders { version, holders }),
        key,
    })
}

/// Checks the `h` at the front of `buf`, and gives each holder to `each`. Returns the fields of the
/// `h`, and the position of its `e` frames.
pub(crate) fn scan_holders(
    buf: &[u8],
    mut each: impl FnMut(Token, &str),
) -> Decode<(Owner, Version, Key, Range<usize>)> {
    let head = decode(buf, 18, |mut frame| {
        let (owner, version) = (frame.owner(), Version(frame.number()));
        let count = u16::from_be_bytes(frame.bytes());
        if count > HOLDERS_MAX {
            return Err(Reason::BadRequest);
        }
        Ok((owner, version, count, frame.key()?))
    });
    let ((owner, version, count, key), mut consumed) = match head {
        Decode::Complete(head, consumed) => (head, consumed),
        Decode::Incomplete(keep_alives) => return Decode::Incomplete(keep_alives),
        Decode::Refused(reason) => return Decode::Refused(reason),
    };
    let incomplete = Decode::Incomplete(buf.iter().take_while(|byte| **byte == b'\n').count());
    let start = consumed;
    for _ in 0..count {
        let rest = &buf[consumed..];
        // No keep-alive either: the whole reply must have a bound.
        if rest.first().is_some_and(|op| *op != b'e') {
            return Decode::Refused(Reason::BadRequest);
        }
        match decode(rest, 8, |frame| holder(frame, &mut each)) {
            Decode::Complete((), bytes) => consumed += bytes,
            Decode::Incomplete(_) => return incomplete,
            Decode::Refused(reason) => return Decode::Refused(reason),
        }
    }
    Decode::Complete((owner, version, key, start..consumed), consumed)
}

fn holder(mut frame: Frame<'_>, each: impl FnOnce(Token, &str)) -> Result<(), Reason> {
    let token = issued(frame.token())?;
    let label = std::str::from_utf8(frame.body).map_err(|_| Reason::BadLabel)?;
    Label::check(label).map_err(|_| Reason::BadLabel)?;
    each(token, label);
    Ok(())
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
        } => return encode_holders(*owner, holders, key, out),
    };
    encode(op, parts, out);
}

fn encode_holders(owner: Owner, state: &Holders, key: &Key, out: &mut Vec<u8>) {
    let count = u16::try_from(state.holders.len()).expect("a key has at most HOLDERS_MAX holders");
    let head: [&[u8]; 4] = [
        &owner.0.to_be_bytes(),
        &state.version.0.to_be_bytes(),
        &count.to_be_bytes(),
        key.as_bytes(),
    ];
    encode(b'h', &head, out);
    for Holder { token, label } in &state.holders {
        let (token, label) = (token.get().to_be_bytes(), label.as_str().as_bytes());
        encode(b'e', &[&token, label], out);
    }
}
