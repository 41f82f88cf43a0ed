//! Bytes of a peer: no decoder panics or takes memory without bound.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| raft::transport::fuzzing::decode_frames(input));
