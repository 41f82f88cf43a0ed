//! Finds the admin endpoint of the node on this machine, or in this container, by its settings.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::cli::error::CliError;
use crate::config::{ADMIN_BIND, PORT, Setting, admin_address};

/// Returns the admin address of the server with these settings.
pub(super) fn own_address(
    variable: &dyn Fn(&Setting) -> Option<String>,
) -> Result<SocketAddr, CliError> {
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
    match bound {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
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
