//! The next steps that `init` prints. Indented lines are commands.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;

use ticketing_server::config::{ADMIN_PORT_OFFSET, HTTP_PORT_OFFSET};

use super::admin::{SCRAPER, address_list, target_list};
use super::authority::date;
use super::directory::{CA, CLIENTS, OPERATOR, PROMETHEUS};
use super::folders::{
    Cluster, IDENTITIES, admin_bind, client_list, folder, peer_list, quoted, quoted_path,
};
use super::hosts::{Node, published};
use super::names::SharedNames;

/// Where the systemd unit expects a node's folder.
const INSTALLED: &str = "/etc/ticketing/node";

/// Lists the folders of a new cluster.
pub(super) fn written(root: &Path, cluster: &Cluster<'_>) {
    say!("Wrote {}:", root.display());
    let mut rows = vec![
        (CA.into(), "the CA's key: keep it off the nodes".to_owned()),
        (CLIENTS.into(), "for every client".to_owned()),
    ];
    let row = |node| {
        (
            folder(node).display().to_string(),
            format!("for {}", node.client),
        )
    };
    rows.extend(cluster.nodes.iter().map(row));
    if cluster.opens_admin {
        rows.push((
            OPERATOR.into(),
            "for operators: it has the admin token".into(),
        ));
        rows.push((
            PROMETHEUS.into(),
            "for Prometheus: it has a token that can read".into(),
        ));
    }
    let width = rows.iter().map(|(path, _)| path.len()).max().unwrap_or(0);
    for (path, purpose) in rows {
        say!("  {path:width$}  {purpose}");
    }
    list_names(&cluster.names);
    say!(
        "Keep this directory, to add hosts and to renew the certificates before {}.",
        date(cluster.certificate_end)
    );
}

fn list_names(names: &SharedNames) {
    say!(
        "Each certificate is also valid for {}.",
        Vec::from_iter(names.all()).join(", ")
    );
}

/// Explains how to start a new cluster. `absolute` is `root` from the root of the file system.
pub(super) fn start(root: &Path, absolute: &Path, nodes: &[Node], is_admin_open: bool) {
    let initiator = nodes.iter().min_by_key(|node| node.client.to_string());
    let initiator = initiator.expect("a cluster has a node");
    if initiator.is_in_compose() {
        let compose = "docker compose --file deploy/compose.tls.yaml";
        say!("\n1. Start the containers, from the root of the repository:");
        say!("    export TICKETING_INIT_DIR={}", quoted_path(absolute));
        say!("    export TICKETING_PUBLISH={}", quoted(&published(nodes)));
        say!("    {compose} up --detach --build");
        say!("\n2. Form the cluster:");
        say!("    {compose} exec {} ticketing bootstrap", initiator.name);
    } else {
        ports(nodes, is_admin_open);
        install(root, &nodes[0], "each node's");
        say!(
            "\n2. When all nodes run, form the cluster on {}:",
            initiator.client.host
        );
        say!("    sudo ticketing bootstrap");
    }
    say!(
        "   This is for the first start only. If the nodes ever ask for it again, they have\n   \
         lost their data: mount it, or restore a backup."
    );
    say!("\n3. Take a lock, here or on any machine with a copy of the folder for clients:");
    let script = Path::new(".").join(root).join(CLIENTS).join("env.sh");
    say!("    . {}", quoted_path(&script));
    say!("    ticketing lock --wait 1m demo -- echo it works");
    if is_admin_open {
        watch(root, &nodes[0], "4. ");
        return;
    }
    say!(
        "\n4. Check the cluster on a node, such as {}:",
        nodes[0].client.host
    );
    let admin = admin_bind(&nodes[0]).to_string();
    match &*admin {
        "127.0.0.1:7225" => say!("    ticketing status"),
        admin => say!("    ticketing status --admin {}", quoted(admin)),
    }
    say!("   The web page is there too, at http://{admin}/.");
    say!("   To reach both from here, or for Prometheus, run `ticketing init --open-admin`.");
}

