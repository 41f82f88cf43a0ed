//! The parts that requests and replies share: the end of a frame, and its header fields.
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

use crate::claim_types::{CLAIM_BYTES, Claim, Label};
use crate::reason::Reason;
use crate::types::{Key, Lease, Owner, Token};

/// The longest frame in bytes, with its op and without its newline.
pub const FRAME_BYTES_MAX: usize = 512;

/// The longest frame with an op of level 1, in a session of any level.
pub const LEVEL1_FRAME_BYTES_MAX: usize = 192;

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

/// Returns the op of the frame at the front of `buf`, behind the keep-alives.
pub(crate) fn op(buf: &[u8]) -> Option<u8> {
    buf.iter().copied().find(|byte| *byte != b'\n')
}

/// Decodes the frame at the front of `buf`, whose op has a header of `header_bytes`. The checks
/// come in this order: header complete, length, then those of `parse`.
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
    let body_bytes_max = frame_bytes_max(buf[keep_alives]) - 1 - header_bytes;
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

fn frame_bytes_max(op: u8) -> usize {
    match op {
        b'A' | b'R' | b'T' | b'B' | b'N' | b'M' | b'L' | b'E' => LEVEL1_FRAME_BYTES_MAX,
        _ => FRAME_BYTES_MAX,
    }
}

/// Returns the result for a `buf` that has no known op: it is refused, unless it has none yet.
pub(crate) fn without_known_op<T>(buf: &[u8]) -> Decode<T> {
    match op(buf) {
        Some(_) => Decode::Refused(Reason::BadOp),
        None => Decode::Incomplete(buf.len()),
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

    /// Reads the token of a grant, which is never 0.
    pub(crate) fn issued_token(&mut self) -> Result<Token, Reason> {
        let token = Some(self.token()).filter(|token| token.get() != 0);
        token.ok_or(Reason::BadRequest)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Reason> {
        match self.byte() {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Reason::BadRequest),
        }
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
