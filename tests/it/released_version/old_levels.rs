//! Upgrades from the formats that offer protocol level 2 or 3.
//!
//! The current library takes only plain locks there, so an older command line holds the others.

use std::process::Command;

use client::Error;
use tempfile::TempDir;

use super::{
    ALL_BUT_ONE, await_format_5, restart_with, start_released, transfer, upgrade_and_roll_back,
    upgrade_for_good,
};
use crate::harness::holder::Holder;
use crate::harness::process::{caller_of_old_levels, clean, older_format};
use crate::harness::{Cluster, SETTLE, eventually};
use crate::recovery::{await_status, kill_all, start_clients};

/// The older command line, which holds the key `renewed` under a claim.
struct ReleasedCaller {
    addresses: String,
    /// It has the claim file.
    folder: TempDir,
    token: String,
}

impl ReleasedCaller {
    fn holding(cluster: &Cluster) -> Self {
        let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.address.as_str()));
        let mut caller = Self {
            addresses: addresses.join(","),
            folder: TempDir::new().expect("a folder"),
            token: String::new(),
        };
        caller.token =
            caller.call("acquire --wait 60 --lease 250 --claim-file claim --output token renewed");
        caller
    }

    /// Repeats the line until it succeeds, and returns its output.
    fn call(&self, line: &str) -> String {
        eventually(line, SETTLE, || {
            let mut command = clean(Command::new(caller_of_old_levels()));
            command.args(line.split(' ')).current_dir(&self.folder);
            let ended = command.env("TICKETING_ADDRS", &self.addresses).output();
            let ended = Some(ended.expect("it starts")).filter(|ended| ended.status.success())?;
            Some(String::from_utf8_lossy(&ended.stdout).trim().to_owned())
        })
    }

    fn renew(&self) {
        self.call(&format!(
            "renew --lease 250 --claim-file claim renewed {}",
            self.token
        ));
    }

    fn hold_as_ops(&self, key: &str) -> String {
        self.call(&format!(
            "acquire --wait 60 --holder ops --lease forever --output token {key}"
        ))
    }
}

fn assert_only_plain_locks(holder: &Holder) {
    for error in [
        holder.try_hold("other").err(),
        holder.try_hold_as("freeze", "ops").err(),
        holder.release_as("freeze", "ops").err(),
        holder.try_run("job", "1").err(),
    ] {
        assert!(matches!(error, Some(Error::Unsupported)), "{error:?}");
    }
}

#[test]
#[ignore = "needs the released version"]
fn a_cluster_of_level_3_is_rolled_back_before_its_last_node_and_then_upgraded() {
    let released = older_format(3);
    let mut cluster = start_released(&released);
    let caller = ReleasedCaller::holding(&cluster);
    let (token, mut runs) = (caller.hold_as_ops("freeze"), 0);
    let mut assert_all_is_kept = || {
        caller.renew();
        assert_eq!(caller.hold_as_ops("freeze"), token);
        caller.hold_as_ops("step");
        caller.call("release --holder ops step");
        // Each step adds a record, and finds all earlier ones.
        runs += 1;
        for id in 1..=runs {
            let output = caller.call(&format!("once --id {id} --remember 1d job -- echo ran"));
            assert_eq!(output == "ran", id == runs);
        }
    };
    assert_all_is_kept();
    assert_only_plain_locks(&Holder::connect(&cluster.nodes));
    upgrade_and_roll_back(
        &mut cluster,
        &released,
        ALL_BUT_ONE,
        &mut assert_all_is_kept,
    );
    upgrade_for_good(&mut cluster);
    assert_all_is_kept();
}

#[test]
#[ignore = "needs the released version"]
fn a_cluster_of_level_2_is_rolled_back_before_its_last_node() {
    let released = older_format(2);
    let mut cluster = start_released(&released);
    let (caller, holder) = (
        ReleasedCaller::holding(&cluster),
        Holder::connect(&cluster.nodes),
    );
    upgrade_and_roll_back(&mut cluster, &released, ALL_BUT_ONE, || {
        caller.renew();
        assert_only_plain_locks(&holder);
    });
}

#[test]
#[ignore = "needs the released version"]
fn an_upgraded_cluster_runs_jobs_after_the_switch_and_can_no_longer_roll_back() {
    let released = older_format(2);
    let mut cluster = start_released(&released);
    let (clients, holder) = (start_clients(&cluster), Holder::connect(&cluster.nodes));
    let caller = ReleasedCaller::holding(&cluster);
    for index in 0..3 {
        let reason = format!("{} runs an older version", cluster.nodes[index].address);
        assert!(
            await_status(&cluster, &reason).contains("level 2, format version 2: not switched")
        );
        assert_only_plain_locks(&holder);
        clients.check("before the switch");
        restart_with(&mut cluster.nodes[index], None);
        transfer(&mut cluster, index);
    }
    let token = eventually("level 4", SETTLE, || {
        holder.try_hold_as("freeze", "ops").ok()
    });
    assert!(holder.try_run("job", "1").expect("a leader"));
    clients.check("after the switch");
    await_format_5(&cluster);

    kill_all(&mut cluster);
    let node = &mut cluster.nodes[1];
    node.set_binary(Some(&released));
    node.spawn();
    eventually("the released build refuses the data", SETTLE, || {
        node.log()
            .find("has format version 5, and this build reads up to 2")
    });
    node.kill();
    node.set_binary(None);
    cluster.start_all();
    caller.renew();
    assert_eq!(holder.token_of("freeze", "ops"), Some(token));
    assert!(!holder.try_run("job", "1").expect("a leader"));
    clients.check("after the switch and a crash of all nodes");
    clients.finish();
}
