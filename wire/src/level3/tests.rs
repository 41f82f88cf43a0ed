//! The additions of level 3, and its agreement with level 2 on all other frames.

use super::*;
use crate::level2::tests::{replies, reply_bytes, request_bytes, requests};
use crate::{Owner, Token};

#[test]
fn a_ping_is_two_bytes_and_needs_level_3() {
    let mut bytes = Vec::new();
    encode_request(&Request::Ping, &mut bytes);
    assert_eq!(bytes, [0x70, 0x0a]);
    for (bytes, level, decoded) in [
        (
            &b"\np\np"[..],
            Level::Three,
            Decode::Complete(Request::Ping, 3),
        ),
        (b"\np", Level::Three, Decode::Incomplete(1)),
        (b"px\n", Level::Three, Decode::Refused(Reason::BadRequest)),
        (b"p\n", Level::Two, Decode::Refused(Reason::BadOp)),
        (b"p\n", Level::One, Decode::Refused(Reason::BadOp)),
    ] {
        assert_eq!(decode_request(bytes, level), decoded);
    }
}

#[test]
fn a_decoder_reports_the_highest_level_that_it_knows() {
    for (number, level) in [
        (1, Level::One),
        (2, Level::Two),
        (3, Level::Three),
        (4, Level::Three),
    ] {
        let decoded = decode_reply(&[b'H', number, b'\n']);
        assert_eq!(decoded, Decode::Complete(Reply::Level(level), 3));
    }
    let two = level2::Reply::Level(level2::Level::Two);
    assert_eq!(level2::decode_reply(b"H\x03\n"), Decode::Complete(two, 3));
}

#[test]
fn silent_is_cause_8_and_unknown_at_level_2() {
    let silent = Reply::Refused {
        owner: Owner(10),
        cause: Cause::Silent,
        key: "job".parse().unwrap(),
    };
    let mut bytes = Vec::new();
    encode_reply(&silent, &mut bytes);
    assert_eq!(bytes, b"b\0\0\0\0\0\0\0\x0a\x08job\n");
    assert_eq!(decode_reply(&bytes), Decode::Complete(silent, 14));
    assert_eq!(
        level2::decode_reply(&bytes),
        Decode::Refused(Reason::BadRequest)
    );
}

#[test]
fn a_list_returns_its_holders_even_if_a_token_contains_a_newline() {
    let holders = [(Token::new(10), "é b"), (Token::new(0x0a0a), "")];
    let list = Holders::new(Version(1), holders);
    assert_eq!(Vec::from_iter(list.iter()), holders);
    assert_eq!(list.len(), 2);
}

#[test]
fn frames_of_lower_levels_keep_their_bytes() {
    let (token, owner, key) = (Token::new(7), Owner(10), || "job".parse().unwrap());
    let (wait, lease) = (crate::Wait(5), crate::Lease::from_seconds(30).unwrap());
    let level_1 = [
        level2::Request::Acquire(crate::Acquire {
            wait,
            lease,
            owner,
            key: key(),
        }),
        level2::Request::Release(crate::Release { token, key: key() }),
    ];
    for old in requests().into_iter().chain(level_1) {
        let (expected, mut bytes) = (request_bytes(&old), Vec::new());
        let request = Request::from(old);
        encode_request(&request, &mut bytes);
        assert_eq!(bytes, expected);
        assert_eq!(
            decode_request(&bytes, Level::Three),
            Decode::Complete(request, bytes.len())
        );
    }
    let level_1 = [
        level2::Reply::Granted {
            token,
            owner,
            key: key(),
        },
        level2::Reply::TimedOut { owner, key: key() },
        level2::Reply::Busy { owner, key: key() },
        level2::Reply::Released { token, key: key() },
        level2::Reply::NotCurrent { token, key: key() },
        level2::Reply::Moved("a:1".to_owned()),
        level2::Reply::Leader("a:1".to_owned()),
        level2::Reply::Error(Reason::BadClaim),
    ];
    for old in replies().into_iter().chain(level_1) {
        let (expected, mut bytes) = (reply_bytes(&old), Vec::new());
        let reply = Reply::from(old);
        encode_reply(&reply, &mut bytes);
        assert_eq!(bytes, expected);
        assert_eq!(decode_reply(&bytes), Decode::Complete(reply, bytes.len()));
    }
}
