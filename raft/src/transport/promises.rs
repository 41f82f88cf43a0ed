//! Reports the votes and acknowledgements that leave this node to a simulation, which checks that
//! they are durable.

use support::machine::{self, Promise};

use crate::type_config::{LogId, Vote};

/// Reports that this node grants `vote`, or requests it for itself.
pub(super) fn vote(vote: &Vote) {
    machine::promise(Promise::Vote {
        term: vote.leader_id.term,
        candidate: vote.leader_id.voted_for,
    });
}

/// Reports that this node acknowledges the log up to `last` to the leader with this vote.
pub(super) fn entries(leader: &Vote, last: Option<LogId>) {
    machine::promise(Promise::Entries {
        term: leader.leader_id.term,
        last: last.map(|last| (last.leader_id.term, last.index)),
    });
}
