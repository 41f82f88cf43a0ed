//! Connections and waiters of every kind whose host dies, pauses or freezes.
//!
//! Leases and waits outlast the tests, so only the detection can remove a waiter. The tests that
//! drop packets run in a network namespace of their own, where [`HOST`] stands for another machine.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use socket2::{Domain, SockRef, Socket, Type};

use super::{
    Caller, await_metric, await_waiters, cluster, ok, prepare_cluster, single, token, waiting,
};
use crate::harness::claims::{Claiming, Session};
use crate::harness::own_machine::on_own_machine;
use crate::harness::{Raw, SETTLE, acquire};

const HOST: &str = "127.9.0.1";

fn nft(commands: &str) {
    let status = Command::new("nft").arg(commands).status();
    assert!(status.expect("nft is installed").success(), "{commands}");
}

/// Runs the test `name` where packets from and to the addresses in the set `cut` are dropped.
fn with_packet_filter(name: &str, body: impl FnOnce()) {
    on_own_machine(&format!("http::dead_hosts::{name}"), || {
        nft(
            "add table net; add set net cut { type ipv4_addr; flags timeout; }; \
             add chain net input { type filter hook input priority 0; }; \
             add rule net input ip saddr @cut drop; add rule net input ip daddr @cut drop",
        );
        body();
    });
}

/// Cuts [`HOST`] off. The kernel ends that on time, however busy the machine is.
fn cut_off(seconds: u32) {
    nft(&format!(
        "add element net cut {{ {HOST} timeout {seconds}s }}"
    ));
}

fn from_host(address: &str) -> TcpStream {
    let parse = |text: &str| text.parse::<SocketAddr>().expect("an address").into();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&parse(&format!("{HOST}:0"))).expect("loopback");
    socket.connect(&parse(address)).expect("the server listens");
    socket.set_read_timeout(Some(SETTLE)).expect("it is open");
    socket.into()
}

fn session_from_host(address: &str) -> Raw {
    let mut raw = Raw::over(from_host(address)).expect("it is open");
    raw.authenticate("").expect("a challenge");
    raw
}

/// An acquire of `k` that waits longer than any test.
fn waiting_claim(number: u64) -> Vec<u8> {
    let (wait, first) = (200, Claiming::new("k", number));
    Claiming { wait, ..first }.bytes()
}

