//! A run whose command ends during an outage is recorded when the cluster returns.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;

use super::ctrl_c::{assert_stops, script};
use super::{Running, client, ran};
use crate::harness::process::{children, status_field};
use crate::harness::{Cluster, SETTLE, Server, eventually};

const RUN: [&str; 3] = ["--id=1", "--remember=1d", "--lease=8"];

/// Longer than the lease, and the 5 s for which a release is tried.
const OUTAGE: Duration = Duration::from_secs(14);

/// Kills the node under a run, and returns once the command has ended with `code`.
fn ended_in_outage(node: &mut Server, code: u8) -> Running {
    let line = format!("echo ready; read -r line; exit {code}");
    let mut command = client("once", &node.address, &RUN);
    command
        .args(["--retry-failed", "job", "-c", &line])
        .stdin(Stdio::piped());
    let mut runner = Running::start(command);
    runner.said("ready");
    node.kill();
    runner.process.type_in("done\n");
    let pid = runner.process.pid();
    eventually("it waits for a leader", SETTLE, || {
        (children(pid).is_empty() && status_field(pid, "State:") == "S").then_some(())
    });
    runner
}

#[test]
fn it_is_not_repeated_after_an_outage_that_outlasts_the_lease() {
    let mut cluster = Cluster::start(1);
    let node = &mut cluster.nodes[0];
    let mut runner = ended_in_outage(node, 0);
    // This one is the command's, and ends no wait.
    runner.process.signal(Signal::USR1);
    std::thread::sleep(OUTAGE);
    node.start();
    assert_eq!(runner.code(), 0);
    let standby = ran(
        "once",
        &node.address,
        &format!("{} job -- echo ran", RUN.join(" ")),
    );
    assert_eq!(standby, (0, String::new(), String::new()));
}

#[test]
fn a_signal_ends_the_wait() {
    for (own, code, message) in [(0, 143, "not known to be recorded"), (3, 3, "not recorded")] {
        let mut cluster = Cluster::start(1);
        let mut runner = ended_in_outage(&mut cluster.nodes[0], own);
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
    script.said("ticketing: still waiting for a server");
    assert!(assert_stops(script).contains("not known to be recorded"));
}
