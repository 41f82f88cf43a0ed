//! `ticketing members`: who belongs to the cluster, and how that changes.
//!
//! A node joins by itself, as a learner, when it is started with the cluster's settings. With TLS
//! between nodes, one at a new host needs `admit` first. `add` gives a learner its vote, as soon as
//! it has the log; `remove` takes a member out. Each is asked of the leader, and ends when the
//! change is committed.
//!
//! Handles: *a change that is lost after it was reported.* The leader's membership shows a change
//! as soon as it is in its log, perhaps on no disk yet. So the command notes the end of that log,
//! and waits until the leader has applied it in the same term. A leader never replaces its own
//! entries, and applies only committed ones.

use std::time::Duration;

use clap::{Args, Subcommand};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ticketing_server::admin::{MemberKind, MemberStatus, NodeStatus};
use ticketing_server::config::PeerAddress;
use tokio::time::{Instant, sleep};

use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::answering_nodes::{AnsweringNode, AnsweringNodes};
use crate::cli::change::ConfirmArgs;
use crate::cli::error::{CliError, end_report};
use crate::cli::runtime::block_on;
use crate::cli::text_table::{Align, TextTable, brief, grouped};

/// How long a change may take: a learner that has joined just now receives a snapshot first.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time between two looks at the membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A member that was heard from this long ago runs: a leader hears from all several times a second.
const RUNS_WITHIN_MS: u64 = 1000;

/// The arguments of `members`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct MembersArgs {
    #[command(flatten)]
    admin: AdminArgs,
    #[command(subcommand)]
    change: Option<MembersCommand>,
}

#[derive(Subcommand, Debug)]
enum MembersCommand {
    /// Let a running node at a new host join as a learner; needed with TLS between nodes
    Admit(AdmitArgs),
    /// Promote a learner to voter once it has caught up; it replaces a voter with the same address
    #[command(visible_alias = "promote")]
    Add(MemberChangeArgs),
    /// Remove a node; stop it first, unless the quorum needs it, as with two voters
    Remove(MemberChangeArgs),
}

#[derive(Args, Debug)]
struct MemberChangeArgs {
    #[command(flatten)]
    admin: AdminArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// The node's client address, or its id
    node: String,
}

#[derive(Args, Debug)]
struct AdmitArgs {
    #[command(flatten)]
    admin: AdminArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// The node's entry in its CLUSTER_PEERS
    #[arg(value_name = "HOST:PORT[=HOST:PORT]", value_parser = PeerAddress::parse)]
    node: PeerAddress,
}

/// A change to a node that is a member already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberChange {
    Promote,
    Remove,
}

/// Lists or changes.
pub fn run(args: &MembersArgs) -> Result<(), CliError> {
    let (admin, change) = match &args.change {
        None => (&args.admin, None),
        Some(MembersCommand::Admit(of)) => return block_on(admit(&of.admin.client()?, of)),
        Some(MembersCommand::Add(of)) => (&of.admin, Some((MemberChange::Promote, of))),
        Some(MembersCommand::Remove(of)) => (&of.admin, Some((MemberChange::Remove, of))),
    };
    let client = admin.client()?;
    match change {
        None => end_report(block_on(list(&client, admin.output()))),
        Some((change, args)) => block_on(carry_out(&client, change, args)),
    }
}

/// Returns the members that the leader knows, with its status.
async fn members_of_leader(
    client: &AdminClient,
) -> Result<(AnsweringNode, Vec<MemberStatus>), CliError> {
    let mut leader = AnsweringNodes::leader(client).await?;
    match leader.status.members.take() {
        Some(members) => Ok((leader, members)),
        None => Err(CliError::failure("there are no members in single mode")),
    }
}

async fn list(client: &AdminClient, output: OutputFormat) -> Result<(), CliError> {
    let (leader, members) = members_of_leader(client).await?;
    if output == OutputFormat::Json {
        let text = serde_json::to_string_pretty(&members);
        say!("{}", text.expect("plain data always encodes"));
        return Ok(());
    }
    for line in lines(&leader.status, &members) {
        say!("{line}");
    }
    Ok(())
}

fn lines(leader: &NodeStatus, members: &[MemberStatus]) -> Vec<String> {
    let mut table = TextTable::new([
        ("  NODE", Align::Left),
        ("ID", Align::Left),
        ("KIND", Align::Left),
        ("CONTACT", Align::Right),
        ("LAG", Align::Right),
    ]);
    for member in members {
        let leads = leader.node_id == member.node_id;
        let (mark, contact, lag) = if leads {
            ('*', "-".to_owned(), "-".to_owned())
        } else {
            let contact = member.last_contact_ms.map_or("never".to_owned(), brief);
            let lag = member.lag_entries.map_or("-".to_owned(), grouped);
            (' ', contact, lag)
        };
        table.row(vec![
            format!("{mark} {}", member.address),
            member.node_id.clone(),
            kind(member).to_owned(),
            contact,
            lag,
        ]);
    }
    table.lines()
}

