//! The members of the cluster, and how they change.
//!
//! | module | has |
//! |---|---|
//! | [`joining`] | this node's side: how it becomes a member, and notices that it is none any more |
//! | [`admission`] | the leader's side: what it does about a node that asks to join |
//! | [`replacement`] | learners that wait for the place of a voter |
//! | [`change`] | the one way to change the membership |
//! | [`presence`] | which members answer right now |
//! | [`follow`] | what each node does when the membership has changed |
//!
//! openraft carries the changes out: in one entry if every majority of the old voters overlaps with
//! every majority of the new ones, and otherwise by joint consensus (section 6 of the paper,
//! <https://raft.github.io/raft.pdf>). This folder decides *which* change is made, and when.
//!
//! # Faults that it handles
//!
//! - *A node lost its disk.* It comes back under a new id (the old one has promised votes and
//!   acknowledged entries that it no longer has) and asks to join. With the address of a voter it
//!   *replaces* that voter: learner, catch-up, then one joint change that adds the new id and
//!   removes the old one. A new address becomes a learner, and an operator decides.
//! - *A replacement of a voter that is alive* (two processes with one address, a cut link). A
//!   replacement needs both: the old id silent for ten election timeouts, and an address that
//!   reaches the new id.
//! - *A node that was started without its volume by mistake.* It stays a learner for a while:
//!   [`replacement_limit`](super::shared::replacement_limit).
//! - *A replaced node comes back with its old data.* Once a voter and no member any more: refused.
//! - *A removed node that does not know it and asks for votes.* Its log lacks its own removal,
//!   which a majority has, so it loses every pre-vote and never raises a term.
//! - *A data directory at the wrong place.* The members dial a node where the membership has it, so
//!   one that was started under another address would be alone for good; and one whose peers are
//!   another cluster's would be as well. Both stop with a line that says so.
//! - *A deposed leader that doesn't know it.* It would tell a voter that was added behind its back
//!   to have its data deleted. So only a leader with a fresh quorum answers as one
//!   ([`check_quorum`](super::peers::contact::check_quorum)), and "replaced" counts only from a
//!   term that is not below the joining node's own: a voter has at least the term in which it was
//!   added, and a leader of that term or a later one has the change in its log.
//! - *The leader dies between two steps.* Each step looks only at the membership as it is, so the
//!   next leader goes on from there; a membership that was left joint is finished by
//!   [`change::finish_joint`].
//! - *Two changes at once.* One lock: a change that finds it taken is not made, and its reason is
//!   looked at again later.
//!
//! A node that wants to join repeats its request until it is a voter or a learner that stays one,
//! so the leader remembers nothing between two requests.

pub(crate) mod admission;
pub(crate) mod change;
pub(crate) mod follow;
pub(crate) mod joining;
pub(crate) mod presence;
pub(crate) mod replacement;

use std::sync::Arc;

use support::admission::ConnectionSlots;

use super::shared::context::NodeContext;
use super::shared::tasks::Tasks;

/// Starts the membership tasks. [`joining`] also drives the bootstrap, which has no task of its
/// own.
pub(crate) fn spawn(tasks: &mut Tasks, context: &Arc<NodeContext>, slots: ConnectionSlots) {
    let look_up = follow::look_up_members(Arc::clone(context), slots);
    tasks.spawn("look-up of members", look_up);
    let follow = follow::follow_membership(Arc::clone(context));
    tasks.spawn("watch on the members", follow);
    let replacements = replacement::watch(Arc::clone(context));
    tasks.spawn_fallible("watch on replacements", replacements);
    let context = Arc::clone(context);
    let joining = async move { Some(joining::run(&context).await) };
    tasks.spawn_fallible("membership", joining);
}
