//! Finds and describes problems with the members' files. Times are Unix seconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::config::{PEER_TLS_CA, RENEW_AUTHORITY, RENEW_CERTIFICATE};
use crate::reload::{ReloadStatus, ServedChain, Validity};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The warning begins at most this long before an expiry.
const WARNING_SECONDS_MAX: u64 = 30 * DAY_SECONDS;

/// The warning takes the last of this many parts of a lifetime, about 4 %. That is after a timely
/// renewal: cert-manager and step-ca renew with a third left, and Vault's agent with about a tenth,
/// less some jitter. And it leaves the two years of `init` their 30 days.
const LIFETIME_PARTS: u64 = 24;

/// The time in which an expiry is announced.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Warning {
    start: u64,
    end: u64,
}

impl Warning {
    /// Returns the most urgent of the warnings that have begun, or else the next to begin.
    fn first(periods: impl Iterator<Item = Validity>, now: SystemTime) -> Option<Self> {
        let warnings = periods.map(|period| {
            let end = unix(period.end);
            let part = end.saturating_sub(unix(period.start)) / LIFETIME_PARTS;
            let start = end - part.min(WARNING_SECONDS_MAX);
            Self { start, end }
        });
        warnings.min_by_key(|warning| (warning.start.max(unix(now)), warning.end))
    }
}

fn unix(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// The facts about one node's files. Nodes exchange them as JSON, so a new field must be optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeFiles {
    /// Its client address.
    pub(super) address: String,
    pub(super) identities_hash: Option<String>,
    /// The first expiry in its own chains.
    pub(super) certificate_end: Option<u64>,
    /// The last expiry among its CAs. During a rotation, the old CA may expire without harm.
    pub(super) last_ca_end: Option<u64>,
    /// True if it has refused the present content of a file.
    pub(super) reload_failed: bool,
    /// The first warning about its own chains.
    pub(super) certificate_warning: Option<Warning>,
    /// The first warning about its CAs.
    pub(super) ca_warning: Option<Warning>,
    /// True if it has a certificate for clients that fits its address.
    pub(super) certificate_matches: bool,
    /// Half a sentence about that certificate, if clients probably refuse it.
    pub(crate) mismatch: Option<String>,
}

