//! `ticketing inspect`: the holders and waiters of one key, as far as the leader knows.

use std::net::SocketAddr;

use clap::Args;
use serde::Serialize;
use ticketing_server::admin::{LOCKS_MAX, ListedLock, ListedSticky, ListedTerms};
use wire::HOLDERS_MAX;

use super::list::{holder, lease_and_left, list, warn_unless_leader};
use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::{AnsweringNode, AnsweringNodes};
use crate::cli::error::CliError;
use crate::cli::runtime::block_on;
use crate::cli::text_table::{brief, elapsed, grouped};

/// A request waits for at most 255 s, so one above this may be only part of a longer wait.
const REPEATED_FROM_MS: u64 = 254_000;

/// The arguments of `inspect`.
#[derive(Args, Debug)]
pub struct InspectArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// The lock's name
    key: String,
}

/// The grants of a key, oldest first; at least one.
pub(super) struct HeldKey(Vec<ListedLock>);

impl HeldKey {
    pub(super) fn grants(&self) -> &[ListedLock] {
        &self.0
    }

    /// Returns the oldest grant, whose row has the queue.
    fn first(&self) -> &ListedLock {
        &self.0[0]
    }
}

/// A key in JSON: the fields of its oldest grant, and all its holders.
#[derive(Serialize)]
struct InspectedLock<'a> {
    held: bool,
    #[serde(flatten)]
    lock: Option<&'a ListedLock>,
    holders: Vec<InspectedHolder<'a>>,
}

/// A grant in JSON, without the fields that belong to the key.
#[derive(Serialize)]
struct InspectedHolder<'a> {
    token: u64,
    identity: Option<&'a str>,
    address: Option<SocketAddr>,
    #[serde(flatten)]
    terms: &'a ListedTerms,
    lease_seconds: u64,
    held_ms: u64,
    remaining_ms: u64,
    sticky: Option<&'a ListedSticky>,
    slot: Option<u16>,
}

impl<'a> From<&'a ListedLock> for InspectedHolder<'a> {
    fn from(lock: &'a ListedLock) -> Self {
        Self {
            token: lock.token,
            identity: lock.identity.as_deref(),
            address: lock.holder.as_ref().map(|holder| holder.address),
            terms: &lock.terms,
            lease_seconds: lock.lease_seconds,
            held_ms: lock.held_ms,
            remaining_ms: lock.remaining_ms,
            sticky: lock.sticky.as_ref(),
            slot: lock.slot,
        }
    }
}

/// Asks and shows; the exit code is 0 if a node with a quorum answered, else 69.
pub fn run(args: &InspectArgs) -> Result<(), CliError> {
    let client = args.admin.client()?;
    block_on(async {
        let node = AnsweringNodes::up_to_date(&client).await?;
        let node = node.or_its_leader(&client).await;
        warn_unless_leader(&node);
        let held = find(&client, &node, &args.key).await?;
        show(&args.key, held.as_ref(), args.admin.output());
        Ok(())
    })
}

/// Returns the grants of `key` if it is held, as `node` knows them. Those of a shared key take
/// several requests, between which holders may come and go.
pub(super) async fn find(
    client: &AdminClient,
    node: &AnsweringNode,
    key: &str,
) -> Result<Option<HeldKey>, CliError> {
    let mut grants: Vec<ListedLock> = Vec::new();
    // A steady stream of new holders must not keep this going.
    while grants.len() < HOLDERS_MAX.into() {
        // The first row is requested alone, so that it gets the longest queue.
        let after = grants.last().map(|last| last.token);
        let limit = after.map_or(1, |_| LOCKS_MAX as u64);
        let page = list(client, node, key, after, limit).await?;
        // In order of key it comes before all that begin with it.
        let may_have_more = |last: &ListedLock| last.key == key && last.terms.limit > 1;
        let is_last = !(page.more && page.locks.last().is_some_and(may_have_more));
        grants.extend(page.locks.into_iter().filter(|lock| lock.key == key));
        if is_last {
            break;
        }
    }
    Ok((!grants.is_empty()).then_some(HeldKey(grants)))
}

fn show(key: &str, held: Option<&HeldKey>, output: OutputFormat) {
    if output == OutputFormat::Json {
        let grants = held.map(HeldKey::grants).unwrap_or_default();
        let text = serde_json::to_string_pretty(&InspectedLock {
            held: held.is_some(),
            lock: grants.first(),
            holders: grants.iter().map(InspectedHolder::from).collect(),
        });
        say!("{}", text.expect("plain data always encodes"));
        return;
    }
    match held {
        Some(held) => {
            for line in holders(held).into_iter().chain(queue(held.first())) {
                say!("{line}");
            }
        }
        None => say!("{key:?} is not held"),
    }
}

/// Returns a sentence about a held key.
fn describe(held: &HeldKey) -> String {
    let first = held.first();
    let waiters = match first.waiters {
        0 => "no waiters".to_owned(),
        1 => "1 waiter".to_owned(),
        waiters => format!("{} waiters", grouped(waiters)),
    };
    let key = &first.key;
    match held.grants().len() as u64 {
        1 if first.is_record() => format!("{key:?} is the record of a run, {}", grant(first)),
        1 => format!("{key:?} is held under {}, {waiters}", grant(first)),
        count => format!("{key:?} has {} holders, {waiters}", grouped(count)),
    }
}

/// Returns that sentence, and a line for each holder if there are several.
pub(super) fn holders(held: &HeldKey) -> Vec<String> {
    let grants = held.grants().iter().filter(|_| held.grants().len() > 1);
    let lines = grants.map(|lock| format!("  {}", grant(lock)));
    [describe(held)].into_iter().chain(lines).collect()
}

