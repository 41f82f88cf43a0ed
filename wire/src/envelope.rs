//! Encodes and decodes a request or a reply together with its attributes.

use crate::attributes::Attributes;
use crate::framing::Decode;
use crate::level::Level;
use crate::reason::Reason;
use crate::reply::{self, Reply};
use crate::request::{self, Request};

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
            self.message.level()
        } else {
            Level::Four
        }
    }
}

/// Decodes one request and its attributes from the front of `buf`. Ops above `level` are unknown.
pub fn decode_request(buf: &[u8], level: Level) -> Decode<Envelope<Request>> {
    let request = |buf: &[u8]| request::decode_request(buf, level);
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
        return decode_attributed(buf, |buf| match reply::decode_reply(buf) {
            Decode::Complete(Reply::Level(_), _) => Decode::Refused(Reason::BadRequest),
            other => other,
        });
    }
    reply::decode_reply(buf).map(Envelope::from)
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
    request::encode_request(&request.message, out);
}

/// Appends the frames of `reply` to `out`.
pub fn encode_reply(reply: &Envelope<Reply>, out: &mut Vec<u8>) {
    out.extend_from_slice(reply.attributes.frames().as_bytes());
    reply::encode_reply(&reply.message, out);
}
