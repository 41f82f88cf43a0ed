//! The requests of both levels: bytes to values and back.

use super::framing::{Decode, Frame, Reason, decode, encode, op};
use super::types::{Claim, Label, Level, Limit, Version};
use crate::{Key, Lease, Owner, Release, Token, Wait};

/// The key that makes a release of token 0 a [`Request::Hello`].
pub const HELLO_KEY: &str = "\0level2";

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// `A`: acquire an exclusive lock, as at level 1.
    Acquire(crate::Acquire),
    /// `R`: release a grant.
    Release(Release),
    /// `R` with token 0 and [`HELLO_KEY`]: ask for the server's level.
    Hello,
    /// `a`: acquire a lock under a claim.
    Claim(Acquire),
    /// `r`: extend a lease.
    Renew(Renew),
    /// `w`: end whatever a claim holds or waits for.
    Withdraw(Withdraw),
    /// `o`: get the holders of a key when they have changed.
    Watch(Watch),
}

/// The fields of an acquire under a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The longest time that the request may stay queued.
    pub wait: Wait,
    /// The duration of the grant.
    pub lease: Lease,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The number of holders that it accepts.
    pub limit: Limit,
    /// The id of the call.
    pub claim: Claim,
    /// Grows each time that the call repeats its request.
    pub attempt: u32,
    /// The lock's name.
    pub key: Key,
    /// The holder's description of itself.
    pub label: Label,
}

/// The fields of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renew {
    /// The time for which the grant is to last from now on.
    pub lease: Lease,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The grant.
    pub token: Token,
    /// The claim that it was made under.
    pub claim: Claim,
    /// The lock's name.
    pub key: Key,
}

/// The fields of a withdrawal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdraw {
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// With a token, only that grant is released and the queue is left alone. The frame has 0 for
    /// `None`.
    pub token: Option<Token>,
    /// The id of the call.
    pub claim: Claim,
    /// The lock's name.
    pub key: Key,
}

/// The fields of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The time after which it is answered even without a change.
    pub wait: Wait,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The version that the client has seen.
    pub after: Version,
    /// The lock's name.
    pub key: Key,
}

impl Request {
    /// Returns the level that a server must offer for this request.
    pub fn level(&self) -> Level {
        match self {
            Self::Acquire(_) | Self::Release(_) | Self::Hello => Level::One,
            Self::Claim(_) | Self::Renew(_) | Self::Withdraw(_) | Self::Watch(_) => Level::Two,
        }
    }
}

impl From<crate::Request> for Request {
    fn from(request: crate::Request) -> Self {
        match request {
            crate::Request::Acquire(acquire) => Self::Acquire(acquire),
            crate::Request::Release(Release { token, key })
                if token.get() == 0 && key.as_str() == HELLO_KEY =>
            {
                Self::Hello
            }
            crate::Request::Release(release) => Self::Release(release),
        }
    }
}

/// Decodes one request from the front of `buf`. Ops above `level` are unknown.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::level2::{Decode, Level, Reason, Request, decode_request};
/// let hello = b"R\0\0\0\0\0\0\0\0\0level2\n";
/// assert_eq!(decode_request(hello, Level::One), Decode::Complete(Request::Hello, 17));
/// assert_eq!(decode_request(b"a", Level::One), Decode::Refused(Reason::BadOp));
/// assert_eq!(decode_request(b"a", Level::Two), Decode::Incomplete(0));
/// ```
pub fn decode_request(buf: &[u8], level: Level) -> Decode<Request> {
    match op(buf).filter(|_| level == Level::Two) {
        Some(b'a') => decode(buf, 32, acquire),
        Some(b'r') => decode(buf, 33, renew),
        Some(b'w') => decode(buf, 32, withdraw),
        Some(b'o') => decode(buf, 17, watch),
        _ => crate::decode_request(buf).into(),
    }
}

fn acquire(frame: Frame<'_>) -> Result<Request, Reason> {
    let body = |frame: &Frame<'_>| frame.key_and_label().map(|(key, label)| (key, label, ()));
    Acquire::decode_with(frame, body).map(|(acquire, ())| Request::Claim(acquire))
}

