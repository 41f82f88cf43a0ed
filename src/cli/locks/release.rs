//! `ticketing release`: ends a grant with its token or its name, on any host. An operator can do
//! it without either: see `forced_release.rs`.

use std::path::PathBuf;

use client::{ReleaseOutcome, Token};
use wire::HolderName;

use super::claim_file;
use super::forced_release::{self, ForcedReleaseArgs};
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_NOT_CURRENT, EXIT_UNAVAILABLE};
use crate::cli::runtime::block_on;

/// The advice after a release by name that got no answer.
const REPEAT_FIRST: &str = "Repeat this command until it exits with 0 or 79, and only then acquire \
    the key under that name again: a release that arrives late could end the new grant";

/// The arguments of `release`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
pub struct ReleaseArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The file that `ticketing acquire --claim-file` wrote. With it, another holder's grant is
    /// safe even if it has the same token, as after the restart of a single server
    #[arg(long, value_name = "FILE", value_parser = path_parser(), conflicts_with = "force")]
    claim_file: Option<PathBuf>,
    /// The name that `ticketing acquire --holder` was given. With a TOKEN as well, a later grant of
    /// the same name is safe
    #[arg(long, value_name = "NAME", conflicts_with_all = ["claim_file", "force"])]
    holder: Option<HolderName>,
    /// Has no effect, because only `acquire` checks names. A script may pass it to both
    #[arg(long = "literal")]
    _literal: bool,
    /// The lock's name
    key: String,
    /// The grant's fencing token. With --force it picks one holder of a shared key
    #[arg(required_unless_present_any = ["force", "holder"])]
    token: Option<u64>,
    #[command(flatten)]
    forced: ForcedReleaseArgs,
}

/// Releases.
pub fn run(args: &ReleaseArgs) -> Result<(), CliError> {
    if let Some(holder) = &args.holder {
        return block_on(release_sticky(args, holder.as_str()));
    }
    match args.token {
        Some(token) if !args.forced.is_forced() => block_on(release(args, token)),
        token => forced_release::run(&args.forced, &args.key, token),
    }
}

async fn release_sticky(args: &ReleaseArgs, holder: &str) -> Result<(), CliError> {
    let (client, key) = (args.connect.client()?, &args.key);
    let token = args.token.map(Token::new);
    match client.release_sticky_explained(key, holder, token).await {
        Ok((ReleaseOutcome::Released, _)) => Ok(()),
        Ok((ReleaseOutcome::NotCurrent, true)) => Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!(
                "{holder:?} holds {key:?} under another identity, so nothing was released: use \
                 that identity's token, or `ticketing release --force`"
            ),
        )),
        Ok((ReleaseOutcome::NotCurrent, false)) => {
            let under = token.map_or(String::new(), |token| format!(" under token {token}"));
            let message = format!("{holder:?} does not hold {key:?}{under}");
            Err(CliError::new(EXIT_NOT_CURRENT, message))
        }
        Ok((ReleaseOutcome::Over, _)) => Err(CliError::unavailable(format!(
            "{holder:?} no longer holds {key:?}, but a reply was lost, so it is unknown since \
             when. {REPEAT_FIRST}"
        ))),
        Err(error) => {
            let mut failure = diagnose(&args.connect, &client, &error).await;
            // Even if this call sent nothing, it may be the repeat of one that did.
            if failure.code() == EXIT_UNAVAILABLE {
                failure = CliError::new(failure.code(), format!("{failure}. {REPEAT_FIRST}"));
            }
            Err(failure.context("release"))
        }
    }
}

async fn release(args: &ReleaseArgs, token: u64) -> Result<(), CliError> {
    let saved = args
        .claim_file
        .as_deref()
        .map(claim_file::read)
        .transpose()?;
    let client = args.connect.client()?;
    // A signal just ends this process: nothing is left behind by that.
    let key = &args.key;
    let released = match &saved {
        Some(saved) => {
            client
                .release_claimed(key, Token::new(token), saved.claim)
                .await
        }
        None => client.release(key, Token::new(token)).await,
    };
    match released {
        Ok(ReleaseOutcome::Released) => Ok(()),
        Ok(ReleaseOutcome::NotCurrent) if saved.is_some() => Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!(
                "the grant {token} of {key:?} has ended, --claim-file is for a different grant, or \
                 this identity may not release it"
            ),
        )),
        Ok(ReleaseOutcome::NotCurrent) => Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!(
                "{token} is not the current token of {key:?}, or this identity may not release it"
            ),
        )),
        Ok(ReleaseOutcome::Over) => Err(CliError::unavailable(format!(
            "the grant {token} of {key:?} has ended, but a reply was lost, so it is unknown when"
        ))),
        Err(error) => Err(diagnose(&args.connect, &client, &error)
            .await
            .context("release")),
    }
}
