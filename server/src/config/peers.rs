//! The list of a cluster's initial members: `host:port[=host:port],...`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::input::value;

/// Distance from a node's client port to its peer port, where none is given.
pub const PEER_PORT_OFFSET: u16 = 1000;

/// Longest host name in an address, in bytes: with its port it must fit `M` and `L` frames.
const HOST_BYTES_MAX: usize = 185;

/// The fault of an address such as 0.0.0.0.
pub(super) const UNSPECIFIED: &str = "is a wildcard address, which other hosts can't connect \
    to: use the node's own name or IP address";

/// An initial member's two addresses, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// For clients, `host:port`: the text of `M` and `L` frames.
    pub client: String,
    /// For peers, `host:port`.
    pub raft: String,
}

impl PeerAddress {
    /// Reads one entry of the list. An error says what is allowed.
    pub fn parse(entry: &str) -> Result<Self, String> {
        let (client, raft) = match entry.split_once('=') {
            Some((client, raft)) => (client, Some(raft)),
            None => (entry, None),
        };
        let complaint = |part: &str| format!("{part:?} is not host:port");
        let (host, port) = split_address(client).ok_or_else(|| complaint(client))?;
        let raft = match raft {
            Some(raft) => raft.to_owned(),
            None => {
                let port = port.checked_add(PEER_PORT_OFFSET).ok_or_else(|| {
                    format!(
                        "{client:?}: its port + {PEER_PORT_OFFSET} is out of range; add =host:port"
                    )
                })?;
                format!("{host}:{port}")
            }
        };
        for address in [client, &raft] {
            let (host, _) = split_address(address).ok_or_else(|| complaint(address))?;
            if let Some(fault) = host_fault(host) {
                return Err(format!("{address}: {fault}"));
            }
        }
        let client = client.to_owned();
        Ok(Self { client, raft })
    }

    /// The port of the peer address.
    pub fn raft_port(&self) -> u16 {
        split_address(&self.raft).map_or(0, |(_, port)| port)
    }

    /// Returns the hosts of both addresses.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &str> {
        let addresses = [&self.client, &self.raft].into_iter();
        addresses.filter_map(|address| Some(split_address(address)?.0))
    }

    /// True where peers reach it on this machine only.
    pub(super) fn is_loopback(&self) -> bool {
        let host = split_address(&self.raft).map_or("", |(host, _)| host);
        host.eq_ignore_ascii_case("localhost") || ip(&self.raft).is_some_and(|ip| ip.is_loopback())
    }

    /// Returns true if dialling its peer address reaches the dialer's own machine.
    pub(super) fn is_local(&self) -> bool {
        self.is_loopback() || ip(&self.raft).is_some_and(|ip| ip.is_unspecified())
    }

    /// Returns the first of its addresses whose host is 0.0.0.0 or `[::]`.
    pub(super) fn unspecified(&self) -> Option<&String> {
        let mut addresses = [&self.client, &self.raft].into_iter();
        addresses.find(|address| ip(address).is_some_and(|ip| ip.is_unspecified()))
    }
}

/// Reads the list. An error says what is allowed.
pub fn parse_peers(list: &str) -> Result<Vec<PeerAddress>, String> {
    let mut peers = Vec::new();
    let mut seen = BTreeSet::new();
    for entry in value::list(list) {
        let peer = PeerAddress::parse(entry)?;
        for address in [&peer.client, &peer.raft] {
            if !seen.insert(address.to_ascii_lowercase()) {
                return Err(format!("{address} is listed twice"));
            }
        }
        peers.push(peer);
    }
    // On a single machine such an address works, and only gets a warning.
    if let Some(address) = peers.iter().find_map(PeerAddress::unspecified)
        && !peers.iter().all(PeerAddress::is_local)
    {
        return Err(format!("{address} {UNSPECIFIED}"));
    }
    Ok(peers)
}

