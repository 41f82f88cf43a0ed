//! The files in the folders of nodes and clients.
//!
//! A node's settings name its other files by relative paths, so the folder works wherever it is
//! the server's working directory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ticketing_server::config::{ADMIN_PORT_OFFSET, HTTP_PORT_OFFSET};
use ticketing_server::input::{text, value};

use super::authority::{Authority, new_key};
use super::directory::{Access, CLIENTS, Directory, NODES, NewFile};
use super::hosts::Node;
use super::names::SharedNames;
use crate::cli::error::CliError;

pub(super) const CERTIFICATE: &str = "node.pem";
pub(super) const KEY: &str = "node.key";
pub(super) const SETTINGS: &str = "ticketing.env";
pub(super) const IDENTITIES: &str = "identities.toml";

/// The files that all nodes have in common.
const SHARED: [&str; 4] = ["ca.pem", "cluster-secret", "admin-token", IDENTITIES];

/// The contents of [`SHARED`], in its order.
pub(super) struct SharedFiles([String; 4]);

impl SharedFiles {
    /// Generates the secrets of a new cluster, whose clients have `client_token`.
    pub(super) fn generate(authority: &Authority, client_token: &str) -> Result<Self, CliError> {
        let identities = format!(
            "# Add an identity for each service that should have its own keys, rights or limits.\n\
             # All nodes need the same file.\n\
             [[identity]]\n\
             name = \"clients\"\n\
             tokens = [\"{client_token}\"]\n\
             prefixes = [\"\"]\n\
             rights = [\"acquire\", \"release\", \"read\", \"sticky\", \"urgent\"]\n"
        );
        Ok(Self([
            authority.certificate.clone(),
            new_secret()? + "\n",
            new_secret()? + "\n",
            identities,
        ]))
    }

    pub(super) fn authorities(&self) -> &str {
        &self.0[0]
    }

    pub(super) fn admin_token(&self) -> &str {
        &self.0[2]
    }

    pub(super) fn identities(&self) -> &str {
        &self.0[3]
    }

    /// Appends an identity that may only read, but all keys.
    pub(super) fn add_reader(&mut self, name: &str, token: &str) {
        self.0[3] += &format!(
            "\n[[identity]]\n\
             name = \"{name}\"\n\
             tokens = [\"{token}\"]\n\
             prefixes = [\"\"]\n\
             rights = [\"read\"]\n"
        );
    }

    /// Reads them from the folders of `nodes`, which must agree.
    pub(super) fn read(directory: &Directory, nodes: &[Node]) -> Result<Self, CliError> {
        let mut contents = SHARED.map(|_| String::new());
        for (content, name) in contents.iter_mut().zip(SHARED) {
            let mut paths = nodes.iter().map(|node| folder(node).join(name));
            let first = paths.next().expect("a cluster has a node");
            *content = directory.read(&first)?;
            for path in paths {
                if directory.read(&path)? != *content {
                    return Err(CliError::failure(format!(
                        "{} and {} differ: put the version that the cluster uses into every \
                         node's folder",
                        directory.join(first).display(),
                        directory.join(path).display()
                    )));
                }
            }
        }
        Ok(Self(contents))
    }
}

/// Generates 256 random bits, in hexadecimal.
pub(super) fn new_secret() -> Result<String, CliError> {
    let mut bytes = [0_u8; 32];
    getrandom::fill(&mut bytes).map_err(CliError::failure)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Returns the path of a node's folder in the directory.
pub(super) fn folder(node: &Node) -> PathBuf {
    Path::new(NODES).join(&node.name)
}

/// Returns a file in a node's folder.
pub(super) fn node_file(node: &Node, name: &str, content: String) -> NewFile {
    NewFile {
        path: folder(node).join(name),
        content,
        access: match name.ends_with(".pem") {
            _ if node.is_in_compose() => Access::Container,
            true => Access::Public,
            false => Access::Owner,
        },
    }
}

/// The values that all folders of one run share.
pub(super) struct Cluster<'a> {
    pub(super) nodes: &'a [Node],
    pub(super) authority: &'a Authority,
    pub(super) shared: SharedFiles,
    pub(super) names: SharedNames,
    /// True if the admin ports are open to other machines.
    pub(super) opens_admin: bool,
    pub(super) certificate_end: SystemTime,
    /// False if the cluster exists, and the nodes are to join it.
    pub(super) is_new: bool,
}

