//! The rules by which empty nodes agree on one new cluster, without network, disk or clock.
//!
//! # Faults that it handles
//!
//! *Two initiators.* All disks are empty and the initiator's address leads to two nodes: a virtual
//! address moved, or a pod was made anew while the old one runs on, cut off. Each gathers one peer
//! after the other. If a peer could change its mind between its word and the use of it, both would
//! have all peers, and two clusters would grant the same key under token 1.
//!
//! # The rules
//!
//! This is Paxos ("Paxos Made Simple", <https://lamport.azurewebsites.net/pubs/paxos-simple.pdf>)
//! with all members as the quorum. Each attempt has a [`Ballot`], and an initiator never uses one
//! twice.
//!
//! 1. *Promise.* A node promises a ballot: it will confirm nothing below it. It says which new
//!    cluster it has confirmed before, if any.
//! 2. *Confirm.* When all initial members have promised, and no earlier cluster can come to be
//!    ([`earlier_decision`]), the initiator names the new cluster. Each member confirms it, unless
//!    it has promised a greater ballot since.
//! 3. A cluster that *every* member has confirmed is decided. Only then does a node take its id,
//!    and only with its id can a node begin its log and vote in it.
//!
//! Promises and confirmations are durable before they are given.
//!
//! # Why two clusters with a common member are never both decided
//!
//! Say that member m confirmed cluster X, and next after it Y. m confirmed X before it promised Y's
//! ballot, because afterwards it refuses X. So Y's initiator was told of X, and went on only
//! because some member d of X had promised Y's ballot and had something else than X as its newest
//! confirmation. Either d never confirmed X, and never will; then X is not decided. Or d had
//! confirmed X and then another cluster Z, with a ballot between the two; then the same holds for d
//! and Z. Ballots between X and Y run out, so X is not decided. It does not become so by what m
//! confirms later.
//!
//! Two clusters *without* a common member can't be told apart from two that are meant to be: every
//! address of the list would have to lead to two nodes.
//!
//! # Why it does not end in a state that has to be deleted
//!
//! Crossed initiators leave peers that have confirmed different clusters. Neither is decided, the
//! next attempt sees that, and the peers are free again. An initiator that is lost *after* all
//! others have confirmed is not needed any more: the next one finds the cluster decided, and its
//! members begin it without the lost node. Only if a *peer* is lost that may have confirmed, no
//! node can know whether it went on with others: [`EarlierDecision::Unknown`], and an operator has
//! to say.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::node::peers::control::{Ballot, NewCluster};

/// The promises and the confirmation of a node that belongs to no cluster (in Paxos: an acceptor).
///
/// Stored; the order of the fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acceptor {
    /// Nothing below this ballot is confirmed.
    pub(crate) promised: Ballot,
    /// The newest cluster that this node has confirmed.
    pub(crate) confirmed: Option<NewCluster>,
}

impl Acceptor {
    /// Begins an attempt of this node: gives it a ballot above `number` and above all that this
    /// node has promised, and promises it.
    pub(crate) fn begin(&mut self, initiator: u64, number: u64) -> Ballot {
        let number = number.max(self.promised.number).saturating_add(1);
        self.promised = Ballot { number, initiator };
        self.promised
    }

    /// Promises `ballot`; false if a greater one was promised.
    pub(crate) fn promise(&mut self, ballot: Ballot) -> bool {
        let first = ballot >= self.promised;
        self.promised = self.promised.max(ballot);
        first
    }

    /// Confirms `cluster` for the node `own`; false if a greater ballot was promised, or if the
    /// cluster is to be without this node. Its initiator has not heard then what this node
    /// confirmed before, and that must not be forgotten.
    pub(crate) fn confirm(&mut self, own: u64, cluster: &NewCluster) -> bool {
        let may = cluster.members.contains_key(&own) && self.promise(cluster.ballot);
        if may {
            self.confirmed = Some(cluster.clone());
        }
        may
    }
}

