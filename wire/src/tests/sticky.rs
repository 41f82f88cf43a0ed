//! The frames of level 3.

use crate::*;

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
        (4, Level::Four),
        (10, Level::Four),
    ] {
        let decoded = decode_reply(&[b'H', number, b'\n']);
        assert_eq!(decoded, Decode::Complete(Reply::Level(level), 3));
    }
}

#[test]
fn silent_is_cause_8() {
    let silent = Reply::Refused {
        owner: Owner(10),
        cause: Cause::Silent,
        key: "job".parse().unwrap(),
    };
    let mut bytes = Vec::new();
    encode_reply(&silent, &mut bytes);
    assert_eq!(bytes, b"b\0\0\0\0\0\0\0\x0a\x08job\n");
    assert_eq!(decode_reply(&bytes), Decode::Complete(silent, 14));
}

#[test]
fn a_list_returns_its_holders_even_if_a_token_contains_a_newline() {
    let holders = [(Token::new(10), "é b"), (Token::new(0x0a0a), "")];
    let list = Holders::new(Version(1), holders);
    assert_eq!(Vec::from_iter(list.iter()), holders);
    assert_eq!(list.len(), 2);
}

fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn sticky_requests_have_the_bytes_of_the_specification() {
    let (owner, token, key) = (Owner(10), Token::new(7), || "job".parse().unwrap());
    let claim = Claim::new(std::array::from_fn(|at| at as u8 + 1)).unwrap();
    let (holder, label) = (|| "h1".parse().unwrap(), || "a b".parse().unwrap());
    let acquire = ClaimedAcquire {
        wait: Wait(5),
        lease: Lease::from_seconds(10).unwrap(),
        owner,
        limit: Limit::new(2).unwrap(),
        claim,
        attempt: 1,
        key: key(),
        label: label(),
    };
    let by_name = Stick {
        lease: None,
        owner,
        short: None,
        key: key(),
        holder: holder(),
        label: None,
    };
    let convert = Stick {
        lease: Some(StickyLease::FOREVER),
        short: Some((token, claim)),
        label: Some(Label::default()),
        ..by_name.clone()
    };
    let form = |seconds, form: StickForm| Stick {
        lease: StickyLease::from_seconds(seconds).ok(),
        short: form.short(),
        ..by_name.clone()
    };
    let acquire_form = form(7200, StickForm::Acquire(acquire.limit));
    let look_up = form(1, StickForm::LookUp);
    let unstick = Unstick {
        owner,
        token: Some(token),
        key: key(),
        holder: holder(),
    };
    let run = Run {
        step: RunStep::Finish,
        remember: StickyLease::from_seconds(86_400).unwrap(),
        owner,
        token,
        claim,
        key: RunKey::new(key(), "42").unwrap(),
        label: label(),
    };
    assert_eq!(run.key.record().as_str(), "job@42");
    let requests = [
        Request::Named(Box::new(Named {
            acquire,
            holder: holder(),
        })),
        Request::Stick(by_name.into()),
        Request::Stick(convert.into()),
        Request::Stick(acquire_form.into()),
        Request::Stick(look_up.into()),
        Request::Unstick(unstick.into()),
        Request::Run(run.into()),
    ];
    let vectors = [
        "6e 05 0a 000000000000000a 0002 0102030405060708090a0b0c0d0e0f10 00000001 \
         6a6f62 20 6831 20 612062 0a",
        "73 00000000 000000000000000a 0000000000000000 00000000000000000000000000000000 \
         6a6f62 20 6831 0a",
        "73 ffffffff 000000000000000a 0000000000000007 0102030405060708090a0b0c0d0e0f10 \
         6a6f62 20 6831 20 0a",
        "73 00001c20 000000000000000a ffffffffffffffff 00000000000000000000000000000002 \
         6a6f62 20 6831 0a",
        "73 00000001 000000000000000a ffffffffffffffff ffffffffffffffffffffffffffffffff \
         6a6f62 20 6831 0a",
        "78 000000000000000a 0000000000000007 6a6f62 20 6831 0a",
        "75 03 00015180 000000000000000a 0000000000000007 0102030405060708090a0b0c0d0e0f10 \
         6a6f62 20 3432 20 612062 0a",
    ];
    for (request, vector) in requests.into_iter().zip(vectors) {
        let mut bytes = Vec::new();
        encode_request(&request, &mut bytes);
        assert_eq!(bytes, hex(vector));
        assert_eq!(
            decode_request(&bytes, Level::Two),
            Decode::Refused(Reason::BadOp)
        );
        for end in 0..bytes.len() {
            assert_eq!(
                decode_request(&bytes[..end], Level::Three),
                Decode::Incomplete(0)
            );
        }
        assert_eq!(
            decode_request(&bytes, Level::Three),
            Decode::Complete(request, bytes.len())
        );
    }
}

