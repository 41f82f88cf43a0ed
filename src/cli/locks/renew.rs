//! `ticketing renew`: extends the lease of a grant that `ticketing acquire --claim-file` took.

use std::path::PathBuf;
use std::time::Duration;

use client::{Error, Token};

use super::acquire::{GrantFormat, print_grant};
use super::claim_file;
use super::lock_request::{LEASE_SECONDS_DEFAULT, parse_lease};
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_NOT_CURRENT;
use crate::cli::runtime::block_on;

/// The arguments of `renew`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
pub struct RenewArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The file that `ticketing acquire --claim-file` wrote
    #[arg(long, value_name = "FILE", value_parser = path_parser())]
    claim_file: PathBuf,
    /// New lease, counted from now, in seconds, 1 to 250 [default: the lease given to `acquire`, or
    /// 30 if that is more]
    #[arg(long, value_name = "SECONDS", value_parser = parse_lease)]
    lease: Option<u8>,
    /// Output format
    #[arg(long, value_enum, ignore_case = true, value_name = "FORMAT",
          default_value_t = GrantFormat::Text)]
    output: GrantFormat,
    /// The lock's name
    key: String,
    /// The grant's fencing token
    token: u64,
}

/// Renews the grant and prints it.
pub fn run(args: &RenewArgs) -> Result<(), CliError> {
    block_on(renew(args))
}

async fn renew(args: &RenewArgs) -> Result<(), CliError> {
    let saved = claim_file::read(&args.claim_file)?;
    let client = args.connect.client()?;
    let (key, token) = (&args.key, Token::new(args.token));
    let own = saved.lease_seconds.unwrap_or(0).max(LEASE_SECONDS_DEFAULT);
    let lease = Duration::from_secs(args.lease.unwrap_or(own).into());
    match client.renew(key, token, saved.claim, lease).await {
        Ok(remaining) => Ok(print_grant(key, token, lease, remaining, args.output)?),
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