/// The conclusion from all promises about earlier attempts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EarlierDecision {
    /// No earlier cluster can come to be: a new one may be named.
    None,
    /// This cluster is decided, and its members are to begin it.
    Decided(NewCluster),
    /// This cluster may have been decided by members that did not promise.
    Unknown {
        /// The cluster.
        cluster: NewCluster,
        /// Those members.
        missing: Vec<u64>,
    },
}

/// Concludes from the newest confirmation of each node that has promised.
pub(crate) fn earlier_decision(reports: &BTreeMap<u64, Option<NewCluster>>) -> EarlierDecision {
    let mut unknown = None;
    for cluster in reports.values().flatten() {
        // The initiator confirmed it before it asked any other node.
        let members = cluster.members.keys();
        let asked = members.filter(|id| **id != cluster.ballot.initiator);
        let mut missing = Vec::new();
        let mut refused = false;
        for id in asked {
            match reports.get(id) {
                None => missing.push(*id),
                Some(confirmed) => refused |= confirmed.as_ref() != Some(cluster),
            }
        }
        if refused {
            continue;
        }
        let cluster = cluster.clone();
        if missing.is_empty() {
            return EarlierDecision::Decided(cluster);
        }
        unknown = Some(EarlierDecision::Unknown { cluster, missing });
    }
    unknown.unwrap_or(EarlierDecision::None)
}

#[cfg(test)]
mod simulation;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::Peer;

    fn cluster(number: u64, initiator: u64, members: &[u64]) -> NewCluster {
        NewCluster {
            ballot: Ballot { number, initiator },
            id: u128::from(number),
            members: members.iter().map(|id| (*id, Peer::default())).collect(),
        }
    }

    fn reports(of: &[(u64, Option<&NewCluster>)]) -> BTreeMap<u64, Option<NewCluster>> {
        let reports = of.iter().map(|(id, confirmed)| (*id, confirmed.cloned()));
        reports.collect()
    }

    #[test]
    fn a_node_keeps_to_the_greatest_ballot_that_it_promised() {
        let mut acceptor = Acceptor::default();
        let late = Ballot {
            number: 2,
            initiator: 7,
        };
        assert!(acceptor.promise(late));
        assert!(!acceptor.confirm(1, &cluster(1, 9, &[1, 9])));
        assert!(
            !acceptor.confirm(1, &cluster(2, 7, &[3, 7])),
            "not a member"
        );
        assert_eq!(acceptor.confirmed, None);
        assert!(acceptor.confirm(1, &cluster(2, 7, &[1, 7])));
        assert!(acceptor.begin(1, 5) > late, "its own attempt comes after");
        assert!(!acceptor.confirm(1, &cluster(2, 7, &[1, 7])));
    }

    #[test]
    fn crossed_initiators_leave_their_peers_free() {
        let (one, other) = (cluster(1, 1, &[1, 3, 4]), cluster(2, 2, &[2, 3, 4]));
        let crossed = reports(&[(1, Some(&one)), (3, Some(&one)), (4, Some(&other))]);
        assert_eq!(earlier_decision(&crossed), EarlierDecision::None);
    }

    #[test]
    fn a_cluster_that_all_others_have_confirmed_does_not_need_its_initiator() {
        let one = cluster(1, 1, &[1, 3, 4]);
        let without = reports(&[(2, None), (3, Some(&one)), (4, Some(&one))]);
        assert_eq!(earlier_decision(&without), EarlierDecision::Decided(one));
    }

    #[test]
    fn a_member_that_is_missing_may_have_confirmed() {
        let one = cluster(1, 1, &[1, 3, 4]);
        let without = reports(&[(1, Some(&one)), (3, Some(&one)), (5, None)]);
        let unknown = EarlierDecision::Unknown {
            cluster: one,
            missing: vec![4],
        };
        assert_eq!(earlier_decision(&without), unknown);
    }
}
