//! The answer that `top` shows, and its plain text.

use crate::admin::{LEADER_PREFIX, Top};
use crate::cli::admin_client::AdminClient;
use crate::cli::text_table::{Align, TextTable};

/// The result of asking all nodes once.
pub(super) struct Picture {
    /// The answer of the newest leader, directly or through another node; else that node's own.
    pub(super) top: Option<Top>,
    /// One line for each node without an answer.
    pub(super) problems: Vec<String>,
}

impl Picture {
    pub(super) async fn ask(client: &AdminClient) -> Self {
        let (mut tops, mut problems) = (Vec::new(), Vec::new());
        for (admin, answer) in client.ask_all::<Top>("/v1/top").await {
            match answer {
                Ok(top) => tops.push((admin, top)),
                Err(error) => problems.push(format!("admin {admin}: {error}")),
            }
        }
        let top = match tops
            .into_iter()
            .max_by_key(|(_, top)| (top.active, top.term))
        {
            Some((admin, own)) if !own.active => {
                let leader = format!("{admin}{LEADER_PREFIX}");
                // Without the leader's answer, the heading of this one says who leads.
                Some(client.ask(&leader, "/v1/top").await.unwrap_or(own))
            }
            best => best.map(|(_, top)| top),
        };
        Self { top, problems }
    }
}

/// Returns the heading and the tables.
pub(super) fn lines(top: &Top) -> Vec<String> {
    let mut lines = vec![top.heading.clone()];
    lines.extend(top.warnings.iter().cloned());
    for panel in &top.panels {
        let sides = [Align::Left]
            .into_iter()
            .chain(std::iter::repeat(Align::Right));
        let mut table = TextTable::new(panel.columns.iter().map(String::as_str).zip(sides));
        for row in &panel.rows {
            table.row(row.clone());
        }
        lines.extend([String::new(), panel.title.clone()]);
        lines.extend(table.lines().iter().map(|line| format!("  {line}")));
    }
    lines
}
