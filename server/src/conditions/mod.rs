//! Conditions that are found by polling: one warning when one begins, and one when it ends.
//!
//! A task polls the node once a second, through the same reports as the admin endpoint, so no
//! request pays for it. Each submodule defines some of the conditions, and
//! docs/reference/LOGS.md tells operators what to do about each.
//!
//! Most are a [`support::condition::Condition`], as are the [notices](raft::node::Notice). Those of
//! a node are set by the task that finds them, because some begin and end between two polls.

mod cluster;
pub(crate) mod files;
mod gates;
mod interval;
mod settings;
mod sticky;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raft::Node;
use raft::node::{Notices, Topic};
use support::reloadable::Reloadable;
use tokio::time::{sleep, timeout};

use crate::config::Cluster;
use crate::reload::ReloadStatus;
use crate::sessions::ServerView;
use cluster::ClusterWarnings;
use files::{Evidence, FileNotices, MismatchWatch, NodeFiles};
use gates::GateWarnings;
use interval::POLL_INTERVAL;

/// Returns the notices that [`log`] sets, none of which holds.
pub(crate) fn notices() -> Notices {
    Notices::of(&[
        Topic::StickyPlaces,
        Topic::OrphanedLocks,
        Topic::JobTable,
        Topic::AutoBootstrap,
        Topic::PeerList,
    ])
}

/// Keeps `notices` up to date until the future is dropped. `address` is this node's client address,
/// and `is_new` is true if it started without data.
pub(crate) async fn watch_files(
    address: String,
    is_new: bool,
    server: ServerView,
    node: Option<Arc<Node>>,
    files: Reloadable<ReloadStatus>,
    notices: Arc<FileNotices>,
) -> Infallible {
    let mut mismatch = MismatchWatch::default();
    loop {
        let (files, now) = (files.get(), SystemTime::now());
        let evidence = Evidence {
            authenticated: server.metrics().authenticated.get(),
            refusals: server.metrics().certificate_refusals.get(),
            is_new_among_matching: is_new && notices.most_certificates_match(),
        };
        let mut own = NodeFiles::new(&address, server.identities().get().hash(), &files, now);
        own.mismatch = mismatch
            .poll(&files.certificates, evidence, now)
            .map(str::to_owned);
        let members = node
            .as_ref()
            .map(|node| node.overview().members)
            .unwrap_or_default();
        let members = Vec::from_iter(members.into_iter().map(|member| member.peer.client));
        notices.poll(
            own,
            members,
            UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Logs the warnings and sets `notices` until the future is dropped. A node of a cluster comes with
/// its settings.
pub(crate) async fn log(
    server: ServerView,
    node: Option<(Arc<Node>, &Cluster)>,
    notices: Arc<Notices>,
) -> Infallible {
    let (driver, mut polls_to_skip) = (server.driver(), 0);
    let mut cluster = node.map(|(node, config)| {
        let timeout = Duration::from_millis(config.election_timeout_ms);
        (node, config, ClusterWarnings::new(timeout))
    });
    let mut gates = GateWarnings::new();
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some((node, config, cluster)) = &mut cluster {
            let overview = node.overview();
            cluster.look(&overview, &node.metrics().log_syncs);
            settings::check(config, &overview, &notices);
        }
        let Ok(Some(report)) = timeout(POLL_INTERVAL, driver.report()).await else {
            continue;
        };
        gates.look(&report.gauges, report.coordinator.busy);
        if polls_to_skip > 0 {
            polls_to_skip -= 1;
        } else if let Ok(Some(census)) = timeout(POLL_INTERVAL, driver.census()).await {
            polls_to_skip = sticky::check(&census, &server.identities().get(), &notices);
        }
    }
}