/// Lists the ports that a firewall must let through.
fn ports(nodes: &[Node], is_admin_open: bool) {
    let row = |port: fn(&Node) -> u16, users: &str| {
        say!("  {}  {users}", port_list(nodes.iter().map(port)));
    };
    say!("\nIf a firewall or a security group protects the nodes, open these TCP ports:");
    row(|node| node.peer.port, "for all other nodes (the peer port)");
    row(|node| node.client.port, "for clients");
    row(
        |node| node.client.port + HTTP_PORT_OFFSET,
        "for clients of the HTTP API, if you use it",
    );
    if is_admin_open {
        row(admin_port, "for operators and Prometheus");
    }
}

fn admin_port(node: &Node) -> u16 {
    node.client.port + ADMIN_PORT_OFFSET
}

fn port_list(ports: impl Iterator<Item = u16>) -> String {
    let distinct = BTreeSet::from_iter(ports);
    Vec::from_iter(distinct.iter().map(u16::to_string)).join(", ")
}

fn watch(root: &Path, node: &Node, number: &str) {
    say!("\n{number}Check all nodes:");
    let script = Path::new(".").join(root).join(OPERATOR).join("env.sh");
    say!("    . {}", quoted_path(&script));
    say!("    ticketing status");
    say!(
        "   The web page is at {}/. It asks for the token in\n   {}.",
        address_list(std::slice::from_ref(node)),
        root.join(OPERATOR).join("admin-token").display()
    );
    say!(
        "   The scrape configuration is {}/prometheus.yml.",
        root.join(PROMETHEUS).display()
    );
}

/// Explains how running nodes open their admin ports. `changes` has the new settings of each.
pub(super) fn opened(root: &Path, first: &Node, changes: &[(&Node, String)]) {
    say!(
        "{} has the folders {OPERATOR} and {PROMETHEUS}.",
        root.display()
    );
    if changes.is_empty() {
        return watch(root, first, "");
    }
    say!(
        "If a firewall protects the nodes, open TCP port {} for operators and Prometheus.",
        port_list(changes.iter().map(|(node, _)| admin_port(node)))
    );
    say!(
        "\n1. Put these lines in place of ADMIN_BIND in {INSTALLED}/ticketing.env.\n   \
         The folders here have them already."
    );
    for group in changes.chunk_by(|a, b| a.1 == b.1) {
        let nodes = group.iter().map(|(node, _)| node.client.to_string());
        say!("   For {}:", Vec::from_iter(nodes).join(", "));
        for line in group[0].1.lines() {
            say!("     {line}");
        }
    }
    say!(
        "\n2. Restart one node at a time. `ticketing status` must succeed there before and after:"
    );
    say!("    sudo systemctl restart ticketing");
    watch(root, first, "3. ");
}

/// Explains how running nodes learn the identity of Prometheus, and how it gets its token.
pub(super) fn install_scraper(root: &Path, node: &Node) {
    say!(
        "\nFor an alert for each job, Prometheus has the new identity {SCRAPER:?}. Append\n\
         the last [[identity]] of {}\n\
         to {INSTALLED}/{IDENTITIES} on every node. That needs no restart.\n\
         Do not copy the whole file: it lacks any identity that was added on the nodes.",
        root.join(folder(node)).join(IDENTITIES).display()
    );
    say!(
        "\nThen give Prometheus the files token and prometheus.yml from {},\nand reload it.",
        root.join(PROMETHEUS).display()
    );
}

/// Returns the argument of scp for the home directory on a node's machine.
fn scp_target(node: &Node) -> String {
    let host = &node.client.host;
    quoted(&if host.contains(':') {
        format!("[{host}]:")
    } else {
        format!("{host}:")
    })
}

fn install(root: &Path, example: &Node, whose: &str) {
    let (host, name) = (&example.client.host, quoted(&example.name));
    say!(
        "\n1. Copy {whose} folder to its machine, which needs the package or the binary and\n   \
         the systemd unit. For {host}:"
    );
    let source = quoted_path(&root.join(folder(example)));
    say!("    scp -rp {source} {}", scp_target(example));
    say!("   And there:");
    // These are the modes that the unit sets, so a playbook that copies them changes nothing twice.
    say!("    sudo install -d -m 0700 /etc/ticketing &&");
    say!("        sudo install -D -m 0644 -t {INSTALLED} {name}/* && rm -r {name}");
    say!("    sudo systemctl enable --now ticketing");
}

