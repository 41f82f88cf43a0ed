//! `ticketing leader transfer`: transfers leadership to another node, for example before
//! maintenance.

use clap::{Args, Subcommand};
use ticketing_server::admin::{Mode, Transferred};

use crate::cli::admin_client::{AdminArgs, AdminClient};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::change::ConfirmArgs;
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;

/// The subcommands of `leader`.
#[derive(Subcommand, Debug)]
pub enum LeaderCommand {
    /// Transfer leadership to another node. Clients follow, and no lock is lost
    Transfer(TransferArgs),
}

/// The arguments of `leader transfer`.
#[derive(Args, Debug)]
pub struct TransferArgs {
    #[command(flatten)]
    admin: AdminArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Client address or id of the new leader [default: the most up-to-date voter]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
}

/// Transfers the lead.
pub fn run(command: &LeaderCommand) -> Result<(), CliError> {
    let LeaderCommand::Transfer(args) = command;
    block_on(transfer(&args.admin.client()?, args))
}

async fn transfer(client: &AdminClient, args: &TransferArgs) -> Result<(), CliError> {
    let leader = AnsweringNodes::leader(client).await?;
    if leader.status.mode == Mode::Single {
        return Err(CliError::failure("there is no leader in single mode"));
    }
    let members = leader.status.members.as_deref().unwrap_or_default();
    let (query, successor) = match &args.to {
        None => (String::new(), "the most up-to-date voter"),
        Some(node) => {
            let member = members
                .iter()
                .find(|member| member.address == *node || member.node_id == *node);
            let member = member.ok_or_else(|| {
                CliError::failure(format!(
                    "{node} is not a member; `ticketing members` lists them"
                ))
            })?;
            (format!("?to={}", member.node_id), member.address.as_str())
        }
    };
    let plan = format!(
        "{} transfers leadership to {successor}",
        leader.status.address
    );
    let path = format!("/v1/leader/transfer{query}");
    let change = async {
        let answer = client.change(&leader.admin, &path).await?;
        let answer = answer.success(&leader.admin)?;
        let transferred: Transferred = serde_json::from_str(&answer.text)
            .map_err(|error| CliError::failure(format!("{}: {error}", leader.admin)))?;
        // If the successor restarts or stalls during the transfer, another voter wins the election.
        if args.to.is_some() && transferred.leader != successor {
            return Err(CliError::failure(format!(
                "{successor} did not take over leadership: {} leads instead",
                transferred.leader
            )));
        }
        Ok(format!("{} leads", transferred.leader))
    };
    args.confirm
        .carry_out(args.admin.output(), &plan, change)
        .await
}
