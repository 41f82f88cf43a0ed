//! Disks that fail, are slow, or lose what they had. `strace` changes the system calls.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::*;
use crate::harness::metrics::Page;
use crate::harness::process::Process;
use crate::harness::release;

const FIRST_SEGMENT: &str = "wal/0000000000000001.log";

/// Does `what` to a node's system calls of one name, until the result is dropped. With `files`,
/// only to the calls on them.
pub(crate) fn inject(node: &Server, call: &str, what: &str, files: &[&str]) -> Process {
    let pid = node.process().pid().to_string();
    let mut strace = Command::new("strace");
    strace.args([
        "-f",
        "-p",
        &pid,
        "-e",
        &format!("trace={call}"),
        "-e",
        &format!("inject={call}:{what}"),
    ]);
    for file in files {
        strace.arg("-P").arg(node.data_dir().join(file));
    }
    Process::spawn("strace", strace, &node.data_dir().with_extension(pid))
}

#[test]
#[ignore = "needs strace"]
fn a_leader_whose_disk_fails_ends_with_one_line_and_comes_back_while_the_others_serve() {
    // Three of them are long enough for a busy machine.
    let election_timeout = Duration::from_secs(3);
    let mut cluster = start_with_real_files(&[
        "--snapshot-entries",
        "50",
        "--cluster-election-timeout-ms",
        "3000",
    ]);
    let clients = start_clients(&cluster);
    // The clients fill segments meanwhile.
    let segments: Vec<_> = (1..=256).map(|n| format!("wal/{n:016x}.log")).collect();
    let log = &segments.iter().map(String::as_str).collect::<Vec<_>>()[..];
    let snapshots = &["meta/snapshot.0", "meta/snapshot.1"][..];
    for (call, error, files, reason) in [
        ("pwrite64", "ENOSPC", log, "No space left on device"),
        ("pwrite64", "ENOSPC", snapshots, "No space left on device"),
        ("pwrite64", "EROFS", &[], "Read-only file system"),
        ("fdatasync", "EIO", &[], "Input/output error"),
    ] {
        let leader = cluster.settle();
        let node = &mut cluster.nodes[leader];
        // A reserve that is still being filled would warn of the fault, too.
        eventually("a whole reserve", SETTLE, || {
            (Page::of(&node.admin).get("ticketing_log_reserve_missing_bytes") == 0.0).then_some(())
        });
        let before = node.log().len();
        let strace = inject(node, call, &format!("error={error}"), files);
        eventually("a call fails", SETTLE, || {
            strace.log().contains("INJECTED").then_some(())
        });
        let failed = Instant::now();
        assert_eq!(node.wait(3 * election_timeout).code(), Some(1));
        let said = node.log().split_off(before);
        let is_about_it = |line: &&str| line.contains(reason) || line.contains("ERROR");
        let lines: Vec<_> = said.lines().filter(is_about_it).collect();
        println!("after {:?}: {lines:?}", failed.elapsed());
        let [line] = lines[..] else { panic!("{said}") };
        assert!(
            line.starts_with("ticketing: this node stops because its storage failed: cannot "),
            "{line}"
        );
        assert!(
            line.contains(&node.data_dir().display().to_string()),
            "{line}"
        );

        clients.check(reason);
        node.start();
        await_ready(node);
    }
    clients.finish();
}

#[test]
#[ignore = "needs strace"]
fn a_leader_whose_syncs_take_200_ms_gives_the_lead_away() {
    let mut cluster = start_with_real_files(DEFAULT_TIMERS);
    let clients = start_clients(&cluster);
    let slow = cluster.settle();
    let node = &cluster.nodes[slow];
    let strace = inject(node, "fdatasync", "delay_enter=200000", &[]);
    let begun = Instant::now();
    eventually("it gives the lead away", 2 * SETTLE, || {
        if status(node)["role"] != "follower" {
            return None;
        }
        let is_given = node.log().contains("this node's disk is slow");
        if !is_given {
            // It has lost an election.
            run(
                &cluster,
                &["leader", "transfer", "--to", &node.address, "--yes"],
            );
        }
        is_given.then_some(())
    });
    println!("after {:?}", begun.elapsed());
    clients.check("beside a slow disk");
    drop(strace);
    clients.finish();
}

