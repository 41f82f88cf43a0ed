//! The second reader for the frames of level 2, written from section 10 of the protocol alone.

use crate::naive::{Frame, Read};

/// The ops with the lengths of their header fields.
pub const REQUESTS: &[(u8, &[usize])] = &[
    (b'a', &[1, 1, 8, 2, 16, 4]),
    (b'r', &[1, 8, 8, 16]),
    (b'w', &[8, 8, 16]),
    (b'o', &[1, 8, 8]),
];
pub const REPLIES: &[(u8, &[usize])] = &[
    (b'H', &[1]),
    (b'g', &[8, 8, 4]),
    (b'b', &[8, 1]),
    (b'k', &[8, 4]),
    (b'd', &[8, 1]),
    (b'h', &[8, 8, 2]),
];
const HOLDER: (u8, &[usize]) = (b'e', &[8]);

/// A frame with valid fields: its op, the numbers in its header, its key and its label.
pub type Fields = (u8, Vec<u128>, Vec<u8>, Vec<u8>);

/// The result of reading one request or reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Message {
    /// More bytes are needed.
    More,
    /// Its frames, and their length.
    Frames(Vec<Fields>, usize),
    /// The first thing that is wrong with it.
    Fault(&'static str),
}

/// Reads the message at the front of `input`, whose first frame has this layout.
pub fn read_message(input: &[u8], mut layout: (u8, &[usize])) -> Message {
    let (mut frames, mut at, mut count) = (Vec::new(), 0, 1);
    while frames.len() < count {
        let frame = match read(&input[at..], layout) {
            Read::More => return Message::More,
            Read::Fault(fault) => return Message::Fault(fault),
            Read::Frame(frame) => frame,
        };
        at += 1 + frame.header.len() + frame.body.len() + 1;
        let fields = split(&frame, layout.1);
        if let Some(fault) = first_fault(&fields) {
            return Message::Fault(fault);
        }
        if frame.op == b'h' {
            count += fields.1[2] as usize;
            layout = HOLDER;
        }
        frames.push(fields);
    }
    Message::Frames(frames, at)
}

pub fn read<'a>(input: &'a [u8], (op, fields): (u8, &[usize])) -> Read<'a> {
    if input.first().is_some_and(|first| *first != op) {
        return Read::Fault("bad_request");
    }
    let body = 1 + fields.iter().sum::<usize>();
    match (body..input.len()).find(|at| input[*at] == b'\n') {
        Some(end) if end <= 512 => Read::Frame(Frame {
            op,
            header: &input[1..body],
            body: &input[body..end],
        }),
        None if input.len() <= 512 => Read::More,
        _ => Read::Fault("line_too_long"),
    }
}

fn split(frame: &Frame<'_>, lengths: &[usize]) -> Fields {
    let mut header = frame.header.iter();
    let numbers = lengths.iter().map(|length| {
        let bytes = header.by_ref().take(*length);
        bytes.fold(0, |sum, byte| sum * 256 + u128::from(*byte))
    });
    let space = frame.body.iter().position(|byte| *byte == b' ');
    let (key, label): (&[u8], &[u8]) = match (frame.op, space) {
        (b'a', Some(space)) => (&frame.body[..space], &frame.body[space + 1..]),
        (b'e', _) => (&[], frame.body),
        _ => (frame.body, &[]),
    };
    (frame.op, numbers.collect(), key.to_vec(), label.to_vec())
}

/// Checks the fields in the order in which they stand in the frame.
fn first_fault((op, numbers, key, label): &Fields) -> Option<&'static str> {
    let outside = |at: usize, min, max| !(min..=max).contains(&numbers[at]);
    let as_key = Frame {
        op: *op,
        header: &[],
        body: key,
    };
    let fault = match op {
        b'a' if outside(1, 1, 250) => "bad_lease",
        b'a' if outside(3, 1, 1024) => "bad_limit",
        b'a' if numbers[4] == 0 => "bad_claim",
        b'r' if outside(0, 1, 250) => "bad_lease",
        b'r' if numbers[3] == 0 => "bad_claim",
        b'w' if numbers[2] == 0 => "bad_claim",
        // There is no level 0, and no grant has the token 0.
        b'H' | b'g' | b'e' if numbers[0] == 0 => "bad_request",
        b'H' if !key.is_empty() => "bad_request",
        b'b' if outside(1, 1, 10) => "bad_request",
        b'd' if outside(1, 0, 1) => "bad_request",
        b'h' if outside(2, 0, 1024) => "bad_request",
        _ if !b"He".contains(op) && !as_key.key_faults().is_empty() => "bad_key",
        _ if label.len() > 128 || std::str::from_utf8(label).is_err() => "bad_label",
        _ => return None,
    };
    Some(fault)
}
