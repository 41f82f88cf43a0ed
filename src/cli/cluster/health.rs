//! `ticketing health`: one node's health as an exit code, for probes that have no shell and no
//! curl.
//!
//! Without arguments it asks the server that runs with the same settings: it reads `ADMIN_BIND` and
//! `SERVER_PORT` from the environment like the server does. An address that means "all of this
//! machine" is asked on loopback.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::admin_client;
use crate::cli::admin_tls::AdminTls;
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;
use crate::config::{ADMIN_BIND, PORT, Setting, admin_address, from_environment};
use crate::input::duration::{Unit, counter};
use crate::input::text;

/// The arguments of `health`.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Check that the process responds, regardless of the cluster's state (/livez)
    #[arg(long, conflicts_with = "ready")]
    live: bool,
    /// Check that the node is ready to serve (/readyz); the default
    #[arg(long)]
    ready: bool,
    /// The node's admin address; by default derived from ADMIN_BIND and SERVER_PORT, as in the
    /// server
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Timeout after the DNS lookup: milliseconds, or a duration up to 60s
    #[arg(long, value_name = "MS", default_value_t = 2000,
          value_parser = counter(Unit::Milliseconds, 1..=60_000))]
    timeout_ms: u64,
    #[command(flatten)]
    format: FormatArgs,
}

/// Asks, prints the answer, and fails with exit code 1 unless the node is healthy.
pub fn run(args: &HealthArgs) -> Result<(), CliError> {
    let address = match &args.admin {
        Some(address) => address.clone(),
        None => {
            own_address(&|setting| Some(text::clean(&from_environment(setting)?.1).to_owned()))?
        }
    };
    let path = if args.live {
        "/livez"
    } else {
        "/readyz?verbose"
    };
    let timeout = Duration::from_millis(args.timeout_ms);
    let tls = AdminTls::new(std::slice::from_ref(&address), None)?;
    block_on(async {
        let answer = admin_client::get(&address, &tls, path, None, timeout).await;
        let answer = answer.map_err(|error| {
            CliError::failure(format!("the admin endpoint at {address}: {error}"))
        })?;
        let (is_healthy, detail) = (answer.status.is_success(), answer.text.trim_end());
        match args.format.is_json() {
            true => say!("{:#}", json!({"healthy": is_healthy, "detail": detail})),
            false => say!("{detail}"),
        }
        match is_healthy {
            true => Ok(()),
            false => Err(CliError::silent(EXIT_FAILURE)),
        }
    })
}

/// Returns the admin address of the server with these settings.
fn own_address(variable: &dyn Fn(&Setting) -> Option<String>) -> Result<String, CliError> {
    if let Some(bind) = variable(ADMIN_BIND) {
        let address: SocketAddr = bind.parse().map_err(|_| {
            CliError::usage(format!(
                "ADMIN_BIND is {bind:?}: there is no endpoint to probe; pass --admin HOST:PORT"
            ))
        })?;
        return Ok(SocketAddr::new(reachable(address.ip()), address.port()).to_string());
    }
    let text = variable(PORT).unwrap_or_else(|| PORT.default.to_owned());
    let port = text
        .parse()
        .map_err(|_| CliError::usage(format!("SERVER_PORT is {text:?}: it must be 1 to 65535")))?;
    match admin_address(port) {
        Some(address) => Ok(address.to_string()),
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
