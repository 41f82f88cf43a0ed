//! `ticketing init`: the certificates, secrets, identities and settings of a cluster, as one folder
//! for each node and one for clients.
//!
//! | module | has |
//! |---|---|
//! | `hosts` | the hosts of the command line as nodes |
//! | `authority` | the CA, and the certificates that it signs |
//! | `folders` | the files in each folder |
//! | `directory` | how files are written: all or none, and never over another |
//! | `next_steps` | the instructions that are printed |
//!
//! It opens no connection. A renewal is the only change to an existing file, and keeps the old one.

mod authority;
mod directory;
mod folders;
mod hosts;
mod next_steps;

use std::path::{Path, PathBuf};

use clap::Args;
use rcgen::KeyPair;

use crate::cli::environment::{path_parser, protect_secrets};
use crate::cli::error::CliError;
use crate::config::check_peer_count;
use authority::Authority;
use directory::{Access, CA, CLIENTS, Directory, NODES, NewFile};
use folders::{CERTIFICATE, Cluster, KEY, SharedFiles, folder};
use hosts::Node;

const CA_KEY: &str = "ca/ca.key";
const CA_CERTIFICATE: &str = "ca/ca.pem";

/// The first port that needs no privileges.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// The arguments of `init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// The name or IP address at which clients reach each node: 1, 3, 5 or 7 of them. Write
    /// HOST:PORT for a port other than 5225, and HOST=PEER-HOST if nodes use another network
    #[arg(value_name = "HOST", required_unless_present_any = ["compose", "renew"])]
    hosts: Vec<String>,
    /// The directory to write to
    #[arg(long, value_name = "DIR", default_value = "ticketing-cluster",
          value_parser = path_parser())]
    dir: PathBuf,
    /// Write the three nodes of deploy/compose.tls.yaml. Clients reach them at 127.0.0.1, unless
    /// one HOST or three are given
    #[arg(long, conflicts_with_all = ["add", "renew"])]
    compose: bool,
    /// Add the hosts to the cluster that an earlier run wrote
    #[arg(long, conflicts_with = "renew")]
    add: bool,
    /// With --add: the host that leaves the cluster. Its folder is moved to ca/
    #[arg(long, value_name = "HOST", requires = "add")]
    replace: Option<String>,
    /// Renew the certificates of all nodes, or of the given hosts, for two years. The old ones are
    /// kept in ca/
    #[arg(long)]
    renew: bool,
}

/// Creates a cluster's directory, or adds to it.
pub fn run(args: &InitArgs) -> Result<(), CliError> {
    protect_secrets();
    let nodes = hosts::parse(&args.hosts).map_err(CliError::usage)?;
    if nodes.is_empty() && !args.compose && !args.renew {
        return Err(CliError::usage("no host is given"));
    }
    if args.renew {
        renew(args, &nodes)
    } else if args.add {
        add(args, &nodes)
    } else if args.compose {
        create(args, hosts::for_compose(&nodes).map_err(CliError::usage)?)
    } else {
        create(args, nodes)
    }
}

fn create(args: &InitArgs, nodes: Vec<Node>) -> Result<(), CliError> {
    hosts::check_together(&nodes).map_err(CliError::usage)?;
    if check_peer_count(nodes.len(), true).is_err() {
        return Err(CliError::usage(format!(
            "a new cluster has 1, 3, 5 or 7 hosts, not {}: an even number survives no more \
             failures than one host fewer. To extend a cluster, pass --add",
            nodes.len()
        )));
    }
    let directory = Directory::open(&args.dir)?;
    let absolute = std::path::absolute(&args.dir)?;
    let mut taken = [CA, CLIENTS, NODES]
        .map(|name| directory.join(name))
        .into_iter();
    if let Some(taken) = taken.find(|path| path.symlink_metadata().is_ok()) {
        let mut wanted = nodes.clone();
        wanted.sort();
        if !folders::read_nodes(&directory).is_ok_and(|found| found == wanted) {
            return Err(CliError::failure(format!(
                "{} exists, and `init` overwrites nothing: pass --add to add a host to that \
                 cluster, or --dir to write another one",
                taken.display()
            )));
        }
        say!(
            "{} has these nodes already: nothing was changed.",
            args.dir.display()
        );
        next_steps::start(&args.dir, &absolute, &nodes);
        return Ok(());
    }

    let (authority, token) = (Authority::generate()?, folders::new_secret()?);
    let cluster = Cluster {
        nodes: &nodes,
        authority: &authority,
        shared: SharedFiles::generate(&authority, &token)?,
        certificate_end: authority.certificate_end(),
        is_new: true,
    };
    let mut files = vec![
        private(CA_KEY.into(), authority.key_pem()),
        private(CA_CERTIFICATE.into(), authority.certificate.clone()),
    ];
    let clients = absolute.join(CLIENTS);
    files.extend(folders::client_files(&nodes, &authority, &token, &clients));
    for node in &nodes {
        files.extend(cluster.files_of(node)?);
    }
    directory.add(&files)?;
    warn_of_privileged_ports(&nodes);
    next_steps::written(&args.dir, &nodes, cluster.certificate_end);
    next_steps::start(&args.dir, &absolute, &nodes);
    Ok(())
}

