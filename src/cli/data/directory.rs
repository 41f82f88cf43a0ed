//! `ticketing data`: shows what a stopped node has stored, and lifts the verdicts that keep it from
//! starting.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use super::facts;
use super::node_settings::default_data_dir;
use super::stopped_node::StoppedNode;
use crate::cli::change::ConfirmArgs;
use crate::cli::environment::path_parser;
use crate::cli::error::{CliError, end_report};
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The subcommands of `data`.
#[derive(Subcommand, Debug)]
pub enum DataCommand {
    /// Verify a data directory, and show its newest entry and token, the tail of its log included
    Inspect(InspectArgs),
    /// Allow a node to restart after it was stopped as an old copy or as diverged
    LiftVerdict(LiftVerdictArgs),
}

#[derive(Args, Debug)]
struct DirArgs {
    /// The data directory; by default DATA_DIR, or that of the systemd unit
    #[arg(value_parser = path_parser())]
    dir: Option<PathBuf>,
}

impl DirArgs {
    fn path(&self) -> Result<PathBuf, CliError> {
        self.dir.clone().map_or_else(default_data_dir, Ok)
    }
}

/// The arguments of `data inspect`.
#[derive(Args, Debug)]
pub struct InspectArgs {
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The arguments of `data lift-verdict`.
#[derive(Args, Debug)]
pub struct LiftVerdictArgs {
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// Runs one subcommand.
pub fn run(command: &DataCommand) -> Result<(), CliError> {
    match command {
        DataCommand::Inspect(args) => {
            end_report(block_on(inspect(&args.dir.path()?, args.format.is_json())))
        }
        DataCommand::LiftVerdict(args) => block_on(lift_verdict(args)),
    }
}

async fn open(dir: &Path) -> Result<StoppedNode, CliError> {
    let missing = || CliError::failure(format!("{} is not a data directory", dir.display()));
    StoppedNode::find(dir).await?.ok_or_else(missing)
}

async fn lift_verdict(args: &LiftVerdictArgs) -> Result<(), CliError> {
    let dir = args.dir.path()?;
    let (node, dir) = (open(&dir).await?, dir.display());
    if node.verdicts.is_empty() {
        let plan = format!("{dir} has no verdict");
        match args.format.is_json() {
            true => say!("{:#}", json!({"plan": plan, "done": false, "result": null})),
            false => say!("{plan}"),
        }
        return Ok(());
    }
    let mut plan = format!(
        "The node of {dir} may start again. If a majority of the others is ready, replace the \
         node instead: that has no risk.\nRisks:"
    );
    for verdict in &node.verdicts {
        plan += &format!("\n- {}", verdict.risk());
    }
    let lift = async {
        for verdict in &node.verdicts {
            let lifted = verdict.lift(&node.storage);
            lifted.map_err(CliError::failure)?;
        }
        Ok("the verdict is lifted: start the node".to_owned())
    };
    args.confirm.carry_out(args.format.get(), &plan, lift).await
}

async fn inspect(dir: &Path, json: bool) -> Result<(), CliError> {
    let StoppedNode {
        storage,
        state,
        verdicts,
    } = open(dir).await?;
    let verdicts: Vec<&str> = verdicts.iter().map(|verdict| verdict.name()).collect();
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
        ("verdicts", verdicts.into()),
    ];
    facts::print(&found, json);
    Ok(())
}
