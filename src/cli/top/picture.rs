//! The answer that `top` shows, and its plain text.

use crate::admin::Top;
use crate::cli::admin_client::AdminClient;
use crate::cli::text_table::{Align, TextTable};

/// The result of asking all nodes once.
pub(super) struct Picture {
    /// The answer of the newest leader, else that of another node.
    pub(super) top: Option<Top>,
    /// One line for each node without an answer.
    pub(super) problems: Vec<String>,
}

impl Picture {
    pub(super) async fn ask(client: &AdminClient) -> Self {
        let (mut tops, mut problems) = (Vec::new(), Vec::new());
        for (admin, answer) in client.ask_all::<Top>("/v1/top").await {
            match answer {
                Ok(top) => tops.push(top),
                Err(error) => problems.push(format!("admin {admin}: {error}")),
            }
        }
        let top = tops.into_iter().max_by_key(|top| (top.active, top.term));
        Self { top, problems }
    }
}

/// Returns the heading and the tables.
pub(super) fn lines(top: &Top) -> Vec<String> {
    let mut lines = vec![top.heading.clone()];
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