/// Queues a waiter of level 1, one of level 2 and one at each of `apis`, all from [`HOST`].
fn queue_each_kind(leader: &str, apis: &[String], number: u64) -> (Raw, Session, Vec<Caller>) {
    let mut level_1 = session_from_host(leader);
    level_1.send(acquire("k", 200, 250, 1));
    let mut level_2 = Session::over(session_from_host(leader));
    level_2.send(waiting_claim(number));
    let callers = apis.iter().map(|api| {
        let mut caller = Caller::over(from_host(api));
        caller.send("acquire", waiting("k"));
        caller
    });
    (level_1, level_2, callers.collect())
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn all_waiters_of_a_dead_host_are_dropped() {
    with_packet_filter("all_waiters_of_a_dead_host_are_dropped", || {
        let (with, leader, [follower, _]) = cluster();
        let node = &with.servers.nodes[leader];
        let (mut holder, mut live) = (with.caller(leader), with.caller(follower));
        let grant = holder.hold("k");
        let queue = |number| queue_each_kind(&node.address, &with.apis, number);
        let _dead: Vec<_> = (1..=10).map(queue).collect();
        await_waiters(node, 50);
        live.send("acquire", waiting("k"));
        await_waiters(node, 51);
        cut_off(3600);
        let died = Instant::now();
        await_waiters(node, 1);
        println!("the waiters were dropped after {:?}", died.elapsed());
        ok(holder.release(&grant));
        assert_eq!(token(&ok(live.answer())), token(&grant) + 1);
    });
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn a_reply_to_a_dead_host_does_not_prolong_its_other_waiters() {
    let name = "a_reply_to_a_dead_host_does_not_prolong_its_other_waiters";
    with_packet_filter(name, || {
        let with = single(&[]);
        with.caller(0).hold("k");
        let mut session = session_from_host(&with.servers.address);
        // The first times out just before the verdict on the host is due.
        session.send([acquire("k", 2, 1, 1), acquire("k", 200, 250, 2)].concat());
        await_waiters(&with.servers, 2);
        // Counted from that reply, the timeout would let the connection outlast this outage.
        cut_off(3);
        await_waiters(&with.servers, 0);
    });
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn a_dead_queued_writer_does_not_block_readers() {
    with_packet_filter("a_dead_queued_writer_does_not_block_readers", || {
        let with = single(&[]);
        let read = json!({"key": "k", "limit": 1024, "lease": 250, "wait": 200});
        ok(with.caller(0).post("acquire", &read));
        let mut writer = Session::over(session_from_host(&with.servers.address));
        writer.send(waiting_claim(1));
        await_waiters(&with.servers, 1);
        let mut reader = with.caller(0);
        reader.send("acquire", &read);
        await_waiters(&with.servers, 2);
        cut_off(3600);
        ok(reader.answer());
    });
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn a_pause_of_one_second_costs_no_place() {
    with_packet_filter("a_pause_of_one_second_costs_no_place", || {
        let with = single(&[]);
        with.caller(0).hold("k");
        // The pause should find the connections at every point between two probes.
        let queue = |number| {
            sleep(Duration::from_millis(50));
            let mut waiters = queue_each_kind(&with.servers.address, &with.apis, number);
            if number % 2 == 0 {
                // With a second waiter, the connection also gets keep-alives.
                waiters.0.send(acquire("k", 200, 250, 2));
            }
            waiters
        };
        let _waiters: Vec<_> = (1..=20).map(queue).collect();
        await_waiters(&with.servers, 70);
        cut_off(1);
        // Any verdict on the pause has been reached by then.
        sleep(Duration::from_secs(5));
        await_waiters(&with.servers, 70);
    });
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn a_connection_that_has_stopped_waiting_survives_a_long_pause() {
    let name = "a_connection_that_has_stopped_waiting_survives_a_long_pause";
    with_packet_filter(name, || {
        let with = single(&[]);
        with.caller(0).hold("k");
        let mut session = session_from_host(&with.servers.address);
        let mut caller = Caller::over(from_host(&with.apis[0]));
        session.send(acquire("k", 2, 1, 1));
        let answer = caller.post("acquire", json!({"key": "k", "wait": 2, "lease": 30}));
        assert_eq!(answer.status, 409);
        session.reply();
        cut_off(5);
        sleep(Duration::from_secs(5));
        caller.hold("free");
        session.ask(acquire("other", 0, 1, 2)).token();
    });
}

#[test]
#[ignore = "needs nftables and namespaces"]
fn after_an_outage_only_connections_that_were_reset_lose_their_slots() {
    let name = "after_an_outage_only_connections_that_were_reset_lose_their_slots";
    with_packet_filter(name, || {
        const TOKEN: &str = "secret-of-the-web";
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("identities.toml");
        let identity = format!(
            "[[identity]]\nname = 'web'\ntokens = ['{TOKEN}']\nprefixes = ['']\n\
             rights = ['acquire', 'release']\nmax_connections = 2\n"
        );
        support::secret::write(&file, &identity).unwrap();
        let mut with = prepare_cluster();
        for node in &mut with.servers.nodes {
            node.set_variable("IDENTITIES_FILE", file.to_str().unwrap());
            node.start();
        }
        let nodes = &with.servers.nodes;
        let connect = || {
            Vec::from_iter(nodes.iter().map(|node| {
                let mut session = Raw::over(from_host(&node.address)).unwrap();
                session.authenticate(TOKEN).unwrap();
                session.leads();
                session
            }))
        };
        let (_idle, abandoned) = (connect(), connect());
        let await_open = |count| {
            for node in nodes {
                await_metric(node, "ticketing_connections", count);
            }
        };
        // Lets the host acknowledge everything, or a retransmission would do the work of a probe.
        sleep(Duration::from_secs(1));
        await_open(2);
        cut_off(20);
        for session in abandoned {
            let socket = session.writer();
            SockRef::from(&socket)
                .set_linger(Some(Duration::ZERO))
                .unwrap();
        }
        await_open(1);
        let _within_the_quota = connect();
        await_open(2);
    });
}

#[test]
fn frozen_waiters_that_promised_pings_are_dropped() {
    let with = single(&[]);
    let (mut holder, mut live) = (with.caller(0), with.caller(0));
    let grant = holder.hold("k");
    let freeze = |number| {
        let mut session = Session::connect(&with.servers.address);
        session.send([b"p\n".to_vec(), waiting_claim(number)].concat());
        session
    };
    let frozen: Vec<_> = (1..=6).map(freeze).collect();
    live.send("acquire", waiting("k"));
    for mut session in frozen {
        let reply = session.reply();
        assert_eq!((reply.op, reply.fields[1]), ('b', 8), "{reply:?}");
    }
    ok(holder.release(&grant));
    assert_eq!(token(&ok(live.answer())), token(&grant) + 1);
}
