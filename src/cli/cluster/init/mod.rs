//! `ticketing init`: the certificates, secrets, identities and settings of a cluster, as one folder
//! for each node and one for clients.
//!
//! | module | has |
//! |---|---|
//! | `hosts` | the hosts of the command line as nodes |
//! | `authority` | the CA, and the certificates that it signs |
//! | `names` | the names that all certificates share |
//! | `folders` | the files for nodes and clients |
//! | `admin` | the open admin port, and the files for operators and Prometheus |
//! | `directory` | how files are written: all or none, and never over another |
//! | `next_steps` | the instructions that are printed |
//!
//! It opens no connection. Only a renewal and `--open-admin` change existing files, and they keep
//! the old ones.

mod admin;
mod authority;
mod directory;
mod folders;
mod hosts;
mod names;
mod next_steps;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use ticketing_server::config::check_peer_count;
use ticketing_server::input::value;

use crate::cli::environment::{path_parser, protect_secrets};
use crate::cli::error::CliError;
use authority::{Authority, CA_CERTIFICATE, CA_KEY, read_key};
use directory::{CA, CLIENTS, Directory, NODES, NewFile, OPERATOR, PROMETHEUS};
use folders::{CERTIFICATE, Cluster, IDENTITIES, KEY, SharedFiles, folder, node_file};
use hosts::Node;
use names::SharedNames;

const NAMES_NEED_RENEWAL: &str =
    "to add a name to an existing cluster, pass --name with --renew, and without hosts";

/// The first port that needs no privileges.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// The arguments of `init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// The name or IP address at which clients reach each node: 1, 3, 5 or 7 of them. Write
    /// HOST:PORT for a port other than 5225, and HOST=PEER-HOST if nodes use another network
    #[arg(value_name = "HOST",
          required_unless_present_any = ["compose", "renew", "renew_ca", "open_admin"])]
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
    /// Renew the CA for ten years with the same key, and the certificates of all nodes
    #[arg(long, conflicts_with_all = ["hosts", "add", "compose"])]
    renew_ca: bool,
    /// A further name or IP address for the certificates of all nodes, such as a load balancer's.
    /// Repeatable, also with --renew. All have the name nodes.ticketing.internal
    #[arg(long = "name", value_name = "NAME", conflicts_with = "add")]
    names: Vec<String>,
    /// Open the admin port to other machines, over TLS, and write folders for operators and
    /// Prometheus. Without HOST, do so for the cluster that an earlier run wrote
    #[arg(long, conflicts_with_all = ["add", "renew", "renew_ca"])]
    open_admin: bool,
}

/// Creates a cluster's directory, or adds to it.
pub fn run(args: &InitArgs) -> Result<(), CliError> {
    protect_secrets();
    let nodes = hosts::parse(&args.hosts).map_err(CliError::usage)?;
    if args
        .names
        .iter()
        .any(|list| value::list(list).next().is_none())
    {
        return Err(CliError::usage("--name is empty"));
    }
    warn_of_enclosing_cluster(&args.dir);
    if args.renew || args.renew_ca {
        renew(args, &nodes)
    } else if args.compose {
        create(args, hosts::for_compose(&nodes).map_err(CliError::usage)?)
    } else if args.open_admin && args.hosts.is_empty() {
        open_admin(args)
    } else if nodes.is_empty() {
        Err(CliError::usage("no host is given"))
    } else if args.add {
        add(args, &nodes)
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
    let names = SharedNames::default().with(&args.names)?;
    names.check(&nodes)?;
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
        let (known, is_open) = (
            SharedNames::read(&directory)?,
            directory.join(OPERATOR).exists(),
        );
        if known.with(&args.names)? != known {
            return Err(CliError::failure(NAMES_NEED_RENEWAL));
        }
        if args.open_admin && !is_open {
            let line = "this cluster exists: pass --open-admin without hosts and --compose";
            return Err(CliError::failure(line));
        }
        say!(
            "{} has these nodes already: nothing was changed.",
            args.dir.display()
        );
        next_steps::start(&args.dir, &absolute, &nodes, is_open);
        return Ok(());
    }

    let (authority, token) = (Authority::generate()?, folders::new_secret()?);
    let mut cluster = Cluster {
        nodes: &nodes,
        authority: &authority,
        shared: SharedFiles::generate(&authority, &token)?,
        certificate_end: authority.certificate_end(),
        names,
        opens_admin: args.open_admin || args.compose,
        is_new: true,
    };
    let mut files = vec![
        NewFile::private(CA_KEY, authority.key_pem()),
        NewFile::private(CA_CERTIFICATE, authority.certificate.clone()),
        cluster.names.file(),
    ];
    if cluster.opens_admin {
        files.push(admin::admit_scraper(&directory, &mut cluster.shared)?);
        files.extend(admin::files(&nodes, &cluster.shared, &absolute));
    }
    let clients = absolute.join(CLIENTS);
    files.extend(folders::client_files(&nodes, &authority, &token, &clients));
    for node in &nodes {
        files.extend(cluster.files_of(node)?);
    }
    directory.add(&files)?;
    warn_of_privileged_ports(&nodes);
    warn_of_underscores(&nodes, &cluster.names);
    next_steps::written(&args.dir, &cluster);
    next_steps::start(&args.dir, &absolute, &nodes, cluster.opens_admin);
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

    let names = SharedNames::read(&directory)?;
    names.check(&all)?;
    let cluster = Cluster {
        nodes: &all,
        authority: &authority,
        shared,
        certificate_end: authority.certificate_end(),
        names,
        opens_admin: admin::is_open(&directory, &all[0])?,
        is_new: false,
    };
    let mut files = Vec::new();
    for node in added.iter().filter(|node| !known.contains(node)) {
        files.extend(cluster.files_of(node)?);
    }
    directory.add(&files)?;
    warn_of_privileged_ports(added);
    warn_of_underscores(added, &cluster.names);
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
        let kept = directory.free_archive().join(&old.name);
        directory.move_folder(&folder(old), &kept)?;
        say!(
            "Moved the folder of {} to {}.",
            old.client,
            directory.join(kept).display()
        );
    }
    next_steps::join(&args.dir, &cluster, added, replaced);
    Ok(())
}

