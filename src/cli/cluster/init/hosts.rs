//! The hosts on the command line of `init`, as the addresses of nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use rustls_pki_types::ServerName;
use ticketing_server::config::{
    ADMIN_PORT_OFFSET, HTTP_PORT_OFFSET, PEER_PORT_OFFSET, PeerAddress,
};
use ticketing_server::input::value;

const DEFAULT_PORT: u16 = 5225;

/// The number of nodes in the Compose file.
const COMPOSE_NODES: u16 = 3;

/// A host and a port. The host is in lower case, and has no brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Node {
    /// The name of its folder.
    pub(super) name: String,
    pub(super) client: Address,
    pub(super) peer: Address,
}

impl Address {
    /// Reads `HOST`, `HOST:PORT`, or an IPv6 address with or without brackets.
    fn parse(text: &str, default_port: u16) -> Result<Self, String> {
        if text.contains("://") {
            return Err("write a host name or address, without a scheme such as https://".into());
        }
        if text.contains('@') {
            return Err("write a host name or address, without a user".into());
        }
        let has_no_port = text.parse::<Ipv6Addr>().is_ok() || text.ends_with(']');
        let (host, port) = match text.rsplit_once(':').filter(|_| !has_no_port) {
            Some((host, port)) => (host, port.parse().ok().filter(|&port| port != 0)),
            None => (text, Some(default_port)),
        };
        let port = port.ok_or("a port is a number from 1 to 65535")?;
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let host = match bare.unwrap_or(host).parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
                return Err(
                    "other machines can't connect to this address: use the node's own \
                            name or IP address"
                        .into(),
                );
            }
            Ok(ip) => ip.to_canonical().to_string(),
            // A name in a certificate has no final dot.
            Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
        };
        if ServerName::try_from(host.as_str()).is_err() {
            return Err(
                "this is neither an IP address nor a host name of ASCII letters, digits, \
                        '-' and dots"
                    .into(),
            );
        }
        Ok(Self { host, port })
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the loopback address that this host stands for, if it is one.
    pub(super) fn loopback(&self) -> Option<IpAddr> {
        let localhost = (self.host == "localhost").then(|| [127, 0, 0, 1].into());
        self.ip().filter(IpAddr::is_loopback).or(localhost)
    }

    pub(super) fn offset(&self, by: u16) -> Self {
        let (host, port) = (self.host.clone(), self.port + by);
        Self { host, port }
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl Node {
    /// Reads `HOST[:PORT][=HOST[:PORT]]`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let about = |fault: String| format!("{text:?}: {fault}");
        let (client, peer) = text.split_once('=').unzip();
        let client = Address::parse(client.unwrap_or(text), DEFAULT_PORT).map_err(about)?;
        if client.port.checked_add(HTTP_PORT_OFFSET).is_none() {
            return Err(about(format!(
                "a node also uses its port + {HTTP_PORT_OFFSET}, which is above 65535"
            )));
        }
        let beside = client.offset(PEER_PORT_OFFSET);
        let peer = peer.map(|peer| Address::parse(peer, beside.port));
        let peer = peer.transpose().map_err(about)?.unwrap_or(beside);
        // scp would take a colon for the end of a host's name.
        let mut name = client.host.replace(':', "_");
        if client.port != DEFAULT_PORT {
            name = format!("{name}_{}", client.port);
        }
        let node = Self { name, client, peer };
        // The server has the last word on what it accepts.
        PeerAddress::parse(&node.entry())?;
        Ok(node)
    }

    /// Returns its entry in `CLUSTER_PEERS`.
    pub(super) fn entry(&self) -> String {
        match self.peer == self.client.offset(PEER_PORT_OFFSET) {
            true => self.client.to_string(),
            false => format!("{}={}", self.client, self.peer),
        }
    }

    /// Returns true for a node of the Compose file.
    pub(super) fn is_in_compose(&self) -> bool {
        let number = self.name.strip_prefix("ticketing-");
        number.is_some_and(|number| self.peer.host == format!("peer-{number}"))
    }
}

/// Reads the hosts of a command line, each of which may be a list.
pub(super) fn parse(arguments: &[String]) -> Result<Vec<Node>, String> {
    let hosts = arguments.iter().flat_map(|argument| value::list(argument));
    hosts.map(Node::parse).collect()
}

/// Reads a host name or IP address for a certificate.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    match Address::parse(text, 0) {
        Ok(Address { host, port: 0 }) => Ok(host),
        Ok(_) => Err(format!("{text:?}: a name in a certificate has no port")),
        Err(fault) => Err(format!("{text:?}: {fault}")),
    }
}

/// Returns the address on which Compose must publish the ports, for clients to reach `nodes`.
pub(super) fn published(nodes: &[Node]) -> String {
    let ip = |node: &Node| match node.client.ip() {
        // Clients on the network of the containers need no published port.
        _ if node.client.host == node.name => Some([127, 0, 0, 1].into()),
        ip => ip.or(node.client.loopback()),
    };
    let is_one_address = nodes.iter().all(|node| ip(node) == ip(&nodes[0]));
    match ip(&nodes[0]) {
        Some(IpAddr::V4(ip)) if is_one_address => ip.to_string(),
        Some(IpAddr::V6(ip)) if is_one_address => format!("[{ip}]"),
        Some(IpAddr::V6(_)) => "[::]".to_owned(),
        _ => "0.0.0.0".to_owned(),
    }
}

