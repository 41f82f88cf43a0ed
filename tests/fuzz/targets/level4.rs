//! The decoders of level 4 against those of level 3, a second reader, and the encoders.

use wire::{Decode, Envelope, Level};

use crate::level2::round_trip;
use crate::naive::after_keep_alives;

/// Reads `input` as requests and as replies, until one is incomplete or refused.
pub fn compare(input: &[u8]) {
    let request = |bytes: &[u8]| wire::envelope::decode_request(bytes, Level::Four);
    let bare = |bytes: &[u8]| wire::decode_request(bytes, Level::Three);
    read_all(input, request, bare, wire::envelope::encode_request);
    read_all(
        input,
        wire::envelope::decode_reply,
        wire::decode_reply,
        wire::envelope::encode_reply,
    );
}

fn read_all<T: std::fmt::Debug + PartialEq>(
    mut input: &[u8],
    decode: fn(&[u8]) -> Decode<Envelope<T>>,
    decode_bare: fn(&[u8]) -> Decode<T>,
    encode: fn(&Envelope<T>, &mut Vec<u8>),
) {
    while let Decode::Complete(envelope, bytes) = decode(input) {
        round_trip(input, decode, encode);
        let frames = after_keep_alives(&input[..bytes]);
        let lines = frames.split_inclusive(|byte| *byte == b'\n');
        let mut used = 0;
        for line in lines.take_while(|line| line[0] == b'+') {
            let text = std::str::from_utf8(&line[1..line.len() - 1]).expect("it was accepted");
            let (name, value) = text.split_once(' ').unwrap_or((text, ""));
            assert_eq!(envelope.attributes.get(name), Some(value));
            used += line.len();
        }
        assert!(used <= 1_024);
        let bare = Decode::Complete(envelope.message, frames.len() - used);
        assert_eq!(decode_bare(&frames[used..]), bare);
        input = &input[bytes..];
    }
}
