//! The hosts: a network namespace for each node, all on one bridge. The clients are in the
//! namespace of the run itself, at an address of the bridge. The monitor has another address there,
//! which no fault is about: it sees the nodes even when no client does.
//!
//! Nothing of this has to be removed: the run has namespaces of its own ([`crate::launch`]), which
//! the kernel takes down with the last process in them.

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Stdio;

use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;

use crate::command::{run, words};
use checker::Error;

const NODE_DEVICE: &str = "eth0";
const BRIDGE: &str = "clients0";

/// The hardware address of the bridge. Without one a bridge has the smallest address of its ports
/// and changes it when a host is added, and the nodes go on sending to the old one until they ask
/// again.
const BRIDGE_MAC: &str = "02:00:00:00:00:fe";

/// The monitor's address.
pub(crate) const MONITOR_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 253);

/// The address of programs that have no business with the nodes.
pub(crate) const STRANGER_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 252);

/// The address of the clients, and that of those whose host vanishes.
pub(crate) const CLIENTS_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
pub(crate) const VISITORS_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 251);

/// Where a node or the clients are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    /// The host of one node, counted from 0.
    Node(usize),
    /// Another host with the address of the first node ([`super::SharedAddress`]).
    Twin,
    /// The host of all clients.
    Clients,
    /// The host of clients that vanish: another address beside that of the others.
    Visitors,
}

/// Makes the bridge and the hosts of `nodes` nodes.
pub(crate) async fn create_hosts(nodes: usize) -> Result<(), Error> {
    for line in [
        // What `ip netns` mounts stays in the mount namespace of this run.
        "mkdir -p /run/netns",
        "mount -t tmpfs tmpfs /run/netns",
        "ip link set lo up",
        &format!("ip link add {BRIDGE} address {BRIDGE_MAC} type bridge"),
        // The first address is the one that connections come from unless they say otherwise.
        &format!("ip addr add {CLIENTS_IP}/24 dev {BRIDGE}"),
        &format!("ip addr add {MONITOR_IP}/24 dev {BRIDGE}"),
        &format!("ip addr add {STRANGER_IP}/24 dev {BRIDGE}"),
        &format!("ip addr add {VISITORS_IP}/24 dev {BRIDGE}"),
        &format!("ip link set {BRIDGE} up"),
    ] {
        run(&mut words(line)).await?;
    }
    for node in 0..nodes {
        create_host(Host::Node(node)).await?;
    }
    Ok(())
}

/// Connects from one of the addresses of the run's own namespace.
pub(crate) async fn connect_from(ip: Ipv4Addr, address: &str) -> io::Result<TcpStream> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let socket = TcpSocket::new_v4()?;
    socket.bind((IpAddr::from(ip), 0).into())?;
    socket.connect(address).await
}

/// Makes the host of a node.
pub(super) async fn create_host(host: Host) -> Result<(), Error> {
    let (name, ip) = (host.namespace(), host.ip());
    for line in [
        format!("ip netns add {name}"),
        format!("ip link add {name}-bridge type veth peer name {NODE_DEVICE} netns {name}"),
        format!("ip link set {name}-bridge master {BRIDGE} up"),
        format!("ip -n {name} addr add {ip}/24 dev {NODE_DEVICE}"),
        format!("ip -n {name} link set {NODE_DEVICE} up"),
        format!("ip -n {name} link set lo up"),
    ] {
        run(&mut words(&line)).await?;
    }
    Ok(())
}

impl Host {
    /// Returns its address.
    pub(crate) fn ip(self) -> String {
        match self {
            Self::Node(node) => format!("10.77.0.{}", node + 1),
            Self::Twin => Self::Node(0).ip(),
            Self::Clients => CLIENTS_IP.to_string(),
            Self::Visitors => VISITORS_IP.to_string(),
        }
    }

    /// Returns the name of its network namespace. The clients are in that of the run.
    fn namespace(self) -> String {
        match self {
            Self::Node(node) => format!("node{}", node + 1),
            Self::Twin => "twin".to_owned(),
            Self::Clients | Self::Visitors => String::new(),
        }
    }

    /// Returns the device that its packets leave through.
    pub(super) fn device(self) -> &'static str {
        match self {
            Self::Node(_) | Self::Twin => NODE_DEVICE,
            Self::Clients | Self::Visitors => BRIDGE,
        }
    }

    /// Makes a command that runs `program` on this host. Only the network is another one, so file
    /// systems can be mounted and unmounted under a running node.
    pub(crate) fn command(self, program: impl AsRef<OsStr>) -> Command {
        match self {
            Self::Node(_) | Self::Twin => {
                let network = format!("--net=/run/netns/{}", self.namespace());
                let mut command = Command::new("nsenter");
                command.arg(network).arg(program);
                command
            }
            Self::Clients | Self::Visitors => Command::new(program),
        }
    }

    /// Makes a command that runs a subcommand of this program on this host. Its process ends with
    /// this one, whatever way that does.
    pub(crate) fn own_command(self, subcommand: &str) -> Result<Command, Error> {
        let own = std::env::current_exe();
        let own = own.map_err(|error| Error::of("finding this program", error))?;
        let mut command = self.command("setpriv");
        command
            .args(["--pdeathsig", "KILL", "--"])
            .arg(own)
            .arg(subcommand);
        command.stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }
}
