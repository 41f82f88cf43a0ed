//! Level 2 in bytes, written without `wire`. One number is both the owner and the claim of a call.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use super::{Raw, SETTLE};

/// The request that asks a node for its level.
fn hello() -> Vec<u8> {
    super::release("\0level2", 0)
}

/// An `a` frame.
#[derive(Clone, Copy)]
pub(crate) struct Claiming<'a> {
    pub(crate) key: &'a str,
    pub(crate) number: u64,
    pub(crate) wait: u8,
    pub(crate) limit: u16,
    pub(crate) attempt: u32,
    pub(crate) label: &'a str,
}

impl<'a> Claiming<'a> {
    /// The first attempt for an exclusive lock, without a wait.
    pub(crate) fn new(key: &'a str, number: u64) -> Self {
        Self {
            key,
            number,
            wait: 0,
            limit: 1,
            attempt: 1,
            label: "",
        }
    }

    /// The same for a reader.
    pub(crate) fn reader(key: &'a str, number: u64, label: &'a str) -> Self {
        Self {
            limit: 1024,
            label,
            ..Self::new(key, number)
        }
    }

    pub(crate) fn bytes(self) -> Vec<u8> {
        let header = [
            &[b'a', self.wait, LEASE_SECONDS][..],
            &self.number.to_be_bytes(),
            &self.limit.to_be_bytes(),
            &claim(self.number),
            &self.attempt.to_be_bytes(),
        ];
        frame(&header, format!("{} {}", self.key, self.label).trim_end())
    }
}

/// The longest lease, so that no pause of the machine ends a grant.
const LEASE_SECONDS: u8 = 250;

/// An `r` frame.
pub(crate) fn renew(key: &str, number: u64, token: u64) -> Vec<u8> {
    let (owner, token) = (number.to_be_bytes(), token.to_be_bytes());
    frame(
        &[&[b'r', LEASE_SECONDS], &owner, &token, &claim(number)],
        key,
    )
}

/// A `w` frame.
pub(crate) fn withdraw(key: &str, number: u64, token: u64) -> Vec<u8> {
    let (owner, token) = (number.to_be_bytes(), token.to_be_bytes());
    frame(&[b"w", &owner, &token, &claim(number)], key)
}

/// An `s` frame by name, for the grant's own lease.
pub(crate) fn renew_by_name(key: &str, holder: &str) -> Vec<u8> {
    frame(&[b"s", &[0; 36]], &format!("{key} {holder}"))
}

/// An `s` frame that makes a grant sticky, without an end.
pub(crate) fn convert(key: &str, holder: &str, number: u64, token: u64) -> Vec<u8> {
    let (owner, token) = (number.to_be_bytes(), token.to_be_bytes());
    let header = [b"s", &[0xff; 4][..], &owner, &token, &claim(number)];
    frame(&header, &format!("{key} {holder}"))
}

/// An `x` frame without a token.
pub(crate) fn release_by_name(key: &str, holder: &str) -> Vec<u8> {
    frame(&[b"x", &[0; 16]], &format!("{key} {holder}"))
}

/// A `u` frame that begins the run `1`.
pub(crate) fn begin_run(key: &str, number: u64, token: u64) -> Vec<u8> {
    run_step(1, LEASE_SECONDS.into(), &format!("{key} 1"), number, token)
}

/// A `u` frame whose record lasts `seconds`. Its body is the key, the id and an optional label.
pub(crate) fn run_step(step: u8, seconds: u32, body: &str, number: u64, token: u64) -> Vec<u8> {
    let (owner, token) = (number.to_be_bytes(), token.to_be_bytes());
    let (start, remember) = ([b'u', step], seconds.to_be_bytes());
    frame(&[&start, &remember, &owner, &token, &claim(number)], body)
}

/// An `o` frame.
pub(crate) fn watch(key: &str, owner: u64, wait: u8, version: u64) -> Vec<u8> {
    frame(
        &[&[b'o', wait], &owner.to_be_bytes(), &version.to_be_bytes()],
        key,
    )
}

/// Puts attributes, which `|` separates, before a frame.
pub(crate) fn with(attributes: &str, frame: Vec<u8>) -> Vec<u8> {
    let attributes = format!("+{}\n", attributes.replace('|', "\n+"));
    [attributes.into_bytes(), frame].concat()
}

fn claim(number: u64) -> [u8; 16] {
    u128::from(number).to_be_bytes()
}

fn frame(header: &[&[u8]], body: &str) -> Vec<u8> {
    [&header.concat(), body.as_bytes(), b"\n"].concat()
}

/// A reply: its op, the fields of its header, and its body.
#[derive(Debug, PartialEq)]
pub(crate) struct Reply {
    pub(crate) op: char,
    pub(crate) fields: Vec<u64>,
    pub(crate) body: String,
}

/// A session with a node that offers level 2.
pub(crate) struct Session(BufReader<TcpStream>);

impl Session {
    pub(crate) fn connect(address: &str) -> Self {
        Self::over(Raw::connect(address))
    }

    /// Continues a connection that has authenticated.
    pub(crate) fn over(raw: Raw) -> Self {
        let socket = raw.writer();
        socket.set_read_timeout(Some(SETTLE)).expect("it is open");
        let mut session = Self(BufReader::new(socket));
        let offer = session.ask(hello());
        assert!(offer.op == 'H' && offer.fields[0] >= 2, "{offer:?}");
        session
    }

    pub(crate) fn send(&mut self, bytes: Vec<u8>) {
        let sent = self.0.get_mut().write_all(&bytes);
        sent.expect("the server reads");
    }

    /// Returns the next frame that is not an `L`.
    pub(crate) fn reply(&mut self) -> Reply {
        let op = char::from(self.number(1) as u8);
        let widths: &[usize] = match op {
            '\n' => return self.reply(),
            'H' => &[1],
            'g' => &[8, 8, 4],
            'b' | 'd' => &[8, 1],
            'k' => &[8, 4],
            'h' => &[8, 8, 2],
            'S' => &[8, 8, 8, 1],
            'U' => &[8, 1, 1],
            'A' => &[8, 8],
            'e' | 'T' | 'B' | 'R' | 'N' => &[8],
            _ => &[],
        };
        let fields = widths.iter().map(|&width| self.number(width)).collect();
        let mut body = String::new();
        self.0.read_line(&mut body).expect("the frame ends");
        assert_eq!(body.pop(), Some('\n'));
        match op {
            'L' => self.reply(),
            _ => Reply { op, fields, body },
        }
    }

    pub(crate) fn ask(&mut self, request: Vec<u8>) -> Reply {
        self.send(request);
        self.reply()
    }

    /// Acquires a key that is available, and returns the token.
    pub(crate) fn hold(&mut self, claiming: Claiming) -> u64 {
        let reply = self.ask(claiming.bytes());
        assert_eq!(reply.op, 'g', "{reply:?}");
        reply.fields[0]
    }

    fn number(&mut self, width: usize) -> u64 {
        let mut bytes = [0; 8];
        self.0.read_exact(&mut bytes[8 - width..]).expect("a reply");
        u64::from_be_bytes(bytes)
    }
}
