//! Sockets that say nothing, and sockets that say nonsense.

use std::collections::VecDeque;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit};
use socket2::{Domain, Socket, Type};

use crate::harness::raw::Received;
use crate::harness::{
    Cluster, Ending, Frame, PATIENCE, Raw, SETTLE, Server, acquire, eventually, http, release,
};

/// Sockets that connect and say nothing.
pub(crate) const SILENT: usize = 2_000;

/// The time limit of the handshake, from accept.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(10);

/// Opens connections to `address` from `source`, one after each `pause`, sends `bytes` on each and
/// then nothing, and keeps the newest [`SILENT`] of them open. `opened` counts them.
fn flood(
    address: &str,
    source: [u8; 4],
    bytes: &[u8],
    pause: Duration,
    opened: &AtomicUsize,
    ended: &AtomicBool,
) {
    let address: SocketAddr = address.parse().expect("an address of the harness");
    let mut silent = VecDeque::new();
    while !ended.load(Ordering::Relaxed) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket
            .bind(&SocketAddr::from((source, 0)).into())
            .expect("all of 127.0.0.0/8 is here");
        // A queue that is full is a flood as well.
        if socket.connect_timeout(&address.into(), PATIENCE).is_ok() {
            let _ = (&socket).write_all(bytes);
            silent.push_back(socket);
            opened.fetch_add(1, Ordering::Relaxed);
        }
        if silent.len() > SILENT {
            silent.pop_front();
        }
        std::thread::sleep(pause);
    }
}

/// The address of everything that the harness starts.
const OWN: [u8; 4] = [127, 0, 0, 1];

/// Another one.
const OTHER: [u8; 4] = [127, 0, 0, 2];

/// Pauses of a flood: enough connections to hold all places for as long as it goes on.
const SLOW: Duration = Duration::from_millis(30);
const FAST: Duration = Duration::from_millis(1);

#[test]
#[ignore = "heavy: floods a port"]
fn a_leader_is_replaced_while_strangers_flood_the_peer_ports() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let survivors: Vec<_> = cluster.others(leader);
    let survivors = survivors
        .into_iter()
        .map(|index| cluster.nodes[index].peer_address.clone());
    let survivors: Vec<String> = survivors.collect();
    let floods: Vec<_> = survivors
        .iter()
        .flat_map(|address| [(address, OWN, SLOW), (address, OTHER, FAST)])
        .map(|flood| (flood, AtomicUsize::new(0)))
        .collect();
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(&ended);
        for ((address, source, pause), opened) in &floods {
            scope.spawn(|| flood(address, *source, b"", *pause, opened, &ended));
        }
        eventually("the ports are flooded", SETTLE, || {
            let flooded = |opened: &AtomicUsize| opened.load(Ordering::Relaxed) > 200;
            floods
                .iter()
                .all(|(_, opened)| flooded(opened))
                .then_some(())
        });
        cluster.nodes[leader].kill();
        cluster.settle();
        assert!(matches!(
            cluster.ask(&acquire("k", 0, 30, 1)),
            Frame::Granted { .. }
        ));
    });
}

#[test]
fn clients_come_in_while_strangers_hold_every_slot() {
    let server = Server::single(&["--max-connections", "64"]);
    let mut before = Raw::connect(&server.address);
    let token = before.ask(acquire("before", 0, 60, 1)).token();
    let (opened, ended) = (AtomicUsize::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _ending = Ending(&ended);
        // From the clients' own address, faster than the handshake's limit frees slots.
        scope.spawn(|| flood(&server.address, OWN, b"", SLOW, &opened, &ended));
        eventually("every slot is taken", SETTLE, || {
            (opened.load(Ordering::Relaxed) > 100).then_some(())
        });
        let mut attempts = 0;
        for number in 0..20 {
            let key = format!("k{number}");
            let granted = eventually("a client comes in", PATIENCE, || {
                attempts += 1;
                let mut session = Raw::try_connect(&server.address, b"").ok()?;
                session.try_send(acquire(&key, 0, 30, 1)).ok()?;
                match session.receive_reply(PATIENCE) {
                    Received::Frame(frame) => Some(frame),
                    _ => None,
                }
            });
            assert!(matches!(granted, Frame::Granted { .. }), "{granted:?}");
        }
        // Not by luck.
        assert!(attempts < 40, "{attempts} attempts");
    });
    // An authenticated client is never evicted.
    let released = Frame::released(token, "before");
    assert_eq!(before.ask(release("before", token)), released);
}

