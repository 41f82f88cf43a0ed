//! Encodes and decodes the replies of all levels.

use std::sync::Arc;

use crate::claim_types::{HOLDERS_MAX, LABEL_BYTES_MAX, Label};
use crate::framing::{
    Decode, FRAME_BYTES_MAX, Frame, LEVEL1_FRAME_BYTES_MAX, decode, encode, op, without_known_op,
};
use crate::holders::Holders;
use crate::level::Level;
use crate::reason::Reason;
use crate::sticky::space_before;
use crate::types::{Key, Owner, Token};

/// The longest `host:port` in an `M` or `L`, in bytes.
pub const ADDRESS_BYTES_MAX: usize = LEVEL1_FRAME_BYTES_MAX - 1;

/// The longest reply in bytes: an `h` with all its `e` frames. A buffer for [`decode_reply`] must
/// be able to grow to this size.
pub const REPLY_BYTES_MAX: usize =
    FRAME_BYTES_MAX + 1 + HOLDERS_MAX as usize * (1 + 8 + LABEL_BYTES_MAX + 1);

/// A server's reply, or its news.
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
    /// There are [`STICKY_GRANTS_MAX`](crate::STICKY_GRANTS_MAX) sticky grants, records and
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
/// # use ticketing_wire::{Decode, Level, Reply, decode_reply};
/// assert_eq!(decode_reply(b"H\x03\n"), Decode::Complete(Reply::Level(Level::Three), 3));
/// ```
pub fn decode_reply(buf: &[u8]) -> Decode<Reply> {
    match op(buf) {
        Some(b'A') => decode(buf, 16, granted),
        Some(b'T') => decode(buf, 8, |mut frame| {
            let (owner, key) = (frame.owner(), frame.key()?);
            Ok(Reply::TimedOut { owner, key })
        }),
        Some(b'B') => decode(buf, 8, |mut frame| {
            let (owner, key) = (frame.owner(), frame.key()?);
            Ok(Reply::Busy { owner, key })
        }),
        Some(b'R') => decode(buf, 8, |mut frame| {
            let (token, key) = (frame.token(), frame.key()?);
            Ok(Reply::Released { token, key })
        }),
        Some(b'N') => decode(buf, 8, |mut frame| {
            let (token, key) = (frame.token(), frame.key()?);
            Ok(Reply::NotCurrent { token, key })
        }),
        Some(b'M') => decode(buf, 0, address).map(Reply::Moved),
        Some(b'L') => decode(buf, 0, address).map(Reply::Leader),
        Some(b'E') => decode(buf, 0, |frame| {
            Reason::from_bytes(frame.body).ok_or(Reason::BadRequest)
        })
        .map(Reply::Error),
        Some(b'H') => decode(buf, 1, level),
        Some(b'g') => decode(buf, 20, claimed),
        Some(b'k') => decode(buf, 12, renewed),
        Some(b'd') => decode(buf, 9, withdrawn),
        Some(b'b') => decode(buf, 9, refused),
        Some(b'S') => decode(buf, 25, sticky),
        Some(b'U') => decode(buf, 10, run),
        Some(b'h') => Holders::decode(buf).map(|(owner, holders, key)| Reply::Holders {
            owner,
            holders: Arc::new(holders),
            key,
        }),
        _ => without_known_op(buf),
    }
}

/// Returns the reason of the `E` at the front of `buf` if the frame is complete and this version
/// does not know the reason. Newer servers may have new ones, which [`decode_reply`] refuses. The
/// text is 1 to 191 characters of printable ASCII; an `E` with anything else is malformed.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::decode_unknown_reason;
/// assert_eq!(decode_unknown_reason(b"Etoo_hot\n").as_deref(), Some("too_hot"));
/// ```
pub fn decode_unknown_reason(buf: &[u8]) -> Option<String> {
    let text = decode(buf, 0, |frame| {
        let is_printable = frame.body.iter().all(|byte| matches!(byte, b' '..=b'~'));
        let is_unknown = !frame.body.is_empty() && Reason::from_bytes(frame.body).is_none();
        Ok((is_printable && is_unknown).then(|| String::from_utf8_lossy(frame.body).into_owned()))
    });
    match text {
        Decode::Complete(text, _) if op(buf) == Some(b'E') => text,
        _ => None,
    }
}

/// Returns whether `address` fits an `M` or `L`: 1 to [`ADDRESS_BYTES_MAX`] bytes, no newline.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::is_address;
/// assert!(is_address("ticketing-1:5225") && !is_address(""));
/// ```
pub fn is_address(address: &str) -> bool {
    (1..=ADDRESS_BYTES_MAX).contains(&address.len()) && !address.contains('\n')
}

fn address(frame: Frame<'_>) -> Result<String, Reason> {
    let text = std::str::from_utf8(frame.body).ok();
    let text = text.filter(|text| is_address(text));
    text.map(str::to_owned).ok_or(Reason::BadRequest)
}

fn granted(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Granted {
        token: frame.issued_token()?,
        owner: frame.owner(),
        key: frame.key()?,
    })
}

fn level(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    match (frame.byte(), frame.body) {
        (1, []) => Ok(Reply::Level(Level::One)),
        (2, []) => Ok(Reply::Level(Level::Two)),
        (3, []) => Ok(Reply::Level(Level::Three)),
        // A higher level includes this one.
        (4.., []) => Ok(Reply::Level(Level::Four)),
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

fn claimed(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Claimed {
        token: frame.issued_token()?,
        owner: frame.owner(),
        waited_ms: u32::from_be_bytes(frame.bytes()),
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
        released: frame.flag()?,
        key: frame.key()?,
    })
}

fn sticky(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    Ok(Reply::Sticky {
        owner: frame.owner(),
        token: frame.issued_token()?,
        left_ms: frame.number(),
        durable: frame.flag()?,
        key: frame.key()?,
    })
}

fn run(mut frame: Frame<'_>) -> Result<Reply, Reason> {
    let (owner, recorded, durable) = (frame.owner(), frame.flag()?, frame.flag()?);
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
