//! The holders that a refused acquire names.

use serde_json::{Value, json};

use super::{Caller, cluster, ok, prepare_cluster, problem, single};
use crate::harness::process::released_version;
use crate::harness::{SETTLE, eventually};
use crate::recovery::{TOKEN, run_until_done};

/// Returns the refusal of `body`, once it has all that this node can know. On a busy machine a
/// lookup can time out, and a follower can lag.
fn refusal(caller: &mut Caller, body: &Value) -> Value {
    eventually("the holders are named", SETTLE, || {
        let answer = caller.post("acquire", body);
        let json = answer.json();
        problem(answer, 409, "held");
        let mut holders = json["holders"].as_array()?.iter();
        let is_complete = holders.all(|holder| holder["limit"].is_u64());
        is_complete.then_some(json)
    })
}

fn detail(refusal: &Value) -> &str {
    refusal["detail"].as_str().expect("a detail")
}

fn hold(caller: &mut Caller, key: &str, label: &str, limit: u16) -> Value {
    let body = json!({"key": key, "label": label, "limit": limit, "lease": 250, "wait": 30});
    ok(caller.post("acquire", body))["token"].clone()
}

/// The cases that need nothing above protocol level 2.
fn names_holders_and_disagreements(caller: &mut Caller, prefix: &str) {
    let key = format!("{prefix}/exclusive");
    let token = hold(caller, &key, "deploy #7", 1);
    hold(caller, &format!("{key}/other"), "other", 1);
    for wait in [0, 1] {
        let refusal = refusal(caller, &json!({"key": key, "wait": wait, "lease": 30}));
        let holder =
            json!({"token": token, "label": "deploy #7", "identity": "default", "limit": 1});
        assert_eq!(refusal["holders"], json!([holder]));
        let expected = format!("the key is held by deploy #7 (token {token})");
        assert_eq!(detail(&refusal), expected.replace('"', ""));
    }

    // The holder with the lowest limit is not among those that are named.
    let key = format!("{prefix}/permits");
    for limit in [9, 9, 9, 9, 9, 6] {
        hold(caller, &key, "worker", limit);
    }
    let disagreement = eventually("this node knows the last holder", SETTLE, || {
        let refusal = refusal(caller, &json!({"key": key, "limit": 9, "lease": 30}));
        detail(&refusal).contains("disagree").then_some(refusal)
    });
    assert!(detail(&disagreement).contains("`limit` 9 and a holder has 6"));
    assert_eq!(disagreement["holder_count"], 6);
    assert_eq!(disagreement["holders"].as_array().map(Vec::len), Some(4));
    let full = refusal(caller, &json!({"key": key, "limit": 6, "lease": 30}));
    assert!(detail(&full).ends_with("and 5 more"), "{full}");
}

#[test]
fn on_a_leader_and_on_a_follower() {
    let (with, leader, [follower, _]) = cluster();
    for node in [leader, follower] {
        let caller = &mut with.caller(node);
        names_holders_and_disagreements(caller, &node.to_string());
        let key = format!("{node}/sticky");
        ok(caller.post(
            "acquire",
            json!({"key": key, "holder": "ci-812", "lease": 250}),
        ));
        // The name comes in a second log entry, which a follower may not have applied yet.
        let refusal = eventually("this node knows the holder's name", SETTLE, || {
            let refusal = refusal(
                caller,
                &json!({"key": key, "holder": "ci-813", "lease": 30}),
            );
            let is_named = refusal["holders"][0]["holder"].is_string();
            is_named.then_some(refusal)
        });
        assert_eq!(refusal["holders"][0]["holder"], "ci-812");
        assert!(detail(&refusal).contains("held by ci-812"), "{refusal}");
    }
}

#[test]
#[ignore = "needs the released version"]
fn through_a_follower_of_the_released_version_and_of_this_one() {
    let mut with = prepare_cluster();
    let released = released_version();
    for node in &mut with.servers.nodes[..2] {
        node.set_binary(Some(&released));
    }
    for node in &mut with.servers.nodes {
        node.set_variable("ADMIN_TOKEN", TOKEN);
    }
    with.servers.start_all();
    let lead = |cluster: &mut crate::harness::Cluster, node: usize| {
        let address = cluster.nodes[node].address.clone();
        while cluster.settle() != node {
            run_until_done(cluster, &["leader", "transfer", "--to", &address, "--yes"]);
        }
    };
    lead(&mut with.servers, 0);
    names_holders_and_disagreements(&mut with.caller(2), "old-leader");
    lead(&mut with.servers, 2);
    names_holders_and_disagreements(&mut with.caller(2), "new-leader");
    let body = json!({"key": "new-leader/exclusive", "lease": 30});
    problem(with.caller(0).post("acquire", body), 409, "held");
}

#[test]
fn only_a_caller_that_may_read_the_key_learns_the_holders() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("identities");
    let identity = |name: &str, rights: &str| {
        format!(
            "[[identity]]\nname = \"{name}\"\ntokens = [\"the-token-of-the-{name}\"]\n\
             prefixes = [\"\"]\nrights = [{rights}]\n"
        )
    };
    let text = identity("reader", r#""acquire", "read""#) + &identity("worker", r#""acquire""#);
    support::secret::write(&file, &text).unwrap();
    let with = single(&["--identities-file", file.to_str().unwrap()]);
    let caller = |name| {
        with.caller(0)
            .with_token(&format!("the-token-of-the-{name}"))
    };
    hold(&mut caller("worker"), "k", "private", 1);
    let body = json!({"key": "k", "lease": 30});
    let named = refusal(&mut caller("reader"), &body);
    assert_eq!(named["holders"][0]["identity"], "worker");

    // Their waits expire together, so that they could share a lookup.
    let mut crowd: Vec<_> = ["reader", "worker"]
        .repeat(20)
        .into_iter()
        .map(caller)
        .collect();
    for caller in &mut crowd {
        caller.send("acquire", json!({"key": "k", "wait": 1, "lease": 30}));
    }
    for worker in crowd.iter_mut().skip(1).step_by(2) {
        let answer = worker.answer();
        assert!(!answer.body.contains("private"), "{answer:?}");
        assert!(!answer.body.contains("holder"), "{answer:?}");
        problem(answer, 409, "held");
    }
}
