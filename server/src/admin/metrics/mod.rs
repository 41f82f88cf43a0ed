//! The page at `/metrics`, in Prometheus' text format.
//!
//! Metrics are plain numbers where things happen (in the coordinator, the driver, the node, the
//! log); here, and only here, they get names. The page is made anew for each scrape from one
//! [report](super::report), so there is no registry. To add one, count it where it happens, name it
//! here with a help text, and list it in docs/reference/METRICS.md; a test compares the two.
//!
//! The size of the page depends on the numbers of members, identities and scheduled [jobs] only. No
//! other label takes its values from clients.
//!
//! A metric that is not known is left out, not shown as zero: those of the coordinator when it does
//! not answer, those of the cluster in single mode, a member's lag on a node that does not lead.

mod coordinator;
mod files;
pub(super) mod jobs;
mod node;
mod page;
mod process;

use std::time::Duration;

use page::Page;

use super::health;
use super::report::NodeReport;
use crate::history::History;
use crate::http::HttpMetrics;
use crate::logging;
use crate::reload::ReloadStatus;
use crate::sessions::{ServerMetrics, ServerView};

/// The content type of the text format.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Makes the page.
pub(super) fn page(
    report: &NodeReport,
    server: &ServerView,
    http: &HttpMetrics,
    files: &ReloadStatus,
    blocking_age: Option<Duration>,
) -> String {
    let mut page = Page::default();
    page.labelled_gauge(
        "ticketing_build_info",
        "Always 1; the label names the program's version.",
        "version",
        [(env!("CARGO_PKG_VERSION"), 1_u64)],
    );
    let ready = health::is_ready(&health::readiness(report));
    page.gauge(
        "ticketing_ready",
        "1 if this node can do its part (what /readyz says), else 0.",
        ready,
    );
    page.counter(
        "ticketing_log_lines_dropped_total",
        "Log lines that were lost because standard error did not take them.",
        logging::dropped_lines(),
    );
    page.counter(
        "ticketing_history_lines_dropped_total",
        "Ended grants under HISTORY_LOG_PREFIXES whose log lines were dropped.",
        server.history().map_or(0, History::dropped_lines),
    );
    process::add(&mut page);
    files::add(&mut page, files);
    connections(&mut page, report, server.metrics());
    connections_by_identity(&mut page, server);
    http_requests(&mut page, http);
    if let Some(driver) = &report.driver {
        coordinator::add(&mut page, driver);
    }
    page.known_gauge(
        "ticketing_endless_lock_blocking_age_seconds",
        "Age of the oldest grant without an end whose key has waiters; 0 if there is none.",
        blocking_age.map(|age| age.as_secs_f64()),
    );
    if let Some(raft) = &report.raft {
        node::add(&mut page, raft, report.active());
    }
    node::add_notices(&mut page, report);
    if report.raft.is_some() || report.driver.is_some() {
        node::add_locks(&mut page, &report.table());
    }
    page.text()
}

fn http_requests(page: &mut Page, http: &HttpMetrics) {
    page.labelled_counter(
        "ticketing_http_responses_total",
        "Responses of the HTTP API on this node, by ok or their error code.",
        "code",
        http.responses(),
    );
    page.counter(
        "ticketing_http_relayed_total",
        "HTTP requests that this node passed to the leader, retries included.",
        http.relayed.get(),
    );
}

fn connections_by_identity(page: &mut Page, server: &ServerView) {
    let identities = server.identities().get();
    let counts = server.metrics().by_identity.report(&identities);
    page.labelled_gauge(
        "ticketing_identity_connections",
        "Connections that an identity has to this node.",
        "identity",
        counts.iter().map(|(name, count)| (&**name, count.open)),
    );
    page.labelled_counter(
        "ticketing_identity_connections_denied_total",
        "Connections that found their identity's max_connections reached.",
        "identity",
        counts.iter().map(|(name, count)| (&**name, count.refused)),
    );
}

fn connections(page: &mut Page, report: &NodeReport, server: &ServerMetrics) {
    page.gauge(
        "ticketing_connections",
        "Client connections that are open, those in their handshake included.",
        report.connections,
    );
    page.gauge(
        "ticketing_connections_max",
        "The most client connections that can be open: MAX_CONNECTIONS, or fewer if the limit on \
         open files is too low.",
        report.connections_max,
    );
    page.counter(
        "ticketing_connections_accepted_total",
        "Client connections that got a slot.",
        server.connections.get(),
    );
    page.counter(
        "ticketing_connections_turned_away_total",
        "Client connections that found ticketing_connections_max reached.",
        server.turned_away.get(),
    );
    let raft = report.raft.as_ref();
    let evicted = [
        ("client", Some(server.failed_evicted.get())),
        ("peer", raft.map(|raft| raft.metrics.peers_pushed_out)),
        ("admin", Some(report.admin_evicted)),
    ];
    page.labelled_counter(
        "ticketing_connections_pushed_out_total",
        "Connections that gave way to others before they had authenticated, by port.",
        "port",
        evicted
            .into_iter()
            .filter_map(|(port, count)| Some((port, count?))),
    );
    page.counter(
        "ticketing_sessions_opened_total",
        "Client connections that came through their handshake.",
        server.sessions.get(),
    );
    page.labelled_counter(
        "ticketing_handshakes_failed_total",
        "Client connections that ended in their handshake, by reason.",
        "reason",
        [
            ("tls", server.failed_tls.get()),
            ("auth", server.failed_auth.get()),
            ("line", server.failed_line.get()),
            ("deadline", server.failed_deadline.get()),
            ("lost", server.failed_lost.get()),
        ],
    );
    page.counter(
        "ticketing_slow_clients_closed_total",
        "Sessions that were closed because their client did not read.",
        server.slow.get(),
    );
    page.counter(
        "ticketing_sessions_panicked_total",
        "Sessions that were closed because of a defect of the server.",
        server.panicked.get(),
    );
    page.counter(
        "ticketing_malformed_frames_total",
        "Sessions that were closed for a malformed frame.",
        server.malformed.get(),
    );
}