fn kind(member: &MemberStatus) -> &'static str {
    match member.kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
    }
}

async fn carry_out(
    client: &AdminClient,
    change: MemberChange,
    args: &MemberChangeArgs,
) -> Result<(), CliError> {
    let (leader, members) = members_of_leader(client).await?;
    let member = find(&members, &args.node, change)?;
    if change == MemberChange::Remove && leader.status.node_id == member.node_id {
        return Err(CliError::failure(format!(
            "{} is the leader: transfer leadership first (`ticketing leader transfer`)",
            member.address
        )));
    }
    let plan = plan(change, member, &members);
    let output = args.admin.output();
    let (id, address) = (&member.node_id, &member.address);
    let (name, done) = match change {
        MemberChange::Promote => ("promote", "is a voter"),
        MemberChange::Remove => ("remove", "is no member any more"),
    };
    let changed = async {
        let path = format!("/v1/members/{id}/{name}");
        let is_done = |members: &[MemberStatus], _| is_done(change, id, members);
        ask_until_done(client, &path, is_done, "the change is in progress").await?;
        Ok(format!("{address} {done}"))
    };
    args.confirm.carry_out(output, &plan, changed).await
}

async fn admit(client: &AdminClient, args: &AdmitArgs) -> Result<(), CliError> {
    members_of_leader(client).await?;
    let PeerAddress {
        client: address,
        raft,
    } = &args.node;
    let plan = format!(
        "{address} may join as a learner, with the cluster secret and a certificate for the host \
         of {raft}"
    );
    let joined = async {
        let entry = format!("{address}={raft}");
        let entry = utf8_percent_encode(&entry, NON_ALPHANUMERIC);
        // A dead member may have the same client address, and another host for peers.
        let is_done = |members: &[MemberStatus], was_asked: bool| {
            was_asked && members.iter().any(|member| member.address == *address)
        };
        let pending = format!(
            "{address} has not joined: check that it runs with this CLUSTER_SELF, that its \
             CLUSTER_PEERS lists the leader, and what it logs"
        );
        let path = format!("/v1/members/{entry}/admit");
        ask_until_done(client, &path, is_done, &pending).await?;
        Ok(format!(
            "{address} is a member: `ticketing members add {address} --yes` gives it a vote"
        ))
    };
    let output = args.admin.output();
    args.confirm.carry_out(output, &plan, joined).await
}

/// Returns the member that is meant by an address or an id.
fn find<'a>(
    members: &'a [MemberStatus],
    node: &str,
    change: MemberChange,
) -> Result<&'a MemberStatus, CliError> {
    let is_meant = |member: &&MemberStatus| member.address == node || member.node_id == node;
    let mut meant: Vec<_> = members.iter().filter(is_meant).collect();
    if change == MemberChange::Promote && meant.len() > 1 {
        // The node that had this address before still has its vote.
        meant.retain(|member| member.kind == MemberKind::Learner);
    }
    match meant[..] {
        [member] => Ok(member),
        [] if change == MemberChange::Promote => Err(CliError::failure(format!(
            "{node} is not a member: start a node there with the settings of this cluster, and it \
             joins as a learner. With TLS between nodes, a new host also needs `ticketing members \
             admit`"
        ))),
        [] => Err(CliError::failure(format!(
            "{node} is not a member; `ticketing members` lists them"
        ))),
        _ => {
            let ids = meant.iter().map(|m| format!("{} ({})", m.node_id, kind(m)));
            let ids: Vec<_> = ids.collect();
            Err(CliError::failure(format!(
                "several members are at {node}: choose one by id: {}",
                ids.join(", ")
            )))
        }
    }
}

