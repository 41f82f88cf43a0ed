//! Secrets and certificates are changed while their servers run.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::SystemTime;

use super::{await_line, check, reload, secret_file};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::http::request;
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Frame, Raw, SETTLE, Server, acquire, eventually, gate, release};

fn admits(server: &Server, token: &str) -> bool {
    Raw::connect_with(&server.address, token).ask(release("k", 0)) != Frame::error("auth_failed")
}

fn await_refused(server: &Server, count: f64) {
    eventually("the metric of refused files", SETTLE, || {
        (Page::of(&server.admin).get("ticketing_reloads_refused") == count).then_some(())
    });
}

#[test]
fn auth_and_admin_tokens_are_rotated_on_sighup_and_sessions_stay() {
    let ((_auth, auth), (_admin, admin)) = (secret_file("old\n"), secret_file("OLD\n"));
    let server = Server::single(&["--auth-token-file", &auth, "--admin-token-file", &admin]);
    let mut holder = Raw::connect_with(&server.address, "old");
    let held = holder.ask(acquire("k", 0, 250, 1)).token();
    let obeys = |token| {
        let shown = format!("Bearer {token}");
        request("POST", &server.admin, "/v1/leader/transfer", &shown).status != 401
    };
    for (lines, valid) in [
        ("old\n", [true, false]),
        ("new\nold\n", [true, true]),
        ("new\n", [false, true]),
    ] {
        fs::write(&auth, lines).unwrap();
        fs::write(&admin, lines.to_uppercase()).unwrap();
        reload(&server);
        assert_eq!(["old", "new"].map(|token| admits(&server, token)), valid);
        assert_eq!(["OLD", "NEW"].map(obeys), valid);
    }
    assert_eq!(holder.ask(release("k", held)), Frame::released(held, "k"));
}

#[test]
fn a_file_behind_a_link_that_moves_is_followed_unless_it_is_half_written() {
    let dir = tempfile::tempdir().unwrap();
    let (link, next) = (dir.path().join("token"), dir.path().join("next"));
    let point_at = |content| {
        let (file, path) = secret_file(content);
        symlink(path, &next).unwrap();
        fs::rename(&next, &link).unwrap();
        file
    };
    let _old = point_at("old\n");
    let server = Server::single(&["--auth-token-file", link.to_str().unwrap()]);
    let _half = point_at("ne");
    await_refused(&server, 1.0);
    assert!(admits(&server, "old") && !admits(&server, "ne"));
    let _new = point_at("new\n");
    await_refused(&server, 0.0);
    assert!(admits(&server, "new") && !admits(&server, "old"));
    await_line(&server, "not reloaded");
    assert_eq!(server.log().matches("not reloaded").count(), 1);
}

#[test]
fn the_cluster_secret_is_rotated_without_a_restart() {
    let (_file, path) = secret_file("old\n");
    let mut cluster = Cluster::start_with(3, &["--cluster-secret-file", &path]);
    for lines in ["new\nold\n", "new\n"] {
        fs::write(&path, lines).unwrap();
        cluster.nodes.iter().for_each(reload);
        cluster.settle();
    }
    // The others have never restarted. They refuse the old secret, and know the new one.
    let (_other, other) = secret_file("old\n");
    let node = &mut cluster.nodes[0];
    node.kill();
    node.set_flag("--cluster-secret-file", &other);
    node.start();
    await_line(node, "the cluster secrets differ");
    fs::write(&other, "new\n").unwrap();
    cluster.settle();
}

#[test]
fn the_line_that_the_manual_gives_for_a_missed_node_is_absent_from_a_correct_rotation() {
    let page = include_str!("../../../docs/operations/ROTATION.md");
    let (_, advice) = page.split_once("If you missed a node").unwrap();
    let trouble = advice.split('`').nth(1).unwrap();
    let files = [(); 3].map(|()| secret_file("new\nold\n"));
    let mut cluster = Cluster::prepare(gate::shared(), 3, &[]);
    for (node, (_, path)) in cluster.nodes.iter_mut().zip(&files) {
        node.set_variable("CLUSTER_SECRET_FILE", path);
    }
    // The last step has reached one node. The others try the old secret first.
    fs::write(&files[0].1, "new\n").unwrap();
    cluster.start_all();
    cluster.nodes[0].logs(&["peer connection refused", "the cluster secrets differ"]);
    for node in &cluster.nodes {
        assert!(!node.log().contains(trouble), "{trouble}");
    }

    // The rotation is finished, but one node never got the new secret.
    fs::write(&files[2].1, "new\n").unwrap();
    reload(&cluster.nodes[2]);
    fs::write(&files[1].1, "old\n").unwrap();
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.nodes[1].logs(&[trouble, "the cluster secrets differ"]);
}

#[test]
fn a_new_certificate_is_shown_unless_it_is_expired_or_has_another_key() {
    let (old, new) = (Authority::new(), Authority::new());
    let files = TlsFiles::new(&old);
    let server = Server::single(&files.for_clients());
    let trusted = || [&old, &new].map(|one| Raw::open_tls(&server.address, one.client()).is_ok());

    files.issue(&new, 2000);
    reload(&server);
    assert_eq!(trusted(), [true, false]);
    let expired = "expired at 2000-01-01T00:00:00Z";
    assert!(server.log().contains(expired));
    assert!(check(&files.for_clients()).unwrap_err().contains(expired));

    fs::copy(&TlsFiles::new(&new).cert, &files.cert).unwrap();
    reload(&server);
    assert_eq!(trusted(), [true, false]);

    files.issue(&new, 3000);
    reload(&server);
    assert_eq!(trusted(), [false, true]);
    let end = humantime::parse_rfc3339("3000-01-01T00:00:00Z").unwrap();
    let left = || end.duration_since(SystemTime::now()).unwrap().as_secs_f64();
    let (before, page, after) = (left(), Page::of(&server.admin), left());
    let shown = page.get("ticketing_certificate_remaining_seconds{file=\"tls-cert\"}");
    assert!((after..=before).contains(&shown), "{shown}");
}
