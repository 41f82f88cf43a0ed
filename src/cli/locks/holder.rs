//! Describes holders: the label that a command gives itself, and the messages that show which
//! holders a `lock` or `acquire` is waiting for, or timed out on.
//!
//! The lookup runs beside the wait and changes nothing about it. An admin endpoint knows more, so
//! it is asked first if one is known. Otherwise the client port answers.

use std::time::Duration;

use client::{Client, Holder, Key, Label};
use rustix::process::getuid;
use tokio::time::timeout;
use wire::{HolderName, LABEL_BYTES_MAX};

use super::inspect::{self, HeldKey, find};
use crate::cli::admin_client::AdminClient;
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::connect::ConnectArgs;
use crate::cli::error::CliError;

/// The maximum number of holders that a waiting command names.
const NAMED_MAX: usize = 3;

/// How long a command that has failed may spend on finding out why.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it waits for an admin endpoint before that, which may be unreachable from this host.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns `USER@HOST pid N`, followed by `as NAME` for a sticky lock. The label is all that a
/// blocked caller can read on the client port.
pub(super) fn default_label(pid: u32, holder: Option<&HolderName>) -> Label {
    let user = ["USER", "LOGNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok());
    let user = user.filter(|user| !user.is_empty());
    let user = user.unwrap_or_else(|| format!("uid-{}", getuid().as_raw()));
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let host = host.as_deref().map_or("unknown-host", str::trim);
    let holder = holder.map_or(String::new(), |holder| format!(" as {}", holder.as_str()));
    let (mut name, suffix) = (
        format!("{user}@{host}").replace('\n', ""),
        format!(" pid {pid}{holder}"),
    );
    while name.len() + suffix.len() > LABEL_BYTES_MAX {
        name.pop();
    }
    Label::try_from(name + &suffix).expect("it is one short line")
}

/// Returns a line about `holders` that names the first `named_max` of them.
pub(super) fn describe_holders(key: &str, holders: &[Holder], named_max: usize) -> String {
    let name = |holder: &Holder| match holder.label.as_str() {
        "" => format!("under token {}", holder.token),
        label => format!("under token {} by {label:?}", holder.token),
    };
    let mut names: Vec<_> = holders.iter().take(named_max).map(name).collect();
    if holders.len() > named_max {
        names.push(format!("and by {} more", holders.len() - named_max));
    }
    match holders {
        [] => format!("{key:?} is free"),
        _ => format!("{key:?} is held {}", names.join(", ")),
    }
}

/// Returns a line for each of `keys` that others hold, or one about why that is not known. `own` is
/// the caller's label: with several keys it may already hold some.
pub(super) async fn lines(
    connect: &ConnectArgs,
    client: &Client,
    keys: &[Key],
    own: &Label,
) -> Vec<String> {
    let mut admin_fault = String::new();
    if let [key] = keys {
        match from_admin(connect, key.as_str()).await {
            Ok(held) => return held.iter().map(describe_grants).collect(),
            Err(fault) => admin_fault = format!("; {fault}"),
        }
    }
    let mut lines = Vec::new();
    for key in keys {
        match client.holders(key).await {
            Ok(mut holders) => {
                holders.retain(|holder| keys.len() == 1 || holder.label != *own);
                if !holders.is_empty() {
                    lines.push(describe_holders(key.as_str(), &holders, NAMED_MAX));
                }
            }
            Err(error) => {
                return vec![format!(
                    "its holder can't be looked up: {error}{admin_fault}"
                )];
            }
        }
    }
    lines
}

/// Returns who holds `keys` after a wait for them has timed out, as the end of a sentence. Keys
/// that the caller may not read, or that take too long to look up, are left out.
pub(super) async fn explain_refusal(
    connect: &ConnectArgs,
    client: &Client,
    keys: &[Key],
    own: &Label,
    permits: Option<u16>,
) -> String {
    if let [key] = keys
        && let Ok(Ok(Some(held))) = timeout(ADMIN_TIMEOUT, from_admin(connect, key.as_str())).await
    {
        let hint = permits.map(|permits| disagreement(held.grants().len(), permits.into()));
        return format!("; {}{}", describe_grants(&held), hint.unwrap_or_default());
    }
    let mut text = String::new();
    let look_up = async {
        for key in keys {
            let mut holders = client.holders(key).await.unwrap_or_default();
            holders.retain(|holder| keys.len() == 1 || holder.label != *own);
            if holders.is_empty() {
                continue;
            }
            text += &format!("; {}", describe_holders(key.as_str(), &holders, NAMED_MAX));
            // With several keys it is unknown which one was refused.
            if let Some(permits) = permits.filter(|_| keys.len() == 1) {
                text += &disagreement(holders.len(), permits.into());
            }
        }
    };
    let _ = timeout(EXPLAIN_TIMEOUT, look_up).await;
    text
}

/// Infers a disagreement from the number of holders, because a watch does not report their limits.
fn disagreement(holders: usize, permits: usize) -> String {
    let disagree = "disagree about the number of permits, and the smallest applies";
    if holders > permits {
        format!("; that is more than --permits {permits}: the callers {disagree}")
    } else if holders < permits {
        format!(
            "; that is fewer than --permits {permits}: unless one has just left, the callers \
             {disagree}"
        )
    } else {
        String::new()
    }
}

async fn from_admin(connect: &ConnectArgs, key: &str) -> Result<Option<HeldKey>, CliError> {
    let client = AdminClient::from_environment(connect.is_dev());
    let client = client.ok_or_else(|| CliError::usage("TICKETING_ADMIN_ADDRS is not set"))??;
    let node = AnsweringNodes::up_to_date(&client).await?;
    find(&client, &node.or_its_leader(&client).await, key).await
}

/// Returns one line about a key, with the name and the time left of its first holders.
fn describe_grants(held: &HeldKey) -> String {
    let lines = inspect::holders(held);
    let parts = lines.iter().take(1 + NAMED_MAX).map(|line| line.trim());
    Vec::from_iter(parts).join("; ")
}

#[cfg(test)]
mod tests {
    use client::Token;

    use super::*;

    #[test]
    fn a_label_stays_text_and_a_long_list_is_cut() {
        let holders = [(7, "a\"\u{1b}[2J"), (8, ""), (9, "c")]
            .map(|(token, label)| Holder::new(Token::new(token), label.parse().unwrap()));
        assert_eq!(
            describe_holders("k", &holders, 2),
            r#""k" is held under token 7 by "a\"\u{1b}[2J", under token 8, and by 1 more"#
        );
    }
}
