//! The client protocol as data: the types of its fields, its frames and its handshake.
//!
//! `docs/reference/PROTOCOL.md` is the same in words. Client and server share this crate. It has no
//! sockets, no runtime and no clock, so tests can feed it byte by byte.

mod frame;
mod handshake;
pub mod level2;
pub mod level3;
pub mod level4;
mod types;

pub use frame::{
    ADDRESS_BYTES_MAX, Acquire, Decode, FRAME_BYTES_MAX, Reason, Release, Reply, Request,
    decode_reply, decode_request, decode_unknown_reason, encode_reply, encode_request, is_address,
};
pub use handshake::{
    AuthToken, DIGEST_BYTES, HANDSHAKE_LINE_BYTES_MAX, NONCE_BYTES, NONCE_RANDOM_BYTES, Nonce,
    decode_challenge, decode_line, digest, identify, verify,
};
pub use types::{
    KEY_BYTES_MAX, Key, KeyError, LEASE_SECONDS_MAX, Lease, LeaseError, Owner, Token, Wait,
};
