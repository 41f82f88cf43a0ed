//! The leader's loop: read, decide, replicate, sync, answer.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, epoll, poll};
use ticketing_wire::{
    Decode, NONCE_RANDOM_BYTES, Nonce, Reply, decode_line, decode_request, encode_reply,
};

use crate::locks::Locks;
use crate::log::Log;

/// The number of the listener among the sockets that are watched. Sessions count from 0.
const LISTENER: u64 = u64::MAX;

/// The bytes in front of a batch, for its length.
const HEAD_BYTES: usize = 4;

struct Session {
    /// `None` once the client has closed it.
    socket: Option<TcpStream>,
    has_answered_challenge: bool,
    input: Vec<u8>,
    output: Vec<u8>,
}

struct Follower {
    socket: TcpStream,
    /// The number of batches that it has not acknowledged yet.
    behind: usize,
}

struct Leader {
    announcement: Reply,
    log: Log,
    followers: Vec<Follower>,
    locks: Locks,
    sessions: Vec<Session>,
    /// The sessions that have output.
    answered: Vec<usize>,
    batch: Vec<u8>,
    room: Vec<u8>,
}

pub fn run(log: Log, listener: TcpListener, followers: &[u16]) -> io::Result<()> {
    let mut leader = Leader {
        announcement: Reply::Leader(listener.local_addr()?.to_string()),
        log,
        followers: followers.iter().map(connect).collect::<Result<_, _>>()?,
        locks: Locks::default(),
        sessions: Vec::new(),
        answered: Vec::new(),
        batch: vec![0; HEAD_BYTES],
        room: vec![0; 64 << 10],
    };
    let sockets = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let readable = epoll::EventFlags::IN;
    let number = epoll::EventData::new_u64;
    epoll::add(&sockets, &listener, number(LISTENER), readable)?;
    let mut events = Vec::with_capacity(1024);
    loop {
        epoll::wait(&sockets, spare_capacity(&mut events), None)?;
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER => {
                    let (socket, _) = listener.accept()?;
                    let session = number(leader.sessions.len() as u64);
                    epoll::add(&sockets, &socket, session, readable)?;
                    leader.greet(socket)?;
                }
                session => leader.read(session as usize),
            }
        }
        if !leader.answered.is_empty() {
            leader.commit()?;
            leader.answer();
        }
    }
}

/// Connects to a follower, which may still be starting.
fn connect(port: &u16) -> io::Result<Follower> {
    let dial = || TcpStream::connect((Ipv4Addr::LOCALHOST, *port));
    let waiting = (0..1000).find_map(|_| {
        std::thread::sleep(Duration::from_millis(20));
        dial().ok()
    });
    let socket = waiting.map_or_else(dial, Ok)?;
    socket.set_nodelay(true)?;
    Ok(Follower { socket, behind: 0 })
}

impl Leader {
    fn greet(&mut self, mut socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let challenge = Nonce::from_random([0; NONCE_RANDOM_BYTES]).challenge();
        // A client that is gone already shows at the next read.
        let _ = socket.write_all(&challenge);
        self.sessions.push(Session {
            socket: Some(socket),
            has_answered_challenge: false,
            input: Vec::new(),
            output: Vec::new(),
        });
        Ok(())
    }

    fn read(&mut self, number: usize) {
        let session = &mut self.sessions[number];
        let Some(Ok(count @ 1..)) = session.socket.as_mut().map(|s| s.read(&mut self.room)) else {
            session.socket = None;
            return;
        };
        let mut input = std::mem::take(&mut session.input);
        input.extend_from_slice(&self.room[..count]);
        let mut rest = &input[..];
        if !session.has_answered_challenge
            && let Decode::Complete(_, length) = decode_line(rest)
        {
            session.has_answered_challenge = true;
            rest = &rest[length..];
            encode_reply(&self.announcement, &mut session.output);
            self.answered.push(number);
        }
        while let Decode::Complete(request, length) =
            decode_request(rest, ticketing_wire::Level::One)
        {
            self.batch.extend_from_slice(&rest[..length]);
            rest = &rest[length..];
            self.locks.decide(number, request, |number, reply| {
                let output = &mut self.sessions[number].output;
                if output.is_empty() {
                    self.answered.push(number);
                }
                encode_reply(&reply, output);
            });
        }
        input.drain(..input.len() - rest.len());
        self.sessions[number].input = input;
    }

    /// Makes the batch durable here and on one follower.
    fn commit(&mut self) -> io::Result<()> {
        let length = (self.batch.len() - HEAD_BYTES) as u32;
        self.batch[..HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
        for follower in &mut self.followers {
            follower.socket.write_all(&self.batch)?;
            follower.behind += 1;
        }
        self.log.append(&self.batch)?;
        self.batch.truncate(HEAD_BYTES);
        while self.followers.iter().all(|follower| follower.behind > 0) {
            let sockets = self.followers.iter().map(|follower| &follower.socket);
            let mut watched: Vec<_> = sockets.map(|s| PollFd::new(s, PollFlags::IN)).collect();
            poll(&mut watched, None)?;
            let ready: Vec<_> = watched.iter().map(|fd| !fd.revents().is_empty()).collect();
            for (follower, _) in self.followers.iter_mut().zip(ready).filter(|(_, is)| *is) {
                match follower.socket.read(&mut self.room)? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    count => follower.behind -= count,
                }
            }
        }
        Ok(())
    }

    fn answer(&mut self) {
        for number in self.answered.drain(..) {
            let session = &mut self.sessions[number];
            if let Some(socket) = &mut session.socket {
                // A client that is gone shows at the next read.
                let _ = socket.write_all(&session.output);
            }
            session.output.clear();
        }
    }
}