fn grant(lock: &ListedLock) -> String {
    let holder = holder(lock).unwrap_or("a client that only the leader of that time knew".into());
    let (token, age, terms) = (lock.token, elapsed(lock.held_ms), terms(&lock.terms));
    let name = lock.name().map(|name| format!(" as {name:?}"));
    let name = name.unwrap_or_default();
    let slot = lock.permit_slot().map(|slot| format!(", slot {slot}"));
    let slot = slot.unwrap_or_default();
    let end = match lease_and_left(lock) {
        None => "without an end".to_owned(),
        Some((_, left)) if lock.is_record() => format!("remembered for another {left}"),
        Some((lease, left)) => format!("{left} left of a lease of {lease}"),
    };
    match lock.is_record() {
        true => format!("token {token}: written {age} ago by {holder}{terms}, {end}"),
        false => format!("token {token}: granted {age} ago to {holder}{name}{terms}{slot}, {end}"),
    }
}

/// Returns the label and the limit in brackets, unless they are the defaults.
fn terms(terms: &ListedTerms) -> String {
    match (&terms.label, terms.limit) {
        (label, 1) if label.is_empty() => String::new(),
        (label, _) if label.is_empty() => format!(" ({})", terms.mode()),
        (label, 1) => format!(" ({label:?})"),
        (label, _) => format!(" ({label:?}, {})", terms.mode()),
    }
}

/// Returns a line for each waiter, in the order in which they are served.
fn queue(lock: &ListedLock) -> Vec<String> {
    let lines = (1..).zip(&lock.queue).map(|(place, waiter)| {
        let urgency = if waiter.urgent { "urgent: " } else { "" };
        let end = if waiter.endless {
            "its wait has no end".to_owned()
        } else if waiter.waited_ms.saturating_add(waiter.remaining_ms) > REPEATED_FROM_MS {
            format!("retries or gives up in {}", brief(waiter.remaining_ms))
        } else {
            format!("gives up in {}", brief(waiter.remaining_ms))
        };
        format!(
            "  {place}. {urgency}{}{} has waited for {}, and {end}",
            waiter.client,
            terms(&waiter.terms),
            elapsed(waiter.waited_ms),
        )
    });
    let unlisted = lock.waiters.saturating_sub(lock.queue.len() as u64);
    let more = (unlisted > 0).then(|| format!("  and {} more", grouped(unlisted)));
    lines.chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ticketing_server::admin::{ListedClient, ListedWaiter};

    fn client(identity: &str) -> ListedClient {
        ListedClient {
            identity: identity.to_owned(),
            address: ([10, 0, 0, 7], 41_000).into(),
        }
    }

    fn lock() -> ListedLock {
        ListedLock {
            key: "jobs/\u{1b}1".to_owned(),
            token: 4006,
            lease_seconds: 30,
            remaining_ms: 12_340,
            held_ms: 17_660,
            waiters: 2,
            holder: Some(client("cron")),
            identity: None,
            sticky: None,
            slot: None,
            terms: ListedTerms::default(),
            queue: vec![ListedWaiter {
                client: client("web"),
                terms: ListedTerms::default(),
                waited_ms: 2_000,
                remaining_ms: 500,
                urgent: false,
                endless: false,
            }],
        }
    }

    #[test]
    fn a_lock_is_one_sentence_and_a_line_for_each_waiter() {
        assert_eq!(
            holders(&HeldKey(vec![lock()])),
            [
                "\"jobs/\\u{1b}1\" is held under token 4006: granted 17.6 s ago to cron at \
              10.0.0.7:41000, 12.3 s left of a lease of 30 s, 2 waiters"
            ]
        );
        let first = "  1. web at 10.0.0.7:41000 has waited for 2.0 s, and gives up in 500 ms";
        assert_eq!(queue(&lock()), [first, "  and 1 more"]);
    }

    #[test]
    fn a_sticky_lock_has_its_name_and_its_real_end() {
        let described = |name: &str, endless, record| {
            describe(&HeldKey(vec![ListedLock {
                key: "k".to_owned(),
                lease_seconds: 7200,
                remaining_ms: 7_000_000,
                sticky: Some(ListedSticky {
                    name: name.to_owned(),
                    endless,
                    record,
                }),
                ..lock()
            }]))
        };
        let held = r#""k" is held under token 4006: granted 17.6 s ago to cron at 10.0.0.7:41000"#;
        assert_eq!(
            described("db\u{1b}", false, false),
            format!(
                r#"{held} as "db\u{{1b}}", 1 h 56 min left of a lease of 2 h 0 min, 2 waiters"#
            )
        );
        assert_eq!(
            described("db", true, false),
            format!(r#"{held} as "db", without an end, 2 waiters"#)
        );
        assert_eq!(
            described("once", false, true),
            "\"k\" is the record of a run, token 4006: written 17.6 s ago by cron at \
             10.0.0.7:41000, remembered for another 1 h 56 min"
        );
    }

    #[test]
    fn a_shared_key_has_a_line_for_each_holder() {
        let inherited = |token, label: &str, limit| ListedLock {
            token,
            held_ms: 7_500_000,
            holder: None,
            identity: Some("web".to_owned()),
            terms: ListedTerms {
                label: label.to_owned(),
                limit,
            },
            ..lock()
        };
        let held = HeldKey(vec![inherited(7, "\u{1b}\"", 1024), inherited(8, "", 3)]);
        let rest = "12.3 s left of a lease of 30 s";
        let expected = [
            r#""jobs/\u{1b}1" has 2 holders, 2 waiters"#.to_owned(),
            format!(r#"  token 7: granted 2 h 5 min ago to web ("\u{{1b}}\"", shared), {rest}"#),
            format!("  token 8: granted 2 h 5 min ago to web (1 of 3), {rest}"),
        ];
        assert_eq!(holders(&held), expected);
    }
}
