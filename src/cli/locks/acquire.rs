//! `ticketing acquire`: takes a lock and leaves it held, for scripts that release it themselves.
//!
//! The lock outlives this process until `ticketing release` or the end of its lease. So the caller
//! must have its token: if that can't be printed the lock is given back. A sticky lock (`--holder`)
//! stays: its name is enough to release it, and an earlier call may have taken it.

use std::io::{self, Write as _};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use client::{FOREVER, Token};
use ticketing_server::escape;
use wire::HolderName;

use super::claim_file::ClaimFile;
use super::durations::{check_short_lease, parse_sticky_lease};
use super::lock_request::{LockRequest, LockRequestArgs, Renewal, WaitStyle};
use crate::cli::connect::ConnectArgs;
use crate::cli::environment::path_parser;
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_SIGNAL, EXIT_UNAVAILABLE};
use crate::cli::format::{Format, FormatArgs};
use crate::cli::runtime::block_on;
use crate::cli::signals::Signals;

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

impl Format for GrantFormat {
    const JSON: Self = Self::Json;
}

/// The arguments of `acquire`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
#[command(mut_arg("lease", |lease| lease.value_parser(parse_sticky_lease).help(
    "How long the lock is held unless it is renewed: seconds, a duration such as 2h, or `forever`. \
     It is required. More than 250 s needs --holder"
)))]
pub struct AcquireArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    request: LockRequestArgs,
    /// Hold the lock under this name, such as a host or a pipeline run, for a --lease of up to 366
    /// days or `forever`. Repeating the command returns the same token. A name is not a secret
    #[arg(long, value_name = "NAME", conflicts_with_all = ["claim_file", "no_retry"])]
    holder: Option<HolderName>,
    #[command(flatten)]
    format: FormatArgs<GrantFormat>,
    /// Write the secret for `renew` and `release` to this file, which only you can read
    #[arg(long, value_name = "FILE", value_parser = path_parser())]
    claim_file: Option<PathBuf>,
    /// The lock's name
    key: String,
}

impl AcquireArgs {
    /// Returns the slot to print. Only a semaphore's text gets a line for it.
    fn printed_slot(&self, slot: Option<u16>) -> Option<u16> {
        slot.filter(|_| self.request.has_permits() || self.format.get() == GrantFormat::Json)
    }
}

/// Takes the lock and prints its token.
pub fn run(args: &AcquireArgs) -> Result<(), CliError> {
    block_on(acquire(args))
}

async fn acquire(args: &AcquireArgs) -> Result<(), CliError> {
    let names = args.request.names();
    let keys = names.parse_keys(&args.key, &[])?;
    match (&args.holder, args.request.has_lease()) {
        (Some(holder), true) => names.check("--holder", holder.as_str())?,
        (None, true) => check_short_lease(args.request.lease())?,
        (Some(_), false) => {
            return Err(CliError::usage(
                "--holder needs --lease, because nothing renews this lock. Add how long it must \
                 last, such as `--lease 2h` or `--lease forever`",
            ));
        }
        (None, false) => {
            return Err(CliError::usage(
                "`acquire` needs --lease, because nothing renews this lock. Add how long it must \
                 last, such as `--lease 4m`. To hold a lock for as long as a command runs, use \
                 `ticketing lock`",
            ));
        }
    }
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
        label: args.request.label(parent_id(), args.holder.as_ref()),
        // The caller judges how much time the work takes: the remaining one is printed.
        budget: Duration::ZERO,
        renewal: match claim_file {
            // So that a server which could not renew the grant does not make it.
            Some(_) => Renewal::UntilExpired,
            None => Renewal::Never,
        },
        is_renewal_optional: false,
        max_hold: None,
        held_by_parent: None,
        style: WaitStyle::Interactive,
    };
    if let Some(holder) = &args.holder {
        let result = acquire_sticky(args, &request, holder.as_str(), &mut signals).await;
        return result.map_err(|error| signals.note_ctrl_c(error));
    }
    let tickets = request.acquire(&mut signals).await;
    let tickets = tickets.map_err(|error| signals.note_ctrl_c(error))?;
    let ticket = tickets.iter().next().expect("there is one key");
    let saved = claim_file.zip(ticket.claim());
    let lease = args.request.lease();
    let printed = saved
        .map_or(Ok(()), |(file, claim)| file.write(claim, lease))
        .and_then(|()| {
            print_grant(
                &args.key,
                ticket.token(),
                args.printed_slot(ticket.slot()),
                Some(lease),
                Some(ticket.remaining()),
                args.format.get(),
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

async fn acquire_sticky(
    args: &AcquireArgs,
    request: &LockRequest<'_>,
    holder: &str,
    signals: &mut Signals,
) -> Result<(), CliError> {
    let (key, lease) = (&args.key, args.request.lease());
    let grant = request.acquire_sticky(holder, signals).await;
    let grant = grant.inspect_err(|error| {
        let is_chosen = args.request.conflict_exit_code() == Some(error.code());
        if !is_chosen && (error.code() == EXIT_UNAVAILABLE || error.code() > EXIT_SIGNAL) {
            complain!(
                "if {holder:?} holds {key:?} all the same, repeating this command returns its \
                 token, and `ticketing release --holder` releases it"
            );
        }
    })?;
    args.request.warn_if_volatile(request.client, "this lock");
    request.client.close().await;
    Ok(print_grant(
        key,
        grant.token,
        args.printed_slot(grant.slot),
        Some(lease),
        grant.remaining,
        args.format.get(),
    )?)
}

/// Prints a grant of which `remaining` is left, or that has no end. `lease` is the one that was
/// asked for, if that is known.
pub(super) fn print_grant(
    key: &str,
    token: Token,
    slot: Option<u16>,
    lease: Option<Duration>,
    remaining: Option<Duration>,
    format: GrantFormat,
) -> io::Result<()> {
    // Rounded down, to the millisecond.
    let remaining = remaining.map(|left| Duration::from_millis(left.as_millis() as u64));
    let lease = lease.filter(|lease| *lease != FOREVER && remaining.is_some());
    let lease = lease.map(|lease| lease.as_secs());
    let remaining_seconds = remaining.map(|left| left.as_secs_f64());
    // By the wall clock, which may jump: for people. Programs count from `remaining`.
    let valid_until = remaining.map(|left| SystemTime::now() + left);
    let valid_until = valid_until.map(|end| humantime::format_rfc3339_seconds(end).to_string());
    let text = match format {
        GrantFormat::Text => {
            let lease = lease.map_or(String::new(), |lease| format!("lease-seconds {lease}\n"));
            let end = match remaining_seconds.zip(valid_until) {
                Some((seconds, end)) => format!(
                    "remaining-seconds {seconds}\n\
                     valid-until {end} (wall clock, for information only)"
                ),
                None => "remaining-seconds forever".to_owned(),
            };
            // Last, so that the other lines keep their numbers.
            let slot = slot.map_or(String::new(), |slot| format!("slot {slot}\n"));
            format!("key {key}\ntoken {token}\n{lease}{end}\n{slot}")
        }
        GrantFormat::Json => {
            let mut grant = serde_json::json!({
                "key": key,
                "token": token,
                "lease_seconds": lease,
                "remaining_seconds": remaining_seconds,
                "valid_until_wall_clock": valid_until,
            });
            if let Some(slot) = slot {
                grant["slot"] = slot.into();
            }
            format!("{grant}\n")
        }
        GrantFormat::Token => format!("{token}\n"),
    };
    let mut out = io::stdout().lock();
    out.write_all(escape::lines(&text).as_bytes())?;
    out.flush()
}
