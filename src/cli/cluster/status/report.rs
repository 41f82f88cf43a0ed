//! The text of `ticketing status`: a heading, a row for each node, and totals of the cluster.

use std::ops::Range;
use std::time::Instant;

use serde::Serialize;
use ticketing_server::admin::{MemberKind, MemberStatus, Mode, NodeRole, NodeStatus};
use ticketing_server::escape;

use super::clocks::ClockSkew;
use super::inconsistencies::{self, short};
use super::{level, notices, silence};
use crate::cli::text_table::{Align, TextTable, brief, grouped};

/// The answer of one node.
#[derive(Clone, Debug, Serialize)]
pub(super) struct NodeAnswer {
    /// The admin address that was asked.
    pub(super) admin: String,
    pub(super) status: Option<NodeStatus>,
    /// The reason for which there is no status.
    pub(super) error: Option<String>,
    /// The time from the request to the response.
    #[serde(skip)]
    pub(super) during: Range<Instant>,
}

/// Returns the two nodes whose clocks differ most, if they differ too much.
pub(super) fn clock_skew(nodes: &[NodeAnswer]) -> Option<ClockSkew<'_>> {
    let answers = nodes
        .iter()
        .filter_map(|node| Some((node.status.as_ref()?, &node.during)));
    ClockSkew::find(&Vec::from_iter(answers))
}

/// The style of a line on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Faint,
    Strong,
    Alarm,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line(Tone, String);

impl Line {
    pub(super) fn text(&self, colours: bool) -> String {
        let Self(tone, text) = self;
        let text = escape::inline(text);
        let code = match tone {
            Tone::Plain => return text,
            Tone::Faint => "2",
            Tone::Strong => "1",
            Tone::Alarm => "31",
        };
        if colours {
            format!("\u{1b}[{code}m{text}\u{1b}[0m")
        } else {
            text
        }
    }
}

/// Returns the whole text.
pub(super) fn lines(nodes: &[NodeAnswer]) -> Vec<Line> {
    let known: Vec<&NodeStatus> = nodes.iter().filter_map(|n| n.status.as_ref()).collect();
    let leader = leader(&known);
    let mut lines = heading(&known, leader);
    lines.extend(table(nodes, leader));
    let silent = leader
        .iter()
        .flat_map(|leader| silence::lines(leader, &known));
    lines.extend(silent.map(|text| Line(Tone::Alarm, text)));
    lines.extend(totals(&known, leader));
    let single = known.iter().find(|s| s.active && s.mode == Mode::Single);
    let level = leader.or(single.copied()).map(level::lines);
    let level = level.unwrap_or_default().into_iter();
    lines.extend(level.map(|text| Line(Tone::Plain, text)));
    lines.extend(
        inconsistencies::find(&known)
            .into_iter()
            .chain(clock_skew(nodes).iter().flat_map(ClockSkew::lines))
            .chain(notices::builds(&known))
            .chain(notices::lines(&known))
            .map(|text| Line(Tone::Alarm, text)),
    );
    lines
}

/// Returns the node that serves as the cluster's leader.
pub(super) fn leader<'a>(known: &[&'a NodeStatus]) -> Option<&'a NodeStatus> {
    // For a moment there may be two: one that was cut off has not noticed yet.
    known
        .iter()
        .copied()
        .filter(|status| status.active && status.mode == Mode::Cluster)
        .max_by_key(|status| status.term)
}

fn heading(known: &[&NodeStatus], leader: Option<&NodeStatus>) -> Vec<Line> {
    let Some(first) = known.first() else {
        return Vec::new();
    };
    let text = match (first.mode, leader) {
        (Mode::Single, _) => format!("single mode, version {}", first.version),
        (Mode::Cluster, leader) => {
            let term = known.iter().filter_map(|status| status.term).max();
            let id = known.iter().find_map(|status| status.cluster_id.as_deref());
            let named = known.iter().filter(|status| status.term == term);
            let named = named.filter_map(|status| status.leader.as_ref());
            // A leader that has answered says itself whether it serves.
            let mut named = named.filter(|leader| known.iter().all(|s| s.address != **leader));
            let leader = leader.map(|leader| &leader.address).or(named.next());
            format!(
                "cluster {}, term {}, version {}, {}",
                id.map_or("(none yet)", short),
                term.map_or("-".to_owned(), grouped),
                first.version,
                leader.map_or("no leader".to_owned(), |l| format!("{l} leads")),
            )
        }
    };
    vec![Line(Tone::Plain, text), Line(Tone::Plain, String::new())]
}

