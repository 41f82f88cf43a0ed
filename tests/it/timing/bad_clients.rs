//! Clients that send nothing or read nothing are closed in time, and delay no other client.

use std::io::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::faults::flood::{HANDSHAKE, SILENT};
use crate::harness::raw::Received;
use crate::harness::{Frame, PATIENCE, Raw, Server, acquire, release};

#[test]
#[ignore = "heavy: asserts a time"]
fn two_thousand_silent_sockets_delay_nobody_and_are_gone_after_ten_seconds() {
    let server = Server::single_alone(&["--max-connections", "4096"]);
    let mut silent: Vec<_> = (0..SILENT)
        .map(|_| Raw::open(&server.address).expect("the server listens"))
        .collect();
    let opened = Instant::now();
    for number in 0..10 {
        let asked = Instant::now();
        let mut session = Raw::connect(&server.address);
        let key = format!("k{number}");
        let token = session.ask(acquire(&key, 0, 30, 1)).token();
        assert_eq!(
            session.ask(release(&key, token)),
            Frame::released(token, &key)
        );
        assert!(
            asked.elapsed() < Duration::from_secs(1),
            "{:?}",
            asked.elapsed()
        );
    }
    for socket in &mut silent {
        socket.nonce();
        let left = (HANDSHAKE + Duration::from_secs(3)).saturating_sub(opened.elapsed());
        assert_eq!(socket.receive(left), Received::End);
    }
    assert_eq!(
        Raw::connect(&server.address).ask(release("k", 0)),
        Frame::not_released(0, "k")
    );
}

/// A client whose kernel takes little on its behalf.
fn narrow_session(address: &str) -> Raw {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket
        .set_recv_buffer_size(4_096)
        .expect("a small buffer is allowed");
    let target: SocketAddr = address.parse().expect("an address with a port");
    socket.connect(&target.into()).expect("the server listens");
    let mut raw = Raw::over(socket.into()).expect("the socket takes its options");
    raw.authenticate(b"").expect("the handshake works");
    raw
}

#[test]
#[ignore = "heavy: asserts a time"]
fn a_client_that_does_not_read_is_closed_and_delays_nobody() {
    let server = Server::single_alone(&[]);
    let slow = narrow_session(&server.address);
    let mut writer = slow.writer();
    writer
        .set_write_timeout(Some(PATIENCE))
        .expect("a timeout can be set");
    let burst: Vec<u8> = (0..1_000)
        .flat_map(|_| release("k".repeat(128), 1))
        .collect();
    let start = Instant::now();
    std::thread::scope(|scope| {
        // It stalls when all the buffers between are full, and fails when the server closes.
        let cut = scope.spawn(|| while writer.write_all(&burst).is_ok() {});
        let mut other = Raw::connect(&server.address);
        while !cut.is_finished() {
            let asked = Instant::now();
            let token = other.ask(acquire("k", 0, 30, 1)).token();
            assert_eq!(other.ask(release("k", token)), Frame::released(token, "k"));
            assert!(
                asked.elapsed() < Duration::from_secs(1),
                "{:?}",
                asked.elapsed()
            );
            assert!(
                start.elapsed() < 2 * PATIENCE,
                "the slow client is still connected"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    assert!(
        start.elapsed() < PATIENCE,
        "not closed but timed out: {:?}",
        start.elapsed()
    );
}
