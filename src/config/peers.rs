//! The list of a cluster's initial members: `host:port[=host:port],...`.

use std::collections::BTreeSet;
use std::net::IpAddr;

/// Distance from a node's client port to its peer port, where none is given.
pub const PEER_PORT_OFFSET: u16 = 1000;

/// Longest host name in an address, in bytes: with its port it must fit `M` and `L` frames.
const HOST_BYTES_MAX: usize = 185;

/// An initial member's two addresses, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// For clients, `host:port`: the text of `M` and `L` frames.
    pub client: String,
    /// For peers, `host:port`.
    pub raft: String,
}

impl PeerAddress {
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
        let Some((host, _)) = split_address(&self.raft) else {
            return false;
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

/// Reads the list. An error says what is allowed.
pub(super) fn parse_peers(list: &str) -> Result<Vec<PeerAddress>, String> {
    let mut peers = Vec::new();
    let mut seen = BTreeSet::new();
    for entry in list.split(',').map(str::trim) {
        let (client, raft) = match entry.split_once('=') {
            Some((client, raft)) => (client, Some(raft)),
            None => (entry, None),
        };
        let complaint = |part: &str| format!("{part:?} is not host:port");
        let (host, port) = split_address(client).ok_or_else(|| complaint(client))?;
        let raft = match raft {
            Some(raft) => {
                split_address(raft).ok_or_else(|| complaint(raft))?;
                raft.to_owned()
            }
            None => {
                let port = port.checked_add(PEER_PORT_OFFSET).ok_or_else(|| {
                    format!("{client:?}: its port + {PEER_PORT_OFFSET} is no port; add =host:port")
                })?;
                format!("{host}:{port}")
            }
        };
        for address in [client, raft.as_str()] {
            if !seen.insert(address.to_owned()) {
                return Err(format!("{address} stands in the list twice"));
            }
        }
        peers.push(PeerAddress {
            client: client.to_owned(),
            raft,
        });
    }
    if !matches!(peers.len(), 1 | 3 | 5 | 7) {
        return Err(format!(
            "it must have 1, 3, 5 or 7 entries, not {}",
            peers.len()
        ));
    }
    Ok(peers)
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
    fn bad_peer_lists_say_what_is_wrong() {
        let complaint = |list: &str| parse_peers(list).expect_err("it must be refused");
        assert_eq!(
            complaint("a:1,b:1"),
            "it must have 1, 3, 5 or 7 entries, not 2"
        );
        assert_eq!(complaint("a:1,b:1,a:1"), "a:1 stands in the list twice");
        assert_eq!(
            complaint("a:1,b:1,c:1=a:1001"),
            "a:1001 stands in the list twice"
        );
        assert_eq!(complaint("a:1,b,c:1"), "\"b\" is not host:port");
        assert_eq!(complaint("a:0"), "\"a:0\" is not host:port");
        assert_eq!(
            complaint("a:65000"),
            "\"a:65000\": its port + 1000 is no port; add =host:port"
        );
        assert_eq!(complaint(""), "\"\" is not host:port");
    }
}
