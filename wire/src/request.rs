//! Encodes and decodes the requests of all levels.

use std::time::Duration;

use crate::claims::{ClaimedAcquire, Renew, Watch, Withdraw};
use crate::framing::{Decode, Frame, decode, encode, op, without_known_op};
use crate::level::Level;
use crate::reason::Reason;
use crate::sticky::{Named, Run, Stick, Unstick};
use crate::types::{Key, Lease, Owner, Token, Wait};

/// The key that makes a release of token 0 a [`Request::Hello`].
pub const HELLO_KEY: &str = "\0level2";

/// The time between two pings of a session that has an unanswered acquire.
pub const PING_INTERVAL: Duration = Duration::from_millis(500);

/// The silence after which a session that has sent a ping loses its queued acquires.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// `A`: acquire an exclusive lock, as at level 1.
    Acquire(Acquire),
    /// `R`: release a grant.
    Release(Release),
    /// `R` with token 0 and [`HELLO_KEY`]: ask for the server's level.
    Hello,
    /// `a`: acquire a lock under a claim.
    Claim(ClaimedAcquire),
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

/// The fields of an acquire without a claim.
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

/// Decodes one request from the front of `buf`. Ops above `level` are unknown.
///
/// # Examples
///
/// ```
/// # use ticketing_wire::{Decode, Level, Reason, Request, decode_request};
/// assert_eq!(decode_request(b"p\n", Level::Three), Decode::Complete(Request::Ping, 2));
/// assert_eq!(decode_request(b"p\n", Level::Two), Decode::Refused(Reason::BadOp));
/// ```
pub fn decode_request(buf: &[u8], level: Level) -> Decode<Request> {
    let (has_claims, has_sticky) = (level >= Level::Two, level >= Level::Three);
    match op(buf) {
        Some(b'A') => decode(buf, 10, acquire),
        Some(b'R') => decode(buf, 8, release),
        Some(b'a') if has_claims => decode(buf, 32, ClaimedAcquire::decode).map(Request::Claim),
        Some(b'r') if has_claims => decode(buf, 33, Renew::decode).map(Request::Renew),
        Some(b'w') if has_claims => decode(buf, 32, Withdraw::decode).map(Request::Withdraw),
        Some(b'o') if has_claims => decode(buf, 17, Watch::decode).map(Request::Watch),
        Some(b'n') if has_sticky => {
            decode(buf, 32, Named::decode).map(|it| Request::Named(it.into()))
        }
        Some(b's') if has_sticky => {
            decode(buf, 36, Stick::decode).map(|it| Request::Stick(it.into()))
        }
        Some(b'x') if has_sticky => {
            decode(buf, 16, Unstick::decode).map(|it| Request::Unstick(it.into()))
        }
        Some(b'u') if has_sticky => decode(buf, 37, Run::decode).map(|it| Request::Run(it.into())),
        Some(b'p') if has_sticky => decode(buf, 0, |frame| match frame.body {
            [] => Ok(Request::Ping),
            _ => Err(Reason::BadRequest),
        }),
        _ => without_known_op(buf),
    }
}

fn acquire(mut frame: Frame<'_>) -> Result<Request, Reason> {
    Ok(Request::Acquire(Acquire {
        wait: Wait(frame.byte()),
        lease: frame.lease()?,
        owner: frame.owner(),
        key: frame.key()?,
    }))
}

fn release(mut frame: Frame<'_>) -> Result<Request, Reason> {
    let (token, key) = (frame.token(), frame.key()?);
    if token.get() == 0 && key.as_str() == HELLO_KEY {
        return Ok(Request::Hello);
    }
    Ok(Request::Release(Release { token, key }))
}

/// Appends the frame of `request` to `out`.
pub fn encode_request(request: &Request, out: &mut Vec<u8>) {
    match request {
        Request::Acquire(acquire) => {
            let times = [acquire.wait.0, acquire.lease.seconds()];
            let owner = acquire.owner.0.to_be_bytes();
            encode(b'A', &[&times, &owner, acquire.key.as_bytes()], out);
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
