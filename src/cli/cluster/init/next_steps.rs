//! The next steps that `init` prints. Indented lines are commands.

use std::path::Path;
use std::time::SystemTime;

use super::authority::date;
use super::directory::{CA, CLIENTS, NODES};
use super::folders::{admin_bind, client_list, folder, peer_list, quoted, quoted_path};
use super::hosts::Node;

/// Where the systemd unit expects a node's folder.
const INSTALLED: &str = "/etc/ticketing/node";

/// Lists the folders of a new cluster.
pub(super) fn written(root: &Path, nodes: &[Node], end: SystemTime) {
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
    rows.extend(nodes.iter().map(row));
    let width = rows.iter().map(|(path, _)| path.len()).max().unwrap_or(0);
    for (path, purpose) in rows {
        say!("  {path:width$}  {purpose}");
    }
    say!(
        "Keep this directory, to add hosts and to renew the certificates before {}.",
        date(end)
    );
}

/// Explains how to start a new cluster. `absolute` is `root` from the root of the file system.
pub(super) fn start(root: &Path, absolute: &Path, nodes: &[Node]) {
    let settings = if nodes[0].is_in_compose() {
        say!("\n1. Start the containers, from the root of the repository:");
        say!("    export TICKETING_INIT_DIR={}", quoted_path(absolute));
        say!("    docker compose --file deploy/compose.tls.yaml up --detach --build");
        root.join(NODES).join("*")
    } else {
        install(root, &nodes[0], "each node's");
        INSTALLED.into()
    };
    say!("\n2. Take a lock, here or on any machine with a copy of the folder for clients:");
    let script = Path::new(".").join(root).join(CLIENTS).join("env.sh");
    say!("    . {}", quoted_path(&script));
    say!("    ticketing lock demo -- echo it works");
    say!(
        "\n3. Set CLUSTER_BOOTSTRAP=never in {}/ticketing.env, so that\n   \
         empty disks can never become a new cluster. It applies from the next start.",
        settings.display()
    );
}

fn install(root: &Path, example: &Node, whose: &str) {
    let (host, name) = (&example.client.host, quoted(&example.name));
    let target = match host.contains(':') {
        true => format!("[{host}]:"),
        false => format!("{host}:"),
    };
    say!(
        "\n1. Copy {whose} folder to its machine, which needs the package or the binary and\n   \
         the systemd unit. For {host}:"
    );
    let source = quoted_path(&root.join(folder(example)));
    say!("    scp -rp {source} {}", quoted(&target));
    say!("   And there:");
    say!("    sudo install -D -m 0600 -t {INSTALLED} {name}/* && rm -r {name}");
    say!("    sudo systemctl enable --now ticketing");
}

/// Explains how `added` become voters. `all` are the nodes afterwards, an old one first.
pub(super) fn join(root: &Path, all: &[Node], added: &[Node], replaced: Option<&Node>) {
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
    for node in added {
        say!(
            "    ticketing members admit {} --yes",
            quoted(&node.entry())
        );
        say!("    ticketing members add {} --yes", address(node));
    }
    if let Some(old) = replaced {
        say!("    ticketing members remove {} --yes", address(old));
    }
    say!(
        "\n3. Update these lines for the next start. Nothing needs a restart now.\n   \
         In the other nodes' ticketing.env, with CLUSTER_BOOTSTRAP=never:\n     \
         CLUSTER_PEERS={}\n   \
         In the clients' env.sh:\n     \
         export TICKETING_ADDRS={}",
        peer_list(all),
        quoted(&client_list(all))
    );
    if all.len().is_multiple_of(2) {
        say!(
            "\n{} nodes survive no more failures than {}. Add another host, or remove a dead one \
             with\n`ticketing members remove` and delete its folder.",
            all.len(),
            all.len() - 1
        );
    }
}

/// Explains how renewed certificates reach their nodes. `kept` has the old ones.
pub(super) fn renewed(root: &Path, nodes: &[Node], end: SystemTime, kept: &Path) {
    say!("Renewed until {}, with the same keys:", date(end));
    for node in nodes {
        say!("  {}/node.pem", root.join(folder(node)).display());
    }
    say!("The old certificates are in {}.", root.join(kept).display());
    if nodes[0].is_in_compose() {
        say!("\nThe containers reload them within seconds.");
    } else {
        say!("\nCopy each to its machine, and run this there. The node reloads it within seconds:");
        say!("    sudo cp node.pem {INSTALLED}/");
    }
}
