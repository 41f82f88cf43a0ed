//! The attributes of one request or reply, kept in the form in which they are sent.
//!
//! A server refuses a request with an attribute that it does not know, and a client ignores such an
//! attribute in a reply.

pub mod name;
mod outcome;

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

pub use self::outcome::RunOutcome;
use crate::framing::{Decode, FRAME_BYTES_MAX, decode, op};
use crate::reason::Reason;
use crate::sticky::STICKY_SECONDS_MAX;

/// The latest time in an attribute, in seconds from 1970: the end of the year 9999.
pub const TIME_MAX: u64 = 253_402_300_799;

/// The maximum of [`name::GRACE`].
pub const GRACE_SECONDS_MAX: u32 = STICKY_SECONDS_MAX;

/// The default of [`name::GRACE`].
pub const GRACE_SECONDS_DEFAULT: u32 = 300;

/// The maximum of [`name::MAX_ATTEMPTS`].
pub const ATTEMPTS_MAX: u16 = 1_000;

/// The maximum length of [`name::REASON`].
pub const REASON_BYTES_MAX: usize = 32;

/// The maximum size of all attribute frames before one request or reply.
pub const ATTRIBUTES_BYTES_MAX: usize = 1_024;

const NAME_BYTES_MAX: usize = 32;

/// Pairs of a name and a value. An empty list takes one word, and no allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(Option<Arc<String>>);

/// The reason why an attribute cannot be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AttributeError {
    /// The name is invalid, or in the list already.
    #[error("a name is 1 to {NAME_BYTES_MAX} of a-z, 0-9 and _, and appears once")]
    Name,
    /// The value has a newline.
    #[error("the value has a newline")]
    Newline,
    /// The frame, or all frames together, would be too long.
    #[error("the value is too long")]
    TooLong,
}

impl Attributes {
    /// Adds an attribute whose value may come from a user. A flag has the empty value.
    ///
    /// # Errors
    ///
    /// See [`AttributeError`]. The list is then unchanged.
    pub fn push(&mut self, name: &str, value: &str) -> Result<(), AttributeError> {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        if !is_name || self.get(name).is_some() {
            return Err(AttributeError::Name);
        }
        if value.contains('\n') {
            return Err(AttributeError::Newline);
        }
        let space = if value.is_empty() { "" } else { " " };
        let frame = ["+", name, space, value, "\n"];
        let bytes: usize = frame.iter().map(|part| part.len()).sum();
        if bytes - 1 > FRAME_BYTES_MAX || self.frames().len() + bytes > ATTRIBUTES_BYTES_MAX {
            return Err(AttributeError::TooLong);
        }
        Arc::make_mut(self.0.get_or_insert_default()).extend(frame);
        Ok(())
    }

    /// Returns the list with an attribute that is known to be valid, such as a number.
    ///
    /// # Panics
    ///
    /// If [`push`](Self::push) fails.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Display) -> Self {
        let pushed = self.push(name, &value.to_string());
        pushed.expect("the attribute is valid");
        self
    }

    /// Returns true if there is no attribute.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the value of the attribute `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.iter().find(|(other, _)| *other == name);
        found.map(|(_, value)| value)
    }

    /// Returns the value of the attribute `name`, or `None` if it is missing or not a `T`.
    pub fn parse<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// Returns the names and values, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let frames = self.frames().split_terminator('\n');
        frames.map(|frame| split(&frame[1..]))
    }

    /// Returns the `+` frames.
    pub fn frames(&self) -> &str {
        self.0.as_deref().map_or("", String::as_str)
    }

    /// Decodes the attribute frames at the front of `buf`, which begins with no keep-alive. It is
    /// complete once the first byte of another frame is there.
    pub(crate) fn decode(buf: &[u8]) -> Decode<Self> {
        let (mut attributes, mut used) = (Self::default(), 0);
        while buf.get(used) == Some(&b'+') {
            let pushed = decode(&buf[used..], 0, |frame| {
                let text = std::str::from_utf8(frame.body).map_err(|_| Reason::BadRequest)?;
                let (name, value) = split(text);
                attributes.push(name, value).map_err(|error| match error {
                    AttributeError::TooLong => Reason::LineTooLong,
                    _ => Reason::BadRequest,
                })
            });
            match pushed {
                Decode::Complete((), bytes) if used + bytes <= ATTRIBUTES_BYTES_MAX => {
                    used += bytes;
                }
                Decode::Complete(..) => return Decode::Refused(Reason::LineTooLong),
                Decode::Incomplete(_) => return Decode::Incomplete(0),
                Decode::Refused(reason) => return Decode::Refused(reason),
            }
        }
        match buf.get(used) {
            None => Decode::Incomplete(0),
            // A reader could not drop these keep-alives, so they would fill its buffer.
            Some(b'\n') => Decode::Refused(Reason::BadRequest),
            Some(_) => Decode::Complete(attributes, used),
        }
    }

    /// Returns true if the next frame in `buf` is an attribute.
    pub(crate) fn are_next(buf: &[u8]) -> bool {
        op(buf) == Some(b'+')
    }
}

fn split(body: &str) -> (&str, &str) {
    body.split_once(' ').unwrap_or((body, ""))
}
