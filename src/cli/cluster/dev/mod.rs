//! `ticketing dev`: a local cluster of server processes on loopback, for trying things out.
//!
//! The nodes are real: separate processes with data directories of their own, so that killing one
//! by hand shows how a cluster goes on. They end with this process, whatever way it ends.
//!
//! Handles: a developer's database, which outlives the cluster and refuses tokens that start over.
//! A new cluster starts its tokens at the clock, as a restore does. That also exposes a column of
//! 32 bits on the first day. A cluster with data keeps its counter.

mod admin_token;
mod leader;
mod token_floor;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use support::task::boxed;
use ticketing_server::config::{
    ADMIN_PORT_OFFSET, HTTP_PORT_OFFSET, PEER_PORT_OFFSET, admin_address, is_near_miss,
    is_own_variable,
};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use self::admin_token::AdminToken;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;
use crate::cli::signals::{Signals, stop_ignoring_children};

/// How long a node may take to stop by itself before it is killed: its own bound and a little.
const STOP_TIMEOUT: Duration = Duration::from_secs(12);

/// Lines of a dead node's log that are shown.
const LAST_LINES: usize = 5;

/// The ports of a node, counted from its client port, and their purposes.
const PORTS: [(u16, &str); 4] = [
    (0, "clients"),
    (PEER_PORT_OFFSET, "peers"),
    (ADMIN_PORT_OFFSET, "the admin endpoint"),
    (HTTP_PORT_OFFSET, "the HTTP API"),
];

/// The arguments of `dev`.
#[derive(Args, Debug)]
pub struct DevArgs {
    /// Number of nodes: 1, 3, 5 or 7
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// Client port of the first node; the others follow it; peers use client port + 1000, the admin
    /// endpoint client port + 2000, the HTTP API client port + 3000
    #[arg(long, default_value_t = 5225)]
    port: u16,
    /// Directory for the nodes' data [default: a temporary directory, removed on exit]
    #[arg(long, value_parser = path_parser())]
    data_dir: Option<PathBuf>,
}

/// Runs the local cluster until Ctrl-C.
pub fn run(args: &DevArgs) -> Result<(), CliError> {
    if !matches!(args.nodes, 1 | 3 | 5 | 7) {
        return Err(CliError::usage(format!(
            "--nodes is \"{}\": it must be 1, 3, 5 or 7",
            args.nodes
        )));
    }
    let last = args.port.checked_add(args.nodes - 1);
    if args.port == 0
        || last
            .and_then(|port| port.checked_add(HTTP_PORT_OFFSET))
            .is_none()
    {
        return Err(CliError::usage(format!(
            "--port is \"{}\": it must be 1 to {}",
            args.port,
            u16::MAX - HTTP_PORT_OFFSET - (args.nodes - 1)
        )));
    }
    // One thread: the kernel ends the nodes when the thread that started them ends.
    block_on(async { Ok(cluster(args).await?) })
}

/// The end of a node's process.
struct NodeEnd {
    number: usize,
    status: io::Result<ExitStatus>,
}

async fn cluster(args: &DevArgs) -> io::Result<()> {
    let (dir, temporary) = match &args.data_dir {
        Some(dir) => (dir.clone(), false),
        None => (temporary_directory()?, true),
    };
    let outcome = run_nodes(args, &dir, temporary).await;
    if temporary {
        std::fs::remove_dir_all(&dir)?;
    }
    outcome
}

