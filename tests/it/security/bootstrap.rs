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
    assert!(text.contains("recover --tokens-from"), "{text}");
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
    for command in [on_node(&site, 1), BOOTSTRAP.to_owned()] {
        site.await_output(&format!("{command} --wait 0"), 69, |text| {
            text.contains(&site.host(2)) && text.contains("No new cluster was formed")
        });
    }

    nodes.iter_mut().for_each(Process::kill);
    (1..=3).for_each(wipe);
    let _nodes = start(&site, [1, 2, 3]);
    await_refusal(&site);
    let said = site.run(&LOCK.replace("--wait 30", "--wait 1"));
    assert!(!said.status.success() && said.stdout.is_empty(), "{said:?}");
    site.await_output(&LOCK.replace("--wait 30", "--wait 1"), 69, |text| {
        text.contains("has never run needs `ticketing bootstrap`")
    });
}

#[test]
fn a_command_that_fails_names_the_cause_and_permits_nothing_later() {
    let (_gate, site) = (gate::shared(), site());
    let _nodes = start(&site, [1, 2]);
    let missing = format!("no answer from the peer port at {}", site.peer(3));
    site.await_output(&format!("{} --wait 0", on_node(&site, 1)), 69, |text| {
        text.contains(&missing) && text.contains("If the cluster has run before, do not")
    });
    site.await_output(&format!("{BOOTSTRAP} --wait 0"), 69, |text| {
        text.contains(&site.admin(3))
    });

    let never = site.start_with(3, &[("CLUSTER_BOOTSTRAP", "never")]);
    site.await_output(&format!("{BOOTSTRAP} --wait 0"), 69, |text| {
        text.contains("does not agree: CLUSTER_BOOTSTRAP=never")
    });
    site.await_output(&on_node(&site, 3), 1, |text| {
        text.contains("Only for a first start, remove that setting")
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
        await_log(&command, &site.admin(3));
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

#[test]
fn a_node_that_kept_its_list_of_one_is_reported_and_forms_no_second_cluster() {
    let (_gate, site) = (gate::shared(), Site::new());
    let [one, two, three] = [1, 2, 3].map(|number| site.host(number));
    site.succeed(&format!("ticketing init {one}"));
    let settings = site.folder(1).join("ticketing.env");
    let of_one = fs::read(&settings).unwrap();
    let mut first = site.start_with(1, &[]);
    site.succeed(&on_node(&site, 1));
    site.succeed(&format!("ticketing init --add {two} {three}"));
    let _others = start(&site, [2, 3]);
    for host in [&two, &three] {
        site.operate(1, &format!("members admit {host} --yes"));
        site.operate(1, &format!("members add {host} --yes"));
    }
    let check = |number| format!("ticketing status --check --admin {}", site.admin(number));
    site.await_output(&check(1), 1, |text| {
        text.contains("CLUSTER_PEERS lacks") && text.contains(&two) && text.contains(&three)
    });
    assert!(!get(&site.admin(2), "/v1/status").body.contains("peer_list"));

    first.kill();
    fs::remove_dir_all(site.dir.path().join("data-1")).unwrap();
    fs::write(&settings, of_one).unwrap();
    let _first = site.start_with(1, &[]);
    let is_empty = |text: &str| text.contains("no cluster exists");
    site.await_output(&check(1), 1, is_empty);
    let admins = [1, 2, 3].map(|number| site.admin(number)).join(",");
    let bootstrap = format!("{} --admin {admins}", on_node(&site, 1));
    let bootstrap = format!("{bootstrap} --admin-token-file admin-token 2>&1");
    let said = site.succeed(&bootstrap);
    assert!(said.contains("nothing was changed"), "{said}");
    assert!(said.contains(&format!("{one} is empty")), "{said}");
    site.await_output(&check(1), 1, is_empty);
}

#[test]
fn a_bootstrap_without_a_command_is_reported_beyond_loopback() {
    const WARNING: &str = "with CLUSTER_BOOTSTRAP=auto, nodes that lose their data";
    let (_gate, site) = (gate::shared(), Site::new());
    site.succeed(&format!("ticketing init {}", site.host(1)));
    let settings = "set -a; . ./ticketing.env; DATA_DIR=data";
    let config = format!("cd '{}'; {settings}", site.folder(1).display());
    for (bootstrap, bind, warns) in [
        ("auto", "0.0.0.0", true),
        ("auto", "127.0.0.1", false),
        ("manual", "0.0.0.0", false),
    ] {
        let flags = format!("--cluster-bootstrap {bootstrap} --peer-bind {bind}");
        let said = site.succeed(&format!("{config}; ticketing config check {flags}"));
        assert_eq!(said.contains(WARNING), warns, "{flags}: {said}");
    }

    let exposed = [
        ("CLUSTER_BOOTSTRAP", "auto"),
        ("CLUSTER_PEER_BIND", "0.0.0.0"),
    ];
    let mut node = site.start_with(1, &exposed);
    site.await_ready(1);
    let check = format!("ticketing status --check --admin {}", site.admin(1));
    site.await_output(&check, 1, |text| text.contains(WARNING));
    node.kill();
    let _node = site.start_with(1, &exposed[1..]);
    site.await_output(&check, 0, str::is_empty);
}
