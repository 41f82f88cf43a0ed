//! A second reader of the client protocol, written from `docs/reference/PROTOCOL.md` alone and as
//! simply as can be. It shares no line with the crate `wire`, so a mistake would have to be made
//! twice.

/// The ops of section 3 with the lengths of their headers.
pub const REQUESTS: &[(u8, usize)] = &[(b'A', 1 + 1 + 8), (b'R', 8)];
pub const REPLIES: &[(u8, usize)] = &[
    (b'A', 8 + 8),
    (b'T', 8),
    (b'B', 8),
    (b'R', 8),
    (b'N', 8),
    (b'M', 0),
    (b'L', 0),
    (b'E', 0),
];

/// The reasons of sections 4 and 10.
const REASONS: [&str; 12] = [
    "bad_op",
    "bad_request",
    "bad_lease",
    "bad_key",
    "line_too_long",
    "auth_failed",
    "no_leader",
    "not_active",
    "bad_limit",
    "bad_claim",
    "bad_label",
    "bad_holder",
];

/// The result of reading from the front of the input.
#[derive(Debug)]
pub enum Read<'a> {
    /// More bytes are needed.
    More,
    /// A frame, which may have faults in its fields.
    Frame(Frame<'a>),
    /// No bytes that follow could make a frame of this.
    Fault(&'static str),
}

#[derive(Debug)]
pub struct Frame<'a> {
    pub op: u8,
    pub header: &'a [u8],
    pub body: &'a [u8],
}

/// Returns the input after the keep-alives at its front.
pub fn after_keep_alives(input: &[u8]) -> &[u8] {
    let frame = input.iter().position(|byte| *byte != b'\n');
    &input[frame.unwrap_or(input.len())..]
}

/// Reads one frame from the front of `input`.
pub fn read<'a>(input: &'a [u8], ops: &[(u8, usize)]) -> Read<'a> {
    let Some(first) = input.first() else {
        return Read::More;
    };
    let Some((op, header)) = ops.iter().find(|(op, _)| op == first) else {
        return Read::Fault("bad_op");
    };
    // The header may hold 0x0A: count it, don't search it.
    let end = (1 + header..input.len()).find(|at| input[*at] == b'\n');
    match end {
        Some(end) if end <= 192 => Read::Frame(Frame {
            op: *op,
            header: &input[1..1 + header],
            body: &input[1 + header..end],
        }),
        None if input.len() <= 192 => Read::More,
        _ => Read::Fault("line_too_long"),
    }
}

impl Frame<'_> {
    /// The number in the header that begins at this byte.
    pub fn number(&self, at: usize) -> u64 {
        let bytes = &self.header[at..at + 8];
        bytes
            .iter()
            .fold(0, |sum, byte| sum * 256 + u64::from(*byte))
    }

    /// Everything that is wrong with the fields of a request.
    pub fn request_faults(&self) -> Vec<&'static str> {
        let mut faults = self.key_faults();
        if self.op == b'A' && !(1..=250).contains(&self.header[1]) {
            faults.push("bad_lease");
        }
        faults
    }

    /// Everything that is wrong with the fields of a reply.
    pub fn reply_faults(&self) -> Vec<&'static str> {
        let is_right = match self.op {
            b'M' | b'L' => !self.body.is_empty() && std::str::from_utf8(self.body).is_ok(),
            b'E' => REASONS.iter().any(|reason| reason.as_bytes() == self.body),
            // No grant has the token 0.
            b'A' if self.number(0) == 0 => false,
            _ => return self.key_faults(),
        };
        if is_right {
            Vec::new()
        } else {
            vec!["bad_request"]
        }
    }

    /// 1 to 128 bytes of UTF-8 without space and newline.
    pub fn key_faults(&self) -> Vec<&'static str> {
        let is_key = (1..=128).contains(&self.body.len())
            && !self.body.contains(&b' ')
            && std::str::from_utf8(self.body).is_ok();
        if is_key { Vec::new() } else { vec!["bad_key"] }
    }

    /// True for an error whose reason a newer server may give.
    pub fn has_unknown_reason(&self) -> bool {
        let is_printable = self.body.iter().all(|byte| (0x20..0x7f).contains(byte));
        self.op == b'E' && !self.body.is_empty() && is_printable && !self.reply_faults().is_empty()
    }
}
