//! Level 2, beyond what the conformance kit checks: renewals at the limits, and sessions of both
//! levels beside each other.

use std::io::{Read, Write};

use crate::harness::holder::Holder;
use crate::harness::{Cluster, Frame, Raw, SETTLE, Server, acquire, release};

#[test]
#[ignore = "heavy: fills a table"]
fn a_renewal_succeeds_while_every_limit_refuses_acquires() {
    let mut cluster = Cluster::start_with(1, &["--max-waiters", "2", "--max-total-waiters", "4"]);
    let holder = Holder::connect(&cluster.nodes);
    let ticket = holder.try_hold("job").unwrap();
    let mut flood = cluster.leader_session();
    flood.ask(acquire("other", 0, 250, 0)).token();

    // First the waiters of one key, then those of all.
    for key in ["job", "other"] {
        flood.send(acquire(key, 255, 1, 1).repeat(2));
        assert_eq!(flood.ask(acquire(key, 255, 1, 2)), Frame::busy(2, key));
        assert!(holder.renew(&ticket));
    }

    // Windows that are too small to close the gate for acquires in flight, until the table is full.
    let is_busy = |frame: Frame| matches!(frame, Frame::Busy { .. });
    for first in (0..).step_by(2_000) {
        let window = (first..first + 2_000).flat_map(|key| acquire(key.to_string(), 0, 250, 3));
        flood.send(window.collect::<Vec<u8>>());
        let busy = (0..2_000).filter(|_| is_busy(flood.reply_within(SETTLE)));
        if busy.count() > 0 {
            break;
        }
    }
    assert_eq!(flood.ask(acquire("new", 0, 1, 4)), Frame::busy(4, "new"));
    assert!(holder.renew(&ticket));
}

#[test]
fn a_malformed_frame_ends_its_session_and_costs_others_nothing() {
    let server = Server::single(&[]);
    let holder = Holder::connect(std::slice::from_ref(&server));
    let ticket = holder.try_hold("job").unwrap();
    // A renewal takes a place in the release lane, which has 512.
    let renewal = [&b"r\x01"[..], &[1; 32], b"job\n"].concat();
    let oversized = [&b"r\x01"[..], &[1; 600]].concat();
    for _ in 0..6 {
        let mut socket = Raw::connect(&server.address).writer();
        let frames = [
            release("\0level2", 0),
            renewal.repeat(100),
            oversized.clone(),
        ];
        socket.write_all(&frames.concat()).unwrap();
        socket.set_read_timeout(Some(SETTLE)).unwrap();
        let mut replies = Vec::new();
        socket.read_to_end(&mut replies).unwrap();
        let refusal = [&b"b"[..], &[1; 8], b"\x07job\n"].concat();
        let expected = [&b"H\x04\n"[..], &refusal.repeat(100), b"Eline_too_long\n"];
        assert_eq!(replies, expected.concat());
    }
    assert!(holder.renew(&ticket));
}