/// Explains how `added` become voters. `cluster` has the nodes afterwards, an old one first.
pub(super) fn join(root: &Path, cluster: &Cluster<'_>, added: &[Node], replaced: Option<&Node>) {
    let all = cluster.nodes;
    ports(all, cluster.opens_admin);
    install(root, &added[0], "each new node's");
    let member = &all[0];
    say!(
        "\n2. Change the membership, as root on a running node such as {}:",
        member.client.host
    );
    let admin = quoted(&admin_bind(member).to_string());
    say!("    export TICKETING_ADMIN_ADDRS={admin}");
    say!("    export TICKETING_ADMIN_TOKEN_FILE={INSTALLED}/admin-token");
    let address = |node: &Node| quoted(&node.client.to_string());
    if let Some(old) = replaced {
        // A new node does not list the old host, so it cannot join while that one leads. The
        // transfer has a condition, or it could make a running old host the leader.
        let leads = quoted(&format!("* {} ", old.client));
        say!(
            "    if ticketing members | grep -F {leads}; then ticketing leader transfer --yes; fi"
        );
    }
    for node in added {
        say!(
            "    ticketing members admit {} --yes",
            quoted(&node.entry())
        );
        say!("    ticketing members add {} --yes", address(node));
    }
    if let Some(old) = replaced {
        say!("    ticketing members remove {} --yes", address(old));
        say!(
            "   If {} still runs, stop it there with `sudo systemctl disable --now ticketing`.",
            old.client.host
        );
    }
    // Only a node that cannot bootstrap may list an even number.
    let never = match all.len().is_multiple_of(2) {
        true => ", with CLUSTER_BOOTSTRAP=never",
        false => "",
    };
    say!(
        "\n3. Update these lines. Then restart the other nodes, one at a time.\n   \
         In their ticketing.env{never}:\n     \
         CLUSTER_PEERS={}\n   \
         In the clients' env.sh, and without `export` in their crontabs and units:\n     \
         export TICKETING_ADDRS={}",
        peer_list(all),
        quoted(&client_list(all))
    );
    if cluster.opens_admin {
        say!(
            "   In the operators' env.sh, and without `export` in a monitor's crontab:\n     \
             export TICKETING_ADMIN_ADDRS={}\n   \
             In prometheus.yml:\n     \
             - targets: {}",
            quoted(&address_list(all)),
            target_list(all)
        );
    }
    if all.len().is_multiple_of(2) {
        say!(
            "\n{} nodes survive no more failures than {}. Add another host, or remove a dead one \
             with\n`ticketing members remove` and delete its folder.",
            all.len(),
            all.len() - 1
        );
    }
}

/// Lists the renewed certificates. `kept` has the old ones.
pub(super) fn renewed(
    root: &Path,
    nodes: &[Node],
    names: &SharedNames,
    end: SystemTime,
    kept: &Path,
) {
    say!("Renewed until {}, with the same keys:", date(end));
    for node in nodes {
        say!("  {}/node.pem", root.join(folder(node)).display());
    }
    list_names(names);
    say!("The old certificates are in {}.", root.join(kept).display());
}

/// Explains who needs the renewed CA.
pub(super) fn renewed_ca(root: &Path, old_end: SystemTime, end: SystemTime) {
    say!(
        "\nRenewed the CA until {}. Give {}/ca.pem\n\
         to every client, proxy, operator and Prometheus now. The last day of their old copy\n\
         is {}, and no node can warn of that.",
        date(end),
        root.join(CLIENTS).display(),
        date(old_end)
    );
}

/// Explains how renewed certificates reach their nodes.
pub(super) fn reload(root: &Path, example: &Node, with_ca: bool) {
    if example.is_in_compose() {
        say!("\nThe containers reload the certificates within seconds.");
        return;
    }
    let names: &[&str] = if with_ca {
        &["ca.pem", "node.pem"]
    } else {
        &["node.pem"]
    };
    let sources = names
        .iter()
        .map(|name| quoted_path(&root.join(folder(example)).join(name)));
    say!(
        "\nCopy each node's {} to its machine. For {}:",
        names.join(" and "),
        example.client.host
    );
    say!(
        "    scp {} {}",
        Vec::from_iter(sources).join(" "),
        scp_target(example)
    );
    say!("And there, without a restart. The node reloads its files within seconds:");
    say!("    sudo cp {} {INSTALLED}/", names.join(" "));
}
