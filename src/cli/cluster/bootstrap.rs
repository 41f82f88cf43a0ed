//! `ticketing bootstrap`: forms a new cluster from empty nodes.
//!
//! Each request permits one attempt, and this command repeats it while members are missing. So no
//! permission stays behind when the command fails or is interrupted.
//!
//! Handles: *a second cluster beside one that serves.* A node knows only its own `CLUSTER_PEERS`,
//! which may be out of date. So no request is sent until every listed node has reported that it has
//! no cluster. With a `bootstrap_marker`, none is sent at all.
//!
//! Without addresses it asks the node beside it, with that node's admin token. In a container both
//! are in the environment, and on a machine they are in the systemd unit.

use std::time::{Duration, Instant};

use clap::Args;
use hyper::StatusCode;
use raft::node::Topic;
use serde_json::json;
use ticketing_server::admin::NodeStatus;
use ticketing_server::input::duration::{self, counter};

use super::bootstrap_marker::Marker;
use super::own_node;
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat, decode};
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;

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

const WHEN_TO_RETRY: &str = "If this is the first start, run this command again when all nodes \
    are up. If the cluster has run before, do not: start its nodes with their data, or restore a \
    backup";

const WITHOUT_LEADER: &str = "No new cluster was formed. Start the other nodes with their data. If \
    that is lost, see `ticketing recover`. Empty a data directory only if it is left from a trial";

/// The status of each listed node.
struct Survey {
    nodes: Vec<NodeStatus>,
    /// A sentence for each node that has not responded.
    errors: Vec<String>,
}

/// The result of one round.
enum Progress {
    /// The nodes have formed a cluster.
    Formed,
    /// A cluster exists, and has a leader.
    Exists,
    /// A later round may succeed. Has the obstacle, and the advice if it lasts.
    Blocked(String, &'static str),
}

/// Forms the cluster unless one exists, and waits for its leader.
pub fn run(args: &BootstrapArgs) -> Result<(), CliError> {
    let client = match args.admin.has_default_addresses() {
        true => own_node::client(&args.admin)?,
        false => args.admin.client()?,
    };
    let marker = Marker::of_unit();
    let deadline = Instant::now() + Duration::from_secs(args.wait);
    block_on(async {
        let mut reported = None;
        let (is_new, result) = loop {
            match round(&client, marker.as_ref()).await? {
                Progress::Formed => break (true, await_leader(&client).await?),
                Progress::Exists => {
                    let line = "the cluster exists already: nothing was changed";
                    break (false, line.to_owned());
                }
                Progress::Blocked(why, advice) if Instant::now() >= deadline => {
                    return Err(CliError::unavailable(format!("{why}. {advice}")));
                }
                Progress::Blocked(why, _) => {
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

/// Looks for a cluster, and requests a new one if nothing speaks against that.
async fn round(client: &AdminClient, marker: Option<&Marker>) -> Result<Progress, CliError> {
    let survey = Survey::take(client).await?;
    let marker = marker.filter(|it| survey.nodes.iter().any(|node| node.address == it.node));
    let member = survey.nodes.iter().find(|node| node.cluster_id.is_some());
    let progress = if survey.leader().is_some() {
        for NodeStatus { address, .. } in survey.awaiting_bootstrap() {
            complain!(
                "warning: {address} is empty, and has not found the cluster: list all voters in \
                 its CLUSTER_PEERS"
            );
        }
        Progress::Exists
    } else if let Some(NodeStatus { address, .. }) = member {
        let why = format!("{address} has the data of a cluster, which has no leader");
        Progress::Blocked(why, WITHOUT_LEADER)
    } else if !survey.errors.is_empty() {
        Progress::Blocked(survey.errors.join("; "), WHEN_TO_RETRY)
    } else if let Some(marker) = marker.filter(|marker| marker.exists()) {
        if survey.awaiting_bootstrap().next().is_some() {
            return Err(marker.refusal());
        }
        survey.without_leader()
    } else {
        request(client, &survey).await?
    };
    if let (Some(marker), Progress::Formed | Progress::Exists) = (marker, &progress) {
        marker.leave();
    }
    Ok(progress)
}

impl Survey {
    /// Fails if a node refuses the token, which no retry would change.
    async fn take(client: &AdminClient) -> Result<Self, CliError> {
        let (mut nodes, mut errors) = (Vec::new(), Vec::new());
        for admin in client.addresses() {
            match client.fetch(admin, "/v1/status").await {
                Ok(answer) if answer.status.is_client_error() => return Err(answer.error(admin)),
                answer => match answer.and_then(decode) {
                    Ok(node) => nodes.push(node),
                    Err(error) => errors.push(format!("{admin}: {error}")),
                },
            }
        }
        Ok(Self { nodes, errors })
    }

    /// Not `ready`, which a quarantine delays.
    fn leader(&self) -> Option<&String> {
        self.nodes.iter().find_map(|node| node.leader.as_ref())
    }

    fn awaiting_bootstrap(&self) -> impl Iterator<Item = &NodeStatus> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.notices.contains_key(Topic::Bootstrap.name()))
    }

    /// Explains why empty nodes know no leader. After a few seconds they name the peer at fault.
    fn without_leader(&self) -> Progress {
        let mut nodes = self.nodes.iter();
        let notice = nodes.find_map(|node| node.notices.get(Topic::Peers.name()));
        let why = notice.map_or("the cluster has no leader yet", String::as_str);
        Progress::Blocked(why.to_owned(), WITHOUT_LEADER)
    }
}

/// Asks the nodes in turn, until one is the initiator or knows of a cluster.
async fn request(client: &AdminClient, survey: &Survey) -> Result<Progress, CliError> {
    let mut misdirected = None;
    for admin in client.addresses() {
        let answer = match client.change(admin, "/v1/bootstrap").await {
            Ok(answer) => answer,
            Err(error) => return Ok(Progress::Blocked(error.to_string(), WHEN_TO_RETRY)),
        };
        match answer.status {
            StatusCode::CREATED => return Ok(Progress::Formed),
            // A peer has a cluster's data. A later survey shows whether that has a leader.
            StatusCode::OK => return Ok(survey.without_leader()),
            StatusCode::MISDIRECTED_REQUEST => misdirected = Some(answer.error(admin)),
            _ if answer.will_pass => return Ok(Progress::Blocked(answer.line(), WHEN_TO_RETRY)),
            _ => return Err(answer.error(admin)),
        }
    }
    Err(misdirected.expect("a client has at least one address"))
}

/// Waits until a node knows a leader, and returns a sentence that names it.
async fn await_leader(client: &AdminClient) -> Result<String, CliError> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(leader) = Survey::take(client).await?.leader() {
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
