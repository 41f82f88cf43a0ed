//! `ticketing status`: the nodes of a cluster in one table.
//!
//! Each node is asked. Its role and its applied index come from itself, its lag and the time of its
//! last contact from the leader, which is asked through a follower if need be. Contradictions stand
//! below the table: two leaders, nodes of different clusters, equal indices with different states.

mod clocks;
mod inconsistencies;
mod level;
mod notices;
mod problems;
mod report;
mod silence;
#[cfg(test)]
mod tests;
mod verdict;

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use clap::Args;
use ratatui::termion::{clear, cursor};
use serde::Serialize;
use ticketing_server::admin::{LEADER_PREFIX, NodeStatus};
use ticketing_server::escape;

use super::own_node;
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::output::{has_colours, say_unescaped};
use crate::cli::runtime::block_on;
use clocks::ClockSkew;
use report::{NodeAnswer, clock_skew};

/// The time between two rounds of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a problem must last for `--check`. An election or a restart takes less.
const CHECK_PATIENCE: Duration = Duration::from_secs(3);

/// The time between two rounds of `--check`.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

const ADMIN_HELP: &str = "The nodes' admin addresses. Beyond loopback, a token needs TLS unless \
    they begin with http:// [env TICKETING_ADMIN_ADDRS, default: for root on a node, that node \
    with its own admin token, and else 127.0.0.1:7225,127.0.0.1:7226,127.0.0.1:7227]";

/// The arguments of `status`.
#[derive(Args, Debug)]
#[command(mut_arg("admin", |admin| admin.help(ADMIN_HELP)))]
pub struct StatusArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// Refresh every second until interrupted; with --json, print one line each time
    #[arg(long)]
    watch: bool,
    /// Only show what needs attention, such as a dead node, an expiring certificate or a failed
    /// reload. Exit with 1 if there is anything
    #[arg(long, conflicts_with = "watch")]
    check: bool,
}

/// The answer in JSON.
#[derive(Serialize)]
struct Nodes<'a> {
    nodes: &'a [NodeAnswer],
    clock_skew: Option<ClockSkew<'a>>,
}

/// Asks and shows. The exit code is 0 if the nodes are healthy by `verdict`; else 1.
pub fn run(args: &StatusArgs) -> Result<(), CliError> {
    let is_default = args.admin.has_default_addresses();
    let client = match is_default {
        true => own_node::client_or_default(&args.admin)?,
        false => args.admin.client()?,
    };
    block_on(async {
        if args.watch {
            return watch(&client, is_default, args.admin.output()).await;
        }
        if args.check {
            return check(&client, is_default, args.admin.output()).await;
        }
        let nodes = ask(&client, is_default).await;
        let all = match args.admin.output() {
            OutputFormat::Json if !is_default => nodes.clone(),
            _ => with_leader(&client, &nodes).await,
        };
        match args.admin.output() {
            OutputFormat::Json => print_json(&nodes, clock_skew(&all)),
            OutputFormat::Table => say_unescaped(&table(&all)),
        }
        if let Some(hint) = client.default_hint()
            && args.admin.output() == OutputFormat::Table
            && nodes.iter().all(|node| node.status.is_none())
        {
            return Err(CliError::failure(hint));
        }
        // A user who names no nodes means the whole cluster.
        if is_default && let Some(member) = verdict::missing_member(&all) {
            return Err(CliError::failure(format!(
                "no leader is known to be in contact with {member}"
            )));
        }
        exit_with(if verdict::are_healthy(&nodes) {
            0
        } else {
            EXIT_FAILURE
        })
    })
}

fn print_json(nodes: &[NodeAnswer], clock_skew: Option<ClockSkew<'_>>) {
    let text = serde_json::to_string_pretty(&Nodes { nodes, clock_skew });
    say!("{}", text.expect("plain data always encodes"));
}

