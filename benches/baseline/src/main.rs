//! A lock server that does only what durability on three nodes requires. It is a yardstick, and no
//! use as a server: it has no elections, recovery, checksums, authentication, leases or limits.
//!
//! `baseline leader LOG PORT FOLLOWER_PORT...` and `baseline follower LOG PORT`, on loopback. Each
//! is one thread. The leader decides all requests that have arrived, sends them to the followers,
//! syncs them itself, and answers when one follower has synced too.

mod leader;
mod locks;
mod log;

use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};

use log::Log;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, log, port, followers @ ..] = &arguments[..] else {
        return Err("usage: baseline leader|follower LOG PORT [FOLLOWER_PORT...]".into());
    };
    let log = Log::create(log)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.parse()?))?;
    let followers: Result<Vec<u16>, _> = followers.iter().map(|port| port.parse()).collect();
    match role.as_str() {
        "leader" => Ok(leader::run(log, listener, &followers?)?),
        _ => Ok(follow(log, &listener)?),
    }
}

/// Syncs all batches that have arrived, and acknowledges each with one byte.
fn follow(mut log: Log, listener: &TcpListener) -> io::Result<()> {
    let (mut leader, _) = listener.accept()?;
    leader.set_nodelay(true)?;
    let mut input = BufReader::with_capacity(1 << 20, leader.try_clone()?);
    let (mut records, mut acknowledgements) = (Vec::new(), Vec::new());
    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let start = records.len();
        records.resize(start + u32::from_le_bytes(length) as usize, 0);
        input.read_exact(&mut records[start..])?;
        acknowledgements.push(0);
        if input.buffer().is_empty() {
            log.append(&records)?;
            leader.write_all(&acknowledgements)?;
            records.clear();
            acknowledgements.clear();
        }
    }
}
