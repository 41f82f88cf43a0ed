//! The parts that requests and replies share: the search for the end of a frame, its header fields,
//! and the reasons for which it is refused.

use super::types::{CLAIM_BYTES, Claim, Label};
use crate::{Key, Lease, Owner, Token};

/// The longest frame with an op of level 2, in bytes, with its op and without its newline.
pub const FRAME_BYTES_MAX: usize = 512;

/// The reason in an `E`. The first eight are those of [level 1](crate::Reason).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The op is unknown, or its level was not offered.
    BadOp,
    /// The input ended or stalled inside a frame, or a frame is malformed.
    BadRequest,
    /// The lease is out of range.
    BadLease,
    /// The key is invalid.
    BadKey,
    /// There is no newline within the limit.
    LineTooLong,
    /// The digest proves no valid auth token.
    AuthFailed,
    /// This node follows and knows no leader.
    NoLeader,
    /// This node does not serve at present.
    NotActive,
    /// The limit is out of range.
    BadLimit,
    /// The claim is all zeros.
    BadClaim,
    /// The label is too long or not UTF-8.
    BadLabel,
    /// The holder name is invalid.
    BadHolder,
}

impl Reason {
    /// All reasons that this version knows.
    pub const ALL: &[Self] = &[
        Self::BadOp,
        Self::BadRequest,
        Self::BadLease,
        Self::BadKey,
        Self::LineTooLong,
        Self::AuthFailed,
        Self::NoLeader,
        Self::NotActive,
        Self::BadLimit,
        Self::BadClaim,
        Self::BadLabel,
        Self::BadHolder,
    ];

    /// Returns the reason as an `E` spells it.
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
            Self::BadLimit => "bad_limit",
            Self::BadClaim => "bad_claim",
            Self::BadLabel => "bad_label",
            Self::BadHolder => "bad_holder",
        }
    }

    /// Returns the reason that an `E` spells like this, if this version knows it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.iter().copied();
        all.find(|reason| reason.as_str().as_bytes() == bytes)
    }
}

impl From<crate::Reason> for Reason {
    fn from(reason: crate::Reason) -> Self {
        match reason {
            crate::Reason::BadOp => Self::BadOp,
            crate::Reason::BadRequest => Self::BadRequest,
            crate::Reason::BadLease => Self::BadLease,
            crate::Reason::BadKey => Self::BadKey,
            crate::Reason::LineTooLong => Self::LineTooLong,
            crate::Reason::AuthFailed => Self::AuthFailed,
            crate::Reason::NoLeader => Self::NoLeader,
            crate::Reason::NotActive => Self::NotActive,
        }
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of decoding the bytes that have arrived; see [level 1](crate::Decode).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decode<T> {
    /// A value, and the number of bytes that it took, with the keep-alives before it.
    Complete(T, usize),
    /// More bytes are needed. The number is that of the keep-alives at the front.
    Incomplete(usize),
    /// The bytes are malformed, whatever follows.
    Refused(Reason),
}

impl<T> Decode<T> {
    /// Converts a complete value.
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Decode<U> {
        match self {
            Self::Complete(value, bytes) => Decode::Complete(convert(value), bytes),
            Self::Incomplete(keep_alives) => Decode::Incomplete(keep_alives),
            Self::Refused(reason) => Decode::Refused(reason),
        }
    }
}

impl<T, U: Into<T>> From<crate::Decode<U>> for Decode<T> {
    fn from(decoded: crate::Decode<U>) -> Self {
        match decoded {
            crate::Decode::Complete(value, bytes) => Self::Complete(value.into(), bytes),
            crate::Decode::Incomplete(keep_alives) => Self::Incomplete(keep_alives),
            crate::Decode::Refused(reason) => Self::Refused(reason.into()),
        }
    }
}

/// Returns the op of the frame at the front of `buf`, behind the keep-alives.
pub(crate) fn op(buf: &[u8]) -> Option<u8> {
    buf.iter().copied().find(|byte| *byte != b'\n')
}

/// Decodes the frame at the front of `buf`, whose op has a header of `header_bytes`.
pub(crate) fn decode<T>(
    buf: &[u8],
    header_bytes: usize,
    parse: impl FnOnce(Frame<'_>) -> Result<T, Reason>,
) -> Decode<T> {
    let keep_alives = buf.iter().take_while(|byte| **byte == b'\n').count();
    let body_start = keep_alives + 1 + header_bytes;
    let Some(rest) = buf.get(body_start..) else {
        return Decode::Incomplete(keep_alives);
    };
    let body_bytes_max = FRAME_BYTES_MAX - 1 - header_bytes;
    let mut searched = rest.iter().take(body_bytes_max + 1);
    let Some(body_bytes) = searched.position(|byte| *byte == b'\n') else {
        return if rest.len() > body_bytes_max {
            Decode::Refused(Reason::LineTooLong)
        } else {
            Decode::Incomplete(keep_alives)
        };
    };
    let frame = Frame {
        header: &buf[keep_alives + 1..body_start],
        body: &rest[..body_bytes],
    };
    match parse(frame) {
        Ok(value) => Decode::Complete(value, body_start + body_bytes + 1),
        Err(reason) => Decode::Refused(reason),
    }
}

/// A complete frame. The fields of its header are read in order.
pub(crate) struct Frame<'a> {
    header: &'a [u8],
    pub(crate) body: &'a [u8],
}

impl Frame<'_> {
    pub(crate) fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let split = self.header.split_first_chunk();
        let (field, rest) = split.expect("a header is as long as its fields");
        self.header = rest;
        *field
    }

    pub(crate) fn byte(&mut self) -> u8 {
        u8::from_be_bytes(self.bytes())
    }

    pub(crate) fn number(&mut self) -> u64 {
        u64::from_be_bytes(self.bytes())
    }

    pub(crate) fn owner(&mut self) -> Owner {
        Owner(self.number())
    }

    pub(crate) fn token(&mut self) -> Token {
        Token::new(self.number())
    }

    pub(crate) fn lease(&mut self) -> Result<Lease, Reason> {
        Lease::from_seconds(self.byte()).map_err(|_| Reason::BadLease)
    }

    pub(crate) fn claim(&mut self) -> Result<Claim, Reason> {
        Claim::new(self.bytes::<CLAIM_BYTES>()).ok_or(Reason::BadClaim)
    }

    /// Reads a body that is a key.
    pub(crate) fn key(&self) -> Result<Key, Reason> {
        Key::from_bytes(self.body).map_err(|_| Reason::BadKey)
    }

    /// Reads a body that is a key, optionally followed by a space and a label.
    pub(crate) fn key_and_label(&self) -> Result<(Key, Label), Reason> {
        let mut parts = self.body.splitn(2, |byte| *byte == b' ');
        let key = Key::from_bytes(parts.next().unwrap_or_default());
        let label = Label::from_bytes(parts.next().unwrap_or_default());
        let key = key.map_err(|_| Reason::BadKey)?;
        Ok((key, label.map_err(|_| Reason::BadLabel)?))
    }
}

/// Appends a frame whose header and body are `parts`.
pub(crate) fn encode(op: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    out.push(op);
    for part in parts {
        out.extend_from_slice(part);
    }
    out.push(b'\n');
}
