//! The memory bound of docs/operations/CAPACITY.md, with all default limits reached at once.
//!
//! `CAPPED_BINARY` may name another build to put under the same load.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::harness::claims::{Claiming, Session, renew, run_step, watch, withdraw};
use crate::harness::container::{Containers, portable};
use crate::harness::http::{get, send};
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::{Raw, SETTLE, Server, eventually};
use crate::recovery::{await_ready, prepare, status};

const MEMORY_BYTES: u64 = 512 << 20;

/// The default limits. Keys and waiters are refused from 90 % of theirs.
const CONNECTIONS_MAX: usize = 1_024;
const KEYS_MAX: u64 = 65_536;
const WAITERS_MAX: u64 = 16_384;
const JOBS_MAX: u64 = 4_096;
const RECORDS_MAX: u64 = 16_384;
/// Of the readers of a key, and of the watches of a session.
const LIST_MAX: u64 = 1_024;

/// Keys that have all the readers that they can have.
const READ_KEYS: u64 = 16;
/// Long polls on the leader, and again through a follower.
const HTTP_POLLS: usize = 300;
/// Sessions that ask for more lists than a socket can hold, and read none.
const DEAF_SESSIONS: usize = 160;

/// Longer than any lease, because a busy machine takes minutes to write the records.
const RECORD_SECONDS: u32 = 3_600;

const RENEWAL_PAUSE: Duration = Duration::from_millis(50);

#[test]
#[ignore = "needs a container engine"]
fn containers_stay_within_their_memory_at_all_limits_while_a_holder_renews() {
    testkit::open_files::raise_limit();
    // The leader stays on a busy machine, and snapshots are taken under the load.
    let flags = [
        "--cluster-election-timeout-ms",
        "10000",
        "--snapshot-entries",
        "200",
    ];
    let mut cluster = prepare(3, &flags);
    let mut ports = Ports::reserve(3);
    let apis = [(); 3].map(|()| format!("127.0.0.1:{}", ports.next()));
    for (node, api) in cluster.nodes.iter_mut().zip(&apis) {
        node.set_variable("HTTP_BIND", api);
    }
    let binary =
        std::env::var_os("CAPPED_BINARY").map_or_else(|| portable("ticketing"), PathBuf::from);
    let containers = Containers::cap(&mut cluster, &binary, MEMORY_BYTES);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    let leader = cluster.settle();
    let (node, apis) = (
        &cluster.nodes[leader],
        [&*apis[leader], &*apis[(leader + 1) % 3]],
    );

    let mut holder = Session::connect(&node.address);
    let token = holder.hold(Claiming::new("held", 1));
    let socket_bytes = std::thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut longest = Duration::ZERO;
            while stopped.recv_timeout(RENEWAL_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let sent = Instant::now();
                assert_eq!(holder.ask(renew("held", 1, token)).op, 'k');
                longest = longest.max(sent.elapsed());
            }
            println!("the slowest renewal took {longest:?}");
        });
        reach_all_limits(node, apis)
    });

    // Only cgroup v2 charges sockets to the container, so they are added here.
    let peak_bytes = containers.peak_bytes(leader);
    let mib = |bytes: u64| bytes >> 20;
    println!(
        "the leader: {} MiB resident, {} MiB in sockets",
        mib(peak_bytes),
        mib(socket_bytes)
    );
    assert!(peak_bytes + socket_bytes < MEMORY_BYTES);
    cluster.nodes.iter_mut().for_each(Server::assert_running);
}

