//! Stops a node whose lock table differs from that of the others.
//!
//! Handles: *a node that applies the same entries but gets a different table*, because of a bug,
//! corrupt memory or a forged snapshot. As the leader, it would grant keys that are held. So each
//! node records the hash of its table, gives the others time to apply the same entry, and asks the
//! voters for theirs. Applied entries are committed, so equal indexes mean equal logs, and a node
//! that lags is never mistaken for one that differs.
//!
//! A node stops only if a majority of the voters agrees on another hash. Those go on, and are a
//! quorum. Without such a majority it is not known which node is wrong: all go on, and both sides
//! count and log the mismatch. The verdict is durable, because a node that is restarted again and
//! again could lead each time until it is found.
//!
//! This finds a fault after a few seconds. It does not undo what a leader has granted in them, and
//! it misses a difference that is gone before the next hash is noted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::node::error::Error;
use crate::node::peers::control::{Answer, Request};
use crate::node::peers::quorum;
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::state_machine::StateHash;

/// Time from noting a hash to comparing it.
const PERIOD: Duration = Duration::from_secs(2);

/// The name of the verdict among the stored values. Only its presence counts.
pub(super) const STORED_AS: &str = "diverged";

/// Refuses a data directory whose node was found to differ.
pub(crate) fn check_start(values: &DurableValues) -> Result<(), Error> {
    match values.get(STORED_AS)? {
        Some(_) => Err(Error::Diverged),
        None => Ok(()),
    }
}

/// Compares for as long as the node runs. Returns only with the reason to stop.
pub(crate) async fn watch(context: Arc<NodeContext>) -> Option<Error> {
    // An idle cluster need not ask again.
    let mut confirmed = None;
    loop {
        let noted = context.hashes.last();
        sleep(PERIOD).await;
        let Some(own) = noted.filter(|_| noted != confirmed) else {
            continue;
        };
        match ask_voters(&context, own).await {
            Some(hash) if hash == own.hash => confirmed = noted,
            Some(_) => break,
            None => {}
        }
    }
    // Before the disk is waited for.
    context.leadership.stop();
    let stored = context
        .values
        .write(|storage| Ok(storage.put(STORED_AS, &[1])?));
    Some(stored.await.err().unwrap_or(Error::Diverged))
}

/// Answers node `from`, which has this hash.
pub(crate) fn answer(context: &NodeContext, from: u64, theirs: StateHash) -> Answer {
    let hash = context.hashes.at(theirs.index);
    if hash.is_some_and(|hash| hash != theirs.hash) {
        report(context, from, theirs.index);
    }
    Answer::StateHash {
        id: context.id,
        hash,
    }
}

/// Returns the hash that a majority of the voters had at the index of `own`.
async fn ask_voters(context: &NodeContext, own: StateHash) -> Option<u64> {
    let members = context.read_metrics(|metrics| metrics.membership_config.clone());
    let configs = members.membership().get_joint_config();
    let (voters, request) = (quorum::voters(configs), Request::StateHash(own));
    let others = members
        .nodes()
        .filter(|(id, _)| **id != context.id && voters.contains(id));
    let asked: Vec<_> = others
        .map(|(_, peer)| context.ask(&peer.raft, &request))
        .collect();
    let mut hashes = BTreeMap::from([(context.id, own.hash)]);
    for answer in join_all(asked).await {
        if let Some(Answer::StateHash {
            id,
            hash: Some(hash),
        }) = answer
        {
            if hash != own.hash {
                report(context, id, own.index);
            }
            hashes.insert(id, hash);
        }
    }
    of_majority(configs, &hashes)
}

fn of_majority(configs: &[BTreeSet<u64>], hashes: &BTreeMap<u64, u64>) -> Option<u64> {
    hashes.values().copied().find(|hash| {
        let agreeing = hashes.iter().filter(|(_, other)| *other == hash);
        quorum::is_majority(configs, &agreeing.map(|(id, _)| *id).collect())
    })
}

fn report(context: &NodeContext, other: u64, index: u64) {
    context.hashes.mismatches.add_one();
    let node = format!("{other:016x}");
    tracing::error!(
        node,
        index,
        "another node has a different lock table after the same entry"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_the_voters_decides_which_hash_is_right() {
        let voters = [BTreeSet::from([1, 2, 3])];
        for (hashes, expected) in [
            (&[(1, 70), (2, 80), (3, 80)][..], Some(80)),
            (&[(1, 70), (2, 70)], Some(70)),
            (&[(1, 70), (2, 80)], None),
            (&[(1, 70), (2, 80), (3, 90)], None),
            (&[(1, 70), (2, 80), (9, 80)], None),
        ] {
            let hashes = hashes.iter().copied().collect();
            assert_eq!(of_majority(&voters, &hashes), expected, "{hashes:?}");
        }
    }
}
