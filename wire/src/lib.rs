//! The client protocol as data: the types of its fields, its frames and its handshake.
//!
//! `docs/reference/PROTOCOL.md` is the same in words. Client and server share this crate. It has no
//! sockets, no runtime and no clock, so tests can feed it byte by byte.

mod attributes;
mod claim_types;
mod claims;
pub mod envelope;
mod framing;
mod handshake;
mod holders;
mod level;
mod reason;
mod reply;
mod request;
mod sticky;
#[cfg(test)]
mod tests;
mod types;

pub use attributes::{
    ATTEMPTS_MAX, ATTRIBUTES_BYTES_MAX, AttributeError, Attributes, GRACE_SECONDS_DEFAULT,
    GRACE_SECONDS_MAX, REASON_BYTES_MAX, RunOutcome, TIME_MAX, name,
};
pub use claim_types::{
    CLAIM_BYTES, Claim, HOLDERS_MAX, LABEL_BYTES_MAX, Label, LabelError, Limit, LimitError, Version,
};
pub use claims::{ClaimedAcquire, Renew, Watch, Withdraw};
pub use envelope::Envelope;
pub use framing::{Decode, FRAME_BYTES_MAX, LEVEL1_FRAME_BYTES_MAX};
pub use handshake::{
    AuthToken, DIGEST_BYTES, HANDSHAKE_LINE_BYTES_MAX, NONCE_BYTES, NONCE_RANDOM_BYTES, Nonce,
    decode_challenge, decode_line, digest, identify, verify,
};
pub use holders::{Holder, Holders};
pub use level::Level;
pub use reason::Reason;
pub use reply::{
    ADDRESS_BYTES_MAX, Cause, REPLY_BYTES_MAX, Reply, decode_reply, decode_unknown_reason,
    encode_holders_head, encode_reply, is_address,
};
pub use request::{
    Acquire, HELLO_KEY, PING_INTERVAL, Release, Request, SILENCE_MAX, decode_request,
    encode_request,
};
pub use sticky::{
    HOLDER_NAME_BYTES_MAX, HolderName, HolderNameError, Named, RECORD_HOLDER, Run, RunKey,
    RunKeyError, RunStep, STICKY_GRANTS_MAX, STICKY_SECONDS_MAX, Stick, StickForm, StickyLease,
    StickyLeaseError, Unstick,
};
pub use types::{
    KEY_BYTES_MAX, Key, KeyError, LEASE_SECONDS_MAX, Lease, LeaseError, Owner, Token, Wait,
};