fn plan(change: MemberChange, member: &MemberStatus, members: &[MemberStatus]) -> String {
    let (address, id) = (&member.address, &member.node_id);
    let is_other_voter =
        |other: &&MemberStatus| other.kind == MemberKind::Voter && other.node_id != *id;
    let voters = members.iter().filter(is_other_voter).count();
    let replaced = members
        .iter()
        .filter(is_other_voter)
        .find(|other| other.address == *address);
    match (change, replaced) {
        (MemberChange::Promote, _) if member.kind == MemberKind::Voter => format!(
            "{address} ({id}) has its vote already. A node that was started empty at this address \
             has another id: repeat this when `ticketing members` lists it as a learner"
        ),
        (MemberChange::Promote, Some(old)) => format!(
            "{address} ({id}) replaces voter {}, whose data is never admitted again",
            old.node_id
        ),
        (MemberChange::Promote, None) => format!(
            "{address} ({id}) gets a vote: {} voters then, of which {} must be there",
            voters + 1,
            majority(voters + 1)
        ),
        (MemberChange::Remove, _) => {
            let runs =
                |one: &MemberStatus| one.last_contact_ms.is_some_and(|ms| ms < RUNS_WITHIN_MS);
            // The leader runs too, but has no contact with itself.
            let others = members.iter().filter(is_other_voter);
            let running = 1 + others.filter(|other| runs(other)).count();
            // The change must be committed by a majority of the old voters as well.
            let is_needed = member.kind == MemberKind::Voter && running < majority(voters + 1);
            let warning = match (runs(member), is_needed) {
                (true, true) => "\nKeep it running until it is removed: the quorum needs it",
                (true, false) => {
                    "\nIt answered a moment ago: if its process still runs, stop it first"
                }
                (false, _) => "",
            };
            let remaining = match voters {
                1 => "1 voter remains, which".to_owned(),
                _ => format!("{voters} voters remain, of which {}", majority(voters)),
            };
            // The leader refuses only the ids of former voters.
            let (duration, rejoining) = match member.kind {
                MemberKind::Voter => (" for good", ""),
                MemberKind::Learner => (
                    "",
                    "\nA learner can join again if its process runs or restarts, so disable it",
                ),
            };
            format!(
                "{address} ({id}, {}) is taken out of the cluster{duration}: {remaining} must be \
                 there{rejoining}{warning}",
                kind(member)
            )
        }
    }
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Asks the leader, whichever node that is by then, until the change is committed. A new
/// leader is asked again: the change may have been lost with the old one.
///
/// `is_done` gets the members, and whether a leader has accepted the request. `pending` explains a
/// timeout that has no other reason.
async fn ask_until_done(
    client: &AdminClient,
    path: &str,
    is_done: impl Fn(&[MemberStatus], bool) -> bool,
    pending: &str,
) -> Result<(), CliError> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let mut asked_in_term = None;
    let mut commit = CommitWait::default();
    let mut reason: Option<String> = None;
    while Instant::now() < deadline {
        let delay = match members_of_leader(client).await {
            Ok((AnsweringNode { status, .. }, members))
                if is_done(&members, asked_in_term.is_some()) =>
            {
                if commit.observe(status.term, status.last_log_index, status.applied_index) {
                    return Ok(());
                }
                reason = Some("the change is not committed yet, and may still be lost".to_owned());
                None
            }
            Ok((leader, _)) if asked_in_term == Some(leader.status.term) => None,
            Ok((leader, _)) => match client.change(&leader.admin, path).await {
                Ok(answer) if answer.status.is_success() => {
                    asked_in_term = Some(leader.status.term);
                    None
                }
                // Once it was asked, a refusal may come from a membership that has just changed.
                Ok(answer) if !answer.will_pass && asked_in_term.is_none() => {
                    return Err(answer.error(&leader.admin));
                }
                Ok(answer) => Some(answer.line()),
                Err(error) => Some(error.to_string()),
            },
            Err(error) => Some(error.to_string()),
        };
        if let Some(delay) = delay.filter(|delay| reason.as_ref() != Some(delay)) {
            complain!("not yet: {delay}");
            reason = Some(delay);
        }
        sleep(CHECK_INTERVAL).await;
    }
    let reason = reason.unwrap_or_else(|| pending.to_owned());
    let seconds = CHANGE_TIMEOUT.as_secs();
    Err(CliError::unavailable(format!(
        "timed out after {seconds} s: {reason}"
    )))
}

/// The wait for the commit of a change that the leader's membership shows.
#[derive(Default)]
struct CommitWait {
    term: Option<u64>,
    /// The end of the log when the leader of that term first showed the change.
    index: Option<u64>,
}

impl CommitWait {
    /// Takes a status that shows the change, and returns true if the change is committed.
    fn observe(&mut self, term: Option<u64>, last: Option<u64>, applied: Option<u64>) -> bool {
        if self.term != term {
            *self = Self { term, index: last };
        }
        applied >= self.index
    }
}

