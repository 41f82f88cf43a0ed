//! `ticketing health`: one node's health as an exit code, for probes that have no shell and no
//! curl.
//!
//! Without arguments it asks the node beside it, which `own_node` finds.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use ticketing_server::input::duration::{Unit, counter};

use super::own_node;
use crate::cli::admin_client;
use crate::cli::admin_tls::{AdminTls, HTTP};
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The arguments of `health`.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Check that the process responds, regardless of the cluster's state (/livez)
    #[arg(long, conflicts_with = "ready")]
    live: bool,
    /// Check that the node is ready to serve (/readyz); the default
    #[arg(long)]
    ready: bool,
    /// The node's admin address; by default derived from ADMIN_BIND and SERVER_PORT in the
    /// environment, or for root on a node, in the systemd unit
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
        Some(address) => address.trim_start_matches(HTTP).to_owned(),
        None => own_node::address_or_default()?.to_string(),
    };
    let path = if args.live {
        "/livez"
    } else {
        "/readyz?verbose"
    };
    let timeout = Duration::from_millis(args.timeout_ms);
    let tls = AdminTls::new(std::slice::from_ref(&address), None)?;
    block_on(async {
        let answer = admin_client::get(&address, None, &tls, path, None, timeout).await;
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
