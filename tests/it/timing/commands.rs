//! The time that `ticketing lock` adds to its command.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::cli::{addresses_of, code_of, lock};
use crate::harness::process::output;
use crate::harness::{Cluster, PATIENCE, Server};

/// How soon the end of a command is seen; by the clock alone it would be after a tenth of a second.
const AT_ONCE: Duration = Duration::from_millis(50);

#[test]
#[ignore = "heavy: asserts a time"]
fn the_end_of_a_command_is_seen_at_once() {
    let server = Server::single_alone(&[]);
    let end = || {
        let said = output(
            lock(&server.address, &["job", "--", "date", "+%s%N"]),
            PATIENCE,
        );
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let text = String::from_utf8_lossy(&said.stdout);
        let ended = text.trim().parse().map(Duration::from_nanos);
        let now = now.expect("it is later than 1970");
        now.saturating_sub(ended.expect("a number of nanoseconds"))
    };
    // The machine may be busy in any of them.
    let soonest = (0..10).map(|_| end()).min().expect("there are some");
    assert!(soonest < AT_ONCE, "{soonest:?}");
}

#[test]
#[ignore = "heavy: asserts a time"]
fn a_dead_node_among_the_addresses_costs_only_a_refused_connection() {
    let mut cluster = Cluster::start_alone(3);
    let leader = cluster.settle();
    cluster.nodes[leader].kill();
    let command = lock(&addresses_of(&cluster), &["job", "--", "true"]);
    let start = Instant::now();
    assert_eq!(code_of(command), 0);
    let took = start.elapsed();
    assert!(took < Duration::from_secs(8), "{took:?}");
}