fn is_done(change: MemberChange, id: &str, members: &[MemberStatus]) -> bool {
    let member = members.iter().find(|member| member.node_id == id);
    match change {
        // Halfway through a replacement, the old voter is still listed beside the new one.
        MemberChange::Promote => member.is_some_and(|member| {
            let voters = members.iter().filter(|one| one.kind == MemberKind::Voter);
            voters
                .filter(|one| one.address == member.address)
                .eq([member])
        }),
        MemberChange::Remove => member.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, address: &str, kind: MemberKind, contact: Option<u64>) -> MemberStatus {
        MemberStatus {
            node_id: id.to_owned(),
            address: address.to_owned(),
            peer_address: String::new(),
            kind,
            last_contact_ms: contact,
            lag_entries: Some(0),
            format_version_read: Some(1),
        }
    }

    fn members() -> Vec<MemberStatus> {
        vec![
            member("0a", "a:1", MemberKind::Voter, None),
            member("0b", "b:1", MemberKind::Voter, Some(50)),
            member("0c", "c:1", MemberKind::Voter, Some(90_000)),
            member("1c", "c:1", MemberKind::Learner, Some(20)),
        ]
    }

    #[test]
    fn a_member_is_named_by_address_or_id() {
        let members = members();
        let find = |node, change| find(&members, node, change).map(|m| m.node_id.as_str());
        assert_eq!(find("b:1", MemberChange::Remove), Ok("0b"));
        assert_eq!(find("0c", MemberChange::Remove), Ok("0c"));
        assert_eq!(find("c:1", MemberChange::Promote), Ok("1c"));
        assert_eq!(
            find("c:1", MemberChange::Remove),
            Err(CliError::failure(
                "several members are at c:1: choose one by id: 0c (voter), 1c (learner)"
            ))
        );
        let unknown = find("d:1", MemberChange::Promote).expect_err("it never joined");
        assert!(
            unknown.to_string().contains("start a node there"),
            "{unknown}"
        );
    }

    #[test]
    fn the_plan_says_how_many_are_needed_afterwards() {
        let members = members();
        assert_eq!(
            plan(MemberChange::Remove, &members[2], &members),
            "c:1 (0c, voter) is taken out of the cluster for good: 2 voters remain, of which 2 \
             must be there"
        );
        assert_eq!(
            plan(MemberChange::Remove, &members[1], &members[..2]),
            "b:1 (0b, voter) is taken out of the cluster for good: 1 voter remains, which must be \
             there\nKeep it running until it is removed: the quorum needs it"
        );
        assert_eq!(
            plan(MemberChange::Promote, &members[3], &members),
            "c:1 (1c) replaces voter 0c, whose data is never admitted again"
        );
        assert!(
            plan(MemberChange::Promote, &members[2], &members).contains("has its vote already")
        );
        let new = member("0d", "d:1", MemberKind::Learner, Some(20));
        assert_eq!(
            plan(MemberChange::Promote, &new, &members),
            "d:1 (0d) gets a vote: 4 voters then, of which 3 must be there"
        );
    }

    #[test]
    fn the_plan_says_that_a_removed_learner_can_return() {
        let members = members();
        let plan = plan(MemberChange::Remove, &members[3], &members);
        assert!(plan.contains("can join again"), "{plan}");
        assert!(!plan.contains("for good"), "{plan}");
    }

    #[test]
    fn the_plan_advises_stopping_a_node_only_if_the_quorum_survives_that() {
        use MemberKind::{Learner, Voter};
        let (up, down) = (Some(50), Some(90_000));
        let (stop, keep) = ("stop it first", "the quorum needs it");
        // The node to remove, and the members besides it and the leader.
        for (removed, others, advice) in [
            ((Voter, up), &[][..], keep),
            ((Voter, up), &[(Learner, up)], keep),
            ((Voter, up), &[(Voter, up)], stop),
            ((Voter, up), &[(Voter, down)], keep),
            ((Voter, up), &[(Voter, up), (Voter, up)], stop),
            ((Voter, up), &[(Voter, up), (Voter, down)], keep),
            ((Voter, down), &[(Voter, up)], "must be there"),
            ((Learner, up), &[], stop),
            ((Learner, up), &[(Voter, up), (Voter, down)], stop),
        ] {
            let all = [removed, (Voter, None)].into_iter().chain(others.to_vec());
            let members: Vec<_> = (all.enumerate())
                .map(|(id, (kind, contact))| member(&id.to_string(), "a:1", kind, contact))
                .collect();
            let plan = plan(MemberChange::Remove, &members[0], &members);
            assert!(plan.ends_with(advice), "{removed:?}, {others:?}: {plan}");
        }
    }

    #[test]
    fn a_change_is_done_when_the_membership_shows_it() {
        let members = members();
        assert!(is_done(MemberChange::Promote, "0b", &members));
        assert!(!is_done(MemberChange::Promote, "1c", &members));
        assert!(is_done(MemberChange::Remove, "0d", &members));
        assert!(!is_done(MemberChange::Remove, "0c", &members));
        let mut joint = members;
        joint[3].kind = MemberKind::Voter;
        assert!(!is_done(MemberChange::Promote, "1c", &joint));
    }

    #[test]
    fn a_change_is_committed_once_the_leader_that_showed_it_has_applied_that_log() {
        let mut commit = CommitWait::default();
        for (term, last, applied, expected) in [
            (1, 10, 9, false),
            // The next leader may have the change at a later index.
            (2, 12, 11, false),
            // Under load, the log always ends beyond what is applied.
            (2, 15, 12, true),
        ] {
            assert_eq!(
                commit.observe(Some(term), Some(last), Some(applied)),
                expected
            );
        }
    }
}
