//! Level 2 of the protocol: claims, renewal, labels, watches and shared locks.
//!
//! The types here cover both levels, and those of the crate's root convert into them. They are
//! separate because programs match on the root's enums, which therefore cannot grow.
//!
//! A session starts at level 1. [`Request::Hello`] asks for more, and [`Reply::Level`] reports what
//! the server offers. Frames of level 1 keep their bytes and their limit at both levels.

pub(crate) mod framing;
mod reply;
mod request;
#[cfg(test)]
pub(crate) mod tests;
mod types;

pub use framing::{Decode, FRAME_BYTES_MAX, Reason};
pub(crate) use reply::issued;
pub(crate) use reply::scan_holders;
pub use reply::{Cause, Holder, Holders, REPLY_BYTES_MAX, Reply, decode_reply, encode_reply};
pub use request::{
    Acquire, HELLO_KEY, Renew, Request, Watch, Withdraw, decode_request, encode_request,
};
pub use types::{
    CLAIM_BYTES, Claim, HOLDERS_MAX, LABEL_BYTES_MAX, Label, LabelError, Level, Limit, LimitError,
    Version,
};