fn add(args: &InitArgs, added: &[Node]) -> Result<(), CliError> {
    let (directory, authority, known) = open_existing(&args.dir)?;
    if known[0].is_in_compose() {
        return Err(CliError::usage("the Compose file has exactly three nodes"));
    }
    let replaced = match &args.replace {
        Some(host) => Some(find(&known, &Node::parse(host).map_err(CliError::usage)?)?),
        None => None,
    };
    if replaced.is_some_and(|old| added.iter().any(|new| new.name == old.name)) {
        return Err(CliError::usage(
            "a new machine with the old name needs no new folder: install the one that it has",
        ));
    }
    // Those that have a folder are from a run that is being repeated.
    let stays = |node: &&Node| Some(*node) != replaced && !added.contains(node);
    let mut all: Vec<Node> = known.iter().filter(stays).cloned().collect();
    if all.is_empty() {
        return Err(CliError::usage(
            "a new node needs a running one to join: name only the new hosts, and keep an old one",
        ));
    }
    let shared = SharedFiles::read(&directory, &all)?;
    all.extend_from_slice(added);
    hosts::check_together(&all).map_err(CliError::usage)?;
    check_peer_count(all.len(), false).map_err(|fault| {
        let advice = "delete the folders of hosts that have left the cluster";
        CliError::usage(format!(
            "CLUSTER_PEERS would be too long ({fault}): {advice}"
        ))
    })?;

    let cluster = Cluster {
        nodes: &all,
        authority: &authority,
        shared,
        certificate_end: authority.certificate_end(),
        is_new: false,
    };
    let mut files = Vec::new();
    for node in added.iter().filter(|node| !known.contains(node)) {
        files.extend(cluster.files_of(node)?);
    }
    directory.add(&files)?;
    warn_of_privileged_ports(added);
    for node in added {
        let path = directory.join(folder(node));
        match known.contains(node) {
            true => say!("{} exists, and was not changed.", path.display()),
            false => say!(
                "Wrote {}, with the secrets of the other folders.",
                path.display()
            ),
        }
    }
    if let Some(old) = replaced {
        let kept = free_archive(&directory).join(&old.name);
        directory.move_folder(&folder(old), &kept)?;
        say!(
            "Moved the folder of {} to {}.",
            old.client,
            directory.join(kept).display()
        );
    }
    next_steps::join(&args.dir, &all, added, replaced);
    Ok(())
}

/// The keys stay, so only one public file changes on each node.
fn renew(args: &InitArgs, named: &[Node]) -> Result<(), CliError> {
    let (directory, authority, mut nodes) = open_existing(&args.dir)?;
    if !named.is_empty() {
        let found = named.iter().map(|node| find(&nodes, node).cloned());
        nodes = found.collect::<Result<_, _>>()?;
        nodes.sort();
        nodes.dedup();
    }
    let (end, kept) = (authority.certificate_end(), free_archive(&directory));
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for node in &nodes {
        let key = read_key(&directory, &folder(node).join(KEY))?;
        let path = folder(node).join(CERTIFICATE);
        let copy = kept.join(&node.name).join(CERTIFICATE);
        old.push(private(copy, directory.read(&path)?));
        new.push(NewFile {
            path,
            content: authority.issue(node, &key, end)?,
            access: Access::Public,
        });
    }
    directory.add(&old)?;
    for file in new {
        directory.replace(file)?;
    }
    if end == authority.end {
        complain!("warning: the certificates end early, because the CA expires then: replace it");
    }
    next_steps::renewed(&args.dir, &nodes, end, &kept);
    Ok(())
}

/// Opens the directory of an earlier run. Returns it with its CA and its nodes, at least one.
fn open_existing(path: &Path) -> Result<(Directory, Authority, Vec<Node>), CliError> {
    let missing = |what: &str| {
        CliError::failure(format!(
            "{} has no {what}: pass the directory of the first `ticketing init` as --dir",
            path.display()
        ))
    };
    if !path.is_dir() {
        return Err(missing(CA_KEY));
    }
    let directory = Directory::open(path)?;
    if !directory.join(CA_KEY).exists() {
        return Err(missing(CA_KEY));
    }
    let key = read_key(&directory, Path::new(CA_KEY))?;
    let authority = Authority::new(key, directory.read(CA_CERTIFICATE)?)?;
    let nodes = folders::read_nodes(&directory)?;
    if nodes.is_empty() {
        return Err(missing("folders in nodes/"));
    }
    Ok((directory, authority, nodes))
}

fn read_key(directory: &Directory, path: &Path) -> Result<KeyPair, CliError> {
    KeyPair::from_pem(&directory.read(path)?).map_err(|_| {
        let path = directory.join(path);
        CliError::failure(format!("{} is not a key from `init`", path.display()))
    })
}

/// Returns the node that has the client address or the folder's name of `named`.
fn find<'a>(known: &'a [Node], named: &Node) -> Result<&'a Node, CliError> {
    let is_meant = |node: &&Node| node.name == named.name || node.client == named.client;
    known.iter().find(is_meant).ok_or_else(|| {
        CliError::usage(format!(
            "{} has no folder: the nodes are {}",
            named.client,
            folders::client_list(known)
        ))
    })
}

/// Returns a path in the directory, not yet in use, for what this run takes out of service.
fn free_archive(directory: &Directory) -> PathBuf {
    let mut paths = (1_u32..).map(|number| Path::new(CA).join(format!("replaced-{number}")));
    let free = paths.find(|path| !directory.join(path).exists());
    free.expect("a directory has fewer entries")
}

fn private(path: PathBuf, content: String) -> NewFile {
    NewFile {
        path,
        content,
        access: Access::Owner,
    }
}

fn warn_of_privileged_ports(nodes: &[Node]) {
    let mut addresses = nodes.iter().flat_map(|node| [&node.client, &node.peer]);
    if let Some(address) = addresses.find(|address| address.port < UNPRIVILEGED_PORT_MIN) {
        complain!("warning: the port of {address} needs a privilege that the systemd unit drops");
    }
}
