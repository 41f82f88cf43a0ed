//! Two builds understand each other's TLS and sealed frames, though their providers may differ.

use testkit::certificates::{Authority, TlsFiles};

use super::{restart_with, transfer};
use crate::harness::holder::Holder;
use crate::harness::process::released_version;
use crate::recovery::{await_ready, prepare};

#[test]
#[ignore = "needs the released version"]
fn a_lock_and_a_record_survive_crashes_between_builds_with_peer_tls() {
    let files = TlsFiles::new(&Authority::new());
    crash_during_upgrade_and_rollback(&[
        ("CLUSTER_PEER_TLS", "require"),
        ("CLUSTER_PEER_TLS_CERT", &files.cert),
        ("CLUSTER_PEER_TLS_KEY", &files.key),
        ("CLUSTER_PEER_TLS_CA", &files.ca),
    ]);
}

#[test]
#[ignore = "needs the released version"]
fn a_lock_and_a_record_survive_crashes_between_builds_with_sealed_frames() {
    crash_during_upgrade_and_rollback(&[]);
}

fn crash_during_upgrade_and_rollback(variables: &[(&str, &str)]) {
    let released = released_version();
    let mut cluster = prepare(3, &[]);
    for node in &mut cluster.nodes {
        node.set_binary(Some(&released));
        node.set_variable("CLUSTER_SECRET", "the-secret-that-both-builds-seal-with");
        for (name, value) in variables {
            node.set_variable(name, value);
        }
    }
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    let holder = Holder::connect(&cluster.nodes);
    let ticket = holder.try_hold("renewed").expect("a leader");
    assert!(holder.try_run("job", "1").expect("a leader"));
    let assert_all_is_kept = || {
        assert!(holder.renew(&ticket));
        assert!(!holder.try_run("job", "1").expect("a leader"));
    };
    for binary in [None, Some(&*released)] {
        restart_with(&mut cluster.nodes[0], binary);
        for index in 0..3 {
            transfer(&mut cluster, index);
            cluster.nodes[index].kill();
            assert_all_is_kept();
            cluster.nodes[index].start();
            cluster.nodes.iter().for_each(await_ready);
        }
        for node in &mut cluster.nodes[1..] {
            restart_with(node, binary);
            assert_all_is_kept();
        }
    }
}
