//! The frames of both directions: bytes to values and back.
//!
//! A frame is `[op: 1 byte][fixed header][body]\n`. The header is binary and may contain 0x0A, so
//! its bytes are counted before the search for the newline begins.
//!
//! Decoding is incremental. The caller passes all bytes that have arrived and gets one frame, or
//! "incomplete", or a refusal that no further byte can change.
//!
//! A peer cannot make the decoder allocate or search without a bound. No field holds a length; the
//! newline ends the body, and one call looks at no more than [`FRAME_BYTES_MAX`] + 1 bytes of a
//! frame. So a frame that arrives byte by byte costs at most that much work for each byte, however
//! many bytes are buffered behind it.

use crate::{Key, Lease, Owner, Token, Wait};

/// The longest frame in bytes, with its op and without its newline.
pub const FRAME_BYTES_MAX: usize = 192;

/// The longest `host:port` in an `M` or `L`, in bytes.
pub const ADDRESS_BYTES_MAX: usize = FRAME_BYTES_MAX - OP_BYTES;

const OP_BYTES: usize = 1;

/// The lengths of the fixed headers in bytes, without the op.
mod header {
    pub(super) const ACQUIRE: usize = 10;
    pub(super) const RELEASE: usize = 8;
    pub(super) const GRANTED: usize = 16;
    pub(super) const ONE_NUMBER: usize = 8;
    pub(super) const NONE: usize = 0;
}

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// `A`: acquire a lock.
    Acquire(Acquire),
    /// `R`: release a grant.
    Release(Release),
}

/// The fields of an acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The longest time that the request may stay queued.
    pub wait: Wait,
    /// The duration of the grant.
    pub lease: Lease,
    /// The client's number for this request; the answer repeats it.
    pub owner: Owner,
    /// The lock's name.
    pub key: Key,
}

/// The fields of a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The token of the grant that is to end.
    pub token: Token,
    /// The lock's name.
    pub key: Key,
}

/// A server's reply, or its news of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `A`: granted.
    Granted {
        /// The grant's fencing token.
        token: Token,
        /// The acquire's owner.
        owner: Owner,
        /// The acquire's key.
        key: Key,
    },
    /// `T`: not acquired; the wait is over.
    TimedOut {
        /// The acquire's owner.
        owner: Owner,
        /// The acquire's key.
        key: Key,
    },
    /// `B`: not acquired; the server is at a limit.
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
    /// `L`: the node at this client address leads now. No request precedes it.
    Leader(String),
    /// `E`: an error, which may end the session.
    Error(Reason),
}

/// The reason in an `E`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The op is unknown; the session ends.
    BadOp,
    /// The input ended or stalled inside a frame, or a frame is malformed; the session ends.
    BadRequest,
    /// The lease is 0, or 251 to 255; the session ends.
    BadLease,
    /// The key is empty, too long, not UTF-8 or contains a space; the session ends.
    BadKey,
    /// There is no newline within the limit; the session ends.
    LineTooLong,
    /// The digest proves no valid auth token; the session ends.
    AuthFailed,
    /// This node follows and knows no leader; it refuses the whole session.
    NoLeader,
    /// This node does not serve at present; it refuses the whole session.
    NotActive,
}

impl Reason {
    /// All reasons that this version knows.
    pub const ALL: [Self; 8] = [
        Self::BadOp,
        Self::BadRequest,
        Self::BadLease,
        Self::BadKey,
        Self::LineTooLong,
        Self::AuthFailed,
        Self::NoLeader,
        Self::NotActive,
    ];

    /// Returns the reason as an `E` spells it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Reason;
    /// assert_eq!(Reason::NoLeader.as_str(), "no_leader");
    /// ```
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadOp => "bad_op",
            Self::BadRequest => "bad_request",
            Self::BadLease => "bad_lease",
            Self::BadKey => "bad_key",
            Self::LineTooLong => "line_too_long",
            Self::AuthFailed => "auth_failed",
            Self::NoLeader => "no_leader",
            Self::NotActive => "not_active",
        }
    }

    /// Returns the reason that an `E` spells like this, if this version knows it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Reason;
    /// assert_eq!(Reason::from_bytes(b"bad_key"), Some(Reason::BadKey));
    /// ```
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|reason| reason.as_str().as_bytes() == bytes)
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of decoding the bytes that have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decode<T> {
    /// A value, and the number of bytes that it took from the front, with the keep-alives before
    /// it.
    Complete(T, usize),
    /// More bytes are needed. The number is that of the keep-alives at the front, which can be
    /// dropped already; if bytes follow them, a frame has begun.
    Incomplete(usize),
    /// The bytes are malformed, whatever follows. Nothing behind them can be decoded.
    Refused(Reason),
}