/// Prints the problems, and fails if there are any. Otherwise it prints no text, so that cron
/// sends no mail.
async fn check(
    client: &AdminClient,
    is_default: bool,
    output: OutputFormat,
) -> Result<(), CliError> {
    let mut first_seen: Option<Instant> = None;
    let (nodes, all, mut found) = loop {
        let nodes = ask(client, is_default).await;
        let all = with_leader(client, &nodes).await;
        let found = problems::find(&all);
        // Counted from the end of the first round, so that a slow one is repeated too.
        let lasted = first_seen.get_or_insert_with(Instant::now).elapsed();
        if found.is_empty() || lasted >= CHECK_PATIENCE {
            break (nodes, all, found);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    };
    if nodes.iter().all(|node| node.status.is_none()) {
        found.extend(client.default_hint());
    }
    if output == OutputFormat::Json {
        print_json(&nodes, clock_skew(&all));
    }
    for line in found.iter().map(|line| escape::inline(line)) {
        match output {
            OutputFormat::Json => complain!("{line}"),
            OutputFormat::Table => say_unescaped(&line),
        }
    }
    exit_with(if found.is_empty() { 0 } else { EXIT_FAILURE })
}

async fn ask(client: &AdminClient, is_default: bool) -> Vec<NodeAnswer> {
    let sent = Instant::now();
    let answers = client.ask_all_timed::<NodeStatus>("/v1/status").await;
    let nodes = answers.into_iter().map(|(admin, answer, received)| {
        let (status, error) = match answer {
            Ok(status) => (Some(status), None),
            Err(error) => (None, Some(error)),
        };
        NodeAnswer {
            admin,
            status,
            error,
            during: sent..received,
        }
    });
    let mut nodes = nodes.collect();
    if is_default {
        verdict::drop_unused_defaults(&mut nodes);
    }
    nodes
}

/// Adds the leader's answer, through a follower, if the leader is not among `nodes`.
async fn with_leader(client: &AdminClient, nodes: &[NodeAnswer]) -> Vec<NodeAnswer> {
    let known = nodes
        .iter()
        .filter_map(|node| Some((node, node.status.as_ref()?)));
    let is_known = |address: &String| known.clone().any(|(_, known)| known.address == *address);
    let mut nodes = nodes.to_vec();
    let lacks_leader = |status: &NodeStatus| status.leader.as_ref().is_some_and(|l| !is_known(l));
    if let Some((follower, _)) = known.clone().find(|(_, status)| lacks_leader(status)) {
        let admin = format!("{}{LEADER_PREFIX}", follower.admin);
        let sent = Instant::now();
        // Without its answer the heading still names the leader.
        if let Ok(status) = client.ask::<NodeStatus>(&admin, "/v1/status").await {
            nodes.push(NodeAnswer {
                admin,
                status: Some(status),
                error: None,
                during: sent..Instant::now(),
            });
        }
    }
    nodes
}

/// Returns the text for people, escaped.
fn table(nodes: &[NodeAnswer]) -> String {
    let lines = report::lines(nodes)
        .into_iter()
        .map(|line| line.text(has_colours()));
    Vec::from_iter(lines).join("\n")
}

/// Asks and shows until a signal ends the process, or standard output has no reader.
async fn watch(
    client: &AdminClient,
    is_default: bool,
    output: OutputFormat,
) -> Result<(), CliError> {
    loop {
        let nodes = ask(client, is_default).await;
        let text = match output {
            OutputFormat::Json => {
                let (nodes, clock_skew) = (&nodes, clock_skew(&nodes));
                escape::lines(&serde_json::to_string(&Nodes { nodes, clock_skew })?)
            }
            OutputFormat::Table => {
                let table = table(&with_leader(client, &nodes).await);
                match io::stdout().is_terminal() {
                    true => format!("{}{}{table}", cursor::Goto(1, 1), clear::AfterCursor),
                    false => table + "\n",
                }
            }
        };
        match writeln!(io::stdout(), "{text}") {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => written?,
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}
