//! The decoders of level 3 against a second reader, written from section 10 of the protocol, and
//! against the encoders.

use wire::{Decode, Level};

use crate::level2::round_trip;
use crate::naive::{Frame, Read, after_keep_alives};
use crate::naive2;

/// The ops with the lengths of their header fields.
const REQUESTS: &[(u8, &[usize])] = &[
    (b'p', &[]),
    (b'n', &[1, 1, 8, 2, 16, 4]),
    (b's', &[4, 8, 8, 16]),
    (b'x', &[8, 8]),
    (b'u', &[1, 4, 8, 8, 16]),
];
const REPLIES: &[(u8, &[usize])] = &[(b'S', &[8, 8, 8, 1]), (b'U', &[8, 1, 1])];

const SECONDS_MAX: u128 = 31_622_400;

/// Reads `input` as requests and as replies, until a frame is incomplete or refused.
pub fn compare(input: &[u8]) {
    let decode_request = |bytes: &[u8]| wire::decode_request(bytes, Level::Three);
    read_all(input, REQUESTS, decode_request, wire::encode_request);
    read_all(input, REPLIES, wire::decode_reply, wire::encode_reply);
}

fn read_all<T: std::fmt::Debug + PartialEq>(
    mut input: &[u8],
    layouts: &[(u8, &[usize])],
    decode: impl Fn(&[u8]) -> Decode<T> + Copy,
    encode: fn(&T, &mut Vec<u8>),
) {
    loop {
        let rest = after_keep_alives(input);
        if let Some(layout) = layouts.iter().find(|(op, _)| rest.first() == Some(op)) {
            match (naive2::read(rest, *layout), decode(rest)) {
                (Read::More, Decode::Incomplete(0)) => {}
                (Read::Fault(fault), Decode::Refused(reason)) => assert_eq!(fault, reason.as_str()),
                (Read::Frame(frame), Decode::Refused(reason)) => {
                    assert_eq!(first_fault(&frame, layout.1), Some(reason.as_str()));
                }
                (Read::Frame(frame), Decode::Complete(value, bytes)) => {
                    assert_eq!(first_fault(&frame, layout.1), None);
                    // No field is lost. Only the space before an empty label may be left out.
                    let mut encoded = Vec::new();
                    encode(&value, &mut encoded);
                    if encoded != rest[..bytes] {
                        assert_ne!(frame.op, b's');
                        encoded.insert(encoded.len() - 1, b' ');
                        assert_eq!(encoded, rest[..bytes]);
                    }
                }
                (_, decoded) => panic!("the second reader differs from {decoded:?}"),
            }
        }
        match round_trip(input, decode, encode) {
            Some(bytes) => input = &input[bytes..],
            None => return,
        }
    }
}

fn first_fault(frame: &Frame<'_>, lengths: &[usize]) -> Option<&'static str> {
    let mut header = frame.header.iter();
    let numbers = Vec::from_iter(lengths.iter().map(|length| {
        let bytes = header.by_ref().take(*length);
        bytes.fold(0, |sum, byte| sum * 256 + u128::from(*byte))
    }));
    let outside = |at: usize, min, max| !(min..=max).contains(&numbers[at]);
    let count = match frame.op {
        b'S' => 1,
        b'U' => 2,
        _ => 3,
    };
    let words = Vec::from_iter(frame.body.splitn(count, |byte| *byte == b' '));
    let word = |at: usize| words.get(at).copied().unwrap_or_default();
    let is_text = |text: &[u8], min, max| {
        (min..=max).contains(&text.len()) && std::str::from_utf8(text).is_ok()
    };
    let (key, second) = (word(0), word(1));
    let label = if frame.op == b'U' { second } else { word(2) };
    Some(match frame.op {
        b'p' => return (!frame.body.is_empty()).then_some("bad_request"),
        b'n' if outside(1, 1, 250) => "bad_lease",
        b'n' if outside(3, 1, 1024) => "bad_limit",
        b'n' if numbers[4] == 0 => "bad_claim",
        b's' if outside(0, 0, SECONDS_MAX) && numbers[0] != 0xffff_ffff => "bad_lease",
        b's' if numbers[0] == 0 && (numbers[2], numbers[3]) != (0, 0) => "bad_lease",
        b's' if numbers[2] == 0 && numbers[3] != 0 => "bad_request",
        b's' if numbers[2] != 0 && numbers[3] == 0 => "bad_claim",
        b'u' if outside(0, 1, 3) => "bad_request",
        b'u' if outside(1, 1, SECONDS_MAX) => "bad_lease",
        b'u' if numbers[4] == 0 => "bad_claim",
        // No grant has the token 0.
        b'S' if numbers[1] == 0 || outside(3, 0, 1) => "bad_request",
        b'U' if outside(1, 0, 1) || outside(2, 0, 1) => "bad_request",
        _ if !is_text(key, 1, 128) || key.contains(&b' ') => "bad_key",
        b'u' if !is_text(second, 1, 127_usize.saturating_sub(key.len()))
            || second.contains(&b'@') =>
        {
            "bad_key"
        }
        b'n' | b's' | b'x' if !is_text(second, 1, 64) => "bad_holder",
        b'x' if words.len() > 2 => "bad_holder",
        _ if !is_text(label, 0, 128) => "bad_label",
        _ => return None,
    })
}
