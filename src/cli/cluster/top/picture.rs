//! The response that `top` shows, and its rendering as plain text.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ticketing_server::admin::{LEADER_PREFIX, Panel, Top};

use crate::cli::admin_client::AdminClient;
use crate::cli::text_table::{Align, TextTable, grouped};

/// The result of asking all nodes once.
pub(super) struct Picture {
    /// The answer of the newest leader, directly or through another node; else that node's own.
    pub(super) top: Option<Top>,
    /// One line for each node without an answer.
    pub(super) problems: Vec<String>,
}

impl Picture {
    pub(super) async fn ask(client: &AdminClient, prefix: &str) -> Self {
        let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
        let path = format!("/v1/top?prefix={prefix}");
        let (mut tops, mut problems) = (Vec::new(), Vec::new());
        for (admin, answer) in client.ask_all::<Top>(&path).await {
            match answer {
                Ok(top) => tops.push((admin, top)),
                Err(error) => problems.push(format!("admin {admin}: {error}")),
            }
        }
        problems.extend(client.default_hint().filter(|_| tops.is_empty()));
        let top = match tops
            .into_iter()
            .max_by_key(|(_, top)| (top.active, top.term))
        {
            Some((admin, own)) if !own.active => {
                let leader = format!("{admin}{LEADER_PREFIX}");
                // Without the leader's answer, the heading of this one says who leads.
                Some(client.ask(&leader, &path).await.unwrap_or(own))
            }
            best => best.map(|(_, top)| top),
        };
        Self { top, problems }
    }
}

/// Returns the tables that come first, which are the jobs and the held locks, and the cluster's.
pub(super) fn sections(top: &Top) -> (Vec<&Panel>, &[Panel]) {
    let (cluster, locks) = top.panels.split_at(top.panels.len().saturating_sub(1));
    let jobs = top.jobs.iter().filter(|jobs| !jobs.rows.is_empty());
    (jobs.chain(locks).collect(), cluster)
}

/// Returns the title of a table with room for `rows_max` rows.
pub(super) fn title(panel: &Panel, rows_max: usize) -> String {
    let cut = panel.rows.len().saturating_sub(rows_max);
    let over = if panel.more { "over " } else { "" };
    match panel.left_out.saturating_add(cut) as u64 {
        0 => panel.title.clone(),
        more => format!("{}, {over}{} more not shown", panel.title, grouped(more)),
    }
}

/// Returns the warnings, the heading and the tables.
pub(super) fn lines(top: &Top) -> Vec<String> {
    let mut lines = top.warnings.clone();
    lines.push(top.heading.clone());
    let (first, cluster) = sections(top);
    for panel in first.into_iter().chain(cluster) {
        let sides = [Align::Left]
            .into_iter()
            .chain(std::iter::repeat(Align::Right));
        let mut table = TextTable::new(panel.columns.iter().map(String::as_str).zip(sides));
        for row in &panel.rows {
            table.row(row.clone());
        }
        lines.extend([String::new(), title(panel, usize::MAX)]);
        lines.extend(table.lines().iter().map(|line| format!("  {line}")));
    }
    lines
}
