//! `ticketing recover`: a new cluster from one survivor, or from a token alone.

use clap::Args;

use super::change::Failure;
use super::new_cluster::NewClusterArgs;
use super::run::block_on;
use super::stopped_node::StoppedNode;

/// The arguments of `recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    #[command(flatten)]
    new: NewClusterArgs,
}

/// Recovers; returns the exit code.
pub fn run(args: &RecoverArgs) -> u8 {
    block_on(async {
        Ok(recover(&args.new)
            .await
            .unwrap_or_else(|failure| failure.report()))
    })
}

async fn recover(new: &NewClusterArgs) -> Result<u8, Failure> {
    let cluster = new.cluster()?;
    let node = StoppedNode::find(&cluster.data_dir).await?;
    // A node that never had an entry knows nothing about the tokens.
    let survivor = node.as_ref().filter(|node| node.state.last.is_some());
    let table = survivor.map(|node| (node.state.table.clone(), node.state.format_version));
    new.begin(&cluster, node, table).await
}
