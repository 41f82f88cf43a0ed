//! `ticketing watch`: prints the holders of a key, and a line whenever they change.

use std::io::{self, Write as _};

use client::{Client, Error, Holder};
use serde_json::json;
use ticketing_server::escape;

use super::holder::describe_holders;
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::CliError;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;

/// The arguments of `watch`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
pub struct WatchArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
    /// Print the current holders and exit
    #[arg(long)]
    once: bool,
    /// The lock's name
    key: String,
}

/// Prints until it is interrupted or its output is closed.
pub fn run(args: &WatchArgs) -> Result<(), CliError> {
    block_on(async {
        let client = args.connect.client()?;
        match follow(args, &client).await {
            Ok(error) => error.map_or(Ok(()), |error| Err(error.into())),
            Err(error) => Err(diagnose(&args.connect, &client, &error)
                .await
                .context("watch")),
        }
    })
}

/// Returns the error that ended the output, unless that was its reader's choice.
async fn follow(args: &WatchArgs, client: &Client) -> Result<Option<io::Error>, Error> {
    // A watch outlasts outages, so it would hide a wrong address.
    let mut holders = client.holders(&args.key).await?;
    let key = args.key.clone();
    let mut watch = client
        .watch(&args.key)
        .on_contact(move |has_contact| match has_contact {
            false => {
                complain!("lost contact with the leader: the holders of {key:?} may have changed")
            }
            true => complain!("regained contact with the leader"),
        });
    loop {
        let line = escape::lines(&line(args, &holders));
        let failed = writeln!(io::stdout().lock(), "{line}").err();
        if failed.is_some() || args.once {
            return Ok(failed.filter(|error| error.kind() != io::ErrorKind::BrokenPipe));
        }
        let printed = holders.clone();
        while holders == printed {
            holders = watch.next().await?;
        }
    }
}

fn line(args: &WatchArgs, holders: &[Holder]) -> String {
    if !args.format.is_json() {
        return describe_holders(&args.key, holders, holders.len());
    }
    let object = |holder: &Holder| json!({"token": holder.token, "label": holder.label});
    let holders: Vec<_> = holders.iter().map(object).collect();
    json!({"key": args.key, "holders": holders}).to_string()
}
