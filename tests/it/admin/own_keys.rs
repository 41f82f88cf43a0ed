//! An identity with `read` on some prefixes sees its own keys, and nothing of the others.

use std::time::Duration;

use serde_json::json;

use super::holders::blocking_client;
use super::identities::IdentitiesFile;
use super::jobs::{hourly, run};
use crate::harness::http::{send, try_get};
use crate::harness::{Cluster, Raw, SETTLE, Server, acquire, eventually, gate};

pub(super) const ALL: &str = "the-token-for-all-keys";
pub(super) const PAY: &str = "the-token-of-payments";

/// Returns a file with the identity `name` for [`ALL`], and a reader of two prefixes for [`PAY`].
pub(super) fn identities(name: &str) -> String {
    format!(
        "[[identity]]\nname = '{name}'\ntokens = ['{ALL}']\nprefixes = ['']\n\
         rights = ['acquire', 'release', 'sticky', 'read']\n\
         [[identity]]\nname = 'pay'\ntokens = ['{PAY}']\nprefixes = ['pay/', 'bank/', 'pay/eu/']\n\
         rights = ['read']\n"
    )
}

/// Starts a cluster, and returns it with the position of its leader.
fn start(file: &IdentitiesFile) -> (Cluster, usize) {
    let mut cluster = Cluster::prepare(gate::shared(), 3, &file.flags());
    cluster.nodes.iter_mut().for_each(Server::spawn);
    let leader = eventually("a leader, and the state of jobs", SETTLE, || {
        cluster.nodes.iter().position(|node| {
            let status = try_get(&node.admin, "/v1/status").map(|answer| answer.json());
            status.is_some_and(|it| it["active"] == true && it["protocol_level"] == 4)
        })
    });
    eventually("the follower is ready", SETTLE, || {
        let follower = &cluster.nodes[(leader + 1) % 3];
        try_get(&follower.admin, "/readyz").filter(|answer| answer.status == 200)
    });
    (cluster, leader)
}

#[test]
fn no_route_shows_the_keys_of_others() {
    let file = IdentitiesFile::new();
    file.write(&identities("old"));
    let (cluster, leader) = start(&file);
    let (leader, follower) = (&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3]);
    let client = blocking_client(&[leader], ALL);
    run(&client, "pay/job", hourly("1"), true);
    run(&client, "hidden/job", hourly("hidden"), false);
    for key in ["hidden/freeze", "pay/eu/freeze"] {
        let freeze = client.acquire_sticky(key, "ops", Duration::from_secs(3600));
        freeze.acquire().expect("free");
    }
    // The notice about the locks of an identity that is gone names the oldest.
    file.write(&identities("new"));
    let mut session = Raw::connect_with(&leader.address, ALL);
    for key in ["bank/lock", "hidden/lock"] {
        session.ask(acquire(key, 0, 250, 1)).token();
        // The first wait ends, and so is ranked. The second stays in the queue.
        session.ask(acquire(key, 1, 250, 2));
        session.send(acquire(key, 250, 250, 3));
    }

    // As for a client of HTTPS on the node itself: the follower checks the token, and the leader
    // would exempt its address.
    let ask = |token, path: &str| {
        let fields = format!("Authorization: Bearer {token}\r\nticketing-remote-client: 1");
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n\r\n");
        send(&follower.admin, &request).expect("it answers")
    };
    let revealing = ["top", "status", "history", "jobs", "locks"];
    for path in revealing.map(|route| format!("/leader/v1/{route}")) {
        eventually(&path, SETTLE, || {
            ask(ALL, &path).body.contains("hidden").then_some(())
        });
    }
    let top = eventually("the busiest keys", SETTLE, || {
        for key in ["bank/lock", "hidden/lock"] {
            session.ask(acquire(key, 0, 250, 4));
        }
        let top = Some(ask(PAY, "/leader/v1/top")).filter(|top| top.status == 200)?;
        assert!(!top.body.contains("hidden"), "{}", top.body);
        Some(top.json()).filter(|top| top["panels"][4]["rows"] != json!([]))
    });
    let keys = |panel: &serde_json::Value| {
        let rows = panel["rows"].as_array().expect("rows").iter();
        json!([Vec::from_iter(rows.map(|row| &row[0])), panel["left_out"]])
    };
    assert_eq!(keys(&top["jobs"]), json!([["pay/job"], 0]));
    assert_eq!(top["panels"][5]["rows"], json!([["bank/lock", "1"]]));
    let held = json!([["bank/lock", "pay/eu/freeze"], 0]);
    assert_eq!(keys(&top["panels"][6]), held);
    let summary = "The cluster needs attention. The only job is fine.";
    assert_eq!(top["summary"], summary);
    assert!(!top["warnings"].to_string().contains("failed"), "{top}");
    let ranking = ask(PAY, "/leader/v1/history").json();
    assert_eq!(ranking["keys"][0]["key"], "bank/lock");

    let narrowed = [
        "top?prefix=h",
        "history?prefix=h",
        "jobs?prefix=h",
        "locks?prefix=h",
    ];
    for route in revealing.into_iter().chain(narrowed) {
        for path in [format!("/v1/{route}"), format!("/leader/v1/{route}")] {
            let answer = ask(PAY, &path);
            assert!(matches!(answer.status, 200 | 403), "{path}: {answer:?}");
            assert!(!answer.body.contains("hidden"), "{path}: {answer:?}");
        }
    }
    // A refusal does not tell whether the key exists.
    let [held, free] = ["hidden/lock", "nothing"].map(|key| {
        let answer = ask(PAY, &format!("/leader/v1/history?key={key}"));
        (answer.status, answer.body)
    });
    assert!(held.0 == 403 && held == free, "{held:?} {free:?}");
}