async fn run_nodes(args: &DevArgs, dir: &Path, temporary: bool) -> io::Result<()> {
    // Any signal ends it: Ctrl-C, a service manager's, the terminal's end.
    let mut signals = Signals::listen()?;
    stop_ignoring_children()?;
    let addresses: Vec<String> = (0..args.nodes)
        .map(|node| format!("127.0.0.1:{}", args.port + node))
        .collect();
    check_ports(args)?;
    let data_dirs = Vec::from_iter((0..addresses.len()).map(|number| data_dir(dir, number)));
    for data in &data_dirs {
        std::fs::create_dir_all(data).map_err(cannot_create(data, "--data-dir"))?;
    }
    let admin_token = AdminToken::given_or_new(dir)?;
    let token_floor = token_floor::choose(&data_dirs).await;
    let (ends_in, mut ends) = mpsc::channel(16);
    let (leaders_in, mut leaders) = mpsc::channel(16);
    let mut stops = Vec::new();
    let mut processes = BTreeMap::new();
    say!(
        "A cluster of {} on this machine, data in {}",
        args.nodes,
        dir.display()
    );
    for (number, (port, address)) in (args.port..).zip(&addresses).enumerate() {
        let child = start_node(port, &addresses, number, dir, &admin_token, token_floor)?;
        let process = child.id().unwrap_or(0);
        let admin = admin_address(port).expect("that there is one was checked first");
        say!(
            "  node {}  {address}  process {process}  admin http://{admin}",
            number + 1
        );
        processes.insert(address.clone(), process);
        let (stop_in, stop) = mpsc::channel(1);
        stops.push(stop_in);
        tokio::spawn(boxed(guard(number, child, stop, ends_in.clone())));
        tokio::spawn(boxed(leader::watch(address.clone(), leaders_in.clone())));
    }
    let mut running = addresses.len();
    let mut leader = String::new();
    let mut outcome = Ok(());
    while running > 0 {
        tokio::select! {
            _ = signals.next() => break,
            Some(address) = leaders.recv() => {
                // Only a node of this cluster is announced: another program may answer on a port
                // that one of the nodes could not take.
                let process = processes.get(&address).filter(|_| address != leader);
                let Some(process) = process else { continue };
                if leader.is_empty() {
                    introduce(args, &addresses, &admin_token, temporary);
                }
                say!("{address} leads (process {process})");
                leader = address;
            }
            Some(NodeEnd { number, status }) = ends.recv() => {
                running -= 1;
                processes.remove(&addresses[number]);
                report_end(number, &addresses[number], status, dir);
                if leader.is_empty() {
                    outcome = Err(ended_early(number));
                    break;
                }
                if running == 0 {
                    outcome = Err(io::Error::other("all nodes have ended"));
                }
            }
        }
    }
    say!("stopping");
    drop(stops);
    while running > 0 {
        if ends.recv().await.is_some() {
            running -= 1;
        }
    }
    outcome
}

/// The error about a node that could not start; its log has been shown by then.
fn ended_early(number: usize) -> io::Error {
    io::Error::other(format!(
        "node {} ended before the cluster had a leader",
        number + 1
    ))
}

/// Refuses ports that another program listens on, before any node is started: the nodes that find
/// theirs taken would end one by one, while the program there is mistaken for them.
fn check_ports(args: &DevArgs) -> io::Result<()> {
    for port in args.port..args.port + args.nodes {
        for (offset, purpose) in PORTS {
            let port = port + offset;
            std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
                let what = format!("port {port} ({purpose}) can't be used: {error}; see --port");
                io::Error::new(error.kind(), what)
            })?;
        }
    }
    Ok(())
}

fn http_address(client_port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, client_port + HTTP_PORT_OFFSET))
}