impl Cluster<'_> {
    /// Returns the files of one node, with a new key.
    pub(super) fn files_of(&self, node: &Node) -> Result<Vec<NewFile>, CliError> {
        let key = new_key()?;
        let own = [
            (SETTINGS, self.settings(node)),
            (KEY, key.serialize_pem()),
            (
                CERTIFICATE,
                self.authority
                    .issue(node, &self.names, &key, self.certificate_end)?,
            ),
        ];
        let shared = SHARED.into_iter().zip(self.shared.0.clone());
        let file = |(name, content)| node_file(node, name, content);
        Ok(own.into_iter().chain(shared).map(file).collect())
    }

    fn settings(&self, node: &Node) -> String {
        let (client, port) = (&node.client, node.client.port);
        let peers = peer_list(self.nodes);
        let bootstrap = match self.is_new {
            true => "",
            false => "CLUSTER_BOOTSTRAP=never\n",
        };
        let bind = bind(node);
        let peer_bind = match node.peer.host == client.host {
            true => String::new(),
            false => format!("CLUSTER_PEER_BIND={}\n", node.peer.host),
        };
        let http = SocketAddr::new(bind, port + HTTP_PORT_OFFSET);
        let admin = if node.is_in_compose() {
            format!(
                "ADMIN_BIND={}\nADMIN_HOSTS={}\n",
                admin_bind(node),
                node.name
            )
        } else if self.opens_admin {
            open_admin_lines(node, bind)
        } else {
            format!("ADMIN_BIND={}\n", admin_bind(node))
        };
        format!(
            "# The settings of one node. Paths are relative to this folder.\n\
             CLUSTER_SELF={client}\n\
             CLUSTER_PEERS={peers}\n\
             {bootstrap}\
             \n\
             # For a name with an IPv6 address, write :: here and [::] for 0.0.0.0 below.\n\
             SOCKET_BIND={bind}\n\
             SERVER_PORT={port}\n\
             {peer_bind}\
             HTTP_BIND={http}\n\
             {admin}\
             \n\
             TLS_CERT={CERTIFICATE}\n\
             TLS_KEY={KEY}\n\
             CLUSTER_PEER_TLS=require\n\
             CLUSTER_PEER_TLS_CERT={CERTIFICATE}\n\
             CLUSTER_PEER_TLS_KEY={KEY}\n\
             CLUSTER_PEER_TLS_CA=ca.pem\n\
             CLUSTER_SECRET_FILE=cluster-secret\n\
             ADMIN_TOKEN_FILE=admin-token\n\
             IDENTITIES_FILE=identities.toml\n\
             # The identities take the place of the single token that the systemd unit names.\n\
             AUTH_TOKEN_FILE=\n\
             # systemd and Compose need readable files, which a parent folder protects.\n\
             ALLOW_READABLE_SECRETS=true\n"
        )
    }
}

