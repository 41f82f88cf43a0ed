//! `ticketing bootstrap`: has empty nodes form a new cluster.
//!
//! Each request permits one attempt, and this command repeats it while members are missing. So no
//! permission stays behind when the command fails or is interrupted.
//!
//! Without addresses it asks the node beside it, with that node's admin token. In a container both
//! are in the environment, and on a machine they are in the systemd unit.

use std::time::{Duration, Instant};

use clap::Args;
use hyper::StatusCode;
use serde_json::json;

use super::own_node::own_address;
use crate::admin::NodeStatus;
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::admin_tls::HTTP;
use crate::cli::environment::{protect_secrets, secret};
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;
use crate::cli::unit::Unit;
use crate::config::{
    ADMIN_BIND, ADMIN_TOKEN, ADMIN_TOKEN_FILE, CLUSTER_PEERS, PORT, Secret, Setting,
    from_environment,
};
use crate::input::duration::{self, counter};
use crate::input::text;

/// The pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time between two polls for the first leader.
const LEADER_POLL_PAUSE: Duration = Duration::from_millis(100);

/// How long the first election may take. It usually takes milliseconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

const ADMIN_HELP: &str = "The nodes' admin addresses [env TICKETING_ADMIN_ADDRS, default: the node \
    on this machine, with its own admin token]";

/// The arguments of `bootstrap`.
#[derive(Args, Debug)]
#[command(mut_arg("admin", |admin| admin.help(ADMIN_HELP)))]
pub struct BootstrapArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// How long to wait for nodes that are still starting
    #[arg(long, value_name = "DURATION", default_value = "1m",
          value_parser = counter(duration::Unit::Seconds, 0..=3600))]
    wait: u64,
}

/// The result of asking every listed node once.
enum Progress {
    /// The node with this admin address has formed the cluster.
    Formed(String),
    /// A cluster exists, with the node's sentence about that.
    Exists(String),
    /// A later request may succeed.
    Blocked(String),
}

/// Forms the cluster and waits for its leader, unless a cluster exists.
pub fn run(args: &BootstrapArgs) -> Result<(), CliError> {
    let client = match args.admin.has_default_addresses() {
        true => client_of_own_node(&args.admin)?,
        false => args.admin.client()?,
    };
    let deadline = Instant::now() + Duration::from_secs(args.wait);
    block_on(async {
        let mut reported = None;
        let (is_new, result) = loop {
            match request(&client).await? {
                Progress::Formed(admin) => break (true, await_leader(&client, &admin).await?),
                Progress::Exists(line) => break (false, line),
                Progress::Blocked(why) if Instant::now() >= deadline => {
                    return Err(CliError::unavailable(format!(
                        "{why}. Run this command again when all nodes are up"
                    )));
                }
                Progress::Blocked(why) => {
                    if reported.as_ref() != Some(&why) {
                        complain!("{why}. Retrying");
                    }
                    reported = Some(why);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        };
        match args.admin.output() {
            OutputFormat::Json => say!("{:#}", json!({"created": is_new, "result": result})),
            OutputFormat::Table => say!("{result}"),
        }
        Ok(())
    })
}

/// Asks the nodes in turn, until one is the initiator or knows of a cluster.
async fn request(client: &AdminClient) -> Result<Progress, CliError> {
    let (mut errors, mut misdirected) = (Vec::new(), None);
    for admin in client.addresses() {
        let answer = match client.change(admin, "/v1/bootstrap").await {
            Ok(answer) => answer,
            Err(error) => {
                errors.push(error.to_string());
                continue;
            }
        };
        match answer.status {
            StatusCode::CREATED => return Ok(Progress::Formed(admin.clone())),
            StatusCode::OK => return Ok(Progress::Exists(answer.line())),
            StatusCode::MISDIRECTED_REQUEST => misdirected = Some(answer.error(admin)),
            _ if answer.will_pass => return Ok(Progress::Blocked(answer.line())),
            _ => return Err(answer.error(admin)),
        }
    }
    match misdirected {
        // A node that has not responded may be the initiator.
        Some(error) if errors.is_empty() => Err(error),
        _ => Ok(Progress::Blocked(errors.join("; "))),
    }
}

/// Waits until the node at `admin` knows a leader, and returns a sentence that names it.
async fn await_leader(client: &AdminClient, admin: &str) -> Result<String, CliError> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    while Instant::now() < deadline {
        // Not `ready`, which a quarantine delays.
        if let Ok(NodeStatus {
            leader: Some(leader),
            ..
        }) = client.ask(admin, "/v1/status").await
        {
            return Ok(format!(
                "the nodes have formed a cluster, and {leader} leads"
            ));
        }
        tokio::time::sleep(LEADER_POLL_PAUSE).await;
    }
    Err(CliError::unavailable(
        "the nodes have formed a cluster, but it has no leader yet: `ticketing status` shows why",
    ))
}

/// Returns a client of the node whose settings are in the environment, or else in the unit.
fn client_of_own_node(args: &AdminArgs) -> Result<AdminClient, CliError> {
    protect_secrets();
    let is_given = [CLUSTER_PEERS, ADMIN_BIND, PORT].map(from_environment);
    let unit = match is_given.iter().any(Option::is_some) {
        true => None,
        false => Some(
            Unit::read()
                .and_then(|unit| unit.all_variables())
                .map_err(|why| {
                    CliError::usage(format!(
                        "run this as root on a node, or pass --admin and --admin-token-file (tried \
                 ticketing.service: {why})"
                    ))
                })?,
        ),
    };
    let setting = |setting: &Setting| {
        let value = match &unit {
            Some(variables) => variables.value(setting)?,
            None => from_environment(setting)?.1,
        };
        Some(text::clean(&value).to_owned())
    };
    let token = || match setting(ADMIN_TOKEN) {
        Some(token) => Ok(Some(Secret(token.into()))),
        None => {
            let file = setting(ADMIN_TOKEN_FILE).map(|path| (ADMIN_TOKEN_FILE.env, path.into()));
            secret(ADMIN_TOKEN.env, file)
        }
    };
    // The request stays on this machine.
    args.client_at(format!("{HTTP}{}", own_address(&setting)?), token)
}