fn table(nodes: &[NodeAnswer], leader: Option<&NodeStatus>) -> Vec<Line> {
    let mut table = TextTable::new([
        ("  NODE", Align::Left),
        ("ROLE", Align::Left),
        ("READY", Align::Left),
        ("APPLIED", Align::Right),
        ("LAG", Align::Right),
        ("CONTACT", Align::Right),
        ("WAITERS", Align::Right),
        ("CONNS", Align::Right),
    ]);
    let mut tones = vec![Tone::Faint];
    for status in nodes.iter().filter_map(|node| node.status.as_ref()) {
        let (cells, tone) = answered(status, leader);
        table.row(cells);
        tones.push(tone);
    }
    // Members that gave no answer, as the leader sees them.
    let answered: Vec<&str> = nodes
        .iter()
        .filter_map(|node| Some(node.status.as_ref()?.address.as_str()))
        .collect();
    let members = leader.and_then(|leader| leader.members.as_deref());
    for member in members.unwrap_or_default() {
        if !answered.contains(&member.address.as_str()) {
            table.row(silent_member(member));
            tones.push(Tone::Faint);
        }
    }
    let rows = tones.into_iter().zip(table.lines());
    let mut lines: Vec<Line> = rows.map(|(tone, text)| Line(tone, text)).collect();
    for node in nodes {
        if let Some(error) = &node.error {
            let text = format!("  admin {}  unreachable: {error}", node.admin);
            lines.push(Line(Tone::Alarm, text));
        }
    }
    lines
}

fn answered(status: &NodeStatus, leader: Option<&NodeStatus>) -> (Vec<String>, Tone) {
    let leads = leader.is_some_and(|leader| leader.address == status.address);
    let members = leader.and_then(|leader| leader.members.as_deref());
    let member = members.and_then(|members| {
        let own = |member: &&MemberStatus| member.node_id == status.node_id;
        members.iter().find(own)
    });
    let (lag, contact) = match member {
        Some(member) if !leads => (lag(member), contact(member)),
        _ => ("-".to_owned(), "-".to_owned()),
    };
    let tone = match (status.ready, leads) {
        (false, _) => Tone::Alarm,
        (true, true) => Tone::Strong,
        (true, false) => Tone::Plain,
    };
    let mark = if leads { '*' } else { ' ' };
    let cells = vec![
        format!("{mark} {}", status.address),
        role(status).to_owned(),
        if status.ready { "yes" } else { "no" }.to_owned(),
        status.applied_index.map_or("-".to_owned(), grouped),
        lag,
        contact,
        grouped(status.waiters),
        grouped(status.connections),
    ];
    (cells, tone)
}

/// A member that was not asked, or did not answer.
fn silent_member(member: &MemberStatus) -> Vec<String> {
    let kind = match member.kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
    };
    let none = || "-".to_owned();
    vec![
        format!("  {}", member.address),
        format!("({kind})"),
        "?".to_owned(),
        none(),
        lag(member),
        contact(member),
        none(),
        none(),
    ]
}

fn lag(member: &MemberStatus) -> String {
    member.lag_entries.map_or("-".to_owned(), grouped)
}

fn contact(member: &MemberStatus) -> String {
    member.last_contact_ms.map_or("never".to_owned(), brief)
}

fn role(status: &NodeStatus) -> &'static str {
    let Some(role) = status.role else {
        return "single";
    };
    match role {
        // Raft keeps a leader without a quorum in its role until it learns of a newer term.
        NodeRole::Leader if !status.active => "inactive",
        NodeRole::Leader => "leader",
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Learner => "learner",
        NodeRole::Starting => "starting",
        NodeRole::Stopped => "stopped",
    }
}

/// Totals of the cluster: the leader's, else those of the node that has applied the most.
fn totals(known: &[&NodeStatus], leader: Option<&NodeStatus>) -> Vec<Line> {
    let furthest = || {
        known
            .iter()
            .copied()
            .max_by_key(|status| status.applied_index)
    };
    let Some(best) = leader.or_else(furthest) else {
        return Vec::new();
    };
    let mut text = format!(
        "locks held {}, waiters {}, last token {}, state {}",
        grouped(best.active_keys.saturating_sub(best.records)),
        grouped(best.waiters),
        best.tokens_granted,
        best.state_hash,
    );
    if let Some(hash) = &best.identities_hash {
        text += &format!(", identities {hash}");
    }
    vec![Line(Tone::Plain, String::new()), Line(Tone::Plain, text)]
}
