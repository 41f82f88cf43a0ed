//! Single mode refuses the runs and sticky locks that its restart would forget.

use serde_json::json;

use super::check;
use crate::harness::ports::Ports;
use crate::harness::process::{binary, output};
use crate::harness::{Cluster, SETTLE, Server};
use crate::http::Caller;

const ADVICE: &str = "Start it as a cluster of one node";

const LASTING: [&str; 4] = [
    "once --id 1 --remember 1h --at-most-once job -- echo ran",
    "once --schedule @yearly --tz UTC yearly -- echo ran",
    "acquire --holder me --lease forever freeze",
    "acquire --holder me --lease 1h --permits 2 pool",
];

/// Returns whether the command succeeded, and its standard output and error.
fn run(server: &Server, words: &str) -> (bool, String, String) {
    let mut command = binary();
    command.args(words.split(' '));
    command.env("TICKETING_ADDRS", &server.address);
    let said = output(command, SETTLE);
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let is_success = said.status.success();
    (is_success, text(&said.stdout), text(&said.stderr))
}

#[test]
fn single_mode_refuses_runs_and_sticky_locks_unless_it_is_allowed_to_forget_them() {
    let mut ports = Ports::reserve(1);
    let api = format!("127.0.0.1:{}", ports.next());
    let mut server = Server::single(&["--http-bind", &api]);
    for words in LASTING {
        assert!(run(&server, words).0, "{words}");
    }

    server.kill();
    server.set_variable("ALLOW_VOLATILE_STATE", "");
    server.start();
    for words in LASTING {
        let (is_success, out, error) = run(&server, words);
        assert!(!is_success && out.is_empty(), "{words}: {out}");
        assert!(error.contains(ADVICE), "{words}: {error}");
    }
    for (route, body) in [
        ("once", json!({"key": "job", "id": "1", "remember": "1h"})),
        ("acquire", json!({"key": "k", "holder": "me", "lease": 9})),
    ] {
        let answer = Caller::connect(&api).post(route, body);
        assert_eq!(answer.status, 403, "{}", answer.body);
        assert!(answer.body.contains(ADVICE), "{}", answer.body);
    }
    for key in ["job", "yearly", "freeze", "pool", "k"] {
        assert!(run(&server, &format!("lock --wait 5 {key} -- true")).0);
    }
}

#[test]
fn a_cluster_of_one_node_needs_no_volatile_state() {
    let cluster = Cluster::start(1);
    for words in LASTING {
        assert!(run(&cluster.nodes[0], words).0, "{words}");
    }
}

#[test]
fn config_check_reports_that_volatile_state_is_refused() {
    let refuses = |flags| check(flags).unwrap().contains("refuses runs and sticky");
    assert!(refuses(&[]) && !refuses(&["--allow-volatile-state"]));
}