/// Loads the leader, and returns the most bytes that it was seen to have in its sockets.
fn reach_all_limits(leader: &Server, apis: [&str; 2]) -> u64 {
    // A page lacks the coordinator's metrics when that is too busy to report them in time.
    let metric = |name: &str| {
        eventually(name, SETTLE, || {
            let page = Page::of(&leader.admin);
            page.names().contains(&name).then(|| page.get(name) as u64)
        })
    };
    let mut filler = Session::connect(&leader.address);
    fill_jobs_and_records(&mut filler);
    let readers = fill_table_and_queues(&mut filler);
    assert!(metric("ticketing_active_keys") >= KEYS_MAX * 9 / 10);
    assert!(metric("ticketing_waiters") >= WAITERS_MAX * 9 / 10);
    let versions: Vec<_> = (0..READ_KEYS)
        .map(|key| read_list(&mut filler, Some(key)))
        .collect();

    let path = format!("/v1/holders?key={}", long(0));
    let list = send(
        apis[0],
        &format!("GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n"),
    );
    let version = list.expect("the API answers").json()["version"].clone();
    let path = format!(
        "{path}&wait=255&after={}",
        version.as_str().expect("a string")
    );
    let mut polls: Vec<_> = (0..2 * HTTP_POLLS)
        .map(|n| begin_get(apis[n % 2], &path))
        .collect();
    eventually("the long polls wait", SETTLE, || {
        // A follower asks the leader once for all its equal polls.
        (metric("ticketing_watches") > HTTP_POLLS as u64).then_some(())
    });
    let mut reading = Session::connect(&leader.address);
    reading.send(watches(0, 255, versions[0], 64));

    // All connections are made before any gets a list, and with it a reason to be closed.
    let connect = |count| Vec::from_iter((0..count).map(|_| Session::connect(&leader.address)));
    let [mut waiting, mut expiring, mut at_once, mut deaf] =
        [READ_KEYS as usize, 4, 4, DEAF_SESSIONS].map(connect);
    let admit = || Raw::try_connect(&leader.address, "").ok();
    // On a busy machine no connect fails, because the spare slots expire faster than they fill.
    let turned_away = || metric("ticketing_connections_turned_away_total");
    assert_eq!(turned_away(), 0);
    let _idle: Vec<_> = std::iter::from_fn(admit).take(CONNECTIONS_MAX).collect();
    assert!(turned_away() > 0, "the connections are at their limit");
    assert!(metric("ticketing_connections") >= CONNECTIONS_MAX as u64 * 9 / 10);

    for (key, session) in (0..).zip(&mut at_once) {
        session.send(watches(key, 255, 0, LIST_MAX));
    }
    for (key, session) in (0..READ_KEYS).cycle().zip(&mut deaf) {
        session.send(watches(key, 255, 0, 32));
    }
    let mut refused = 0;
    for (sessions, wait, count) in [(&mut waiting, 255, 256), (&mut expiring, 20, LIST_MAX)] {
        for ((key, session), version) in (0..).zip(sessions).zip(&versions) {
            session.send(watches(key, wait, *version, count));
            refused += count_refusals(session);
        }
    }
    assert!(refused > 0, "the watches are at their limit");
    for path in ["/v1/jobs", "/metrics"] {
        let took = eventually("a page with the last job", SETTLE, || {
            let sent = Instant::now();
            let (page, took) = (get(&leader.admin, path), sent.elapsed());
            page.body.contains(&job_key(JOBS_MAX - 1)).then_some(took)
        });
        println!("{path} took {took:?}");
    }
    assert_eq!(read_list(&mut expiring[0], None), versions[0]);
    let mut socket_bytes = 0;
    let mut sample = || socket_bytes = socket_bytes.max(unsent_bytes(&[&leader.address, apis[0]]));

    // One change of each list wakes all the rest.
    for (key, (number, token)) in (0..).zip(readers) {
        assert_eq!(filler.ask(withdraw(&long(key), number, token)).op, 'd');
        sample();
    }
    for _ in 0..64 {
        assert_ne!(read_list(&mut reading, None), versions[0]);
        sample();
    }
    for poll in &mut polls[..HTTP_POLLS] {
        let mut status = [0; 12];
        poll.read_exact(&mut status).expect("a response");
        assert_eq!(&status, b"HTTP/1.1 200");
    }
    let applied = status(leader)["last_log_index"].as_u64();
    eventually("a snapshot of the full table", 2 * SETTLE, || {
        sample();
        (status(leader)["snapshot_index"].as_u64() > applied).then_some(())
    });
    socket_bytes
}

