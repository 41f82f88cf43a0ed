//! `ticketing status`: the nodes of a cluster in one table.
//!
//! Each node is asked. Its role and its applied index come from itself, its lag and the time of its
//! last contact from the leader. Contradictions stand below the table: two leaders, nodes of
//! different clusters, equal indices with different states.

mod inconsistencies;
mod notices;
mod report;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;

use clap::Args;
use serde::Serialize;

use super::admin_client::{AdminArgs, OutputFormat};
use super::exit::EXIT_FAILURE;
use super::run::{block_on, or_usage, say_unescaped};
use crate::admin::NodeStatus;
use report::NodeAnswer;

/// The arguments of `status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    admin: AdminArgs,
}

/// The answer in JSON.
#[derive(Serialize)]
struct Nodes<'a> {
    nodes: &'a [NodeAnswer],
}

/// Asks and shows. The exit code is 0 if every node answered and is ready, else 1.
pub fn run(args: &StatusArgs) -> u8 {
    let client = match or_usage(args.admin.client()) {
        Ok(client) => client,
        Err(code) => return code,
    };
    block_on(async {
        let answers = client.ask_all::<NodeStatus>("/v1/status").await;
        let nodes = answers.into_iter().map(|(admin, answer)| {
            let (status, error) = match answer {
                Ok(status) => (Some(status), None),
                Err(error) => (None, Some(error)),
            };
            NodeAnswer {
                admin,
                status,
                error,
            }
        });
        let nodes: Vec<NodeAnswer> = nodes.collect();
        match args.admin.output() {
            OutputFormat::Json => {
                let text = serde_json::to_string_pretty(&Nodes { nodes: &nodes });
                say!("{}", text.expect("plain data always encodes"));
            }
            OutputFormat::Table => {
                let colours = std::io::stdout().is_terminal()
                    && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
                for line in report::lines(&nodes) {
                    say_unescaped(&line.text(colours));
                }
            }
        }
        let is_ready = |node: &NodeAnswer| node.status.as_ref().is_some_and(|s| s.ready);
        Ok(if nodes.iter().all(is_ready) {
            0
        } else {
            EXIT_FAILURE
        })
    })
}
