//! A command that ends within its lease, during an outage that outlasts the lease.

use std::process::Stdio;
use std::thread;
use std::time::Duration;

use super::{Running, code, lock};
use crate::harness::{SETTLE, Server, eventually};

/// It expires within the 5 s for which a release is tried.
const LEASE: Duration = Duration::from_secs(4);

/// Ends a command while the server is down, and returns what `lock` does. The server returns
/// without the grant once the lease has expired.
fn end_in_an_outage(flags: &[&str]) -> (i32, String) {
    eventually("the command ends within its lease", 3 * SETTLE, || {
        let mut server = Server::single(&[]);
        let lease = format!("--lease={}", LEASE.as_secs());
        let mut command = lock(&server.address, flags);
        command
            .args([&lease, "job", "-c", "echo ready; read -r line; exit 3"])
            .stdin(Stdio::piped());
        let mut running = Running::start(command);
        running.said("ready");
        server.kill();
        running.process.type_in("done\n");
        thread::sleep(LEASE);
        server.start();
        let (code, log) = (running.code(), running.process.log());
        // A busy machine can stall the command for the whole lease.
        (code != code::LEASE_OVER && !log.contains("its lease expired")).then_some((code, log))
    })
}

#[test]
fn lock_exits_with_the_code_of_the_command() {
    // They mostly sleep, so they share one of the test runner's threads.
    thread::scope(|scope| {
        // The longer hold ends just after the lease, so the ticket is lost before its release.
        for flag in [
            "--quiet",
            "--also=b",
            "--hold-at-least=2",
            "--hold-at-least=4",
        ] {
            scope.spawn(move || {
                let (code, log) = end_in_an_outage(&[flag]);
                assert!(code == 3 && !log.contains("lost"), "{flag}: {code}: {log}");
            });
        }
    });
}