/// Prints commands to try, once there is a leader.
fn introduce(args: &DevArgs, addresses: &[String], admin_token: &AdminToken, temporary: bool) {
    say!("\nTake a lock from another shell:");
    say!(
        "  ticketing lock --addrs {} demo -- sh -c 'echo token $TICKETING_TOKEN'",
        addresses.join(",")
    );
    let http = http_address(args.port);
    say!("Or over HTTP:");
    say!(r#"  curl http://{http}/v1/acquire -d '{{"key": "demo-http", "lease": 10}}'"#);
    let admins = (args.port..args.port + args.nodes).filter_map(admin_address);
    let admins: Vec<String> = admins.map(|address| address.to_string()).collect();
    say!("See the jobs, the locks and the cluster in a browser:");
    say!("  http://{}/", admins[0]);
    say!("For `jobs`, `status`, `leader transfer`, `snapshot save` and the other admin commands:");
    say!("  export TICKETING_ADMIN_ADDRS={}", admins.join(","));
    say!("  {}", admin_token.instruction());
    let removal = if temporary {
        " and removes the data"
    } else {
        ""
    };
    say!("Kill the leader's process and try again: the other nodes go on, and it stays down.");
    say!("Ctrl-C stops everything{removal}.\n");
}

fn start_node(
    port: u16,
    addresses: &[String],
    number: usize,
    dir: &Path,
    admin_token: &AdminToken,
    token_floor: u64,
) -> io::Result<Child> {
    let data = data_dir(dir, number);
    let log = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(log_file(dir, number))?;
    let mut command = Command::new(std::env::current_exe()?);
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| is_own_variable(name) || is_near_miss(name)) {
        command.env_remove(name);
    }
    command
        .envs(admin_token.variables())
        .args(["serve", "--port", &port.to_string()])
        .args(["--parent", &std::process::id().to_string()])
        .args([
            "--cluster-peers",
            &addresses.join(","),
            "--cluster-self",
            &addresses[number],
        ])
        .args(["--cluster-bootstrap=auto", "--cluster-quarantine-seconds=0"])
        .arg(format!("--cluster-token-floor={token_floor}"))
        .arg(format!("--http-bind={}", http_address(port)))
        .arg("--data-dir")
        .arg(data)
        // A process group of its own: Ctrl-C at the terminal reaches this process alone, which
        // then stops the nodes in order.
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
}

fn data_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("node-{}", number + 1))
}

fn log_file(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("node-{}.log", number + 1))
}

/// Waits for a node's end; when `stop` closes, asks it to end, and after a while makes it.
async fn guard(
    number: usize,
    mut child: Child,
    mut stop: mpsc::Receiver<()>,
    ends: mpsc::Sender<NodeEnd>,
) {
    let status = tokio::select! {
        status = child.wait() => status,
        _ = stop.recv() => {
            terminate_process(&child);
            match tokio::time::timeout(STOP_TIMEOUT, child.wait()).await {
                Ok(status) => status,
                Err(_) => match child.kill().await {
                    Ok(()) => child.wait().await,
                    Err(error) => Err(error),
                },
            }
        }
    };
    // The receiver is gone only when the whole command is ending.
    let _ = ends.send(NodeEnd { number, status }).await;
}

fn terminate_process(child: &Child) {
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    if let Some(pid) = id.and_then(rustix::process::Pid::from_raw) {
        // It may have ended in this moment; the wait that follows sees it.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
}

fn report_end(number: usize, address: &str, status: io::Result<ExitStatus>, dir: &Path) {
    let how = match status {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    say!("node {} ({address}) has ended: {how}", number + 1);
    let log = log_file(dir, number);
    if let Ok(text) = std::fs::read_to_string(&log) {
        let lines: Vec<_> = text.lines().collect();
        for line in &lines[lines.len().saturating_sub(LAST_LINES)..] {
            say!("    {line}");
        }
        say!("    (all of it in {})", log.display());
    }
}

/// Creates a new directory each time. Its name has no process id, since those come again, in a
/// container at every start, and a `dev` that was killed leaves its directory.
fn temporary_directory() -> io::Result<PathBuf> {
    let run = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let dir = std::env::temp_dir().join(format!("ticketing-dev-{run:016x}"));
    std::fs::create_dir(&dir).map_err(cannot_create(&dir, "TMPDIR or --data-dir"))?;
    Ok(dir)
}

/// Adds the directory to an error, and the `setting` that chooses another one.
fn cannot_create(dir: &Path, setting: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let dir = dir.display();
        let what = format!("cannot create {dir}: {error}; set {setting} to a writable directory");
        io::Error::new(error.kind(), what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_killed_run_left_is_not_in_the_way_of_the_next() {
        let dirs = [(); 2].map(|()| temporary_directory().expect("it can be made"));
        assert_ne!(dirs[0], dirs[1]);
        for dir in dirs {
            std::fs::remove_dir(dir).expect("it is there, and empty");
        }
    }
}
