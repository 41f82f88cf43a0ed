//! The frames of level 2: the vectors of the specification, round trips, and malformed input.

use std::sync::Arc;

use proptest::prelude::*;

use crate::*;

const OWNER: Owner = Owner(10);

fn key() -> Key {
    "job".parse().unwrap()
}

fn claim() -> Claim {
    Claim::new(std::array::from_fn(|index| index as u8 + 1)).unwrap()
}

fn acquire() -> ClaimedAcquire {
    ClaimedAcquire {
        wait: Wait(5),
        lease: Lease::from_seconds(30).unwrap(),
        owner: OWNER,
        limit: Limit::SHARED,
        claim: claim(),
        attempt: 2,
        key: key(),
        label: "a b".parse().unwrap(),
    }
}

fn requests() -> Vec<Request> {
    let (owner, token, claim) = (OWNER, Token::new(7), claim());
    vec![
        Request::Hello,
        Request::Claim(acquire()),
        Request::Renew(Renew {
            lease: Lease::from_seconds(30).unwrap(),
            owner,
            token,
            claim,
            key: key(),
        }),
        Request::Withdraw(Withdraw {
            owner,
            token: None,
            claim,
            key: key(),
        }),
        Request::Watch(Watch {
            wait: Wait(30),
            owner,
            after: Version::NONE,
            key: key(),
        }),
    ]
}

fn holders(labels: &[&str]) -> Reply {
    let holders = Holders::new(
        Version(0x33),
        (7..).map(Token::new).zip(labels.iter().copied()),
    );
    Reply::Holders {
        owner: OWNER,
        holders: Arc::new(holders),
        key: key(),
    }
}

fn replies() -> Vec<Reply> {
    let owner = OWNER;
    vec![
        Reply::Level(Level::Two),
        Reply::Claimed {
            token: Token::new(7),
            owner,
            waited_ms: 1000,
            key: key(),
        },
        Reply::Refused {
            owner,
            cause: Cause::Forbidden,
            key: key(),
        },
        Reply::Renewed {
            owner,
            lease_ms: 30_000,
            key: key(),
        },
        Reply::Withdrawn {
            owner,
            released: true,
            key: key(),
        },
        holders(&["a b", ""]),
    ]
}

fn request_bytes(request: &Request) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(request, &mut bytes);
    bytes
}

