//! The holders of a key, kept in the form in which they are sent.

use std::fmt;

use crate::claim_types::{HOLDERS_MAX, Label, Version};
use crate::framing::{Decode, Frame, decode, encode};
use crate::reason::Reason;
use crate::types::{Key, Owner, Token};

/// One holder of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its fencing token.
    pub token: Token,
    /// Its description of itself; empty if it gave none.
    pub label: Label,
}

impl Holder {
    /// Makes a holder.
    pub fn new(token: Token, label: Label) -> Self {
        Self { token, label }
    }
}

/// The holders of a key at one moment, in order of token. They are encoded once, into one
/// allocation, however many watches get them.
#[derive(Clone, PartialEq, Eq)]
pub struct Holders {
    version: Version,
    pub(crate) count: u16,
    /// `count` valid `e` frames.
    frames: Box<[u8]>,
    slots: Box<[u16]>,
}

impl Holders {
    /// Makes a list of tokens and labels. A client accepts at most
    /// [`HOLDERS_MAX`] of them.
    ///
    /// # Panics
    ///
    /// If a text is no [`Label`], or if the number of holders does not fit into a frame.
    pub fn new<'a>(version: Version, holders: impl IntoIterator<Item = (Token, &'a str)>) -> Self {
        let (mut count, mut frames) = (0_usize, Vec::new());
        for (token, label) in holders {
            Label::check(label).expect("a holder has a valid label");
            encode(
                b'e',
                &[&token.get().to_be_bytes(), label.as_bytes()],
                &mut frames,
            );
            count += 1;
        }
        Self {
            version,
            count: u16::try_from(count).expect("a key has at most HOLDERS_MAX holders"),
            frames: frames.into(),
            slots: Box::default(),
        }
    }

    /// Adds the slot of each holder, for a server's own use. The frames do not carry them.
    #[must_use]
    pub fn with_slots(mut self, slots: Vec<u16>) -> Self {
        self.slots = slots.into();
        self
    }

    /// Returns the slots that were [added](Self::with_slots), in order of token.
    pub fn slots(&self) -> &[u16] {
        &self.slots
    }

    /// Returns the number that differs whenever the holders differ.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the number of holders.
    pub fn len(&self) -> usize {
        self.count.into()
    }

    /// Returns true if the key is free.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the token and the label of each holder.
    pub fn iter(&self) -> impl Iterator<Item = (Token, &str)> {
        let mut rest = &*self.frames;
        std::iter::from_fn(move || {
            let (token, body) = rest.get(1..)?.split_first_chunk()?;
            let end = body.iter().position(|byte| *byte == b'\n')?;
            rest = &body[end + 1..];
            let label = std::str::from_utf8(&body[..end]).ok()?;
            Some((Token::new(u64::from_be_bytes(*token)), label))
        })
    }

    /// Returns a copy of each holder.
    pub fn to_vec(&self) -> Vec<Holder> {
        let holder = |(token, label): (Token, &str)| Holder {
            token,
            label: label.parse().expect("the labels of a list are checked"),
        };
        self.iter().map(holder).collect()
    }

    /// Returns the `e` frames.
    pub fn frames(&self) -> &[u8] {
        &self.frames
    }

    /// Decodes the `h` at the front of `buf`, and its `e` frames.
    pub(crate) fn decode(buf: &[u8]) -> Decode<(Owner, Self, Key)> {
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
            match decode(rest, 8, check_holder) {
                Decode::Complete((), bytes) => consumed += bytes,
                Decode::Incomplete(_) => return incomplete,
                Decode::Refused(reason) => return Decode::Refused(reason),
            }
        }
        let holders = Self {
            version,
            count,
            frames: buf[start..consumed].into(),
            slots: Box::default(),
        };
        Decode::Complete((owner, holders, key), consumed)
    }
}

fn check_holder(mut frame: Frame<'_>) -> Result<(), Reason> {
    frame.issued_token()?;
    let label = std::str::from_utf8(frame.body).map_err(|_| Reason::BadLabel)?;
    Label::check(label).map_err(|_| Reason::BadLabel)
}

impl fmt::Debug for Holders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ", self.version)?;
        f.debug_list().entries(self.iter()).finish()
    }
}