fn damage(path: &Path, offset: u64) {
    let file = File::options()
        .write(true)
        .open(path)
        .expect("the file is there");
    file.write_all_at(b"decayed", offset)
        .expect("it can be written");
}

#[test]
fn damage_on_all_nodes_is_repaired_before_they_restart() {
    let mut cluster = start_with_real_files(&["--cluster-scrub-seconds", "1"]);
    let (key, token) = grant(&mut cluster, "held");
    let found =
        |node: &Server| Page::of(&node.admin).get("ticketing_notices_total{topic=\"damage\"}");
    // The first repair makes the snapshot.
    for (files, offset) in [
        (&[FIRST_SEGMENT][..], 200),
        (&["meta/snapshot.0", "meta/snapshot.1"], 5),
    ] {
        cluster.nodes.iter().for_each(await_ready);
        for node in &cluster.nodes {
            assert_eq!(found(node), 0.0);
            node.pause();
            files
                .iter()
                .for_each(|file| damage(&node.data_dir().join(file), offset));
            node.resume();
        }
        for node in &cluster.nodes {
            eventually("the damage is found and repaired", SETTLE, || {
                (found(node) > 0.0 && status(node)["notices"]["damage"].is_null()).then_some(())
            });
        }
        kill_all(&mut cluster);
        cluster.start_all();
        assert_held(&mut cluster, &key);
    }
    assert!(grant(&mut cluster, "later").1 > token);
}

#[test]
fn a_node_that_finds_damage_at_its_start_fetches_everything_from_the_others() {
    let mut cluster =
        start_with_real_files(&[DEFAULT_TIMERS, &["--cluster-rebuild", "auto"]].concat());
    let (key, token) = grant(&mut cluster, "held");
    cluster.nodes.iter().for_each(await_ready);
    let node = &mut cluster.nodes[0];
    node.kill();
    damage(&node.data_dir().join(FIRST_SEGMENT), 200);
    let damaged = std::fs::read(node.data_dir().join(FIRST_SEGMENT)).expect("it is there");
    node.start();
    await_ready(node);
    assert!(node.log().contains("the damaged data is set aside"));
    let kept = std::fs::read(node.data_dir().join("damaged").join(FIRST_SEGMENT));
    assert!(kept.is_ok_and(|kept| kept == damaged));

    let rebuilt = node.address.clone();
    run_until_done(&cluster, &["leader", "transfer", "--to", &rebuilt, "--yes"]);
    assert_held(&mut cluster, &key);
    assert!(grant(&mut cluster, "later").1 > token);
}

#[test]
fn damaged_data_stays_where_it_is_if_the_leader_has_no_quorum_without_it() {
    // The leader still counts on the follower when that one is back.
    let mut cluster =
        start_with_real_files(&[DEFAULT_TIMERS, &["--cluster-rebuild", "auto"]].concat());
    let leader = cluster.settle();
    cluster.nodes.iter().for_each(await_ready);
    cluster.nodes[(leader + 1) % 3].kill();
    let node = &mut cluster.nodes[(leader + 2) % 3];
    node.kill();
    damage(&node.data_dir().join(FIRST_SEGMENT), 200);
    node.spawn();
    assert_eq!(node.wait(SETTLE).code(), Some(1));
    assert!(node.log().contains(storage::REBUILD_ADVICE));
    assert!(!node.data_dir().join("damaged").exists());
}

#[test]
#[ignore = "needs strace"]
fn a_leader_goes_on_when_it_has_no_room_to_recycle_a_purged_segment() {
    let mut cluster = start_with_real_files(&["--snapshot-entries", "50"]);
    let (key, _) = grant(&mut cluster, "held");
    let leader = cluster.settle();
    let strace = inject(
        &cluster.nodes[leader],
        "/rename|unlink",
        "error=ENOSPC",
        &[FIRST_SEGMENT],
    );
    let releases = release("k".repeat(128), 0).repeat(200);
    eventually("the first segment is purged", 2 * SETTLE, || {
        (0..10).for_each(|_| drop(cluster.ask(&releases)));
        strace.log().contains("INJECTED").then_some(())
    });
    await_log(&cluster.nodes[leader], "cannot recycle a purged segment");
    let (_, token) = grant(&mut cluster, "without-room");
    cluster.nodes[leader].assert_running();
    drop(strace);

    kill_all(&mut cluster);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    assert_held(&mut cluster, &key);
    assert!(grant(&mut cluster, "later").1 > token);
}
