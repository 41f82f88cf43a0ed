//! Finds and words what is wrong with the members' files. Times are Unix seconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::config::{PEER_TLS_CA, RENEW_AUTHORITY, RENEW_CERTIFICATE};
use crate::reload::ReloadStatus;

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The warning begins this long before an expiry.
const WARNING_SECONDS: u64 = 30 * DAY_SECONDS;

/// The facts about one node's files. Nodes exchange them as JSON, so a new field must be optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeFiles {
    /// Its client address.
    pub(super) address: String,
    pub(super) identities_hash: Option<String>,
    /// The first expiry in its own chains.
    pub(super) certificate_end: Option<u64>,
    /// The first expiry among its CAs.
    pub(super) first_ca_end: Option<u64>,
    /// The last one. During a rotation, the old CA may expire without harm.
    pub(super) last_ca_end: Option<u64>,
    /// True if it has refused the present content of a file.
    #[serde(default)]
    pub(super) reload_failed: bool,
}

impl NodeFiles {
    pub(crate) fn new(address: &str, identities_hash: Option<&str>, files: &ReloadStatus) -> Self {
        let ends = &files.certificates;
        let unix = |time: SystemTime| {
            time.duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs()
        };
        let authorities = ends.iter().find(|end| end.flag == PEER_TLS_CA.flag);
        let chains = ends.iter().filter(|end| end.flag != PEER_TLS_CA.flag);
        Self {
            address: address.to_owned(),
            identities_hash: identities_hash.map(str::to_owned),
            certificate_end: chains.map(|end| unix(end.at)).min(),
            first_ca_end: authorities.map(|end| unix(end.at)),
            last_ca_end: authorities.map(|end| unix(end.last)),
            reload_failed: files.refused > 0,
        }
    }

    pub(super) fn has_expired(&self, now: u64) -> bool {
        let ends = [self.certificate_end, self.last_ca_end];
        ends.into_iter().flatten().any(|end| end < now)
    }
}

pub(super) fn expiring(nodes: &[&NodeFiles], now: u64) -> Option<String> {
    let valid = Vec::from_iter(nodes.iter().copied().filter(|node| !node.has_expired(now)));
    let (facts, cure) = ends_before(&valid, |node| node.first_ca_end, now + WARNING_SECONDS, now)?;
    Some(format!(
        "{facts}. To keep clients and peers connecting, {cure}"
    ))
}

pub(super) fn expired(nodes: &[&NodeFiles], now: u64) -> Option<String> {
    let (facts, cure) = ends_before(nodes, |node| node.last_ca_end, now, now)?;
    Some(format!(
        "{facts}. New connections fail, and a stopped node cannot start. Do not restart: {cure}"
    ))
}

/// Reads one of a node's expiries.
type End = fn(&NodeFiles) -> Option<u64>;

/// Describes the CAs and certificates that end before `limit`, and names the cure.
fn ends_before(
    nodes: &[&NodeFiles],
    ca_end: End,
    limit: u64,
    now: u64,
) -> Option<(String, &'static str)> {
    let describe = |what: &str, end: End| {
        let ends = nodes
            .iter()
            .filter_map(|node| Some((&*node.address, end(node)?)));
        let (addresses, ends): (Vec<_>, Vec<_>) = ends.filter(|(_, end)| *end < limit).unzip();
        let (first, addresses) = (ends.into_iter().min()?, addresses.join(", "));
        let at = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(first));
        Some(
            match first.checked_sub(now).map(|left| left / DAY_SECONDS + 1) {
                None => format!("{what} of {addresses} expired at {at}"),
                Some(1) => format!("{what} of {addresses} expires within a day, at {at}"),
                Some(days) => format!("{what} of {addresses} expires within {days} days, at {at}"),
            },
        )
    };
    let certificates = describe("the certificate", |node| node.certificate_end);
    match (describe("a CA", ca_end), certificates) {
        // No certificate from `init` outlasts its CA, so `--renew` would not help.
        (Some(ca), Some(certificates)) => Some((format!("{certificates}; {ca}"), RENEW_AUTHORITY)),
        (Some(ca), None) => Some((ca, RENEW_AUTHORITY)),
        (None, certificates) => Some((certificates?, RENEW_CERTIFICATE)),
    }
}

pub(super) fn identities(nodes: &[&NodeFiles]) -> Option<String> {
    let first = &nodes.first()?.identities_hash;
    if nodes.iter().all(|node| node.identities_hash == *first) {
        return None;
    }
    let hashes = nodes.iter().map(|node| {
        let hash = node.identities_hash.as_deref().unwrap_or("none");
        format!("{} has {hash}", node.address)
    });
    Some(format!(
        "the identities files differ, so another leader may refuse clients: {}. Give all nodes \
         the same file",
        Vec::from_iter(hashes).join(", ")
    ))
}

pub(super) fn failed_reloads(nodes: &[&NodeFiles]) -> Option<String> {
    let failed = nodes.iter().filter(|node| node.reload_failed);
    let addresses = Vec::from_iter(failed.map(|node| node.address.as_str())).join(", ");
    (!addresses.is_empty()).then(|| failed_reload(&addresses))
}

/// Describes a failed reload on these nodes. It leaves the error to their logs, because not every
/// reader of the status may see what is in the files.
pub fn failed_reload(addresses: &str) -> String {
    format!(
        "a changed identities file, secret or certificate was refused on {addresses}. The old one \
         stays in use, but a restart may fail. The node's log names the file and the error"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reload::CertificateEnd;

    #[test]
    fn the_warning_begins_30_days_early_and_names_the_command_that_helps() {
        let now = 10 * DAY_SECONDS + 1;
        // The days on which the certificate, the first CA and the last CA end.
        for (days, warning, failure) in [
            ([41, 41, 41], None, None),
            ([40, 99, 99], Some("within 30 days, at 1970-02-10"), None),
            ([11, 99, 99], Some("init --renew`"), None),
            ([10, 99, 99], None, Some("init --renew`")),
            ([99, 40, 40], Some("a CA of a:1 expires within 30"), None),
            ([40, 40, 40], Some("init --renew-ca`"), None),
            ([99, 10, 10], None, Some("init --renew-ca`")),
            ([99, 10, 99], Some("a CA of a:1 expired"), None),
        ] {
            let [own, first, last] =
                days.map(|day| UNIX_EPOCH + Duration::from_secs(day * DAY_SECONDS));
            let ends = [("tls-cert", own, own), ("peer-tls-ca", first, last)];
            let ends = ends.map(|(flag, at, last)| CertificateEnd { flag, at, last });
            let files = ReloadStatus {
                refused: 0,
                certificates: ends.into(),
            };
            let nodes = [&NodeFiles::new("a:1", None, &files)];
            for (text, part) in [
                (expiring(&nodes, now), warning),
                (expired(&nodes, now), failure),
            ] {
                assert_eq!(text.is_some(), part.is_some(), "{days:?}: {text:?}");
                let text = text.unwrap_or_default();
                assert!(text.contains(part.unwrap_or_default()), "{days:?}: {text}");
            }
        }
    }
}
