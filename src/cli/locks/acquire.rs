//! `ticketing acquire`: takes a lock and leaves it held, for scripts that release it themselves.
//!
//! The lock outlives this process until `ticketing release` or the end of its lease. So the caller
//! must have its token: if that can't be printed the lock is given back.

use std::io::{self, Write as _};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use client::Token;

use super::claim_file::ClaimFile;
use super::lock_request::{LockRequest, LockRequestArgs, Renewal, parse_keys};
use crate::cli::connect::ConnectArgs;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;
use crate::cli::signals::Signals;
use crate::escape;

/// How a grant is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum GrantFormat {
    /// One name and value per line
    Text,
    /// One JSON object
    Json,
    /// Only the token, for scripts
    Token,
}

/// The arguments of `acquire`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
pub struct AcquireArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    request: LockRequestArgs,
    /// Output format
    #[arg(long, value_enum, ignore_case = true, value_name = "FORMAT",
          default_value_t = GrantFormat::Text)]
    output: GrantFormat,
    /// Write the secret for `renew` and `release` to this file, which only you can read
    #[arg(long, value_name = "FILE", value_parser = path_parser())]
    claim_file: Option<PathBuf>,
    /// The lock's name
    key: String,
}

/// Takes the lock and prints its token.
pub fn run(args: &AcquireArgs) -> Result<(), CliError> {
    block_on(acquire(args))
}

async fn acquire(args: &AcquireArgs) -> Result<(), CliError> {
    let keys = parse_keys(&args.key, &[])?;
    let client = args.connect.client()?;
    let claim_file = args
        .claim_file
        .as_deref()
        .map(ClaimFile::open)
        .transpose()?;
    let mut signals = Signals::listen()?;
    let request = LockRequest {
        flags: &args.request,
        connect: &args.connect,
        client: &client,
        keys: &keys,
        // This process exits at once; its parent is the holder.
        label: args.request.label(parent_id()),
        // The caller judges how much time the work takes: the remaining one is printed.
        budget: Duration::ZERO,
        renewal: match claim_file {
            // So that a server which could not renew the grant does not make it.
            Some(_) => Renewal::UntilExpired,
            None => Renewal::Never,
        },
        max_hold: None,
        held_by_parent: None,
    };
    let tickets = request.acquire(&mut signals).await?;
    let ticket = tickets.iter().next().expect("there is one key");
    let saved = claim_file.zip(ticket.claim());
    let lease = args.request.lease();
    let printed = saved
        .map_or(Ok(()), |(file, claim)| file.write(claim, lease))
        .and_then(|()| {
            print_grant(
                &args.key,
                ticket.token(),
                lease,
                ticket.remaining(),
                args.output,
            )
        });
    match printed {
        Ok(()) => {
            let _ = tickets.detach();
        }
        // The failure to print is reported, not one to release.
        Err(_) => drop(tickets.release().await),
    }
    client.close().await;
    Ok(printed?)
}

/// Prints a grant of which `remaining` is left.
pub(super) fn print_grant(
    key: &str,
    token: Token,
    lease: Duration,
    remaining: Duration,
    format: GrantFormat,
) -> io::Result<()> {
    // Rounded down, to the millisecond.
    let remaining = Duration::from_millis(remaining.as_millis() as u64);
    let (lease, remaining_seconds) = (lease.as_secs(), remaining.as_secs_f64());
    // By the wall clock, which may jump: for people. Programs count from `remaining`.
    let valid_until = humantime::format_rfc3339_seconds(SystemTime::now() + remaining);
    let text = match format {
        GrantFormat::Text => format!(
            "key {key}\ntoken {token}\nlease-seconds {lease}\n\
             remaining-seconds {remaining_seconds}\n\
             valid-until {valid_until} (wall clock, for information only)\n"
        ),
        GrantFormat::Json => {
            let grant = serde_json::json!({
                "key": key,
                "token": token,
                "lease_seconds": lease,
                "remaining_seconds": remaining_seconds,
                "valid_until_wall_clock": valid_until.to_string(),
            });
            format!("{grant}\n")
        }
        GrantFormat::Token => format!("{token}\n"),
    };
    let mut out = io::stdout().lock();
    out.write_all(escape::lines(&text).as_bytes())?;
    out.flush()
}
