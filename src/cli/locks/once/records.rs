//! `ticketing once --show` and `--forget`: the records of runs, for operators.

use client::{Client, Error, Key, ReleaseOutcome, RunOutcome};
use serde_json::json;
use ticketing_server::admin::LOCKS_MAX;
use wire::RECORD_HOLDER;

use crate::cli::admin_client::AdminClient;
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_NOT_CURRENT;
use crate::cli::format::FormatArgs;
use crate::cli::locks::list::list;
use crate::cli::text_table::{Align, TextTable, elapsed, grouped};

/// How a stored record of 0.5 ends if its run has failed although the command exited 0.
const FAILED_WITH_EXIT_0: &str = "leftover processes killed, exit 0";

/// Prints one record: its key, who ran the job, and how that ended.
pub(super) async fn show(
    connect: &ConnectArgs,
    record: &Key,
    format: FormatArgs,
) -> Result<(), CliError> {
    let client = connect.client()?;
    match client.holders(record).await {
        Ok(holders) => {
            let holder = holders.first().ok_or_else(|| missing(record.as_str()))?;
            let (key, label) = (record.as_str(), holder.label.as_str());
            if format.is_json() {
                let outcome = outcome_of(label);
                let record = json!({"key": key, "label": label, "outcome": outcome});
                say!("{record:#}");
            } else {
                say!("{key} {label}");
            }
            Ok(())
        }
        Err(error) => Err(diagnose(connect, &client, &error)
            .await
            .context("once --show")),
    }
}

/// Prints all records of a job, the oldest first. Only the admin endpoint can list keys.
pub(super) async fn show_all(
    connect: &ConnectArgs,
    key: &str,
    format: FormatArgs,
) -> Result<(), CliError> {
    Key::try_from(key).map_err(CliError::usage)?;
    let admin = AdminClient::from_environment(connect.is_dev()).ok_or_else(|| {
        CliError::usage(
            "to list all records, set TICKETING_ADMIN_ADDRS; or pass --schedule, --per or --id",
        )
    })??;
    let node = AnsweringNodes::up_to_date(&admin).await?;
    let prefix = format!("{key}@");
    let mut found = list(&admin, &node, &prefix, None, LOCKS_MAX as u64).await?;
    // With a second `@`, the record is that of another job.
    found
        .locks
        .retain(|lock| lock.is_record() && !lock.key[prefix.len()..].contains('@'));
    found.locks.sort_by_key(|lock| lock.token);
    if found.locks.is_empty() {
        return Err(missing(key));
    }
    if format.is_json() {
        let records = Vec::from_iter(found.locks.iter().map(|lock| {
            json!({
                "key": lock.key,
                "label": lock.terms.label,
                "outcome": outcome_of(&lock.terms.label),
                "age_ms": lock.held_ms,
                "remaining_ms": lock.remaining_ms,
            })
        }));
        say!("{:#}", json!({"records": records, "more": found.more}));
        return Ok(());
    }
    let mut table = TextTable::new([
        ("RUN", Align::Left),
        ("AGE", Align::Right),
        ("LEFT", Align::Right),
        ("RUNNER AND OUTCOME", Align::Left),
    ]);
    for lock in found.locks {
        let (age, left) = (elapsed(lock.held_ms), elapsed(lock.remaining_ms));
        table.row(vec![lock.key, age, left, lock.terms.label]);
    }
    table.lines().iter().for_each(|line| say!("{line}"));
    if found.more {
        complain!("the list is cut at {} records", grouped(LOCKS_MAX as u64));
    }
    Ok(())
}

/// Deletes one record.
pub(super) async fn forget(connect: &ConnectArgs, record: &Key) -> Result<(), CliError> {
    let client = connect.client()?;
    match release(&client, record).await {
        Ok(ReleaseOutcome::NotCurrent) => Err(missing(record.as_str())),
        Ok(_) => Ok(()),
        Err(error) => Err(diagnose(connect, &client, &error)
            .await
            .context("once --forget")),
    }
}

/// Releases a record by its token, which works across identities and cannot hit the record of a
/// later run. An identity that may not read releases by name, which finds only its own records.
async fn release(client: &Client, record: &Key) -> Result<ReleaseOutcome, Error> {
    let token = match client.holders(record).await {
        Err(Error::Forbidden) => return client.release_sticky(record, RECORD_HOLDER, None).await,
        holders => holders?.first().map(|holder| holder.token),
    };
    let Some(token) = token else {
        return Ok(ReleaseOutcome::NotCurrent);
    };
    match client.release(record, token).await? {
        // A release by token gets the same reply without the right. One by name is refused.
        ReleaseOutcome::NotCurrent => {
            client
                .release_sticky(record, RECORD_HOLDER, Some(token))
                .await
        }
        outcome => Ok(outcome),
    }
}

/// Returns how the run with this record has ended.
pub(super) fn outcome_of(label: &str) -> RunOutcome {
    match label.ends_with(FAILED_WITH_EXIT_0) {
        true => RunOutcome::Failed,
        false => RunOutcome::of_label(label),
    }
}

fn missing(subject: &str) -> CliError {
    CliError::new(EXIT_NOT_CURRENT, format!("{subject:?} has no record"))
}
