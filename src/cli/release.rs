//! `ticketing release`: ends a grant with its token, on any host. An operator can do it without the
//! token: see `forced_release.rs`.

use std::io;

use client::{ReleaseOutcome, Token};

use super::connect::ConnectArgs;
use super::diagnosis::explain;
use super::exit::{EXIT_NOT_CURRENT, EXIT_UNAVAILABLE, error_code};
use super::forced_release::{self, ForcedReleaseArgs};
use super::run::{block_on, or_usage};

/// The arguments of `release`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = super::exit::help())]
pub struct ReleaseArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The lock's name
    key: String,
    /// The token that the lock was taken under. With --force it picks one holder of a shared key
    #[arg(required_unless_present = "force")]
    token: Option<u64>,
    #[command(flatten)]
    forced: ForcedReleaseArgs,
}

/// Releases; returns the exit code.
pub fn run(args: &ReleaseArgs) -> u8 {
    match args.token {
        Some(token) if !args.forced.is_forced() => block_on(release(args, token)),
        token => forced_release::run(&args.forced, &args.key, token),
    }
}

async fn release(args: &ReleaseArgs, token: u64) -> io::Result<u8> {
    let client = match or_usage(args.connect.client()) {
        Ok(client) => client,
        Err(code) => return Ok(code),
    };
    // A signal just ends this process: nothing is left behind by that.
    Ok(match client.release(&args.key, Token::new(token)).await {
        Ok(ReleaseOutcome::Released) => 0,
        Ok(ReleaseOutcome::NotCurrent) => {
            complain!(
                "{token} is not the current token of {:?}, or this identity may not release it",
                args.key
            );
            EXIT_NOT_CURRENT
        }
        Ok(ReleaseOutcome::Over) => {
            complain!(
                "the grant {token} of {:?} is over; an answer was lost, so it is unknown since \
                 when",
                args.key
            );
            EXIT_UNAVAILABLE
        }
        Err(error) => {
            complain!("release: {}", explain(&args.connect, &client, &error).await);
            error_code(&error)
        }
    })
}
