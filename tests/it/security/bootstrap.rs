//! The first start of the nodes that `init` writes, and their refusal to start over.

use std::fs;

use super::site::{OPERATORS_STATUS, Site, await_log};
use crate::harness::http::get;
use crate::harness::process::Process;
use crate::harness::{SETTLE, gate};

const BOOTSTRAP: &str = ". ticketing-cluster/operator/env.sh; ticketing bootstrap";

const LOCK: &str = ". ticketing-cluster/clients/env.sh; ticketing lock --wait 30 k -- printenv \
                    TICKETING_TOKEN";

/// Writes three nodes with open admin ports. Node 1 is the initiator.
fn site() -> Site {
    let site = Site::new();
    site.init("--open-admin");
    site
}

fn start<const N: usize>(site: &Site, numbers: [u8; N]) -> [Process; N] {
    numbers.map(|number| site.start_with(number, &[]))
}

/// Returns the command with nothing but a node's own settings, as in its container.
fn on_node(site: &Site, number: u8) -> String {
    let folder = site.folder(number).display().to_string();
    format!("cd '{folder}'; set -a; . ./ticketing.env; ticketing bootstrap")
}

/// Waits until all nodes have found each other empty, and checks that they say so everywhere.
fn await_refusal(site: &Site) {
    let advice = format!("run `ticketing bootstrap` on {}. If the", site.host(1));
    let all = [1, 2, 3].map(|number| site.host(number)).join(", ");
    site.await_output(OPERATORS_STATUS, 1, |text| {
        text.contains(&format!("bootstrap (seen by {all})")) && text.contains(&advice)
    });
    // The check watches for three seconds, in which a cluster would have formed.
    let said = site.run(&format!("{OPERATORS_STATUS} --check"));
    let text = String::from_utf8_lossy(&said.stdout);
    assert_eq!(said.status.code(), Some(1), "{text}");
    assert!(
        text.contains(&advice) && text.lines().count() == 1,
        "{text}"
    );
    assert!(get(&site.admin(2), "/v1/top").body.contains(&advice));
    assert!(get(&site.admin(2), "/readyz").body.contains(&advice));
}

#[test]
fn empty_nodes_wait_for_the_command_at_first_and_after_all_data_is_lost() {
    let (_gate, site) = (gate::shared(), site());
    let mut nodes = start(&site, [1, 2, 3]);
    await_refusal(&site);
    await_log(&nodes[0], "run `ticketing bootstrap`");
    assert!(
        site.succeed(&on_node(&site, 1))
            .contains("have formed a cluster")
    );
    assert_eq!(site.succeed(LOCK), "1\n");
    site.await_output(&format!("{OPERATORS_STATUS} --check"), 0, str::is_empty);

    for number in [1, 2] {
        assert!(
            site.succeed(&on_node(&site, number))
                .contains("nothing was changed")
        );
    }
    assert_eq!(site.succeed(LOCK), "2\n");

    // An empty initiator defers to the others' cluster, even while that has no leader.
    nodes.iter_mut().for_each(Process::kill);
    let wipe = |number| fs::remove_dir_all(site.dir.path().join(format!("data-{number}"))).unwrap();
    wipe(1);
    let mut nodes = start(&site, [1, 2]);
    assert!(
        site.succeed(&on_node(&site, 1))
            .contains("nothing was changed")
    );

    nodes.iter_mut().for_each(Process::kill);
    (1..=3).for_each(wipe);
    let _nodes = start(&site, [1, 2, 3]);
    await_refusal(&site);
    let said = site.run(&LOCK.replace("--wait 30", "--wait 1"));
    assert!(!said.status.success() && said.stdout.is_empty(), "{said:?}");
}

#[test]
fn a_command_that_fails_names_the_cause_and_permits_nothing_later() {
    let (_gate, site) = (gate::shared(), site());
    let _nodes = start(&site, [1, 2]);
    let missing = format!("no answer from the peer port at {}", site.peer(3));
    site.await_output(&format!("{BOOTSTRAP} --wait 0"), 69, |text| {
        text.contains(&missing)
    });

    let never = site.start_with(3, &[("CLUSTER_BOOTSTRAP", "never")]);
    site.await_output(&format!("{BOOTSTRAP} --wait 0"), 69, |text| {
        text.contains("does not agree: CLUSTER_BOOTSTRAP=never")
    });
    site.await_output(&on_node(&site, 3), 1, |text| {
        text.contains("remove that setting")
    });
    drop(never);

    let _third = start(&site, [3]);
    let elsewhere = format!("only {} can bootstrap", site.host(1));
    site.await_output(&on_node(&site, 2), 1, |text| text.contains(&elsewhere));
    let as_client = format!("{BOOTSTRAP} --admin-token-file ticketing-cluster/clients/auth-token");
    site.await_output(&as_client, 77, |text| text.contains("permission"));
    await_refusal(&site);
}

#[test]
fn two_commands_that_outlast_a_crash_of_the_initiator_form_one_cluster() {
    let (_gate, site) = (gate::shared(), site());
    let [mut first, _second] = start(&site, [1, 2]);
    let mut commands = ["a", "b"].map(|name| {
        let log = site.dir.path().join(format!("{name}.log"));
        let command = Process::spawn(name, site.shell(BOOTSTRAP), &log);
        await_log(&command, &site.peer(3));
        command
    });
    first.kill();
    let _others = start(&site, [3, 1]);
    for command in &mut commands {
        assert!(command.wait(2 * SETTLE).success(), "{}", command.log());
    }
    assert!(
        commands
            .iter()
            .any(|one| one.log().contains("have formed a cluster"))
    );
    site.await_output(&format!("{OPERATORS_STATUS} --check"), 0, str::is_empty);
    assert_eq!(site.succeed(LOCK), "1\n");
}