fn renew(mut frame: Frame<'_>) -> Result<Request, Reason> {
    Ok(Request::Renew(Renew {
        lease: frame.lease()?,
        owner: frame.owner(),
        token: frame.token(),
        claim: frame.claim()?,
        key: frame.key()?,
    }))
}

fn withdraw(mut frame: Frame<'_>) -> Result<Request, Reason> {
    Ok(Request::Withdraw(Withdraw {
        owner: frame.owner(),
        token: Some(frame.token()).filter(|token| token.get() != 0),
        claim: frame.claim()?,
        key: frame.key()?,
    }))
}

fn watch(mut frame: Frame<'_>) -> Result<Request, Reason> {
    Ok(Request::Watch(Watch {
        wait: Wait(frame.byte()),
        owner: frame.owner(),
        after: Version(frame.number()),
        key: frame.key()?,
    }))
}

/// Appends the frame of `request` to `out`.
pub fn encode_request(request: &Request, out: &mut Vec<u8>) {
    match request {
        Request::Acquire(acquire) => {
            crate::encode_request(&crate::Request::Acquire(acquire.clone()), out);
        }
        Request::Release(Release { token, key }) => {
            encode(b'R', &[&token.get().to_be_bytes(), key.as_bytes()], out);
        }
        Request::Hello => encode(b'R', &[&[0; 8], HELLO_KEY.as_bytes()], out),
        Request::Claim(acquire) => acquire.encode(out),
        Request::Renew(renew) => renew.encode(out),
        Request::Withdraw(withdraw) => withdraw.encode(out),
        Request::Watch(watch) => watch.encode(out),
    }
}

impl Acquire {
    /// Reads the header of an acquire. `body` reads the key, the label and whatever else the op
    /// has.
    pub(crate) fn decode_with<T>(
        mut frame: Frame<'_>,
        body: impl FnOnce(&Frame<'_>) -> Result<(Key, Label, T), Reason>,
    ) -> Result<(Self, T), Reason> {
        let (wait, lease, owner) = (Wait(frame.byte()), frame.lease()?, frame.owner());
        let limit = Limit::new(u16::from_be_bytes(frame.bytes())).map_err(|_| Reason::BadLimit)?;
        let (claim, attempt) = (frame.claim()?, u32::from_be_bytes(frame.bytes()));
        let (key, label, rest) = body(&frame)?;
        let acquire = Self {
            wait,
            lease,
            owner,
            limit,
            claim,
            attempt,
            key,
            label,
        };
        Ok((acquire, rest))
    }

    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(b'a', [b"", b""], out);
    }

    /// Appends a frame with `op` to `out`, in which `after_key` precedes the label.
    pub(crate) fn encode_with(&self, op: u8, after_key: [&[u8]; 2], out: &mut Vec<u8>) {
        let label = self.label.as_str().as_bytes();
        let parts: [&[u8]; 10] = [
            &[self.wait.0, self.lease.seconds()],
            &self.owner.0.to_be_bytes(),
            &self.limit.get().to_be_bytes(),
            &self.claim.to_bytes(),
            &self.attempt.to_be_bytes(),
            self.key.as_bytes(),
            after_key[0],
            after_key[1],
            if label.is_empty() { b"" } else { b" " },
            label,
        ];
        encode(op, &parts, out);
    }
}

impl Renew {
    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 5] = [
            &[self.lease.seconds()],
            &self.owner.0.to_be_bytes(),
            &self.token.get().to_be_bytes(),
            &self.claim.to_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'r', &parts, out);
    }
}

impl Withdraw {
    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 4] = [
            &self.owner.0.to_be_bytes(),
            &self.token.map_or(0, Token::get).to_be_bytes(),
            &self.claim.to_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'w', &parts, out);
    }
}

impl Watch {
    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 4] = [
            &[self.wait.0],
            &self.owner.0.to_be_bytes(),
            &self.after.0.to_be_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'o', &parts, out);
    }
}
