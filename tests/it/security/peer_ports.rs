//! Nodes from `init` whose client ports are open, and whose peer ports are not.

use std::fs;

use super::site::{Site, await_log};
use crate::harness::gate;

const REMEDY: &str = "in the firewall";

/// Makes a node's peer port refuse connections, as a firewall does: it listens at another address.
fn close_peer_port(site: &Site, number: u8) {
    let path = site.folder(number).join("ticketing.env");
    let settings = fs::read_to_string(&path).expect("`init` wrote it");
    let closed = format!("{settings}CLUSTER_PEER_BIND=127.0.1.{number}\n");
    fs::write(path, closed).expect("it is writable");
}

/// Waits until `status` on a node shows the notice `peers` with `text` and the remedy.
fn await_notice(site: &Site, number: u8, text: &str) {
    let status = format!("ticketing status --admin {}", site.admin(number));
    site.await_output(&status, 1, |shown| {
        let mut notices = shown.lines().filter(|line| line.starts_with("peers "));
        notices.any(|line| line.contains(text) && line.contains(REMEDY))
    });
}

#[test]
fn closed_peer_ports_are_named_at_the_first_start_whatever_the_bootstrap_setting() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    site.succeed(
        "sed -i 1aCLUSTER_BOOTSTRAP=never ticketing-cluster/nodes/127.0.0.3*/ticketing.env",
    );
    (1..=3).for_each(|number| close_peer_port(&site, number));
    let nodes = [1, 2, 3].map(|number| site.start(number));
    for (number, [one, other]) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        let closed = format!("peer port at {}, {}", site.peer(one), site.peer(other));
        await_notice(&site, number, &closed);
        let node = &nodes[usize::from(number - 1)];
        await_log(node, &closed);
        assert!(!node.log().contains("old copy"));
    }
    let lock = ". ticketing-cluster/clients/env.sh; ticketing lock --wait 1 job -- true";
    site.await_output(lock, 69, |said| said.contains("peer ports"));
}

#[test]
fn every_node_names_the_one_closed_peer_port_until_it_is_open() {
    let _gate = gate::shared();
    // The first node is the one that bootstraps.
    for closed in [1, 3] {
        let site = Site::new();
        site.init("");
        close_peer_port(&site, closed);
        let mut nodes = [1, 2, 3].map(|number| site.start(number));
        (1..=3).for_each(|number| await_notice(&site, number, &site.peer(closed)));

        site.succeed("sed -i /CLUSTER_PEER_BIND/d ticketing-cluster/nodes/*/ticketing.env");
        let index = usize::from(closed - 1);
        nodes[index].kill();
        nodes[index] = site.start(closed);
        await_log(&nodes[1], "the notice is over");
        let status = format!("ticketing status --admin {}", site.admin(2));
        site.await_output(&status, 0, |shown| !shown.contains("peers "));
    }
}

#[test]
fn a_member_names_its_own_closed_peer_port_and_those_that_cost_it_the_majority() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    let [_first, mut second, mut third] = site.start_all();
    third.kill();
    close_peer_port(&site, 3);
    third = site.start(3);
    await_notice(&site, 3, &format!("this process at {}", site.peer(3)));
    await_log(&third, "wait for DNS caches");
    assert!(!third.log().contains("old copy"));

    second.kill();
    await_notice(&site, 1, &format!("{}, {}", site.peer(2), site.peer(3)));
}

#[test]
fn init_names_the_ports_to_open() {
    let site = Site::new();
    for (arguments, rows) in [
        ("a b c", &["6225  for all other", "5225  for clients"][..]),
        ("--open-admin", &["TCP port 7225"]),
        ("--add d:4000=e:9", &["9, 6225  for all", "6000, 7225  for"]),
    ] {
        let steps = site.succeed(&format!("ticketing init {arguments}"));
        assert!(rows.iter().all(|row| steps.contains(row)), "{steps}");
    }
}
