//! The decoders of level 2 against the second reader and the encoders.

use std::fmt::Debug;

use wire::{Claim, Decode, Key, Level, Reply, Request, Token};

use crate::naive::after_keep_alives;
use crate::naive2::{self, Fields, Message};

/// Reads `input` as requests and as replies, until a frame is incomplete or refused.
pub fn compare(input: &[u8]) {
    let mut rest = input;
    while let Some(bytes) = request(rest) {
        rest = &rest[bytes..];
    }
    let mut rest = input;
    while let Some(bytes) = reply(rest) {
        rest = &rest[bytes..];
    }
}

/// Checks the request at the front of `input`. Returns its length, if it is complete.
fn request(input: &[u8]) -> Option<usize> {
    let decode = |bytes: &[u8]| wire::decode_request(bytes, Level::Two);
    if !agree(input, naive2::REQUESTS, decode, request_fields) {
        assert_eq!(decode(input), wire::decode_request(input, Level::One));
    }
    round_trip(input, decode, wire::encode_request)
}

/// Checks the reply at the front of `input`. Returns its length, if it is complete.
fn reply(input: &[u8]) -> Option<usize> {
    agree(input, naive2::REPLIES, wire::decode_reply, reply_fields);
    round_trip(input, wire::decode_reply, wire::encode_reply)
}

/// Compares a decoder with the second reader. Returns false if the op is not one of `layouts`.
fn agree<T>(
    input: &[u8],
    layouts: &[(u8, &[usize])],
    decode: impl Fn(&[u8]) -> Decode<T>,
    fields: fn(&T) -> Vec<Fields>,
) -> bool {
    let rest = after_keep_alives(input);
    let keep_alives = input.len() - rest.len();
    let Some(layout) = layouts.iter().find(|(op, _)| rest.first() == Some(op)) else {
        return false;
    };
    let ours = match decode(input) {
        Decode::Complete(value, bytes) => Message::Frames(fields(&value), bytes - keep_alives),
        Decode::Incomplete(dropped) => {
            assert_eq!(dropped, keep_alives);
            Message::More
        }
        Decode::Refused(reason) => Message::Fault(reason.as_str()),
    };
    let mut other = naive2::read_message(rest, *layout);
    // Every level above 4 counts as 4.
    if let (b'H', Message::Frames(frames, _)) = (layout.0, &mut other) {
        frames[0].1[0] = frames[0].1[0].min(4);
    }
    assert_eq!(ours, other);
    true
}

/// Checks that a value needs its last byte, and survives encoding. Returns its length.
pub fn round_trip<T: Debug + PartialEq>(
    input: &[u8],
    decode: impl Fn(&[u8]) -> Decode<T>,
    encode: fn(&T, &mut Vec<u8>),
) -> Option<usize> {
    let Decode::Complete(value, bytes) = decode(input) else {
        return None;
    };
    let early = decode(&input[..bytes - 1]);
    assert!(matches!(early, Decode::Incomplete(_)), "{early:?}");
    let mut encoded = Vec::new();
    encode(&value, &mut encoded);
    assert_eq!(decode(&encoded), Decode::Complete(value, encoded.len()));
    Some(bytes)
}

fn frame(op: u8, numbers: &[u64], key: &Key) -> Fields {
    let numbers = numbers.iter().map(|number| u128::from(*number)).collect();
    (op, numbers, key.as_bytes().to_vec(), Vec::new())
}

fn with_claim(mut frame: Fields, claim: Claim) -> Fields {
    frame.1.push(u128::from_be_bytes(claim.to_bytes()));
    frame
}

fn request_fields(request: &Request) -> Vec<Fields> {
    vec![match request {
        Request::Claim(a) => {
            let (wait, lease, limit) = (a.wait.0, a.lease.seconds(), a.limit.get());
            let numbers = [wait.into(), lease.into(), a.owner.0, limit.into()];
            let mut frame = with_claim(frame(b'a', &numbers, &a.key), a.claim);
            frame.1.push(a.attempt.into());
            frame.3 = a.label.as_str().into();
            frame
        }
        Request::Renew(r) => {
            let numbers = [r.lease.seconds().into(), r.owner.0, r.token.get()];
            with_claim(frame(b'r', &numbers, &r.key), r.claim)
        }
        Request::Withdraw(w) => {
            assert_ne!(w.token, Some(Token::new(0)));
            let numbers = [w.owner.0, w.token.map_or(0, Token::get)];
            with_claim(frame(b'w', &numbers, &w.key), w.claim)
        }
        Request::Watch(o) => frame(b'o', &[o.wait.0.into(), o.owner.0, o.after.0], &o.key),
        other => panic!("{other:?} for an op of level 2"),
    }]
}

fn reply_fields(reply: &Reply) -> Vec<Fields> {
    vec![match reply {
        Reply::Level(level) => (b'H', vec![*level as u128], Vec::new(), Vec::new()),
        Reply::Claimed {
            token,
            owner,
            waited_ms,
            key,
        } => frame(b'g', &[token.get(), owner.0, (*waited_ms).into()], key),
        Reply::Refused { owner, cause, key } => frame(b'b', &[owner.0, *cause as u64], key),
        Reply::Renewed {
            owner,
            lease_ms,
            key,
        } => frame(b'k', &[owner.0, (*lease_ms).into()], key),
        Reply::Withdrawn {
            owner,
            released,
            key,
        } => frame(b'd', &[owner.0, (*released).into()], key),
        Reply::Holders {
            owner,
            holders,
            key,
        } => {
            let count = holders.len() as u64;
            let head = frame(b'h', &[owner.0, holders.version().0, count], key);
            let each = holders
                .iter()
                .map(|(token, label)| (b'e', vec![token.get().into()], Vec::new(), label.into()));
            return [head].into_iter().chain(each).collect();
        }
        other => panic!("{other:?} for an op of level 2"),
    }]
}
