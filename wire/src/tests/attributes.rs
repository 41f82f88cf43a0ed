//! Attributes at their limits, cut at every byte, and below level 4.

use proptest::prelude::*;

use crate::envelope::*;
use crate::{Attributes, Decode, Level, Reason, RunOutcome};

/// A release by name, and its reply.
const REQUEST: &[u8] = b"x\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x07job h1\n";
const REPLY: &[u8] = b"d\0\0\0\0\0\0\0\x0a\x01job\n";

#[test]
fn malformed_attributes_end_the_session() {
    let long = |name: &str, bytes| format!("+{name} {}\n", "v".repeat(bytes));
    let full = long("a", 508) + &long("b", 508);
    for (frames, refusal) in [
        (long("a", 509), None),
        (long("a", 510), Some(Reason::LineTooLong)),
        (full.clone(), None),
        (full + "+c\n", Some(Reason::LineTooLong)),
        ("+\n".into(), Some(Reason::BadRequest)),
        ("+Due 1\n".into(), Some(Reason::BadRequest)),
        ("+due 1\n+due 2\n".into(), Some(Reason::BadRequest)),
        ("+due 1\n\n".into(), Some(Reason::BadRequest)),
        ("+urgent\np\n".into(), Some(Reason::BadRequest)),
    ] {
        let seen = match decode_request(&[frames.as_bytes(), REQUEST].concat(), Level::Four) {
            Decode::Complete(..) => None,
            Decode::Refused(reason) => Some(reason),
            Decode::Incomplete(_) => panic!("{frames:?} is complete"),
        };
        assert_eq!(seen, refusal, "{frames:?}");
    }
}

#[test]
fn an_attribute_is_an_unknown_op_below_level_4() {
    let decoded = decode_request(b"+urgent\n", Level::Three);
    assert_eq!(decoded, Decode::Refused(Reason::BadOp));
}

#[test]
fn only_the_end_of_a_label_is_its_outcome() {
    for (label, outcome) in [
        ("web-1:7 ok", RunOutcome::Ok),
        ("web-1:7 exit 0", RunOutcome::Ok),
        ("ok started", RunOutcome::Started),
        ("ok exit 10", RunOutcome::Failed),
        ("web-1:7 signal 9", RunOutcome::Failed),
        ("notebook", RunOutcome::Failed),
    ] {
        assert_eq!(RunOutcome::of_label(label), outcome, "{label}");
    }
}

proptest! {
    #[test]
    fn attributes_arrive_whole_however_the_bytes_are_cut(
        pairs in prop::collection::btree_map("[a-z0-9_]{1,32}", "[^\n]{0,20}", 0..5),
    ) {
        let add = |list: Attributes, (name, value): (&String, _)| list.with(name, value);
        let attributes = pairs.iter().fold(Attributes::default(), add);
        prop_assert!(attributes.iter().eq(pairs.iter().map(|(n, v)| (&**n, &**v))));

        let bytes = [b"\n", attributes.frames().as_bytes(), REQUEST].concat();
        for cut in 1..bytes.len() {
            prop_assert_eq!(decode_request(&bytes[..cut], Level::Four), Decode::Incomplete(1));
        }
        let Decode::Complete(request, used) = decode_request(&bytes, Level::Four) else {
            panic!("the request is refused");
        };
        let mut again = vec![b'\n'];
        encode_request(&request, &mut again);
        prop_assert_eq!((&request.attributes, used, &again), (&attributes, bytes.len(), &bytes));

        let bytes = [attributes.frames().as_bytes(), REPLY].concat();
        let Decode::Complete(reply, used) = decode_reply(&bytes) else {
            panic!("the reply is refused");
        };
        let mut again = Vec::new();
        encode_reply(&reply, &mut again);
        prop_assert_eq!((&reply.attributes, used, &again), (&attributes, bytes.len(), &bytes));
    }
}
