//! The requests of all levels: bytes to values and back.

use super::{
    Acquire, Decode, HELLO_KEY, Level, Named, Reason, Renew, Run, Stick, Unstick, Watch, Withdraw,
};
use crate::level2::framing::{decode, encode, op};
use crate::{Release, level2};

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// `A`: acquire an exclusive lock, as at level 1.
    Acquire(crate::Acquire),
    /// `R`: release a grant.
    Release(Release),
    /// `R` with token 0 and [`HELLO_KEY`](super::HELLO_KEY): ask for the server's level.
    Hello,
    /// `a`: acquire a lock under a claim.
    Claim(Acquire),
    /// `r`: extend a lease.
    Renew(Renew),
    /// `w`: end whatever a claim holds or waits for.
    Withdraw(Withdraw),
    /// `o`: get the holders of a key when they have changed.
    Watch(Watch),
    /// `p`: show that the client is alive. It has no reply.
    Ping,
    /// `n`: acquire a short grant that is to become sticky.
    Named(Box<Named>),
    /// `s`: extend a sticky grant, or make one of a short grant.
    Stick(Box<Stick>),
    /// `x`: release a sticky grant by its name.
    Unstick(Box<Unstick>),
    /// `u`: begin or finish a run.
    Run(Box<Run>),
}

impl Request {
    /// Returns the level that a server must offer for this request.
    pub fn level(&self) -> Level {
        match self {
            Self::Acquire(_) | Self::Release(_) | Self::Hello => Level::One,
            Self::Claim(_) | Self::Renew(_) | Self::Withdraw(_) | Self::Watch(_) => Level::Two,
            Self::Ping | Self::Named(_) | Self::Stick(_) | Self::Unstick(_) | Self::Run(_) => {
                Level::Three
            }
        }
    }
}

impl From<level2::Request> for Request {
    fn from(request: level2::Request) -> Self {
        match request {
            level2::Request::Acquire(acquire) => Self::Acquire(acquire),
            level2::Request::Release(release) => Self::Release(release),
            level2::Request::Hello => Self::Hello,
            level2::Request::Claim(acquire) => Self::Claim(acquire),
            level2::Request::Renew(renew) => Self::Renew(renew),
            level2::Request::Withdraw(withdraw) => Self::Withdraw(withdraw),
            level2::Request::Watch(watch) => Self::Watch(watch),
        }
    }
}

impl From<crate::Request> for Request {
    fn from(request: crate::Request) -> Self {
        level2::Request::from(request).into()
    }
}

/// Decodes one request from the front of `buf`. Ops above `level` are unknown.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::level3::{Decode, Level, Reason, Request, decode_request};
/// assert_eq!(decode_request(b"p\n", Level::Three), Decode::Complete(Request::Ping, 2));
/// assert_eq!(decode_request(b"p\n", Level::Two), Decode::Refused(Reason::BadOp));
/// ```
pub fn decode_request(buf: &[u8], level: Level) -> Decode<Request> {
    match (level, op(buf)) {
        (Level::Three, Some(b'n')) => decode(buf, 32, Named::decode)
            .map(Box::new)
            .map(Request::Named),
        (Level::Three, Some(b's')) => decode(buf, 36, Stick::decode)
            .map(Box::new)
            .map(Request::Stick),
        (Level::Three, Some(b'x')) => decode(buf, 16, Unstick::decode)
            .map(Box::new)
            .map(Request::Unstick),
        (Level::Three, Some(b'u')) => decode(buf, 37, Run::decode).map(Box::new).map(Request::Run),
        (Level::Three, Some(b'p')) => decode(buf, 0, |frame| match frame.body {
            [] => Ok(Request::Ping),
            _ => Err(Reason::BadRequest),
        }),
        (Level::Three | Level::Two, _) => {
            level2::decode_request(buf, level2::Level::Two).map(From::from)
        }
        (Level::One, _) => level2::decode_request(buf, level2::Level::One).map(From::from),
    }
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
        Request::Ping => encode(b'p', &[], out),
        Request::Named(named) => named.encode(out),
        Request::Stick(stick) => stick.encode(out),
        Request::Unstick(unstick) => unstick.encode(out),
        Request::Run(run) => run.encode(out),
    }
}
