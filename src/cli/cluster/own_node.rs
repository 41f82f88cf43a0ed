//! Finds the admin endpoint of the node on this machine, or in this container, by its settings.
//!
//! In a container they are in the environment, and on a machine they are in the systemd unit.
//!
//! Handles: *a node on another admin address that is taken for dead.* A script would then restart
//! it without a check of the others. So `health` and `status` read the unit too. They also serve
//! `ticketing dev` and other users, so without a node in the unit they keep their defaults.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ticketing_server::config::{
    ADMIN_BIND, ADMIN_TLS, ADMIN_TOKEN, ADMIN_TOKEN_FILE, CLUSTER_PEERS, PORT, Secret, Setting,
    admin_address, from_environment,
};
use ticketing_server::input::{text, value};

use crate::cli::admin_client::{AdminArgs, AdminClient};
use crate::cli::admin_tls::HTTP;
use crate::cli::environment::{protect_secrets, secret};
use crate::cli::error::CliError;
use crate::cli::unit::{Unit, Variables};

/// The place of a node's settings.
enum Settings {
    Environment,
    Unit(Variables),
}

impl Settings {
    fn value(&self, setting: &Setting) -> Option<String> {
        let value = match self {
            Self::Environment => from_environment(setting)?.1,
            Self::Unit(variables) => variables.value(setting)?,
        };
        Some(text::clean(&value).to_owned())
    }

    fn address(&self) -> Result<SocketAddr, CliError> {
        own_address(&|setting| self.value(setting))
    }

    /// Returns a client of this node. It needs no TLS, because a request stays on this machine.
    fn client(
        &self,
        args: &AdminArgs,
        token: impl FnOnce() -> Result<Option<Secret>, CliError>,
    ) -> Result<AdminClient, CliError> {
        let address = self.address()?;
        let client = args.client_at(format!("{HTTP}{address}"), token)?;
        // With `ADMIN_TLS`, the node serves plain HTTP only to clients on loopback. A connection to
        // a private address of this machine would come from that address, unless we choose another.
        let tls = self.value(ADMIN_TLS).unwrap_or_default();
        Ok(match value::switch(&tls) {
            Ok(true) => client.connecting_from(loopback(address.ip())),
            _ => client,
        })
    }

    fn token(&self) -> Result<Option<Secret>, CliError> {
        if let Some(token) = self.value(ADMIN_TOKEN) {
            return Ok(Some(Secret(token.into())));
        }
        let path = self.value(ADMIN_TOKEN_FILE);
        let file = path.map(|path| (ADMIN_TOKEN_FILE.env, path.into()));
        secret(ADMIN_TOKEN.env, file)
    }
}

/// Returns a client of the node whose settings are in the environment, or else in the unit.
pub(super) fn client(args: &AdminArgs) -> Result<AdminClient, CliError> {
    protect_secrets();
    let settings = if is_in_environment() {
        Settings::Environment
    } else {
        let variables = Unit::read().and_then(|unit| unit.all_variables());
        Settings::Unit(variables.map_err(|why| {
            CliError::usage(format!(
                "run this as root on a node, or pass --admin and --admin-token-file (tried \
                 ticketing.service: {why})"
            ))
        })?)
    };
    settings.client(args, || settings.token())
}

/// Returns a client of the unit's node for root on a node, and else one of the default addresses.
pub(super) fn client_or_default(args: &AdminArgs) -> Result<AdminClient, CliError> {
    let Some((unit, settings)) = unit_of_node() else {
        return args.client();
    };
    // Reading on loopback needs no token, so a file that is missing must not prevent it.
    let token = || Settings::Unit(unit.all_variables().ok()?).token().ok()?;
    settings.client(args, || Ok(token()))
}

/// Returns the address that the environment gives, or for root on a node the unit, or the default.
pub(super) fn address_or_default() -> Result<SocketAddr, CliError> {
    if !is_in_environment()
        && let Some((_, settings)) = unit_of_node()
    {
        return settings.address();
    }
    Settings::Environment.address()
}

fn is_in_environment() -> bool {
    let values = [CLUSTER_PEERS, ADMIN_BIND, PORT].map(from_environment);
    values.iter().any(Option::is_some)
}

/// Returns the unit with the settings for its address, if root runs this and the unit is in use.
fn unit_of_node() -> Option<(Unit, Settings)> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let unit = Unit::read().ok().filter(Unit::is_in_use)?;
    // Its variables may include secrets.
    protect_secrets();
    let variables = unit.variables(&[ADMIN_BIND, PORT]).ok()?;
    Some((unit, Settings::Unit(variables)))
}

/// Returns the admin address of the server with these settings.
fn own_address(variable: &dyn Fn(&Setting) -> Option<String>) -> Result<SocketAddr, CliError> {
    if let Some(bind) = variable(ADMIN_BIND) {
        let address: SocketAddr = bind.parse().map_err(|_| {
            CliError::usage(format!(
                "ADMIN_BIND is {bind:?}: there is no admin endpoint; pass --admin HOST:PORT"
            ))
        })?;
        return Ok(SocketAddr::new(reachable(address.ip()), address.port()));
    }
    let text = variable(PORT).unwrap_or_else(|| PORT.default.to_owned());
    let port = text
        .parse()
        .map_err(|_| CliError::usage(format!("SERVER_PORT is {text:?}: it must be 1 to 65535")))?;
    match admin_address(port) {
        Some(address) => Ok(address),
        None => Err(CliError::usage(format!(
            "SERVER_PORT is {port}: the default admin port would be out of range; pass --admin \
             HOST:PORT"
        ))),
    }
}

/// Returns an address at which a server that listens on `bound` is reached from this machine.
fn reachable(bound: IpAddr) -> IpAddr {
    match bound.is_unspecified() {
        true => loopback(bound),
        false => bound,
    }
}

/// Returns the loopback address of the same IP version as `ip`.
fn loopback(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(settings: &[(&str, &str)]) -> Result<String, CliError> {
        own_address(&|setting| {
            let found = settings.iter().find(|(known, _)| *known == setting.env);
            found.map(|(_, value)| (*value).to_owned())
        })
        .map(|address| address.to_string())
    }

    #[test]
    fn it_finds_the_server_of_its_own_environment() {
        assert_eq!(own(&[]).as_deref(), Ok("127.0.0.1:7225"));
        assert_eq!(
            own(&[("SERVER_PORT", "6000")]).as_deref(),
            Ok("127.0.0.1:8000")
        );
        let bound = own(&[("ADMIN_BIND", "0.0.0.0:9000"), ("SERVER_PORT", "6000")]);
        assert_eq!(bound.as_deref(), Ok("127.0.0.1:9000"));
        assert_eq!(
            own(&[("ADMIN_BIND", "[::]:9000")]).as_deref(),
            Ok("[::1]:9000")
        );
        assert_eq!(
            own(&[("ADMIN_BIND", "10.1.2.3:9")]).as_deref(),
            Ok("10.1.2.3:9")
        );
    }

    #[test]
    fn without_an_endpoint_it_says_so() {
        let off = own(&[("ADMIN_BIND", "off")]).expect_err("nothing to ask");
        assert!(
            off.to_string().starts_with("ADMIN_BIND is \"off\""),
            "{off}"
        );
        assert!(own(&[("SERVER_PORT", "x")]).is_err());
        assert!(own(&[("SERVER_PORT", "64000")]).is_err());
    }
}