/// Returns the nodes of the Compose file, which clients reach at `hosts`.
pub(super) fn for_compose(hosts: &[Node]) -> Result<Vec<Node>, String> {
    let is_bare = |node: &Node| {
        node.client.port == DEFAULT_PORT && node.peer == node.client.offset(PEER_PORT_OFFSET)
    };
    if !matches!(hosts.len(), 0 | 1 | 3) || !hosts.iter().all(is_bare) {
        return Err(
            "the Compose file has three nodes on fixed ports: give one host for all \
                    of them or one for each, without ports"
                .into(),
        );
    }
    let mut hosts = hosts.iter().map(|node| node.client.host.as_str()).cycle();
    let node = |number| Node {
        name: format!("ticketing-{number}"),
        client: Address {
            host: hosts.next().unwrap_or("127.0.0.1").to_owned(),
            port: DEFAULT_PORT + number - 1,
        },
        peer: Address {
            host: format!("peer-{number}"),
            port: DEFAULT_PORT + PEER_PORT_OFFSET,
        },
    };
    Ok((1..=COMPOSE_NODES).map(node).collect())
}

/// Checks that these nodes can run side by side and reach each other.
pub(super) fn check_together(nodes: &[Node]) -> Result<(), String> {
    let (mut names, mut used) = (BTreeSet::new(), BTreeSet::new());
    for Node { name, client, peer } in nodes {
        if !names.insert(name) {
            return Err(format!("{client} is listed twice"));
        }
        let others = [ADMIN_PORT_OFFSET, HTTP_PORT_OFFSET].map(|by| client.offset(by));
        for address in [client, peer].into_iter().chain(&others) {
            let host = address.loopback().map(|ip| ip.to_string());
            if !used.insert((host.unwrap_or(address.host.clone()), address.port)) {
                return Err(format!(
                    "{address} would be used twice: a node needs its port, and the ports 1000, \
                     2000 and 3000 above it"
                ));
            }
        }
    }
    let peers = || nodes.iter().map(|node| &node.peer);
    let local = peers().find(|peer| peer.loopback().is_some());
    match (local, peers().find(|peer| peer.loopback().is_none())) {
        (Some(local), Some(remote)) => Err(format!(
            "{} is on loopback, where {} can't reach it: use the machine's name or address",
            local.host, remote.host
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(line: &str) -> Result<Vec<Node>, String> {
        let nodes = parse(&[line.to_owned()])?;
        check_together(&nodes).map(|()| nodes)
    }

    #[test]
    fn hosts_are_read_as_people_write_them() {
        for (typed, entry, name) in [
            (
                "Lock1.Example.NET.",
                "lock1.example.net:5225",
                "lock1.example.net",
            ),
            ("10.0.0.1:6000", "10.0.0.1:6000", "10.0.0.1_6000"),
            ("2001:DB8:0::1", "[2001:db8::1]:5225", "2001_db8__1"),
            ("[2001:db8::1]", "[2001:db8::1]:5225", "2001_db8__1"),
            ("[::1]:6000", "[::1]:6000", "__1_6000"),
            ("a=10.0.9.1", "a:5225=10.0.9.1:6225", "a"),
            ("a:5225=a:6225", "a:5225", "a"),
        ] {
            let node = Node::parse(typed).unwrap();
            assert_eq!((&*node.entry(), &*node.name), (entry, name));
            assert_eq!(Node::parse(entry), Ok(node));
        }
        assert_eq!(nodes("a, b;c").unwrap().len(), 3);
    }

    #[test]
    fn a_host_that_cannot_work_is_refused_with_the_reason() {
        for (typed, reason) in [
            ("https://a", "scheme"),
            ("root@a", "user"),
            ("a:0", "1 to 65535"),
            ("a:http", "1 to 65535"),
            ("a:63000", "above 65535"),
            ("0.0.0.0", "can't connect"),
            ("::", "can't connect"),
            ("10.0.0.300", "neither"),
            ("../a", "neither"),
            ("..", "neither"),
            ("*.example.net", "neither"),
            ("bücher.example", "neither"),
            ("[fe80::1%eth0]", "neither"),
            ("a=", "neither"),
            ("a b A.", "a:5225 is listed twice"),
            ("a a:6225", "a:6225 would be used twice"),
            ("localhost 127.0.0.1", "used twice"),
            ("localhost b", "on loopback"),
        ] {
            let error = nodes(typed).unwrap_err();
            assert!(error.contains(reason), "{typed}: {error}");
        }
    }

    #[test]
    fn compose_publishes_no_further_than_its_clients_need() {
        for (hosts, expected) in [
            ("", "127.0.0.1"),
            ("localhost", "127.0.0.1"),
            ("ticketing-1 ticketing-2 ticketing-3", "127.0.0.1"),
            ("192.0.2.1", "192.0.2.1"),
            ("2001:db8::1", "[2001:db8::1]"),
            ("192.0.2.1 192.0.2.2 192.0.2.3", "0.0.0.0"),
            ("locks.example.net", "0.0.0.0"),
        ] {
            let nodes = for_compose(&nodes(hosts).unwrap()).unwrap();
            assert_eq!(published(&nodes), expected, "{hosts}");
        }
    }

    #[test]
    fn compose_takes_one_host_or_three() {
        let last = |line| for_compose(&parse(&[String::from(line)])?).map(|all| all[2].entry());
        assert_eq!(last("").unwrap(), "127.0.0.1:5227=peer-3:6225");
        assert_eq!(last("a").unwrap(), "a:5227=peer-3:6225");
        assert_eq!(last("a b c").unwrap(), "c:5227=peer-3:6225");
        assert!(last("a b").is_err() && last("a:1").is_err());
    }
}
