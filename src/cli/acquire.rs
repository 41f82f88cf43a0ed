//! `ticketing acquire`: takes a lock and leaves it held, for scripts that release it themselves.
//!
//! The lock outlives this process until `ticketing release` or the end of its lease. So the caller
//! must have its token: if that can't be printed the lock is given back.

use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use client::Ticket;

use super::connect::ConnectArgs;
use super::lock_request::LockRequestArgs;
use super::run::{block_on, or_usage};
use super::signals::Signals;
use crate::escape;

/// How a grant is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum GrantFormat {
    /// Lines of a name and a value
    Text,
    /// One JSON object
    Json,
    /// The token alone, for a script's variable
    Token,
}

/// The arguments of `acquire`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = super::exit::help())]
pub struct AcquireArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    request: LockRequestArgs,
    /// How the grant is printed
    #[arg(long, value_enum, ignore_case = true, value_name = "FORMAT",
          default_value_t = GrantFormat::Text)]
    output: GrantFormat,
    /// The lock's name
    key: String,
}

/// Takes the lock and prints its token; returns the exit code.
pub fn run(args: &AcquireArgs) -> u8 {
    block_on(acquire(args))
}

async fn acquire(args: &AcquireArgs) -> io::Result<u8> {
    let client = match or_usage(args.connect.client()) {
        Ok(client) => client,
        Err(code) => return Ok(code),
    };
    let mut signals = Signals::listen()?;
    // The caller judges how much time the work takes: the remaining one is printed.
    let ticket = args.request.acquire(
        &args.connect,
        &client,
        &args.key,
        Duration::ZERO,
        &mut signals,
    );
    let ticket = match ticket.await {
        Ok(ticket) => ticket,
        Err(code) => return Ok(code),
    };
    let printed = print(&text(&ticket, args.request.lease(), args.output));
    match printed {
        Ok(()) => {
            let _ = ticket.detach();
        }
        // The failure to print is reported, not one to release.
        Err(_) => drop(ticket.release().await),
    }
    client.close().await;
    printed.map(|()| 0)
}

fn text(ticket: &Ticket, lease: Duration, format: GrantFormat) -> String {
    let (key, token) = (ticket.key().as_str(), ticket.token().get());
    // Rounded down, to the millisecond.
    let remaining = Duration::from_millis(ticket.remaining().as_millis() as u64);
    let (lease, remaining_seconds) = (lease.as_secs(), remaining.as_secs_f64());
    // By the wall clock, which may jump: for people. Programs count from `remaining`.
    let valid_until = humantime::format_rfc3339_seconds(SystemTime::now() + remaining);
    match format {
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
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(escape::lines(text).as_bytes())?;
    out.flush()
}