/// The keys stay, so only public files change. Old and new ones work together, so an interrupted
/// run does no harm.
fn renew(args: &InitArgs, named: &[Node]) -> Result<(), CliError> {
    let (directory, mut authority, mut nodes) = open_existing(&args.dir)?;
    let names = SharedNames::read(&directory)?.with(&args.names)?;
    names.check(&nodes)?;
    if !named.is_empty() {
        if !args.names.is_empty() {
            return Err(CliError::usage(NAMES_NEED_RENEWAL));
        }
        let found = named.iter().map(|node| find(&nodes, node).cloned());
        nodes = found.collect::<Result<_, _>>()?;
        nodes.sort();
        nodes.dedup();
    }
    let mut files = Vec::from_iter((!args.names.is_empty()).then(|| names.file()));
    let old_ca_end = args.renew_ca.then_some(authority.end);
    if args.renew_ca {
        authority = authority.renew()?;
        let others = [CLIENTS, OPERATOR, PROMETHEUS, CA].map(PathBuf::from);
        let copies = nodes
            .iter()
            .map(folder)
            .chain(others)
            .map(|folder| folder.join("ca.pem"));
        for path in copies.filter(|path| directory.join(path).exists()) {
            let content = authority.replace_in(&directory.join(&path))?;
            files.push(NewFile::public(path, content));
        }
    }
    let end = authority.certificate_end();
    for node in &nodes {
        let key = read_key(&directory, &folder(node).join(KEY))?;
        let certificate = authority.issue(node, &names, &key, end)?;
        files.push(NewFile::public(folder(node).join(CERTIFICATE), certificate));
    }
    let kept = directory.update(files)?;
    warn_of_underscores(&nodes, &names);
    if end == authority.end {
        complain!(
            "warning: the certificates end early, because the CA expires then: run `ticketing \
             init --renew-ca`"
        );
    }
    next_steps::renewed(&args.dir, &nodes, &names, end, &kept);
    if let Some(old_end) = old_ca_end {
        next_steps::renewed_ca(&args.dir, old_end, authority.end);
    }
    next_steps::reload(&args.dir, &nodes[0], args.renew_ca);
    Ok(())
}

/// Opens the admin ports of an existing cluster. It can be repeated, and keeps the user's edits.
fn open_admin(args: &InitArgs) -> Result<(), CliError> {
    if !args.names.is_empty() {
        return Err(CliError::usage(NAMES_NEED_RENEWAL));
    }
    let (directory, _, nodes) = open_existing(&args.dir)?;
    let mut shared = SharedFiles::read(&directory, &nodes)?;
    let old_identities = shared.identities().to_owned();
    let token = admin::admit_scraper(&directory, &mut shared)?;
    let mut updated = Vec::new();
    let has_new_identity = shared.identities() != old_identities;
    if has_new_identity {
        let file = |node| node_file(node, IDENTITIES, shared.identities().to_owned());
        updated.extend(nodes.iter().map(file));
    }
    let mut changes = Vec::new();
    for node in nodes.iter().filter(|node| !node.is_in_compose()) {
        let (file, lines) = admin::opened(&directory, node)?;
        if !admin::is_open(&directory, node)? {
            updated.push(file);
        }
        changes.push((node, lines));
    }
    let mut files = admin::files(&nodes, &shared, &std::path::absolute(&args.dir)?);
    files.push(token);
    files.retain(|file| !directory.join(&file.path).exists());
    directory.check_replaceable(&updated)?;
    // The token comes first, so that a repeated run finds it.
    directory.add(&files)?;
    directory.update(updated)?;
    next_steps::opened(&args.dir, &nodes[0], &changes);
    if has_new_identity {
        next_steps::install_scraper(&args.dir, &nodes[0]);
    }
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

/// Handles: a user who changes into the cluster's directory, where the default `--dir` names a new
/// one below it.
fn warn_of_enclosing_cluster(dir: &Path) {
    if let Some(outer) = directory::enclosing_cluster(dir) {
        complain!(
            "warning: {} is inside the directory of another cluster, and shares no CA or token \
             with it. To work on that cluster, pass --dir {}",
            dir.display(),
            folders::quoted_path(&outer)
        );
    }
}

fn warn_of_privileged_ports(nodes: &[Node]) {
    let mut addresses = nodes.iter().flat_map(|node| [&node.client, &node.peer]);
    if let Some(address) = addresses.find(|address| address.port < UNPRIVILEGED_PORT_MIN) {
        complain!("warning: the port of {address} needs a privilege that the systemd unit drops");
    }
}

/// The hosts of peer addresses are left out, because only nodes connect to them.
fn warn_of_underscores(nodes: &[Node], names: &SharedNames) {
    let hosts = nodes.iter().map(|node| node.client.host.as_str());
    let hosts = BTreeSet::from_iter(hosts.chain(names.all()).filter(|host| host.contains('_')));
    if !hosts.is_empty() {
        complain!(
            "warning: Java clients cannot connect to {}, because Java's TLS refuses a host name \
             with an underscore: use a name without one, or an IP address",
            Vec::from_iter(hosts).join(", ")
        );
    }
}
