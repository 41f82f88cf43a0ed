//! `ticketing history`: who held a key and when, or the keys with the most time waited.
//!
//! A node that has restarted has a shorter history than the others, and only a former leader knows
//! the waits of its time. So the answers of all ready nodes are merged.

use std::ops::RangeInclusive;

use clap::Args;
use jiff::Timestamp;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticketing_server::admin::{
    Contention, KeyHistory, LEADER_PREFIX, LOCKS_DEFAULT, LOCKS_MAX, Moment, NodeStatus, PastGrant,
};

use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::error::CliError;
use crate::cli::output::terminal_width;
use crate::cli::runtime::block_on;
use crate::cli::text_table::{Align, TextTable, elapsed, grouped, wrapped};

const DAY_MS: i64 = 86_400_000;

/// The columns that a narrow terminal may lose from the table of locks, most useful first.
const OPTIONAL_OF_LOCKS: [&str; 4] = ["HELD", "SLOT", "WAITED", "IDENTITY"];

/// The same for the runs of a job, whose outcome matters more than their grant.
const OPTIONAL_OF_RUNS: [&str; 7] = ["HELD", "RUN", "TOKEN", "END", "SLOT", "WAITED", "IDENTITY"];

/// The arguments of `history`.
#[derive(Args, Debug)]
pub struct HistoryArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// The lock's name; without it, keys are ranked by time waited
    key: Option<String>,
    /// Only show who held the key in this minute or second, such as 03:12 (the latest one),
    /// 03:12:45 or 2027-03-28T03:12+02:00. Without an offset it is UTC. Exits with 1 if the
    /// history cannot tell
    #[arg(long, value_name = "TIME", requires = "key", conflicts_with = "prefix",
          value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    at: Option<RangeInclusive<u64>>,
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
            let mut query = format!("limit={limit}&key={}", encoded(key));
            if let Some(during) = &args.at {
                query += &format!("&from={}&to={}", during.start(), during.end());
            }
            let merge = |all: &mut KeyHistory, one| all.merge(one, limit);
            let history = ask(&client, &query, merge).await?;
            match &args.at {
                Some(during) => show_holders(&history, during, output)?,
                None => show(&history, history_lines, output),
            }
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

/// Returns the minute, second or millisecond that `text` names, in milliseconds since 1970.
fn parse_time(text: &str, now: Timestamp) -> Result<RangeInclusive<u64>, &'static str> {
    const EXPECTED: &str = "expected a time such as 03:12, 03:12:45 or 2027-03-28T03:12+02:00";
    let (text, now) = (text.trim().to_ascii_uppercase(), now.as_millisecond());
    let dated = text.split_once(['T', ' ']);
    let (date, time) = dated.unwrap_or(("1970-01-01", &text));
    let offset_at = time.find(['Z', '+', '-']);
    let (clock, offset) = offset_at.map_or((time, "Z"), |at| time.split_at(at));
    let length_ms = match clock.matches([':', '.']).count() {
        0 => return Err(EXPECTED),
        1 => 60_000,
        2 => 1000,
        _ => 1,
    };
    let start = format!("{date}T{clock:0>5}{offset}").parse::<Timestamp>();
    let mut start = start.map_err(|_| EXPECTED)?.as_millisecond();
    if dated.is_none() {
        start = now - (now - start).rem_euclid(DAY_MS);
    } else if start > now {
        return Err("that is in the future; a time without an offset is UTC");
    }
    let start = u64::try_from(start).map_err(|_| EXPECTED)?;
    Ok(start..=start + length_ms - 1)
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

fn show<T: Serialize>(answer: &T, lines: impl Fn(&T) -> Vec<String>, output: OutputFormat) {
    if output == OutputFormat::Json {
        let text = serde_json::to_string_pretty(answer);
        say!("{}", text.expect("plain data always encodes"));
        return;
    }
    for line in lines(answer) {
        say!("{line}");
    }
}

/// Shows the answer to `--at`. An empty list must not pass for "it was free", so doubt is an error.
fn show_holders(
    history: &KeyHistory,
    during: &RangeInclusive<u64>,
    output: OutputFormat,
) -> Result<(), CliError> {
    let is_certain = history.certain == Some(true);
    let range = format!(
        "between {} and {}",
        time(*during.start()),
        time(*during.end())
    );
    let summary = match (history.grants.is_empty(), history.more) {
        _ if !is_certain => None,
        (true, _) => Some(format!("no one held {:?} {range}", history.key)),
        (_, true) => Some(format!("and more {range}: raise --limit, or narrow --at")),
        _ => Some(format!("these are all holders {range}")),
    };
    let lines = |history: &KeyHistory| {
        [
            grant_lines(history),
            summary.as_deref().map(sentence).unwrap_or_default(),
        ]
        .concat()
    };
    show(history, lines, output);
    let reason = match history.complete_since_unix_ms {
        _ if is_certain => return Ok(()),
        since if since < *during.start() => "the nodes lack the exact times of some grants".into(),
        since => format!("the history of this key begins at {}", time(since)),
    };
    Err(CliError::failure(format!(
        "the holders {range} are not known for sure: {reason}. For a lasting record, set \
         HISTORY_LOG_PREFIXES on the nodes"
    )))
}

