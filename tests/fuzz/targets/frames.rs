//! Client frames in both directions: our decoder against a second reader, and against our encoder.
#![no_main]

mod level2;
mod level3;
mod level4;
mod naive;
mod naive2;

use libfuzzer_sys::fuzz_target;
use naive::{Frame, Read};
use wire::{Decode, Level, Reply, Request};

fuzz_target!(|input: &[u8]| {
    let decode_request = |bytes: &[u8]| wire::decode_request(bytes, Level::One);
    compare(input, naive::REQUESTS, decode_request, check_request);
    compare(input, naive::REPLIES, wire::decode_reply, check_reply);
    level2::compare(input);
    level3::compare(input);
    level4::compare(input);
});

/// Has both read one frame after the other, until one of them can't.
fn compare<T: std::fmt::Debug>(
    mut input: &[u8],
    ops: &[(u8, usize)],
    decode: fn(&[u8]) -> Decode<T>,
    check: fn(&T, &Frame<'_>) -> Vec<&'static str>,
) {
    loop {
        let rest = naive::after_keep_alives(input);
        let keep_alives = input.len() - rest.len();
        // A reply is decoded at any level. The other readers compare those of the higher ones.
        if ops == naive::REPLIES && rest.first().is_some_and(|op| b"HgbkdhSU".contains(op)) {
            return;
        }
        match (decode(input), naive::read(rest, ops)) {
            (Decode::Complete(value, bytes), Read::Frame(frame)) => {
                assert_eq!(check(&value, &frame), [""; 0], "{value:?}, {frame:?}");
                let frame_bytes = 1 + frame.header.len() + frame.body.len() + 1;
                assert_eq!(bytes, keep_alives + frame_bytes, "{value:?}");
                let early = decode(&input[..bytes - 1]);
                assert!(matches!(early, Decode::Incomplete(_)), "{early:?}");
                input = &input[bytes..];
            }
            (Decode::Incomplete(dropped), Read::More) => {
                assert_eq!(dropped, keep_alives);
                return;
            }
            (Decode::Refused(reason), Read::Fault(fault)) => {
                assert_eq!(reason.as_str(), fault);
                return;
            }
            (Decode::Refused(reason), Read::Frame(frame)) => {
                let faults = match ops.len() {
                    2 => frame.request_faults(),
                    _ => frame.reply_faults(),
                };
                assert!(faults.contains(&reason.as_str()), "{reason}, {frame:?}");
                let unknown = wire::decode_unknown_reason(input);
                let text = unknown.as_ref().map(String::as_bytes);
                let is_reply = ops.len() > 2;
                let expected = (is_reply && frame.has_unknown_reason()).then_some(frame.body);
                assert!(!is_reply || text == expected, "{unknown:?}, {frame:?}");
                return;
            }
            (ours, other) => panic!("{ours:?}, {other:?}"),
        }
    }
}

/// Compares a request with the frame, and returns what is wrong with the frame.
fn check_request(request: &Request, frame: &Frame<'_>) -> Vec<&'static str> {
    let mut encoded = Vec::new();
    wire::encode_request(request, &mut encoded);
    assert_eq!(encoded, whole(frame));
    match request {
        Request::Acquire(acquire) => {
            let fields = [acquire.wait.0, acquire.lease.seconds()];
            assert_eq!((frame.op, &frame.header[..2]), (b'A', &fields[..]));
            assert_eq!(acquire.owner.0, frame.number(2));
            assert_eq!(acquire.key.as_bytes(), frame.body);
        }
        Request::Release(release) => {
            assert_eq!((frame.op, frame.number(0)), (b'R', release.token.get()));
            assert_eq!(release.key.as_bytes(), frame.body);
        }
        Request::Hello => assert_eq!(whole(frame), b"R\0\0\0\0\0\0\0\0\0level2\n"),
        other => panic!("{other:?} at level 1"),
    }
    frame.request_faults()
}

fn check_reply(reply: &Reply, frame: &Frame<'_>) -> Vec<&'static str> {
    let mut encoded = Vec::new();
    wire::encode_reply(reply, &mut encoded);
    assert_eq!(encoded, whole(frame));
    let (op, numbers, body) = match reply {
        Reply::Granted { token, owner, key } => (b'A', vec![token.get(), owner.0], key.as_bytes()),
        Reply::TimedOut { owner, key } => (b'T', vec![owner.0], key.as_bytes()),
        Reply::Busy { owner, key } => (b'B', vec![owner.0], key.as_bytes()),
        Reply::Released { token, key } => (b'R', vec![token.get()], key.as_bytes()),
        Reply::NotCurrent { token, key } => (b'N', vec![token.get()], key.as_bytes()),
        Reply::Moved(address) => (b'M', vec![], address.as_bytes()),
        Reply::Leader(address) => (b'L', vec![], address.as_bytes()),
        Reply::Error(reason) => (b'E', vec![], reason.as_str().as_bytes()),
        other => panic!("{other:?} for an op of level 1"),
    };
    assert_eq!((op, body), (frame.op, frame.body));
    let count = frame.header.len() / 8;
    let expected: Vec<u64> = (0..count).map(|at| frame.number(at * 8)).collect();
    assert_eq!(numbers, expected);
    frame.reply_faults()
}

fn whole(frame: &Frame<'_>) -> Vec<u8> {
    [&[frame.op], frame.header, frame.body, b"\n"].concat()
}