/// Returns the address on which a node listens for clients.
pub(super) fn bind(node: &Node) -> IpAddr {
    match (node.client.loopback(), node.client.ip()) {
        _ if node.is_in_compose() => Ipv4Addr::UNSPECIFIED.into(),
        (Some(loopback), _) => loopback,
        (None, Some(IpAddr::V6(_))) => Ipv6Addr::UNSPECIFIED.into(),
        (None, _) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Returns the settings that open a node's admin endpoint at `ip`.
pub(super) fn open_admin_lines(node: &Node, ip: IpAddr) -> String {
    let address = SocketAddr::new(ip, node.client.port + ADMIN_PORT_OFFSET);
    format!("ADMIN_BIND={address}\nADMIN_TLS=true\n")
}

/// Returns the address of a node's admin endpoint on its own machine, or in its container.
pub(super) fn admin_bind(node: &Node) -> SocketAddr {
    let ip = match node.is_in_compose() {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => node.client.loopback().unwrap_or(Ipv4Addr::LOCALHOST.into()),
    };
    SocketAddr::new(ip, node.client.port + ADMIN_PORT_OFFSET)
}

/// Returns the value of `CLUSTER_PEERS`.
pub(super) fn peer_list(nodes: &[Node]) -> String {
    Vec::from_iter(nodes.iter().map(Node::entry)).join(",")
}

/// Returns the value of `TICKETING_ADDRS`.
pub(super) fn client_list(nodes: &[Node]) -> String {
    Vec::from_iter(nodes.iter().map(|node| node.client.to_string())).join(",")
}

/// Returns the files for clients. `absolute` is where their folder is now.
pub(super) fn client_files(
    nodes: &[Node],
    authority: &Authority,
    token: &str,
    absolute: &Path,
) -> [NewFile; 3] {
    let addresses = ("TICKETING_ADDRS", &*client_list(nodes));
    let token_file = ("TICKETING_AUTH_TOKEN_FILE", "auth-token");
    let script = env_script(
        "the command line and the client libraries",
        addresses,
        token_file,
        absolute,
        "/etc/ticketing-client",
    );
    let file = |name, content, access| NewFile {
        path: Path::new(CLIENTS).join(name),
        content,
        access,
    };
    [
        file("env.sh", script, Access::Public),
        file("ca.pem", authority.certificate.clone(), Access::Public),
        file("auth-token", format!("{token}\n"), Access::Owner),
    ]
}

/// Returns the `env.sh` of the folder at `absolute`, with these two variables and the CA.
///
/// A POSIX shell does not tell a sourced file its path. So the script also tries `absolute`, and
/// then `installed`, where the manual puts a copy.
pub(super) fn env_script(
    purpose: &str,
    (addresses_variable, addresses): (&str, &str),
    (token_variable, token_file): (&str, &str),
    absolute: &Path,
    installed: &str,
) -> String {
    let (addresses, absolute) = (quoted(addresses), quoted_path(absolute));
    format!(
        "# Source this file to set up {purpose}. In bash and zsh\n\
         # the folder may be anywhere. Other shells try the two paths below.\n\
         ticketing_folder=$(CDPATH= cd -- \"$(dirname -- \"${{BASH_SOURCE:-$0}}\")\" && pwd)\n\
         grep -qs ticketing_folder \"$ticketing_folder/env.sh\" || ticketing_folder={absolute}\n\
         [ -r \"$ticketing_folder/ca.pem\" ] || ticketing_folder={installed}\n\
         export {addresses_variable}={addresses}\n\
         export TICKETING_CA=\"$ticketing_folder/ca.pem\"\n\
         export {token_variable}=\"$ticketing_folder/{token_file}\"\n\
         unset ticketing_folder\n"
    )
}

/// Quotes a word for a shell, if it needs that.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=".contains(c);
    match word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

pub(super) fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

/// Returns the nodes that have a folder, by the addresses in their own settings.
pub(super) fn read_nodes(directory: &Directory) -> Result<Vec<Node>, CliError> {
    let read = |name: String| {
        let path = Path::new(NODES).join(&name).join(SETTINGS);
        let fail = |why| CliError::failure(format!("{}: {why}", directory.join(&path).display()));
        let settings = directory.read(&path)?;
        let entry = own_entry(&settings);
        let entry = entry.ok_or_else(|| fail("CLUSTER_PEERS does not list CLUSTER_SELF".into()))?;
        let node = Node::parse(entry).map_err(fail)?;
        Ok(Node { name, ..node })
    };
    directory.node_names()?.into_iter().map(read).collect()
}

/// Returns the value of a variable in the text of a node's settings.
pub(super) fn setting<'a>(settings: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = settings.lines().rev().map(text::trim);
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

fn own_entry(settings: &str) -> Option<&str> {
    let own = text::clean(setting(settings, "CLUSTER_SELF")?);
    value::list(setting(settings, "CLUSTER_PEERS")?)
        .find(|entry| entry.split('=').next() == Some(own))
}
