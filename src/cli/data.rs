//! `ticketing data inspect`: what a stopped node knows.

use std::path::{Path, PathBuf};

use clap::Subcommand;

use super::change::Failure;
use super::facts;
use super::run::block_on;
use super::stopped_node::StoppedNode;

/// The subcommands of `data`.
#[derive(Subcommand, Debug)]
pub enum DataCommand {
    /// Verify a data directory, and show its newest entry and token, the tail of its log included
    Inspect {
        /// The data directory
        dir: PathBuf,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

/// Inspects; returns the exit code.
pub fn run(command: &DataCommand) -> u8 {
    let DataCommand::Inspect { dir, json } = command;
    block_on(async {
        Ok(inspect(dir, *json)
            .await
            .unwrap_or_else(|failure| failure.report()))
    })
}

async fn inspect(dir: &Path, json: bool) -> Result<u8, Failure> {
    let Some(StoppedNode { storage, state }) = StoppedNode::find(dir).await? else {
        return Err(Failure::refused(format!(
            "{} is no data directory",
            dir.display()
        )));
    };
    let found = [
        ("node_id", format!("{:016x}", storage.node_id()).into()),
        (
            "cluster_id",
            storage.cluster_id().map(|id| format!("{id:032x}")).into(),
        ),
        ("format_version", storage.written_version().get().into()),
        ("voters", state.voters.into()),
        ("committed_index", state.committed.into()),
        ("committed_token", state.tokens_committed.into()),
        (
            "last_term",
            state.last.map(|id| id.committed_leader_id().term).into(),
        ),
        ("last_index", state.last.map(|id| id.index()).into()),
        ("last_token", state.table.tokens_granted().into()),
        ("locks_held", state.table.active_keys().into()),
    ];
    facts::print(&found, json);
    Ok(0)
}