/// Decodes one request from the front of `buf`.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::{Decode, Request, decode_request};
/// let frame = b"R\0\0\0\0\0\0\0\x07job\n";
/// assert_eq!(decode_request(&frame[..5]), Decode::Incomplete(0));
/// assert!(matches!(decode_request(frame), Decode::Complete(Request::Release(_), 13)));
/// ```
pub fn decode_request(buf: &[u8]) -> Decode<Request> {
    decode(buf, |op| match op {
        b'A' => Some((header::ACQUIRE, acquire as Parse<Request>)),
        b'R' => Some((header::RELEASE, release)),
        _ => None,
    })
}

/// Decodes one reply from the front of `buf`, as strictly as [`decode_request`]: a refusal gives
/// the reason for which a server refuses a request with the same fault.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::{Decode, Reason, Reply, decode_reply};
/// let refusal = Reply::Error(Reason::NoLeader);
/// assert_eq!(decode_reply(b"Eno_leader\n"), Decode::Complete(refusal, 11));
/// ```
pub fn decode_reply(buf: &[u8]) -> Decode<Reply> {
    decode(buf, |op| match op {
        b'A' => Some((header::GRANTED, granted as Parse<Reply>)),
        b'T' => Some((header::ONE_NUMBER, timed_out)),
        b'B' => Some((header::ONE_NUMBER, busy)),
        b'R' => Some((header::ONE_NUMBER, released)),
        b'N' => Some((header::ONE_NUMBER, not_current)),
        b'M' => Some((header::NONE, moved)),
        b'L' => Some((header::NONE, leader)),
        b'E' => Some((header::NONE, error)),
        _ => None,
    })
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
    let error = |op| (op == b'E').then_some((header::NONE, unknown_reason as Parse<String>));
    match decode(buf, error) {
        Decode::Complete(reason, _) => Some(reason),
        Decode::Incomplete(_) | Decode::Refused(_) => None,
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

/// Makes a value of the header and the body of a complete frame. The header has the length that
/// stands beside the function in the grammar.
type Parse<T> = fn(&[u8], &[u8]) -> Result<T, Reason>;

/// Decodes a frame. `grammar` gives the header's length and the parser of each op that it knows.
/// The checks come in this order: op, header complete, length, then those of the parser.
fn decode<T>(buf: &[u8], grammar: impl Fn(u8) -> Option<(usize, Parse<T>)>) -> Decode<T> {
    let keep_alives = buf.iter().take_while(|byte| **byte == b'\n').count();
    let frame = &buf[keep_alives..];
    let Some(op) = frame.first() else {
        return Decode::Incomplete(keep_alives);
    };
    let Some((header_bytes, parse)) = grammar(*op) else {
        return Decode::Refused(Reason::BadOp);
    };
    let body_start = OP_BYTES + header_bytes;
    let Some(rest) = frame.get(body_start..) else {
        return Decode::Incomplete(keep_alives);
    };
    let body_bytes_max = FRAME_BYTES_MAX - body_start;
    let Some(body_bytes) = rest
        .iter()
        .take(body_bytes_max + 1)
        .position(|byte| *byte == b'\n')
    else {
        return if rest.len() > body_bytes_max {
            Decode::Refused(Reason::LineTooLong)
        } else {
            Decode::Incomplete(keep_alives)
        };
    };
    match parse(&frame[OP_BYTES..body_start], &rest[..body_bytes]) {
        Ok(value) => Decode::Complete(value, keep_alives + body_start + body_bytes + 1),
        Err(reason) => Decode::Refused(reason),
    }
}

fn acquire(header: &[u8], body: &[u8]) -> Result<Request, Reason> {
    let lease = Lease::from_seconds(header[1]).map_err(|_| Reason::BadLease)?;
    let owner = Owner(number(&header[2..]));
    Ok(Request::Acquire(Acquire {
        wait: Wait(header[0]),
        lease,
        owner,
        key: key(body)?,
    }))
}

fn release(header: &[u8], body: &[u8]) -> Result<Request, Reason> {
    Ok(Request::Release(Release {
        token: Token::new(number(header)),
        key: key(body)?,
    }))
}

fn granted(header: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    let (token, owner) = header.split_at(8);
    let token = Token::new(number(token));
    if token == Token::new(0) {
        return Err(Reason::BadRequest);
    }
    Ok(Reply::Granted {
        token,
        owner: Owner(number(owner)),
        key: key(body)?,
    })
}

fn timed_out(header: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::TimedOut {
        owner: Owner(number(header)),
        key: key(body)?,
    })
}

fn busy(header: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::Busy {
        owner: Owner(number(header)),
        key: key(body)?,
    })
}

