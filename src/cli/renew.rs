//! `ticketing renew`: extends the lease of a grant that `ticketing acquire --claim-file` took.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use client::{Error, Token};

use super::acquire::{GrantFormat, print_grant};
use super::claim_file;
use super::connect::ConnectArgs;
use super::diagnosis::explain;
use super::environment::path_parser;
use super::exit::{EXIT_NOT_CURRENT, error_code};
use super::lock_request::parse_lease;
use super::run::{block_on, or_usage};

/// The arguments of `renew`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = super::exit::help())]
pub struct RenewArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The file that `ticketing acquire --claim-file` wrote
    #[arg(long, value_name = "FILE", value_parser = path_parser())]
    claim_file: PathBuf,
    /// How long the lock is to be held from now, in seconds, 1 to 250
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = parse_lease)]
    lease: u8,
    /// How the grant is printed
    #[arg(long, value_enum, ignore_case = true, value_name = "FORMAT",
          default_value_t = GrantFormat::Text)]
    output: GrantFormat,
    /// The lock's name
    key: String,
    /// The token that the lock was taken under
    token: u64,
}

/// Renews the grant and prints it; returns the exit code.
pub fn run(args: &RenewArgs) -> u8 {
    block_on(renew(args))
}

async fn renew(args: &RenewArgs) -> io::Result<u8> {
    let prepared = claim_file::read(&args.claim_file);
    let prepared = prepared.and_then(|claim| Ok((claim, args.connect.client()?)));
    let (claim, client) = match or_usage(prepared) {
        Ok(prepared) => prepared,
        Err(code) => return Ok(code),
    };
    let (key, token) = (&args.key, Token::new(args.token));
    let lease = Duration::from_secs(args.lease.into());
    match client.renew(key, token, claim, lease).await {
        Ok(remaining) => print_grant(key, token, lease, remaining, args.output).map(|()| 0),
        Err(Error::LockLost) => {
            complain!("the grant {token} of {key:?} has ended, or --claim-file belongs to another");
            Ok(EXIT_NOT_CURRENT)
        }
        Err(error) => {
            complain!("renew: {}", explain(&args.connect, &client, &error).await);
            Ok(error_code(&error))
        }
    }
}
