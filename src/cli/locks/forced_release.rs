//! `ticketing release --force`: frees a lock whose holder is gone, before its lease has expired.
//!
//! The token that was shown is the one that is released. If the lock has another holder by then,
//! nothing happens. The server logs who asked for it, when, and why.
//!
//! Of a key with several holders, the operator names one token or passes `--all`. Neither is the
//! default: ending the oldest grant would not free the key, and ending all would hit live holders.

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::inspect::{HeldKey, find, holders};
use super::list::list;
use crate::cli::admin_client::{AdminArgs, AdminClient};
use crate::cli::answering_nodes::{AnsweringNode, AnsweringNodes};
use crate::cli::change::ConfirmArgs;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_AUTH, EXIT_NOT_CURRENT};
use crate::cli::runtime::block_on;
use crate::cli::text_table::grouped;

/// The arguments of a forced release.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "With --force")]
pub(super) struct ForcedReleaseArgs {
    /// Release a dead holder's lock without its token, through the leader's admin endpoint. This
    /// does not stop a holder that is still running
    #[arg(long, requires = "reason")]
    force: bool,
    /// Release every holder of a shared key. To release one of them, give its TOKEN
    #[arg(long, requires = "force", conflicts_with = "token")]
    all: bool,
    /// Reason to record in the server's log
    #[arg(long, value_name = "TEXT", requires = "force")]
    reason: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Releases `key` without its holder, or only its grant `token`.
pub(super) fn run(args: &ForcedReleaseArgs, key: &str, token: Option<u64>) -> Result<(), CliError> {
    block_on(release(&args.admin.client()?, args, key, token))
}

impl ForcedReleaseArgs {
    pub(super) fn is_forced(&self) -> bool {
        self.force
    }

    /// Returns the tokens to release, and the words for them in the plan.
    fn choose(
        &self,
        held: &HeldKey,
        key: &str,
        token: Option<u64>,
    ) -> Result<(Vec<u64>, String), CliError> {
        let tokens: Vec<u64> = held.grants().iter().map(|lock| lock.token).collect();
        let count = grouped(tokens.len() as u64);
        match token {
            Some(token) if !tokens.contains(&token) => Err(CliError::new(
                EXIT_NOT_CURRENT,
                format!("{key:?} is not held under token {token}"),
            )),
            _ if tokens.len() == 1 => Ok((tokens, "the grant".to_owned())),
            Some(token) => Ok((vec![token], format!("only the grant under token {token}"))),
            None if self.all => Ok((tokens, format!("all {count} grants"))),
            None => Err(CliError::usage(format!(
                "{key:?} has {count} holders, and nothing was changed: add the token of one \
                 (`ticketing inspect` lists them), or --all"
            ))),
        }
    }
}

async fn release(
    client: &AdminClient,
    args: &ForcedReleaseArgs,
    key: &str,
    token: Option<u64>,
) -> Result<(), CliError> {
    let leader = AnsweringNodes::leader(client).await?;
    let held = find(client, &leader, key).await?;
    let held =
        held.ok_or_else(|| CliError::new(EXIT_NOT_CURRENT, format!("{key:?} is not held")))?;
    let (tokens, chosen) = args.choose(&held, key, token)?;
    let plan = format!(
        "{}\nThis ends {chosen}. An exclusive holder that renews automatically usually finds out \
         within about a second, and any other at its next renewal or its release. If a holder \
         still works, the next one works beside it",
        holders(&held).join("\n")
    );
    let reason = args.reason.as_deref().unwrap_or_default();
    let change = async {
        if let [token] = tokens[..] {
            end_grant(client, &leader, key, token, reason).await?;
            return Ok(match held.grants().len() {
                1 => format!("{key:?} is released"),
                _ => format!("token {token} of {key:?} is released; its other holders keep it"),
            });
        }
        end_grants(client, &leader, key, &tokens, reason).await?;
        Ok(format!("{chosen} of {key:?} have ended"))
    };
    args.confirm
        .carry_out(args.admin.output(), &plan, change)
        .await
}

/// Ends the grants `tokens` one by one. Holders that got the key in the meantime keep it.
async fn end_grants(
    client: &AdminClient,
    leader: &AnsweringNode,
    key: &str,
    tokens: &[u64],
    reason: &str,
) -> Result<(), CliError> {
    for (ended, &token) in tokens.iter().enumerate() {
        // On a busy key, some holders release by themselves before their turn comes.
        if let Err(error) = end_grant(client, leader, key, token, reason).await
            && (error.code() == EXIT_AUTH || !has_ended(client, leader, key, token).await)
        {
            let message = format!("{error} ({ended} of {} grants have ended)", tokens.len());
            return Err(CliError::new(error.code(), message));
        }
    }
    Ok(())
}

/// Returns true if the leader no longer lists the grant `token`.
async fn has_ended(client: &AdminClient, leader: &AnsweringNode, key: &str, token: u64) -> bool {
    let next = list(client, leader, key, token.checked_sub(1), 1).await;
    next.is_ok_and(|next| next.locks.iter().all(|lock| lock.token != token))
}

async fn end_grant(
    client: &AdminClient,
    leader: &AnsweringNode,
    key: &str,
    token: u64,
    reason: &str,
) -> Result<(), CliError> {
    let [key, reason] = [key, reason].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let path = format!("/v1/locks/release?key={key}&token={token}&reason={reason}");
    let answer = client.change(&leader.admin, &path).await?;
    answer.success(&leader.admin).map(drop)
}
