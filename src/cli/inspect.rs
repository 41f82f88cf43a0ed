//! `ticketing inspect`: one lock, as far as the leader knows.

use clap::Args;
use serde::Serialize;

use super::admin_client::{AdminArgs, AdminClient, OutputFormat};
use super::answering_nodes::{AnsweringNode, AnsweringNodes};
use super::exit::EXIT_UNAVAILABLE;
use super::locks::{list, warn_unless_leader};
use super::run::{block_on, or_usage};
use super::text_table::{brief, grouped};
use crate::admin::ListedLock;

/// The arguments of `inspect`.
#[derive(Args, Debug)]
pub struct InspectArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// The lock's name
    key: String,
}

/// A lock in JSON.
#[derive(Serialize)]
struct InspectedLock<'a> {
    held: bool,
    #[serde(flatten)]
    lock: Option<&'a ListedLock>,
}

/// Asks and shows; the exit code is 0 if a node with a quorum answered, else 69.
pub fn run(args: &InspectArgs) -> u8 {
    let client = match or_usage(args.admin.client()) {
        Ok(client) => client,
        Err(code) => return code,
    };
    block_on(async {
        let found = async {
            let node = AnsweringNodes::up_to_date(&client).await?;
            let node = node.or_its_leader(&client).await;
            warn_unless_leader(&node);
            find(&client, &node, &args.key).await
        };
        Ok(match found.await {
            Ok(lock) => {
                show(&args.key, lock.as_ref(), args.admin.output());
                0
            }
            Err(line) => {
                complain!("{line}");
                EXIT_UNAVAILABLE
            }
        })
    })
}

/// Returns the lock `key` if it is held, as `node` knows it.
pub(super) async fn find(
    client: &AdminClient,
    node: &AnsweringNode,
    key: &str,
) -> Result<Option<ListedLock>, String> {
    // In order of key it comes before all that begin with it.
    let locks = list(client, node, key, 1).await?.locks;
    Ok(locks.into_iter().find(|lock| lock.key == key))
}

fn show(key: &str, lock: Option<&ListedLock>, output: OutputFormat) {
    if output == OutputFormat::Json {
        let held = lock.is_some();
        let text = serde_json::to_string_pretty(&InspectedLock { held, lock });
        say!("{}", text.expect("plain data always encodes"));
        return;
    }
    match lock {
        Some(lock) => {
            say!("{}", describe(lock));
            for line in queue(lock) {
                say!("{line}");
            }
        }
        None => say!("{key:?} is not held"),
    }
}

/// Returns a sentence about a held lock.
pub(super) fn describe(lock: &ListedLock) -> String {
    let waiters = match lock.waiters {
        0 => "no waiters".to_owned(),
        1 => "1 waiter".to_owned(),
        waiters => format!("{} waiters", grouped(waiters)),
    };
    let holder = match &lock.holder {
        Some(holder) => holder.to_string(),
        None => "a client that only the leader of that time knew".to_owned(),
    };
    format!(
        "{:?} is held under token {}: granted {} ago to {holder}, {} left of a lease of {} s, \
         {waiters}",
        lock.key,
        lock.token,
        brief(lock.held_ms),
        brief(lock.remaining_ms),
        lock.lease_seconds
    )
}

/// Returns a line for each waiter, in the order in which they are served.
fn queue(lock: &ListedLock) -> Vec<String> {
    let lines = (1..).zip(&lock.queue).map(|(place, waiter)| {
        format!(
            "  {place}. {} has waited for {}, and gives up in {}",
            waiter.client,
            brief(waiter.waited_ms),
            brief(waiter.remaining_ms)
        )
    });
    let unlisted = lock.waiters.saturating_sub(lock.queue.len() as u64);
    let more = (unlisted > 0).then(|| format!("  and {} more", grouped(unlisted)));
    lines.chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{ListedClient, ListedWaiter};

    #[test]
    fn a_lock_is_one_sentence_and_a_line_for_each_waiter() {
        let client = |identity: &str| ListedClient {
            identity: identity.to_owned(),
            address: ([10, 0, 0, 7], 41_000).into(),
        };
        let lock = ListedLock {
            key: "jobs/\u{1b}1".to_owned(),
            token: 4006,
            lease_seconds: 30,
            remaining_ms: 12_340,
            held_ms: 17_660,
            waiters: 2,
            holder: Some(client("cron")),
            queue: vec![ListedWaiter {
                client: client("web"),
                waited_ms: 2_000,
                remaining_ms: 500,
            }],
        };
        assert_eq!(
            describe(&lock),
            "\"jobs/\\u{1b}1\" is held under token 4006: granted 17.6 s ago to cron at \
             10.0.0.7:41000, 12.3 s left of a lease of 30 s, 2 waiters"
        );
        let first = "  1. web at 10.0.0.7:41000 has waited for 2.0 s, and gives up in 500 ms";
        assert_eq!(queue(&lock), [first, "  and 1 more"]);
    }
}
