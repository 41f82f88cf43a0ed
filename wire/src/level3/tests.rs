//! What level 3 adds. The tests of level 2 cover the frames that both share.

use proptest::prelude::*;

use super::*;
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

proptest! {
    #[test]
    fn a_reply_of_level_2_means_the_same(op in prop::sample::select(&b"ATRgbkdh"[..]), rest: Vec<u8>) {
        let bytes = [&[op][..], &rest, b"\n"].concat();
        if let Decode::Complete(reply, length) = level2::decode_reply(&bytes) {
            prop_assert_eq!(decode_reply(&bytes), Decode::Complete(reply.into(), length));
        }
    }
}