/// Checks the length of the list. A node that never bootstraps only uses it to find its cluster,
/// which has an even number of members while it grows or a host is replaced.
pub fn check_peer_count(count: usize, may_bootstrap: bool) -> Result<(), String> {
    match count {
        1 | 3 | 5 | 7 => Ok(()),
        2 | 4 | 6 | 8 if !may_bootstrap => Ok(()),
        _ if may_bootstrap => Err(format!("it must have 1, 3, 5 or 7 entries, not {count}")),
        _ => Err(format!("it must have 1 to 8 entries, not {count}")),
    }
}

/// Says why `host` is neither a name nor the IP address of one machine.
fn host_fault(host: &str) -> Option<&'static str> {
    if let Some(inside) = host.strip_prefix('[') {
        let address = inside.split(['%', ']']).next().unwrap_or_default();
        let is_valid = address.parse::<Ipv6Addr>().is_ok();
        return (!is_valid).then_some("only an IPv6 address may be in brackets");
    }
    // The resolver would read 10.0.1 as 10.0.0.1, and 010 as 8.
    if host.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return match host.parse::<Ipv4Addr>() {
            Ok(ip) if ip.is_multicast() || ip.is_broadcast() => {
                Some("it is a multicast or broadcast address")
            }
            Ok(_) => None,
            Err(_) => Some("an IPv4 address has four numbers from 0 to 255, without leading zeros"),
        };
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let is_name = host.chars().all(is_plain) && !host.starts_with('.') && !host.contains("..");
    (!is_name).then_some("a host name has only letters, digits, '-' and '_' between its dots")
}

/// Returns the host of `host:port` if it is an IP address.
fn ip(address: &str) -> Option<IpAddr> {
    let (host, _) = split_address(address)?;
    host.trim_matches(['[', ']']).parse().ok()
}

/// `host:port` in two; IPv6 hosts stand in brackets.
fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let plain = !host.is_empty()
        && host.len() <= HOST_BYTES_MAX
        && host
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b',' && byte != b'=')
        && (bracketed || !host.contains(':'));
    let port = port.parse::<u16>().ok().filter(|&port| port != 0)?;
    plain.then_some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_get_their_default_raft_port_and_keep_their_spelling() {
        let peers = parse_peers("a.example:5225, b:5226=10.0.0.2:7000,[::1]:5227").expect("valid");
        let raft: Vec<_> = peers.iter().map(|peer| peer.raft.as_str()).collect();
        assert_eq!(raft, ["a.example:6225", "10.0.0.2:7000", "[::1]:6227"]);
        assert_eq!(peers[1].client, "b:5226");
        assert_eq!(peers[1].raft_port(), 7000);
    }

    #[test]
    fn only_a_node_that_never_bootstraps_takes_an_even_list() {
        let valid = |may_bootstrap| {
            Vec::from_iter((0..12).filter(|&count| check_peer_count(count, may_bootstrap).is_ok()))
        };
        assert_eq!(valid(true), [1, 3, 5, 7]);
        assert_eq!(valid(false), [1, 2, 3, 4, 5, 6, 7, 8]);
    }

    #[test]
    fn bad_peer_lists_say_what_is_wrong() {
        let complaint = |list: &str| parse_peers(list).expect_err("it must be refused");
        assert_eq!(complaint("a:1,b:1,a:1"), "a:1 is listed twice");
        assert_eq!(complaint("a:1,b:1,c:1=a:1001"), "a:1001 is listed twice");
        assert_eq!(complaint("a:1,b,c:1"), "\"b\" is not host:port");
        assert_eq!(complaint("a:0"), "\"a:0\" is not host:port");
        assert_eq!(
            complaint("a:65000"),
            "\"a:65000\": its port + 1000 is out of range; add =host:port"
        );
        for (address, fault) in [
            ("0.0.0.0:1", "wildcard address"),
            ("[::]:1", "wildcard address"),
            ("10.0.0.300:1", "four numbers"),
            ("10.0.1:1", "four numbers"),
            ("10.0.0.010:1", "four numbers"),
            ("224.0.0.1:1", "multicast or broadcast"),
            ("[10.0.0.1]:1", "IPv6"),
            ("${HOST}:1", "host name"),
            ("a..example:1", "host name"),
        ] {
            let line = complaint(&format!("a:1,b:1,{address}"));
            assert!(line.starts_with(address) && line.contains(fault), "{line}");
        }
    }
}
