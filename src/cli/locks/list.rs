//! `ticketing locks`: the grants, their holders, and how many wait for each key.
//!
//! Every node knows the locks; only the leader knows addresses and waiters. So the leader is asked
//! if one of the nodes leads, else one that has caught up. Without a quorum nothing is shown.

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ticketing_server::admin::{LOCKS_DEFAULT, LOCKS_MAX, ListedLock, Locks};
use wire::LEASE_SECONDS_MAX;

use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::{AnsweringNode, AnsweringNodes};
use crate::cli::error::CliError;
use crate::cli::output::terminal_width;
use crate::cli::runtime::block_on;
use crate::cli::text_table::{Align, TextTable, elapsed, grouped};

/// The columns that a narrow terminal may lose, most useful first.
const OPTIONAL: [&str; 7] = [
    "NAME", "WAITERS", "HELD", "SLOT", "MODE", "LEASE", "IDENTITY",
];

/// The arguments of `locks`.
#[derive(Args, Debug)]
pub struct LocksArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// Only list keys with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// Maximum number of locks to show, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = LOCKS_DEFAULT as u64,
          value_parser = clap::value_parser!(u64).range(1..=LOCKS_MAX as u64))]
    limit: u64,
}

/// Asks and shows; the exit code is 0 if a node with a quorum answered, else 69.
pub fn run(args: &LocksArgs) -> Result<(), CliError> {
    let client = args.admin.client()?;
    block_on(async {
        // A list may be too long for a follower to pass on from the leader.
        let node = AnsweringNodes::up_to_date(&client).await?;
        warn_unless_leader(&node);
        let locks = list(&client, &node, &args.prefix, None, args.limit).await?;
        show(&locks, args.admin.output());
        Ok(())
    })
}

/// Says what is missing from the answers of `node` if it does not lead.
pub(super) fn warn_unless_leader(node: &AnsweringNode) {
    if !node.status.active {
        complain!(
            "none of the queried nodes is the leader: showing the view of {}, which lacks the \
             holders' addresses and the waiters",
            node.status.address
        );
    }
}

/// Lists the grants of `node` whose keys begin with `prefix`. Those of the key `prefix` itself are
/// left out up to the token `after`.
pub(super) async fn list(
    client: &AdminClient,
    node: &AnsweringNode,
    prefix: &str,
    after: Option<u64>,
    limit: u64,
) -> Result<Locks, CliError> {
    let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
    let after = after.map_or(String::new(), |token| format!("&after={token}"));
    let path = format!("/v1/locks?limit={limit}&prefix={prefix}{after}");
    let locks = client.ask(&node.admin, &path).await;
    locks.map_err(|error| CliError::unavailable(error).context(&node.admin))
}

/// Returns the holder's identity and address, as far as they are known.
pub(super) fn holder(lock: &ListedLock) -> Option<String> {
    let with_address = lock.holder.as_ref().map(ToString::to_string);
    with_address.or_else(|| Some(lock.identity.as_ref()?.escape_debug().to_string()))
}

/// Returns the lease and what is left of it, or `None` if the grant has no end.
pub(super) fn lease_and_left(lock: &ListedLock) -> Option<(String, String)> {
    let lease = match lock.lease_seconds {
        seconds if seconds <= LEASE_SECONDS_MAX.into() => format!("{seconds} s"),
        seconds => elapsed(seconds.saturating_mul(1000)),
    };
    (!lock.is_endless()).then(|| (lease, elapsed(lock.remaining_ms)))
}

fn show(locks: &Locks, output: OutputFormat) {
    if output == OutputFormat::Json {
        let text = serde_json::to_string_pretty(locks);
        say!("{}", text.expect("plain data always encodes"));
        return;
    }
    for line in lines(locks, terminal_width()) {
        say!("{line}");
    }
}

fn lines(locks: &Locks, width: Option<usize>) -> Vec<String> {
    if locks.locks.is_empty() {
        return vec!["no key is held".to_owned()];
    }
    // Without sticky locks and permits, the columns are those that scripts may rely on.
    let has_names = locks.locks.iter().any(|lock| lock.name().is_some());
    let has_slots = locks.locks.iter().any(|lock| lock.permit_slot().is_some());
    let columns = [
        ("KEY", Align::Left),
        ("TOKEN", Align::Right),
        ("LEASE", Align::Right),
        ("LEFT", Align::Right),
        ("WAITERS", Align::Right),
        ("IDENTITY", Align::Left),
        ("HELD", Align::Right),
        ("MODE", Align::Left),
    ];
    let names = has_names.then_some(("NAME", Align::Left));
    let slots = has_slots.then_some(("SLOT", Align::Right));
    let columns = columns.into_iter().chain(names).chain(slots);
    let mut table = TextTable::new(columns.chain([("LABEL", Align::Left)]));
    for lock in &locks.locks {
        let (lease, left) = lease_and_left(lock).unwrap_or(("forever".into(), "forever".into()));
        let mut cells = vec![
            lock.key.clone(),
            // As `release` takes it.
            lock.token.to_string(),
            lease,
            left,
            grouped(lock.waiters),
            holder(lock).unwrap_or("?".to_owned()),
            elapsed(lock.held_ms),
            lock.mode(),
        ];
        cells.extend(has_names.then(|| lock.name().unwrap_or("-").to_owned()));
        let slot = lock.permit_slot().map(|slot| slot.to_string());
        cells.extend(has_slots.then(|| slot.unwrap_or("-".to_owned())));
        cells.push(lock.terms.label.clone());
        table.row(cells);
    }
    let mut lines = table.fitted(width, &OPTIONAL);
    if locks.more {
        lines.push(format!(
            "and more: --limit shows up to {}, --prefix narrows the list",
            grouped(LOCKS_MAX as u64)
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use ticketing_server::admin::ListedTerms;

    fn lock(key: &str) -> ListedLock {
        ListedLock {
            key: key.to_owned(),
            token: 12_345,
            lease_seconds: 30,
            remaining_ms: 12_340,
            held_ms: 17_660,
            waiters: 2,
            holder: None,
            queue: Vec::new(),
            sticky: None,
            slot: None,
            identity: key.is_ascii().then(|| "web".to_owned()),
            terms: ListedTerms {
                label: key.to_owned(),
                limit: 3,
            },
        }
    }

    #[test]
    fn locks_are_a_table_and_keys_cannot_steer_the_terminal() {
        let locks = Locks {
            locks: vec![lock("在庫"), lock("a\u{1b}[2Jb\t\u{9b}"), lock("b")],
            more: true,
        };
        let expected = [
            "KEY                  TOKEN  LEASE    LEFT  WAITERS  IDENTITY    HELD  MODE    LABEL",
            "在庫                   12345   30 s  12.3 s        2  ?         17.6 s  1 of 3  在庫",
            "a\\u{1b}[2Jb\\t\\u{9b}  12345   30 s  12.3 s        2  ?         17.6 s  1 of 3  \
             a\\u{1b}[2Jb\\t\\u{9b}",
            "b                    12345   30 s  12.3 s        2  web       17.6 s  1 of 3  b",
            "and more: --limit shows up to 1,000, --prefix narrows the list",
        ];
        let shown = lines(&locks, None);
        assert_eq!(shown, expected);
        assert!(shown.iter().all(|line| !line.chars().any(char::is_control)));
    }

    #[test]
    fn an_empty_list_says_so() {
        let none = Locks {
            locks: Vec::new(),
            more: false,
        };
        assert_eq!(lines(&none, None), ["no key is held"]);
    }
}