/// Runs as many scheduled jobs as the table keeps, until their records have taken all places.
fn fill_jobs_and_records(session: &mut Session) {
    const WINDOW: u64 = 128;
    let label = &format!("{:0125} ok", 0);
    for first in (1..=RECORDS_MAX).step_by(WINDOW as usize) {
        for number in first..first + WINDOW {
            let key = job_key(number);
            let runner = Claiming::new(&key, number);
            session.send(Claiming { label, ..runner }.bytes());
        }
        for grant in Vec::from_iter((0..WINDOW).map(|_| session.reply())) {
            assert_eq!(grant.op, 'g');
            let (token, number) = (grant.fields[0], grant.fields[1]);
            let body = format!("{} {number:017} {label}", job_key(number));
            let [begin, finish] =
                [1, 3].map(|step| run_step(step, RECORD_SECONDS, &body, number, token));
            session.send([b"+due 4000000000\n".to_vec(), begin, finish].concat());
        }
        let replies = std::iter::repeat_with(|| session.reply()).filter(|reply| reply.op != '+');
        for reply in replies.take(2 * WINDOW as usize) {
            assert_eq!(reply.op, 'U', "{reply:?}");
        }
    }
}

/// Returns the longest key that leaves room for the id of a tick.
fn job_key(number: u64) -> String {
    format!("job-{:0106}", number % JOBS_MAX)
}

/// Takes grants, and then places in queues, until both are refused. Returns the number and the
/// token of one reader of each read key.
fn fill_table_and_queues(session: &mut Session) -> Vec<(u64, u64)> {
    let (label, mut numbers) = (long(0), 2..);
    let mut readers = Vec::new();
    for window in 0.. {
        for number in numbers.by_ref().take(LIST_MAX as usize) {
            let key = long(if window < READ_KEYS { window } else { number });
            session.send(Claiming::reader(&key, number, &label).bytes());
        }
        let replies: Vec<_> = (0..LIST_MAX).map(|_| session.reply()).collect();
        let is_refused = replies.iter().any(|reply| reply.op != 'g');
        if window < READ_KEYS {
            assert!(!is_refused);
            readers.push((replies[0].fields[1], replies[0].fields[0]));
        } else if is_refused {
            break;
        }
    }
    // Writers, so that none is granted when a reader leaves. Only the refused ones get a reply.
    for number in numbers.take(WAITERS_MAX as usize) {
        let key = long(number % READ_KEYS);
        let waiter = Claiming {
            wait: 255,
            label: &label,
            ..Claiming::new(&key, number)
        };
        session.send(waiter.bytes());
    }
    assert!(count_refusals(session) > 0);
    readers
}

/// Returns how many of the requests sent so far were refused. The others must be waiting.
fn count_refusals(session: &mut Session) -> usize {
    session.send(withdraw("last", 1, 0));
    std::iter::repeat_with(|| session.reply())
        .take_while(|reply| reply.op == 'b')
        .count()
}

/// Returns a key or a label of the greatest length.
fn long(number: u64) -> String {
    format!("{number:0128}")
}

fn watches(key: u64, wait: u8, version: u64, count: u64) -> Vec<u8> {
    (0..count)
        .flat_map(|owner| watch(&long(key), owner, wait, version))
        .collect()
}

/// Reads a list of holders, after asking for that of a key if one is given. Returns its version.
fn read_list(session: &mut Session, key: Option<u64>) -> u64 {
    if let Some(key) = key {
        session.send(watches(key, 0, 0, 1));
    }
    let list = session.reply();
    assert!(list.op == 'h' && list.fields[2] >= LIST_MAX - 1, "{list:?}");
    (0..list.fields[2]).for_each(|_| assert_eq!(session.reply().op, 'e'));
    list.fields[1]
}

fn begin_get(address: &str, path: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("the API listens");
    socket.set_read_timeout(Some(SETTLE)).expect("it is open");
    let request = format!("GET {path} HTTP/1.1\r\n\r\n");
    socket
        .write_all(request.as_bytes())
        .expect("the server reads");
    socket
}

/// Returns the bytes that the kernel holds for sending on the connections of these listeners.
fn unsent_bytes(listeners: &[&str]) -> u64 {
    let port = |address: &&str| address.split_once(':')?.1.parse::<u16>().ok();
    let ports: Vec<_> = listeners
        .iter()
        .filter_map(port)
        .map(|port| format!(":{port:04X}"))
        .collect();
    let tables = ["tcp", "tcp6"]
        .map(|name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default());
    let unsent = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        ports.iter().find(|port| columns[1].ends_with(*port))?;
        u64::from_str_radix(columns[4].split_once(':')?.0, 16).ok()
    };
    tables
        .iter()
        .flat_map(|table| table.lines())
        .filter_map(unsent)
        .sum()
}
