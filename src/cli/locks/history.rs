//! `ticketing history`: who held a key and when, or the keys with the most time waited.
//!
//! A node that has restarted has a shorter history than the others, and only a former leader knows
//! the waits of its time. So the answers of all ready nodes are merged.

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::admin::{
    Contention, KeyHistory, LEADER_PREFIX, LOCKS_DEFAULT, LOCKS_MAX, Moment, NodeStatus, PastGrant,
};
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;
use crate::cli::text_table::{Align, TextTable, elapsed, grouped};

/// The arguments of `history`.
#[derive(Args, Debug)]
pub struct HistoryArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// The lock's name; without it, keys are ranked by time waited
    key: Option<String>,
    /// Only rank keys with this prefix
    #[arg(long, conflicts_with = "key")]
    prefix: Option<String>,
    /// Maximum number of grants or keys to show, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = LOCKS_DEFAULT as u16,
          value_parser = clap::value_parser!(u16).range(1..=LOCKS_MAX as i64))]
    limit: u16,
}

/// Asks and shows; the exit code is 0 if a node with a quorum answered, else 69.
pub fn run(args: &HistoryArgs) -> Result<(), CliError> {
    let client = args.admin.client()?;
    let (limit, output) = (usize::from(args.limit), args.admin.output());
    let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    block_on(async {
        if let Some(key) = &args.key {
            let query = format!("limit={limit}&key={}", encoded(key));
            let merge = |all: &mut KeyHistory, one| all.merge(one, limit);
            show(&ask(&client, &query, merge).await?, grant_lines, output);
        } else {
            // A key's total may come from several nodes, so each must list more than is shown.
            let prefix = encoded(args.prefix.as_deref().unwrap_or_default());
            let query = format!("limit={LOCKS_MAX}&prefix={prefix}");
            let merge = |all: &mut Contention, one| all.merge(one, LOCKS_MAX);
            let mut ranking = ask(&client, &query, merge).await?;
            ranking.rank(limit);
            show(&ranking, ranking_lines, output);
        }
        Ok(())
    })
}

/// Merges the answers of the ready nodes, the leader's first. Fails only if none has one.
async fn ask<T: DeserializeOwned>(
    client: &AdminClient,
    query: &str,
    merge: impl Fn(&mut T, T),
) -> Result<T, CliError> {
    let best = AnsweringNodes::up_to_date(client).await?;
    let mut admins = vec![best.admin.clone()];
    let mut seen = vec![best.status.address];
    for (admin, status) in client.ask_all::<NodeStatus>("/v1/status").await {
        if let Ok(status) = status
            && status.ready
            && !seen.contains(&status.address)
        {
            seen.push(status.address);
            admins.push(admin);
        }
    }
    let leader = best.status.leader.filter(|_| !best.status.active);
    if leader.is_some_and(|leader| !seen.contains(&leader)) {
        admins.push(format!("{}{LEADER_PREFIX}", best.admin));
    }
    let (path, mut merged, mut failure) = (format!("/v1/history?{query}"), None, None);
    for admin in admins {
        match (client.ask::<T>(&admin, &path).await, &mut merged) {
            (Ok(one), Some(all)) => merge(all, one),
            (Ok(one), None) => merged = Some(one),
            (Err(error), _) => {
                failure.get_or_insert(CliError::unavailable(error).context(&admin));
            }
        }
    }
    merged.ok_or_else(|| failure.expect("at least one node was asked"))
}

fn show<T: Serialize>(answer: &T, lines: fn(&T) -> Vec<String>, output: OutputFormat) {
    if output == OutputFormat::Json {
        let text = serde_json::to_string_pretty(answer);
        say!("{}", text.expect("plain data always encodes"));
        return;
    }
    for line in lines(answer) {
        say!("{line}");
    }
}

fn grant_lines(history: &KeyHistory) -> Vec<String> {
    let mut table = TextTable::new([
        ("TOKEN", Align::Right),
        ("START", Align::Left),
        ("HELD", Align::Right),
        ("END", Align::Left),
        ("WAITED", Align::Right),
        ("HOLDER", Align::Left),
        ("LABEL", Align::Left),
    ]);
    for grant in &history.grants {
        let bound = if grant.started.exact { "" } else { "≤" };
        table.row(vec![
            grant.token.to_string(),
            format!("{bound}{}", grant.started.rfc3339()),
            elapsed(grant.held_ms),
            grant.end.clone().unwrap_or("still held".to_owned()),
            grant.waited_ms.map_or("-".to_owned(), elapsed),
            holder(grant),
            grant.label.clone(),
        ]);
    }
    let mut lines = match history.grants.is_empty() {
        true => vec![format!("no grant of {:?} is known", history.key)],
        false => table.lines(),
    };
    if history.more {
        lines.push("and older ones: --limit shows up to 1,000".to_owned());
    }
    if history.grants.iter().any(|grant| !grant.started.exact) {
        lines.push("≤: at or before this time; the node learned of the grant later".to_owned());
    }
    lines.push(format!(
        "the history of this key is complete since {}",
        time(history.complete_since_unix_ms)
    ));
    lines
}

fn holder(grant: &PastGrant) -> String {
    let identity = grant.identity.as_deref().unwrap_or("?");
    match &grant.name {
        Some(name) => format!("{identity} as {name:?}"),
        None if grant.record => format!("{identity} (record)"),
        None => identity.to_owned(),
    }
}

fn ranking_lines(ranking: &Contention) -> Vec<String> {
    let mut table = TextTable::new([
        ("WAITED", Align::Right),
        ("LONGEST", Align::Right),
        ("WAITS", Align::Right),
        ("GRANTED", Align::Right),
        ("KEY", Align::Left),
    ]);
    for row in &ranking.keys {
        table.row(vec![
            elapsed(row.waited_ms),
            elapsed(row.longest_ms),
            grouped(row.waits),
            grouped(row.granted),
            row.key.clone(),
        ]);
    }
    let mut lines = match ranking.keys.is_empty() {
        true => vec!["no acquire has waited".to_owned()],
        false => table.lines(),
    };
    if ranking.more {
        lines.push("and more: --limit shows up to 1,000, --prefix narrows the list".to_owned());
    }
    lines.push(format!(
        "waits are counted since {}, while one of the queried nodes was the leader",
        time(ranking.waits_since_unix_ms)
    ));
    lines.push(format!(
        "`ticketing history KEY` knows every key that was held since {}",
        time(ranking.all_keys_since_unix_ms)
    ));
    lines
}

fn time(unix_ms: u64) -> String {
    let exact = true;
    Moment { unix_ms, exact }.rfc3339()
}
