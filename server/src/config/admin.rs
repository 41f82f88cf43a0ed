//! The settings of the admin endpoint.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use support::reloadable::Reloadable;
use support::secret::Secret;

use super::peers::{PeerAddress, parse_peers};
use super::reader::{ConfigError, Reader, SECRET_BYTES_MIN, shortest};
use super::settings::{
    ADMIN_BIND, ADMIN_HOSTS, ADMIN_TLS, ADMIN_TOKEN, ADMIN_TOKEN_FILE, CLUSTER_PEERS, PORT,
    TLS_CERT,
};
use crate::input::value;

/// Distance from a node's client port to the port of its admin endpoint, where none is given.
pub const ADMIN_PORT_OFFSET: u16 = 2000;

/// The value that turns the endpoint off.
const OFF: &str = "off";

/// The configuration of the admin endpoint.
#[derive(Clone, Debug)]
pub struct Admin {
    /// The address that it listens on.
    pub address: SocketAddr,
    /// The bearer tokens that are valid; without one nothing can be changed, and beyond loopback
    /// little be seen.
    pub tokens: Reloadable<Vec<Secret>>,
    /// The host names that it answers to, besides `localhost`.
    pub hosts: Vec<String>,
    /// True if it serves HTTPS, with the certificate for clients.
    pub tls: bool,
}

/// Returns the default admin address beside this client port; `None` when its port would be none.
pub fn admin_address(client_port: u16) -> Option<SocketAddr> {
    let port = client_port.checked_add(ADMIN_PORT_OFFSET)?;
    Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
}

/// Reads them; `None` when the endpoint is off.
pub(super) fn admin(reader: &Reader<'_>, client_port: u16) -> Result<Option<Admin>, ConfigError> {
    let address = match reader.given(ADMIN_BIND).as_deref() {
        Some(text) if text.eq_ignore_ascii_case(OFF) => return Ok(None),
        Some(text) => text
            .parse::<SocketAddr>()
            .ok()
            .filter(|address| address.port() != 0)
            .ok_or_else(|| {
                let allowed = "it must be IP:PORT such as 127.0.0.1:7225 or [::]:7225, or off";
                reader.refuse(ADMIN_BIND, allowed)
            })?,
        None => admin_address(client_port).ok_or_else(|| {
            let allowed = format_args!(
                "its port + {ADMIN_PORT_OFFSET}, for the admin endpoint, is out of range: set \
                 --admin-bind"
            );
            reader.refuse(PORT, allowed)
        })?,
    };
    let tls = reader.switch(ADMIN_TLS)?;
    if tls && reader.given(TLS_CERT).is_none() {
        return Err(reader.refuse(ADMIN_TLS, "it needs --tls-cert and --tls-key"));
    }
    Ok(Some(Admin {
        address,
        tls,
        tokens: reader.reloadable(&[ADMIN_TOKEN_FILE], move |reader| tokens(reader, address))?,
        hosts: hosts(reader)?,
    }))
}

pub(super) fn hosts(reader: &Reader<'_>) -> Result<Vec<String>, ConfigError> {
    let list = reader.text(ADMIN_HOSTS);
    let given: Vec<&str> = value::list(&list).collect();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if !given.iter().all(|name| name.chars().all(is_plain)) {
        let allowed = "it must be host names without ports, such as lock1,lock1.example.net";
        return Err(reader.refuse(ADMIN_HOSTS, allowed));
    }
    // A single server has no peers.
    let peers = parse_peers(&reader.text(CLUSTER_PEERS)).unwrap_or_default();
    let of_peers = peers.iter().flat_map(PeerAddress::hosts);
    Ok(given
        .into_iter()
        .chain(of_peers)
        .map(str::to_owned)
        .collect())
}

/// Names the setting if it lets others in from beyond loopback.
pub(super) fn exposure(address: SocketAddr) -> Option<String> {
    (!address.ip().is_loopback()).then(|| format!("--admin-bind {address}"))
}

fn tokens(reader: &Reader<'_>, address: SocketAddr) -> Result<Vec<Secret>, ConfigError> {
    let exposure = exposure(address);
    let (setting, mut tokens) =
        reader.secrets(ADMIN_TOKEN, ADMIN_TOKEN_FILE, exposure.as_deref())?;
    tokens.retain(|token| !token.0.is_empty());
    if !address.ip().is_loopback() && !tokens.is_empty() && shortest(&tokens) < SECRET_BYTES_MIN {
        let allowed = format_args!(
            "--admin-bind {address} is beyond loopback, so the token needs at least \
             {SECRET_BYTES_MIN} bytes"
        );
        return Err(reader.refuse(setting, allowed));
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{refused, resolve};
    use super::*;

    #[test]
    fn by_default_it_is_on_loopback_beside_the_client_port() {
        let admin = resolve(&[("port", "6000")])
            .expect("valid")
            .admin
            .expect("on");
        assert_eq!(admin.address.to_string(), "127.0.0.1:8000");
        assert_eq!(*admin.tokens.get(), []);
        let off = resolve(&[("ADMIN_BIND", "off")]).expect("valid");
        assert!(off.admin.is_none());
    }

    #[test]
    fn a_port_without_a_neighbour_needs_an_address_or_off() {
        refused(
            &[("port", "64000")],
            "--port is \"64000\": its port + 2000, for the admin endpoint, is out of range: set \
             --admin-bind",
        );
        for bind in ["off", "127.0.0.1:1"] {
            assert!(resolve(&[("port", "64000"), ("admin-bind", bind)]).is_ok());
        }
    }

    #[test]
    fn a_bad_address_and_a_short_token_beyond_loopback_are_refused() {
        for bad in ["localhost:1", "7225", "127.0.0.1:0", "on"] {
            let line = format!(
                "--admin-bind is {bad:?}: it must be IP:PORT such as 127.0.0.1:7225 or [::]:7225, \
                 or off"
            );
            refused(&[("admin-bind", bad)], &line);
        }
        refused(
            &[("admin-bind", "0.0.0.0:7225"), ("ADMIN_TOKEN", "short")],
            "ADMIN_TOKEN (value hidden): --admin-bind 0.0.0.0:7225 is beyond loopback, so the \
             token needs at least 16 bytes",
        );
        assert!(resolve(&[("admin-bind", "127.0.0.1:7225"), ("ADMIN_TOKEN", "short")]).is_ok());
        assert!(resolve(&[("admin-bind", "[::]:7225")]).is_ok());
    }

    #[test]
    fn https_needs_a_certificate() {
        let line = "ADMIN_TLS is \"true\": it needs --tls-cert and --tls-key";
        refused(&[("ADMIN_TLS", "true")], line);
    }

    #[test]
    fn tokens_may_stand_in_a_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        support::secret::write(&path, "the new one\nthe old one\n").expect("written");
        let file = path.to_str().expect("UTF-8");
        let admin = resolve(&[("admin-token-file", file)]).expect("valid").admin;
        let expected = ["the new one", "the old one"].map(|token| Secret(token.into()));
        assert_eq!(*admin.expect("on").tokens.get(), expected);
        refused(
            &[("admin-token", "x"), ("ADMIN_TOKEN_FILE", file)],
            &format!(
                "ADMIN_TOKEN_FILE is {file:?}: --admin-token is also set: set only one of them"
            ),
        );
    }
}