#[test]
#[ignore = "heavy: floods a port"]
fn health_answers_while_half_requests_flood_the_admin_port() {
    let server = Server::single(&[]);
    let (opened, ended) = (AtomicUsize::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _ending = Ending(&ended);
        let half = b"GET /livez HTTP/1.1\r\nHost:";
        for source in [OWN, OTHER] {
            let (server, opened, ended) = (&server, &opened, &ended);
            scope.spawn(move || flood(&server.admin, source, half, FAST, opened, ended));
        }
        eventually("the port is flooded", SETTLE, || {
            (opened.load(Ordering::Relaxed) > 1_000).then_some(())
        });
        let asked = Instant::now();
        for _ in 0..20 {
            for path in ["/livez", "/readyz"] {
                assert_eq!(http::get(&server.admin, path).status, 200);
            }
        }
        // One after another had to wait for the end of what came before it: that took minutes.
        assert!(asked.elapsed() < SETTLE, "{:?}", asked.elapsed());
    });
}

#[test]
fn a_peer_port_closes_on_nonsense_and_the_node_goes_on() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let mut holder = cluster.session(leader);
    let token = holder.ask(acquire("k", 0, 60, 1)).token();
    let noise: Vec<u8> = (0..100_000_u32)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let nonsense: [&[u8]; 6] = [
        &[0xFF; 4],
        &[0xFF; 4_096],
        &[0; 4_096],
        b"\x00\x00\x00\x10GET / HTTP/1.1\r\n\r\n",
        &noise,
        b"SHA-256 abcdefgh\n",
    ];
    for index in 0..3 {
        let node = &cluster.nodes[index];
        let before = node.process().resident_kib();
        for bytes in nonsense {
            let mut socket = Raw::open(&node.peer_address).expect("the peer port listens");
            // The node may close before it has taken all of it.
            let _ = socket.try_send(bytes);
            let closed = socket.discard_until_end(HANDSHAKE + Duration::from_secs(2), b"SHA-256 ");
            assert!(
                closed,
                "open after {}",
                bytes[..bytes.len().min(20)].escape_ascii()
            );
        }
        let grown = node.process().resident_kib().saturating_sub(before);
        assert!(grown < 32 * 1_024, "node {index} grew by {grown} KiB");
    }
    assert_eq!(cluster.settle(), leader);
    assert_eq!(holder.ask(release("k", token)), Frame::released(token, "k"));
}

#[test]
fn silent_peers_are_closed_and_use_no_time() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let node = &cluster.nodes[leader];
    let sockets: Vec<_> = (0..200)
        .map(|_| Raw::open(&node.peer_address).expect("the peer port listens"))
        .collect();
    let busy = node.process().busy_ms();
    let start = Instant::now();
    for mut socket in sockets {
        assert!(socket.discard_until_end(2 * HANDSHAKE, b"SHA-256 "));
    }
    // A loop that spins while it waits would use about all of it.
    let used = Duration::from_millis(node.process().busy_ms() - busy);
    assert!(
        used < start.elapsed() / 2 + Duration::from_millis(500),
        "{used:?}"
    );
    assert_eq!(cluster.settle(), leader);
}

#[test]
fn a_server_out_of_file_descriptors_waits_and_recovers() {
    let server = Server::single(&["--max-connections", "8192"]);
    let limit = Rlimit {
        current: Some(64),
        maximum: Some(64),
    };
    rustix::process::prlimit(Some(server.process().id()), Resource::Nofile, limit)
        .expect("a child's limit can be lowered");
    let sockets: Vec<_> = (0..100)
        .map(|_| Raw::open(&server.address).expect("the kernel queues it"))
        .collect();
    let busy = server.process().busy_ms();
    std::thread::sleep(Duration::from_secs(1));
    let used = Duration::from_millis(server.process().busy_ms() - busy);
    assert!(
        used < Duration::from_millis(500),
        "it spins: {used:?} in a second"
    );
    drop(sockets);
    eventually("it accepts again", HANDSHAKE, || {
        let mut raw = Raw::try_connect(&server.address, b"").ok()?;
        (raw.ask(release("k", 0)) == Frame::not_released(0, "k")).then_some(())
    });
}
