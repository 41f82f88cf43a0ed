//! A leader that sends heartbeats and can't serve steps down. `strace` causes the stalls.

use std::fs;
use std::process::Command;

use super::disks::inject;
use super::*;
use crate::harness::process::Process;

/// Longer than any test.
const FOR_GOOD: &str = "delay_enter=3600s";

const STEPS_DOWN: &str = "this node can't serve: it steps down";

/// Waits until a node other than `stalled` serves, and returns it.
fn await_successor(cluster: &Cluster, stalled: usize) -> usize {
    eventually("another node serves", SETTLE, || {
        let serves = |node: &usize| status(&cluster.nodes[*node])["active"] == true;
        cluster.others(stalled).into_iter().find(serves)
    })
}

#[test]
#[ignore = "needs strace"]
fn a_leader_whose_sync_never_returns_steps_down_and_declines_to_lead_again() {
    let mut cluster = start(DEFAULT_TIMERS);
    let clients = start_clients(&cluster);
    let hung = cluster.settle();
    let strace = inject(&cluster.nodes[hung], "fdatasync", FOR_GOOD, &[]);
    await_successor(&cluster, hung);
    let node = &cluster.nodes[hung];
    await_log(node, "the disk has not finished a write to the log");
    await_not_ready(node, "");
    clients.check("beside a hung disk");
    let transfer = ["leader", "transfer", "--to", &node.address, "--yes"];
    assert_ne!(run(&cluster, &transfer).code, 0);

    drop(strace);
    await_ready(node);
    clients.finish();
}

#[test]
#[ignore = "needs strace"]
fn a_leader_whose_thread_for_clients_is_blocked_steps_down_although_it_is_idle() {
    let mut cluster = start(DEFAULT_TIMERS);
    let blocked = cluster.settle();
    let node = &cluster.nodes[blocked];
    // Without -f: only the first thread, which serves the clients.
    let mut strace = Command::new("strace");
    strace.args([
        "-p",
        &node.process().pid().to_string(),
        "-e",
        "trace=/epoll_p?wait",
    ]);
    strace.args(["-e", &format!("inject=/epoll_p?wait:{FOR_GOOD}")]);
    let strace = Process::spawn("strace", strace, &cluster.dir().join("strace"));
    await_successor(&cluster, blocked);
    await_log(node, "the thread that serves clients has not run");
    let transfer = ["leader", "transfer", "--to", &node.address, "--yes"];
    eventually("it declines to lead", SETTLE, || {
        let ended = run(&cluster, &transfer);
        ended.errors.contains("can't serve").then_some(())
    });

    drop(strace);
    await_ready(node);
}

/// Starts a stopped node without a disk reserve, and without room for a new one.
fn start_without_room(node: &mut Server) {
    let wal = node.data_dir().join("wal");
    for file in fs::read_dir(&wal).expect("it has a log").flatten() {
        if file.file_name().to_string_lossy().contains(".spare") {
            fs::remove_file(file.path()).expect("the node has ended");
        }
    }
    let script = format!(
        "#!/bin/sh\nexec strace -D -f -o /dev/null -P '{}' -e trace=openat \
         -e inject=openat:error=ENOSPC '{}' \"$@\"\n",
        wal.join("0.spare.tmp").display(),
        binary().get_program().display()
    );
    // Written by a child: a file that another test's fork has open for writing can't be executed.
    let path = node.data_dir().with_extension("sh");
    let mut write = Command::new("sh");
    write.args(["-c", "printf %s \"$0\" >\"$1\" && chmod +x \"$1\"", &script]);
    write.arg(&path);
    assert!(output(write, SETTLE).status.success());
    node.set_binary(Some(&path));
    node.start();
    eventually("its reserve is low", SETTLE, || {
        let conditions = try_get(&node.admin, "/readyz?verbose")?.body;
        conditions.contains("[-] disk").then_some(())
    });
}

#[test]
#[ignore = "needs strace"]
fn a_node_without_room_that_wins_an_election_steps_down_when_another_voter_can_serve() {
    let mut cluster = start(DEFAULT_TIMERS);
    cluster.nodes.iter().for_each(await_ready);
    cluster.nodes[0].kill();
    start_without_room(&mut cluster.nodes[0]);
    // Node 2 misses an entry, so node 0 wins the election after node 1 is gone.
    cluster.nodes[2].kill();
    grant(&mut cluster, "before");
    cluster.nodes[1].kill();
    cluster.nodes[2].start();
    grant(&mut cluster, "after");
    await_log(&cluster.nodes[0], STEPS_DOWN);
}

#[test]
#[ignore = "needs strace"]
fn leadership_stays_where_it_is_while_no_voter_has_room() {
    let mut cluster = start(DEFAULT_TIMERS);
    cluster.nodes.iter().for_each(await_ready);
    kill_all(&mut cluster);
    cluster.nodes.iter_mut().for_each(start_without_room);
    cluster.settle();
    // More than three election timeouts after each node has called it an outage.
    eventually("all have had no room for 8 s", SETTLE, || {
        let seconds = |node| {
            let notice = status(node)["notices"]["stalled"].as_str()?.to_owned();
            notice.split(' ').find_map(|word| word.parse::<f64>().ok())
        };
        let is_long = |node| seconds(node).is_some_and(|seconds| seconds >= 8.0);
        cluster.nodes.iter().all(is_long).then_some(())
    });
    for node in &cluster.nodes {
        assert!(!node.log().contains(STEPS_DOWN), "{}", node.log());
    }
    assert_eq!(cluster.ask(&acquire("k", 0, 1, 1)), Frame::busy(1, "k"));
}
