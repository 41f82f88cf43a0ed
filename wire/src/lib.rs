//! The client protocol: its field types, its frames and its handshake, without any I/O.
//!
//! The server and the Rust client both use this crate, and `docs/reference/PROTOCOL.md` specifies
//! the same protocol in prose. The crate has no sockets, no runtime and no clock. It only converts
//! between bytes and values, so tests can feed it one byte at a time.
//!
//! # A connection
//!
//! A connection starts with a handshake. The server sends a random [`Nonce`], and the client
//! replies with a [`digest`] that proves it knows an [`AuthToken`] without sending the token.
//!
//! After that, both sides send *frames*. A frame is one byte for the operation, a binary header of
//! fixed size, a body such as the key, and a newline. The client sends each [`Request`] with
//! [`encode_request`], and the server reads it with [`decode_request`]. [`encode_reply`] and
//! [`decode_reply`] do the same for a [`Reply`]. A client can have many requests in flight, and the
//! replies may come in a different order. So most requests carry an id, the [`Owner`], which the
//! reply repeats. A release of level 1 is matched by its token instead.
//!
//! # Decoding untrusted bytes
//!
//! Decoding is incremental. The caller passes all the bytes that have arrived, and gets a
//! [`Decode`]: a complete value, a request for more bytes, or a refusal. Frames have a maximum
//! size, [`FRAME_BYTES_MAX`], so a peer cannot make the decoder search or allocate without limit.
//! Types such as [`Key`], [`Lease`] and [`Label`] can hold only valid values, so the code behind
//! the decoder need not check them again.
//!
//! # Levels
//!
//! The protocol has four [levels](Level), and each includes those below it. A session starts at
//! level 1, and asks for more with [`Request::Hello`]. One `Request` type and one `Reply` type
//! cover all levels.
//!
//! | level | adds |
//! |---|---|
//! | 1 | acquire and release |
//! | 2 | renewals, labels, watches, shared locks, and the [`Claim`], a secret that identifies an acquire across its retries |
//! | 3 | pings, sticky grants, which belong to a name and outlive their caller, and the runs of jobs |
//! | 4 | [`Attributes`]: named values that are sent before a request or a reply, and are decoded with it into an [`Envelope`] |
//!
//! Level 4 is the last. A new feature adds an attribute to [`name`] instead of a level.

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