fn reply_bytes(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_reply(reply, &mut bytes);
    bytes
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn frames_have_the_bytes_of_the_specification() {
    let vectors = [
        "52 0000000000000000 006c6576656c32 0a",
        "61 05 1e 000000000000000a 0400 0102030405060708090a0b0c0d0e0f10 00000002 \
         6a6f6220612062 0a",
        "72 1e 000000000000000a 0000000000000007 0102030405060708090a0b0c0d0e0f10 6a6f62 0a",
        "77 000000000000000a 0000000000000000 0102030405060708090a0b0c0d0e0f10 6a6f62 0a",
        "6f 1e 000000000000000a 0000000000000000 6a6f62 0a",
        "48 02 0a",
        "67 0000000000000007 000000000000000a 000003e8 6a6f62 0a",
        "62 000000000000000a 04 6a6f62 0a",
        "6b 000000000000000a 00007530 6a6f62 0a",
        "64 000000000000000a 01 6a6f62 0a",
        "68 000000000000000a 0000000000000033 0002 6a6f62 0a \
         65 0000000000000007 612062 0a 65 0000000000000008 0a",
    ];
    let mut frames: Vec<_> = requests().iter().map(request_bytes).collect();
    frames.extend(replies().iter().map(reply_bytes));
    let frames: Vec<_> = frames.iter().map(|bytes| hex(bytes)).collect();
    assert_eq!(frames, vectors.map(|vector| vector.replace(' ', "")));
}

#[test]
fn frames_are_incomplete_until_their_last_byte() {
    fn check<T: PartialEq + std::fmt::Debug>(value: T, frame: &[u8], read: fn(&[u8]) -> Decode<T>) {
        let bytes = [b"\n", frame, b"next"].concat();
        for length in 1..=frame.len() {
            assert_eq!(read(&bytes[..length]), Decode::Incomplete(1));
        }
        assert_eq!(read(&bytes), Decode::Complete(value, 1 + frame.len()));
    }
    for request in requests() {
        let bytes = request_bytes(&request);
        check(request, &bytes, |buf| decode_request(buf, Level::Two));
    }
    let errors = Reason::ALL.iter().copied().map(Reply::Error);
    for reply in replies().into_iter().chain(errors) {
        let bytes = reply_bytes(&reply);
        check(reply, &bytes, decode_reply);
    }
}

#[test]
fn the_ops_of_level_1_keep_their_limit_at_every_level() {
    for op in *b"AR" {
        assert_eq!(
            decode_request(&[op; 192], Level::Four),
            Decode::Incomplete(0)
        );
        let too_long = decode_request(&[op; 193], Level::Four);
        assert_eq!(too_long, Decode::Refused(Reason::LineTooLong));
    }
}

#[test]
fn each_level_knows_exactly_its_ops() {
    for (level, ops) in [
        (Level::One, "\nAR"),
        (Level::Two, "\nARaorw"),
        (Level::Three, "\nARanoprsuwx"),
        (Level::Four, "\n+ARanoprsuwx"),
    ] {
        let is_known =
            |op: &u8| envelope::decode_request(&[*op], level) != Decode::Refused(Reason::BadOp);
        assert_eq!(
            Vec::from_iter((0..=u8::MAX).filter(is_known)),
            ops.as_bytes()
        );
    }
}

#[test]
fn the_replies_of_level_1_keep_their_limit() {
    for op in *b"ATBRNMLE" {
        assert_eq!(decode_reply(&[op; 192]), Decode::Incomplete(0));
        assert_eq!(
            decode_reply(&[op; 193]),
            Decode::Refused(Reason::LineTooLong)
        );
    }
}

#[test]
fn each_malformed_field_has_its_reason() {
    let valid = request_bytes(&Request::Claim(acquire()));
    let refusal = |range: std::ops::Range<usize>, bytes: &[u8]| {
        let mut frame = valid.clone();
        frame.splice(range, bytes.iter().copied());
        match decode_request(&frame, Level::Two) {
            Decode::Refused(reason) => reason,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refusal(2..3, &[0]), Reason::BadLease);
    assert_eq!(refusal(11..13, &[0, 0]), Reason::BadLimit);
    assert_eq!(refusal(11..13, &[4, 1]), Reason::BadLimit);
    assert_eq!(refusal(13..29, &[0; 16]), Reason::BadClaim);
    assert_eq!(refusal(33..36, b""), Reason::BadKey);
    assert_eq!(refusal(37..40, &[0xff]), Reason::BadLabel);
    assert_eq!(refusal(37..40, &[b'x'; 129]), Reason::BadLabel);
    assert_eq!(refusal(37..40, &[b'x'; 475]), Reason::BadLabel);
    assert_eq!(refusal(37..40, &[b'x'; 476]), Reason::LineTooLong);
}

#[test]
fn the_longest_reply_is_within_its_bound() {
    let label = "x".repeat(LABEL_BYTES_MAX);
    let longest = holders(&vec![label.as_str(); HOLDERS_MAX.into()]);
    let bytes = reply_bytes(&longest);
    assert!(bytes.len() <= REPLY_BYTES_MAX);
    assert_eq!(decode_reply(&bytes), Decode::Complete(longest, bytes.len()));
    let too_many = reply_bytes(&holders(&vec![""; usize::from(HOLDERS_MAX) + 1]));
    assert_eq!(decode_reply(&too_many), Decode::Refused(Reason::BadRequest));
}

#[test]
fn a_claim_is_never_printed() {
    assert_eq!(format!("{:?}", claim()), "Claim(..)");
}

proptest! {
    #[test]
    fn random_bytes_never_panic(op in prop::sample::select(&b"arwoHgbkdh"[..]), rest: Vec<u8>) {
        let bytes = [&[op][..], &rest, b"\n"].concat();
        if let Decode::Complete(_, consumed) = decode_request(&bytes, Level::Two) {
            prop_assert!(consumed <= bytes.len());
        }
        if let Decode::Complete(_, consumed) = decode_reply(&bytes) {
            prop_assert!(consumed <= bytes.len());
        }
    }
}