impl NodeFiles {
    pub(crate) fn new(
        address: &str,
        identities_hash: Option<&str>,
        files: &ReloadStatus,
        now: SystemTime,
    ) -> Self {
        let periods = |of_cas: bool| {
            let files = files.certificates.iter();
            let files = files.filter(move |file| (file.flag == PEER_TLS_CA.flag) == of_cas);
            files.flat_map(move |file| file.watched(now))
        };
        let (chains, authorities) = (|| periods(false), || periods(true));
        let served = ServedChain::among(&files.certificates);
        Self {
            address: address.to_owned(),
            identities_hash: identities_hash.map(str::to_owned),
            certificate_end: chains().map(|one| unix(one.end)).min(),
            last_ca_end: authorities().map(|one| unix(one.end)).max(),
            certificate_warning: Warning::first(chains(), now),
            ca_warning: Warning::first(authorities(), now),
            certificate_matches: served.is_some_and(|chain| chain.mismatch.is_none()),
            mismatch: None,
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
    let due = |warning: Option<Warning>| Some(warning.filter(|it| it.start <= now)?.end);
    let (facts, cure) = describe_ends(
        &valid,
        &|node| due(node.certificate_warning),
        &|node| due(node.ca_warning),
        now,
    )?;
    Some(format!(
        "{facts}. To keep clients and peers connecting, {cure}"
    ))
}

pub(super) fn expired(nodes: &[&NodeFiles], now: u64) -> Option<String> {
    let (facts, cure) = describe_ends(
        nodes,
        &|node| node.certificate_end.filter(|end| *end < now),
        &|node| node.last_ca_end.filter(|end| *end < now),
        now,
    )?;
    Some(format!(
        "{facts}. New connections fail, and a stopped node cannot start. Do not restart: {cure}. \
         Check the dates of any issuers in the same file too"
    ))
}

/// Returns one of a node's expiries, if it is to be reported.
type End<'a> = &'a dyn Fn(&NodeFiles) -> Option<u64>;

/// Describes the expiries of certificates and CAs, and names the cure.
fn describe_ends(
    nodes: &[&NodeFiles],
    certificate_end: End<'_>,
    ca_end: End<'_>,
    now: u64,
) -> Option<(String, &'static str)> {
    let describe = |what: &str, end: End<'_>| {
        let ends = nodes
            .iter()
            .filter_map(|node| Some((&*node.address, end(node)?)));
        let (addresses, ends): (Vec<_>, Vec<_>) = ends.unzip();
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
    let certificates = describe("the certificate", certificate_end);
    match (describe("a CA", ca_end), certificates) {
        // No certificate from `init` outlasts its CA, so `--renew` would not help.
        (Some(ca), Some(certificates)) => Some((format!("{certificates}; {ca}"), RENEW_AUTHORITY)),
        (Some(ca), None) => Some((ca, RENEW_AUTHORITY)),
        (None, certificates) => Some((certificates?, RENEW_CERTIFICATE)),
    }
}

pub(super) fn mismatches(nodes: &[&NodeFiles]) -> Option<String> {
    let facts = nodes.iter().filter_map(|node| {
        let reason = node.mismatch.as_ref()?;
        Some(format!("the certificate of {} {reason}", node.address))
    });
    let facts = Vec::from_iter(facts).join("; ");
    (!facts.is_empty()).then(|| {
        format!(
            "{facts}. Clients that verify it cannot connect: replace the file in TLS_CERT. If it \
             is meant for a proxy, restart the node to clear this notice"
        )
    })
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

/// Leaves the error to the nodes' logs, because not every reader of the status may see what is in
/// the files.
pub(super) fn failed_reloads(nodes: &[&NodeFiles]) -> Option<String> {
    let failed = nodes.iter().filter(|node| node.reload_failed);
    let addresses = Vec::from_iter(failed.map(|node| node.address.as_str())).join(", ");
    (!addresses.is_empty()).then(|| {
        format!(
            "a changed identities file, secret or certificate was refused on {addresses}. The old \
             one stays in use, but a restart may fail. The node's log names the file and the error"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reload::CertificateFile;

    /// The day of the tests' clock.
    const TODAY: u64 = 4000;

    fn period(lifetime: u64, end: u64) -> Validity {
        let [start, end] = [end - lifetime, end].map(|at| UNIX_EPOCH + Duration::from_secs(at));
        Validity { start, end }
    }

    fn node(chain: &[Validity], others: &[Validity], cas: &[Validity], now: u64) -> NodeFiles {
        let files = [("tls-cert", chain, others), ("peer-tls-ca", cas, &[])];
        let files = files.map(|(flag, needed, others)| CertificateFile {
            flag,
            needed: needed.into(),
            others: others.into(),
            served: None,
        });
        let files = ReloadStatus {
            refused: 0,
            certificates: files.into(),
        };
        NodeFiles::new("a:1", None, &files, UNIX_EPOCH + Duration::from_secs(now))
    }

    #[test]
    fn the_warning_begins_only_after_an_issuer_should_have_renewed() {
        let now = TODAY * DAY_SECONDS;
        for lifetime in [300, 3600, DAY_SECONDS, 30 * DAY_SECONDS, 90 * DAY_SECONDS] {
            for (percent_left, warns) in [(100, false), (33, false), (5, false), (4, true)] {
                let one = [period(lifetime, now + lifetime * percent_left / 100)];
                for node in [node(&one, &[], &[], now), node(&[], &[], &one, now)] {
                    assert_eq!(expiring(&[&node], now).is_some(), warns, "{node:?}");
                }
            }
        }
    }

    #[test]
    fn a_cross_signature_is_announced_behind_a_short_certificate_but_its_expiry_is_no_failure() {
        let now = TODAY * DAY_SECONDS;
        let with = |end| {
            node(
                &[period(3600, now + 3600)],
                &[period(now / 2, end)],
                &[],
                now,
            )
        };
        let text = expiring(&[&with(now + 9 * DAY_SECONDS)], now).unwrap();
        assert!(text.contains("within 10 days"), "{text}");
        let nodes = [&with(now - 1)];
        assert_eq!((expiring(&nodes, now), expired(&nodes, now)), (None, None));
    }

    #[test]
    fn the_warning_begins_30_days_early_and_names_the_command_that_helps() {
        let now = (TODAY + 10) * DAY_SECONDS + 1;
        // The days on which the certificate, the first CA and the last CA end.
        for (days, warning, failure) in [
            ([41, 41, 41], None, None),
            ([40, 99, 99], Some("within 30 days, at 1981-01-23"), None),
            ([11, 99, 99], Some("init --renew`"), None),
            ([10, 99, 99], None, Some("init --renew`")),
            ([99, 40, 40], Some("a CA of a:1 expires within 30"), None),
            ([40, 40, 40], Some("init --renew-ca`"), None),
            ([99, 10, 10], None, Some("init --renew-ca`")),
            ([99, 10, 99], Some("a CA of a:1 expired"), None),
        ] {
            let [own, first, last] =
                days.map(|day| period(730 * DAY_SECONDS, (TODAY + day) * DAY_SECONDS));
            let nodes = [&node(&[own], &[], &[first, last], now)];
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
