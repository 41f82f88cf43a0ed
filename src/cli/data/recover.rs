//! `ticketing recover`: a new cluster from one survivor, or from a token alone.

use clap::Args;

use super::new_cluster::NewClusterArgs;
use super::stopped_node::StoppedNode;
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;

/// The arguments of `recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    #[command(flatten)]
    new: NewClusterArgs,
}

/// Recovers.
pub fn run(args: &RecoverArgs) -> Result<(), CliError> {
    block_on(recover(&args.new))
}

async fn recover(new: &NewClusterArgs) -> Result<(), CliError> {
    let settings = new.settings()?;
    let node = StoppedNode::find(&settings.data_dir).await?;
    // A node that never had an entry knows nothing about the tokens.
    let survivor = node.as_ref().filter(|node| node.state.last.is_some());
    let table = survivor.map(|node| (node.state.table.clone(), node.state.format_version));
    new.begin(&settings, node, table).await
}