fn released(header: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::Released {
        token: Token::new(number(header)),
        key: key(body)?,
    })
}

fn not_current(header: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::NotCurrent {
        token: Token::new(number(header)),
        key: key(body)?,
    })
}

fn moved(_: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::Moved(address(body)?))
}

fn leader(_: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Ok(Reply::Leader(address(body)?))
}

fn error(_: &[u8], body: &[u8]) -> Result<Reply, Reason> {
    Reason::from_bytes(body)
        .map(Reply::Error)
        .ok_or(Reason::BadRequest)
}

fn unknown_reason(_: &[u8], body: &[u8]) -> Result<String, Reason> {
    let is_printable = body.iter().all(|byte| matches!(byte, b' '..=b'~'));
    match std::str::from_utf8(body) {
        Ok(text) if is_printable && !text.is_empty() && Reason::from_bytes(body).is_none() => {
            Ok(text.to_owned())
        }
        _ => Err(Reason::BadRequest),
    }
}

fn key(body: &[u8]) -> Result<Key, Reason> {
    Key::from_bytes(body).map_err(|_| Reason::BadKey)
}

fn address(body: &[u8]) -> Result<String, Reason> {
    let text = std::str::from_utf8(body).map_err(|_| Reason::BadRequest)?;
    if is_address(text) {
        Ok(text.to_owned())
    } else {
        Err(Reason::BadRequest)
    }
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(
        bytes
            .try_into()
            .expect("every number in a fixed header has 8 bytes"),
    )
}

/// Appends the frame of `request` to `out`.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::{Release, Request, Token, encode_request};
/// let release = Release { token: Token::new(7), key: "job".parse()? };
/// let mut out = Vec::new();
/// encode_request(&Request::Release(release), &mut out);
/// assert_eq!(out, b"R\0\0\0\0\0\0\0\x07job\n");
/// # Ok::<(), ticketing_wire::KeyError>(())
/// ```
pub fn encode_request(request: &Request, out: &mut Vec<u8>) {
    match request {
        Request::Acquire(Acquire {
            wait,
            lease,
            owner,
            key,
        }) => {
            out.extend_from_slice(&[b'A', wait.0, lease.seconds()]);
            out.extend_from_slice(&owner.0.to_be_bytes());
            body(key.as_bytes(), out);
        }
        Request::Release(Release { token, key }) => numbered(b'R', token.get(), key, out),
    }
}

/// Appends the frame of `reply` to `out`. [`is_address`] must accept the address in it, if any.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::{Reason, Reply, encode_reply};
/// let mut out = Vec::new();
/// encode_reply(&Reply::Error(Reason::NoLeader), &mut out);
/// assert_eq!(out, b"Eno_leader\n");
/// ```
pub fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
    match reply {
        Reply::Granted { token, owner, key } => {
            out.push(b'A');
            out.extend_from_slice(&token.get().to_be_bytes());
            out.extend_from_slice(&owner.0.to_be_bytes());
            body(key.as_bytes(), out);
        }
        Reply::TimedOut { owner, key } => numbered(b'T', owner.0, key, out),
        Reply::Busy { owner, key } => numbered(b'B', owner.0, key, out),
        Reply::Released { token, key } => numbered(b'R', token.get(), key, out),
        Reply::NotCurrent { token, key } => numbered(b'N', token.get(), key, out),
        Reply::Moved(address) => addressed(b'M', address, out),
        Reply::Leader(address) => addressed(b'L', address, out),
        Reply::Error(reason) => {
            out.push(b'E');
            body(reason.as_str().as_bytes(), out);
        }
    }
}

fn numbered(op: u8, number: u64, key: &Key, out: &mut Vec<u8>) {
    out.push(op);
    out.extend_from_slice(&number.to_be_bytes());
    body(key.as_bytes(), out);
}

fn addressed(op: u8, address: &str, out: &mut Vec<u8>) {
    debug_assert!(
        is_address(address),
        "addresses are checked where they are configured"
    );
    out.push(op);
    body(address.as_bytes(), out);
}

fn body(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(bytes);
    out.push(b'\n');
}

#[cfg(test)]
mod tests;