#[test]
fn sticky_replies_have_the_bytes_of_the_specification() {
    let (owner, token, key) = (Owner(10), Token::new(7), || "job".parse().unwrap());
    let replies = [
        Reply::Sticky {
            owner,
            token,
            left_ms: 7_200_000,
            durable: true,
            key: key(),
        },
        Reply::Run {
            owner,
            recorded: true,
            durable: false,
            key: key(),
            label: "a b".parse().unwrap(),
        },
        Reply::Refused {
            owner,
            cause: Cause::HeldByName,
            key: key(),
        },
    ];
    let vectors = [
        "53 000000000000000a 0000000000000007 00000000006ddd00 01 6a6f62 0a",
        "55 000000000000000a 01 00 6a6f62 20 612062 0a",
        "62 000000000000000a 09 6a6f62 0a",
    ];
    for (reply, vector) in replies.into_iter().zip(vectors) {
        let mut bytes = Vec::new();
        encode_reply(&reply, &mut bytes);
        assert_eq!(bytes, hex(vector));
        assert_eq!(decode_reply(&bytes), Decode::Complete(reply, bytes.len()));
    }
}

#[test]
fn invalid_fields_of_sticky_requests_are_named() {
    let frame = |head: &[u8], seconds: u32, token: u64, claim: u8, body: &str| {
        let (seconds, token) = (seconds.to_be_bytes(), token.to_be_bytes());
        [
            head,
            &seconds,
            &[0; 8],
            &token,
            &[claim; 16],
            body.as_bytes(),
            b"\n",
        ]
        .concat()
    };
    let long = |bytes| format!("k {}", "x".repeat(bytes));
    for (bytes, refusal) in [
        (frame(b"s", STICKY_SECONDS_MAX, 1, 1, &long(64)), None),
        (
            frame(b"s", STICKY_SECONDS_MAX + 1, 0, 0, "k h"),
            Some(Reason::BadLease),
        ),
        (frame(b"s", 0, 1, 1, "k h"), Some(Reason::BadLease)),
        (frame(b"s", 1, 1, 0, "k h"), Some(Reason::BadClaim)),
        (frame(b"s", 1, 0, 1, "k h"), Some(Reason::BadRequest)),
        (frame(b"s", 1, 0, 0, "k"), Some(Reason::BadHolder)),
        (frame(b"s", 1, 0, 0, &long(65)), Some(Reason::BadHolder)),
        (
            frame(b"s", 1, 0, 0, &format!("k {}", long(129))),
            Some(Reason::BadLabel),
        ),
        (frame(b"u\x01", 1, 1, 1, &long(126)), None),
        (frame(b"u\x01", 1, 1, 1, &long(127)), Some(Reason::BadKey)),
        (frame(b"u\x01", 1, 1, 1, "k a@b"), Some(Reason::BadKey)),
        (frame(b"u\x01", 1, 1, 1, "k"), Some(Reason::BadKey)),
        (
            frame(b"u\x01", u32::MAX, 1, 1, "k 1"),
            Some(Reason::BadLease),
        ),
        (frame(b"u\x04", 1, 1, 1, "k 1"), Some(Reason::BadRequest)),
        (
            [b"x", &[0; 16][..], b"k h \n"].concat(),
            Some(Reason::BadHolder),
        ),
    ] {
        match decode_request(&bytes, Level::Three) {
            Decode::Complete(..) => assert_eq!(refusal, None, "{bytes:?}"),
            other => assert_eq!(Some(other), refusal.map(Decode::Refused), "{bytes:?}"),
        }
    }
}
