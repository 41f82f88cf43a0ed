//! A request or reply together with its attributes: bytes to values and back.

use super::{Attributes, Level};
use crate::level3::{self, Decode, Reason, Reply, Request};

/// Marks the `H` of level 4, for which the released [`Reply`] has no value. It is never sent.
const LEVEL_FOUR: &str = "level_four";

/// A request or reply, and the attributes before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<T> {
    /// The request or reply.
    pub message: T,
    /// Its attributes, of which there are usually none.
    pub attributes: Attributes,
}

impl<T> Envelope<T> {
    /// Puts a message and its attributes together.
    pub fn new(message: T, attributes: Attributes) -> Self {
        Self {
            message,
            attributes,
        }
    }
}

impl<T> From<T> for Envelope<T> {
    fn from(message: T) -> Self {
        Self::new(message, Attributes::default())
    }
}

impl Envelope<Request> {
    /// Returns the level that a server must offer for this request.
    pub fn level(&self) -> Level {
        if self.attributes.is_empty() {
            self.message.level().into()
        } else {
            Level::Four
        }
    }
}

impl Envelope<Reply> {
    /// Returns the `H` that offers `level`.
    pub fn offer(level: Level) -> Self {
        let mut offer = Self::from(Reply::Level(level.of_frames()));
        if level == Level::Four {
            offer.attributes = offer.attributes.with(LEVEL_FOUR, "");
        }
        offer
    }

    /// Returns the level on offer, if this is an `H`. Its `message` alone shows at most level 3.
    pub fn offered(&self) -> Option<Level> {
        match self.message {
            Reply::Level(_) if self.attributes.get(LEVEL_FOUR).is_some() => Some(Level::Four),
            Reply::Level(level) => Some(level.into()),
            _ => None,
        }
    }
}

/// Decodes one request and its attributes from the front of `buf`. Ops above `level` are unknown.
pub fn decode_request(buf: &[u8], level: Level) -> Decode<Envelope<Request>> {
    let request = |buf: &[u8]| level3::decode_request(buf, level.of_frames());
    if level < Level::Four || !Attributes::are_next(buf) {
        return request(buf).map(Envelope::from);
    }
    decode_attributed(buf, |buf| match request(buf) {
        // No reply to these could refuse an attribute by name.
        Decode::Complete(
            Request::Acquire(_) | Request::Release(_) | Request::Hello | Request::Ping,
            _,
        ) => Decode::Refused(Reason::BadRequest),
        other => other,
    })
}

/// Decodes one reply of any level and its attributes from the front of `buf`.
pub fn decode_reply(buf: &[u8]) -> Decode<Envelope<Reply>> {
    if Attributes::are_next(buf) {
        return decode_attributed(buf, |buf| match level3::decode_reply(buf) {
            Decode::Complete(Reply::Level(_), _) => Decode::Refused(Reason::BadRequest),
            other => other,
        });
    }
    match level3::decode_reply(buf) {
        // An `H` ends with its level and a newline. A higher level includes this one.
        Decode::Complete(Reply::Level(_), bytes) if buf[bytes - 2] >= Level::Four as u8 => {
            Decode::Complete(Envelope::offer(Level::Four), bytes)
        }
        other => other.map(Envelope::from),
    }
}

fn decode_attributed<T>(
    buf: &[u8],
    message: impl FnOnce(&[u8]) -> Decode<T>,
) -> Decode<Envelope<T>> {
    let keep_alives = buf.iter().take_while(|byte| **byte == b'\n').count();
    let (attributes, start) = match Attributes::decode(&buf[keep_alives..]) {
        Decode::Complete(attributes, bytes) => (attributes, keep_alives + bytes),
        Decode::Incomplete(_) => return Decode::Incomplete(keep_alives),
        Decode::Refused(reason) => return Decode::Refused(reason),
    };
    match message(&buf[start..]) {
        Decode::Complete(message, bytes) => {
            Decode::Complete(Envelope::new(message, attributes), start + bytes)
        }
        Decode::Incomplete(_) => Decode::Incomplete(keep_alives),
        Decode::Refused(reason) => Decode::Refused(reason),
    }
}

/// Appends the frames of `request` to `out`.
pub fn encode_request(request: &Envelope<Request>, out: &mut Vec<u8>) {
    out.extend_from_slice(request.attributes.frames().as_bytes());
    level3::encode_request(&request.message, out);
}

/// Appends the frames of `reply` to `out`.
pub fn encode_reply(reply: &Envelope<Reply>, out: &mut Vec<u8>) {
    if let Some(level) = reply.offered() {
        return out.extend_from_slice(&[b'H', level as u8, b'\n']);
    }
    out.extend_from_slice(reply.attributes.frames().as_bytes());
    level3::encode_reply(&reply.message, out);
}
