//! `ticketing renew`: extends the lease of a grant that `ticketing acquire --claim-file` took, or
//! that a name holds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Error, Token};
use wire::HolderName;

use super::acquire::{GrantFormat, print_grant};
use super::claim_file;
use super::durations::{check_short_lease, parse_sticky_lease};
use super::lock_request::warn_if_volatile;
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_NOT_CURRENT;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The shortest lease of a renewal with a claim that names none.
const LEASE_SECONDS_DEFAULT: u8 = 30;

/// The arguments of `renew`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
pub struct RenewArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The file that `ticketing acquire --claim-file` wrote
    #[arg(long, value_name = "FILE", value_parser = path_parser(),
          required_unless_present = "holder")]
    claim_file: Option<PathBuf>,
    /// The name that `ticketing acquire --holder` was given
    #[arg(long, value_name = "NAME", conflicts_with_all = ["claim_file", "token"])]
    holder: Option<HolderName>,
    /// New lease, counted from now: seconds, a duration such as 2h, or `forever`. More than 250 s
    /// needs --holder [default: the lease given to `acquire`; with --claim-file at least 30]
    #[arg(long, value_name = "DURATION", value_parser = parse_sticky_lease)]
    lease: Option<Duration>,
    #[command(flatten)]
    format: FormatArgs<GrantFormat>,
    /// Has no effect, because only `acquire` checks names. A script may pass it to both
    #[arg(long = "literal")]
    _literal: bool,
    /// The lock's name
    key: String,
    /// The grant's fencing token
    #[arg(required_unless_present = "holder")]
    token: Option<u64>,
}

/// Renews the grant and prints it.
pub fn run(args: &RenewArgs) -> Result<(), CliError> {
    match (&args.holder, &args.claim_file, args.token) {
        (Some(holder), ..) => block_on(renew_sticky(args, holder.as_str())),
        (None, Some(file), Some(token)) => block_on(renew(args, file, Token::new(token))),
        _ => unreachable!("the parser requires both without --holder"),
    }
}

async fn renew_sticky(args: &RenewArgs, holder: &str) -> Result<(), CliError> {
    let (client, key) = (args.connect.client()?, &args.key);
    match client.renew_sticky(key, holder, args.lease).await {
        Ok(grant) => {
            warn_if_volatile(&client, "this lock");
            Ok(print_grant(
                key,
                grant.token,
                grant
                    .slot
                    .filter(|_| args.format.get() == GrantFormat::Json),
                args.lease,
                grant.remaining,
                args.format.get(),
            )?)
        }
        Err(Error::LockLost) => Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!("{holder:?} does not hold {key:?}"),
        )),
        Err(error) => Err(diagnose(&args.connect, &client, &error)
            .await
            .context("renew")),
    }
}

async fn renew(args: &RenewArgs, file: &Path, token: Token) -> Result<(), CliError> {
    args.lease.map(check_short_lease).transpose()?;
    let saved = claim_file::read(file)?;
    let (client, key) = (args.connect.client()?, &args.key);
    let own = saved.lease_seconds.max(LEASE_SECONDS_DEFAULT);
    let lease = args.lease.unwrap_or(Duration::from_secs(own.into()));
    match client.renew(key, token, saved.claim, lease).await {
        Ok(left) => Ok(print_grant(
            key,
            token,
            None,
            Some(lease),
            Some(left),
            args.format.get(),
        )?),
        Err(Error::LockLost) => Err(CliError::new(
            EXIT_NOT_CURRENT,
            format!(
                "the grant {token} of {key:?} has ended, or --claim-file is for a different grant"
            ),
        )),
        Err(error) => Err(diagnose(&args.connect, &client, &error)
            .await
            .context("renew")),
    }
}
