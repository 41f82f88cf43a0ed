//! A run whose command ends during an outage is recorded when the cluster returns.

use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::ctrl_c::{assert_stops, script};
use super::{Running, addresses_of, client, ran};
use crate::harness::own_machine::on_own_machine;
use crate::harness::process::{children, status_field};
use crate::harness::{Cluster, SETTLE, eventually};

const RUN: [&str; 3] = ["--id=1", "--remember=1d", "--lease=15"];

/// Longer than the lease, and the 5 s for which a release is tried.
const OUTAGE: Duration = Duration::from_secs(16);

/// Starts a run whose command exits with `code` once it has read a line.
fn runner(cluster: &Cluster, flag: &str, code: u8) -> Running {
    let line = format!("echo ready; read -r line; exit {code}");
    let mut command = client("once", &addresses_of(cluster), &RUN);
    command
        .args([flag, "job", "-c", &line])
        .stdin(Stdio::piped());
    let runner = Running::start(command);
    runner.said("ready");
    runner
}

fn end_command(runner: &mut Running) {
    runner.process.type_in("done\n");
    let pid = runner.process.pid();
    eventually("it waits for a leader", SETTLE, || {
        (children(pid).is_empty() && status_field(pid, "State:") == "S").then_some(())
    });
}

/// The faults of nodes, which are counted from the leader.
#[derive(Clone, Copy)]
enum Outage {
    /// These are killed, and the last of them returns.
    Kill(&'static [usize]),
    Pause(&'static [usize]),
    /// No node reaches another, and clients reach all.
    Partition,
}

impl Outage {
    /// Stops service for [`OUTAGE`], and calls `meanwhile` at its start.
    fn pass(self, cluster: &mut Cluster, meanwhile: impl FnOnce()) {
        let leader = cluster.settle();
        let mut nodes = Vec::from_iter(&mut cluster.nodes);
        nodes.swap(0, leader);
        match self {
            Self::Kill(killed) => killed.iter().for_each(|at| nodes[*at].kill()),
            Self::Pause(paused) => paused.iter().for_each(|at| nodes[*at].pause()),
            Self::Partition => {
                nft("add table ip cut; add chain ip cut in { type filter hook input priority 0; }");
                for node in &nodes {
                    let (_, port) = node.peer_address.split_once(':').expect("a port");
                    nft(&format!("add rule ip cut in tcp dport {port} drop"));
                }
            }
        }
        meanwhile();
        thread::sleep(OUTAGE);
        match self {
            Self::Kill(killed) => nodes[killed[killed.len() - 1]].spawn(),
            Self::Pause(paused) => paused.iter().for_each(|at| nodes[*at].resume()),
            Self::Partition => nft("delete table ip cut"),
        }
    }
}

fn nft(commands: &str) {
    let status = Command::new("nft").arg(commands).status();
    assert!(status.expect("`nft` is installed").success());
}

fn assert_runs_once(nodes: u16, outage: Outage, flag: &str) {
    let mut cluster = Cluster::start(nodes);
    let mut runner = runner(&cluster, flag, 0);
    let mut standby = client("once", &addresses_of(&cluster), &RUN);
    standby.args([flag, "job", "--", "echo", "repeated"]);
    let mut standby = Running::start(standby);
    outage.pass(&mut cluster, || {
        end_command(&mut runner);
        // This one is the command's, and ends no wait.
        runner.process.signal(Signal::USR1);
    });
    cluster.leader();
    assert_eq!(runner.code(), 0);
    assert_eq!((standby.code(), standby.count("repeated")), (0, 0));
}

#[test]
fn it_is_not_repeated_after_an_outage_that_outlasts_the_lease() {
    // They mostly sleep, so they share one of the test runner's threads.
    thread::scope(|scope| {
        for (name, nodes, outage) in [
            ("the only node restarts", 1, Outage::Kill(&[0])),
            ("the only node is paused", 1, Outage::Pause(&[0])),
            ("a follower survives", 3, Outage::Kill(&[0, 1])),
            ("the leader survives", 3, Outage::Kill(&[1, 2])),
            ("a majority is paused", 3, Outage::Pause(&[0, 1])),
        ] {
            let trial = move || assert_runs_once(nodes, outage, "--retry-failed");
            let thread = thread::Builder::new().name(name.to_owned());
            thread.spawn_scoped(scope, trial).expect("a thread");
        }
        assert_runs_once(1, Outage::Pause(&[0]), "--at-most-once");
    });
}

#[test]
#[ignore = "needs nft and namespaces"]
fn it_is_not_repeated_after_a_partition_between_the_nodes() {
    on_own_machine(
        "cli::late_finish::it_is_not_repeated_after_a_partition_between_the_nodes",
        || assert_runs_once(3, Outage::Partition, "--max-attempts=2"),
    );
}

#[test]
#[ignore = "heavy: asserts a time"]
fn after_an_outage_only_a_dead_runner_keeps_its_key_and_only_for_ten_seconds() {
    let check = |mut cluster: Cluster, mut holder: Running, seconds: std::ops::Range<u64>| {
        Outage::Kill(&[0, 1]).pass(&mut cluster, || holder.process.kill());
        let leader = cluster.leader();
        let (address, served) = (&cluster.nodes[leader].address, Instant::now());
        assert_eq!(ran("acquire", address, "--lease 1 --wait 15 job").0, 0);
        let took = served.elapsed();
        assert!(seconds.contains(&took.as_secs()), "{took:?}");
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let cluster = Cluster::start(3);
            let words = ["--lease=15", "--renew", "job", "-c", "echo ready; sleep 99"];
            let holder = Running::start(client("lock", &addresses_of(&cluster), &words));
            holder.said("ready");
            check(cluster, holder, 0..1);
        });
        let cluster = Cluster::start(3);
        let runner = runner(&cluster, "--retry-failed", 0);
        check(cluster, runner, 5..12);
    });
}

#[test]
fn a_signal_ends_the_wait() {
    for (own, code, message) in [(0, 143, "not known to be recorded"), (3, 3, "not recorded")] {
        let mut cluster = Cluster::start(1);
        let mut runner = runner(&cluster, "--retry-failed", own);
        cluster.nodes[0].kill();
        end_command(&mut runner);
        runner.process.signal(Signal::TERM);
        assert_eq!(runner.code(), code);
        assert!(runner.process.log().contains(message));
    }
}

#[test]
fn ctrl_c_during_the_wait_stops_the_script() {
    let mut cluster = Cluster::start(1);
    let node = &mut cluster.nodes[0];
    let line = "\"$0\" once --id 1 --remember 1d --lease 250 job -c 'echo ready; read -r line'";
    let mut script = script(node, line);
    script.said("ready");
    node.kill();
    script.process.type_in("done\n");
    script.said("ticketing: the command has ended with 0");
    script.said("ticketing: still waiting for a server");
    assert!(assert_stops(script).contains("not known to be recorded"));
}