fn history_lines(history: &KeyHistory) -> Vec<String> {
    let (mut lines, since) = (grant_lines(history), time(history.complete_since_unix_ms));
    if lines.is_empty() {
        lines.push(format!("no grant of {:?} is known", history.key));
    }
    lines.extend(sentence(&if history.more {
        format!("and older ones: --limit shows up to 1,000, and --at TIME reaches back to {since}")
    } else {
        format!("the history of this key is complete since {since}")
    }));
    lines
}

/// Returns the table of grants. It leaves out the columns in which no grant has a value.
fn grant_lines(history: &KeyHistory) -> Vec<String> {
    type Cell = fn(&PastGrant) -> Option<String>;
    let mut columns: Vec<(&str, Align, Cell)> = vec![
        ("TOKEN", Align::Right, |it| Some(it.token.to_string())),
        ("START", Align::Left, |it| {
            let bound = if it.started.exact { "" } else { "≤" };
            Some(format!("{bound}{}", it.started.rfc3339()))
        }),
        ("HELD", Align::Right, |it| Some(elapsed(it.held_ms))),
        ("END", Align::Left, |it| {
            it.end.clone().or(Some("still held".into()))
        }),
        ("WAITED", Align::Right, |it| {
            Some(it.waited_ms.map_or("-".into(), elapsed))
        }),
        ("SLOT", Align::Right, |it| {
            Some(it.slot.filter(|_| it.limit > 1)?.to_string())
        }),
        ("RUN", Align::Left, |it| it.run.clone()),
        ("OUTCOME", Align::Left, |it| it.outcome.clone()),
        ("REASON", Align::Left, |it| it.reason.clone()),
        ("IDENTITY", Align::Left, |it| Some(holder(it))),
        ("LABEL", Align::Left, |it| Some(it.label.clone())),
    ];
    let grants = &history.grants;
    if grants.is_empty() {
        return Vec::new();
    }
    columns.retain(|(.., cell)| grants.iter().any(|grant| cell(grant).is_some()));
    let mut table = TextTable::new(columns.iter().map(|&(name, side, _)| (name, side)));
    for grant in grants {
        let cells = columns.iter().map(|(.., cell)| cell(grant));
        table.row(cells.map(|cell| cell.unwrap_or("-".into())).collect());
    }
    let optional = match grants.iter().any(|grant| grant.outcome.is_some()) {
        true => &OPTIONAL_OF_RUNS[..],
        false => &OPTIONAL_OF_LOCKS,
    };
    let mut lines = table.fitted(terminal_width(), optional);
    if grants.iter().any(|grant| !grant.started.exact) {
        lines.push("≤: at or before this time; the node learned of the grant later".to_owned());
    }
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
    lines.extend(sentence(&format!(
        "waits are counted since {}, while one of the queried nodes was the leader",
        time(ranking.waits_since_unix_ms)
    )));
    lines.extend(sentence(&format!(
        "`ticketing history KEY` knows every key that was held since {}",
        time(ranking.all_keys_since_unix_ms)
    )));
    lines
}

fn sentence(text: &str) -> Vec<String> {
    wrapped(text, terminal_width())
}

fn time(unix_ms: u64) -> String {
    let exact = true;
    Moment { unix_ms, exact }.rfc3339()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_the_past_and_as_long_as_its_last_unit() {
        let parse = |text| parse_time(text, "2027-03-28T09:00Z".parse().unwrap());
        for (text, start, length_ms) in [
            ("3:12", "28T03:12:00.000", 60_000),
            ("09:00", "28T09:00:00.000", 60_000),
            ("09:00:01", "27T09:00:01.000", 1000),
            ("01:12+02:00", "27T23:12:00.000", 60_000),
            ("2027-03-01 03:12-05", "01T08:12:00.000", 60_000),
            ("2027-03-28T03:12:45.678Z", "28T03:12:45.678", 1),
        ] {
            let range = parse(text).unwrap();
            assert_eq!(time(*range.start()), format!("2027-03-{start}Z"));
            assert_eq!(range.count(), length_ms, "{text}");
        }
        for bad in ["", "0312", "25:00", "2027-03-28", "2027-03-28T09:01"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
