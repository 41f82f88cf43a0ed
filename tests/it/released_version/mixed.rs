//! Elections in a cluster of two builds, with one node down so that each needs the other's vote.
//!
//! The rolling upgrades beside this file exchange snapshots in both directions, but accept any
//! winner of an election, and repeat a transfer until it succeeds.

use super::transfer;
use crate::harness::Cluster;
use crate::harness::process::released_version;
use crate::recovery::{assert_held, await_ready, grant, prepare, run_until_done, status};

/// The node that runs the released build. The other two run the current one.
const RELEASED: usize = 0;
const CURRENT: usize = 1;
const THIRD: usize = 2;

fn start_mixed(flags: &[&str]) -> Cluster {
    let mut cluster = prepare(3, flags);
    cluster.nodes[RELEASED].set_binary(Some(&released_version()));
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    cluster
}

#[test]
#[ignore = "needs the released version"]
fn each_build_is_elected_with_the_vote_of_the_other() {
    let mut cluster = start_mixed(&[]);
    for (winner, voter) in [(RELEASED, CURRENT), (CURRENT, RELEASED)] {
        transfer(&mut cluster, THIRD);
        // The voter misses a grant, so it cannot win.
        cluster.nodes[voter].kill();
        let (key, _) = grant(&mut cluster, &format!("for{winner}"));
        cluster.nodes[THIRD].kill();
        cluster.nodes[voter].start();
        cluster.settle();
        let log = cluster.nodes[winner].log();
        assert_eq!(cluster.leader(), winner, "{log}");
        assert_held(&mut cluster, &key);
        cluster.nodes[THIRD].start();
        cluster.nodes.iter().for_each(await_ready);
    }
}

#[test]
#[ignore = "needs the released version"]
fn each_build_transfers_leadership_to_the_other_in_one_election() {
    // No timer starts an election meanwhile, even on a busy machine.
    let mut cluster = start_mixed(&["--cluster-election-timeout-ms", "10000"]);
    transfer(&mut cluster, CURRENT);
    let (key, _) = grant(&mut cluster, "kept");
    // The leader holds a lease, and gives its vote only if it recognises its own transfer.
    cluster.nodes[THIRD].kill();
    for (from, to) in [(CURRENT, RELEASED), (RELEASED, CURRENT)] {
        let term = |cluster: &Cluster, node: usize| status(&cluster.nodes[node])["term"].as_u64();
        let before = term(&cluster, from).expect("the leader has a term");
        let address = cluster.nodes[to].address.clone();
        run_until_done(&cluster, &["leader", "transfer", "--to", &address, "--yes"]);
        assert_eq!(cluster.settle(), to);
        assert_eq!(term(&cluster, to), Some(before + 1));
        assert_held(&mut cluster, &key);
    }
}
