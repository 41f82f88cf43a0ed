//! Looks for an existing cluster, and attempts a bootstrap if this node is the initiator.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::agreement::{Acceptor, EarlierDecision, earlier_decision};
use super::initial_members;
use super::participant::{acceptor, begin_log, change_acceptor, take_cluster_id};
use crate::node::config::Bootstrap;
use crate::node::error::Error;
use crate::node::peers::control::{Answer, Identity, NewCluster, Request};
use crate::node::peers::survey;
use crate::node::peers::unanswered::Unanswered;
use crate::node::shared::context::NodeContext;
use crate::type_config::Peer;

/// The result of one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapRound {
    /// This node has a cluster's id, and is to join that cluster.
    ClusterKnown,
    /// This node has begun its log.
    LogBegun,
    /// A peer belongs to a cluster, which this node cannot join yet.
    PeersHaveCluster(WaitReason),
    /// All nodes are empty, and wait for an operator's request. The text explains that.
    AllEmpty(String),
    /// Nothing yet: another round is needed.
    Waiting(WaitReason),
}

/// The reason why a node does not belong to a cluster yet, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// It passes by itself.
    Temporary(String),
    /// An operator has to do something.
    NeedsOperator(String),
}

impl BootstrapRound {
    fn waiting(why: impl Into<String>) -> Result<Self, Error> {
        Ok(Self::Waiting(WaitReason::Temporary(why.into())))
    }

    fn needs_operator(what: String) -> Result<Self, Error> {
        Ok(Self::Waiting(WaitReason::NeedsOperator(what)))
    }

    fn of_log(begun: bool) -> Self {
        if begun {
            Self::LogBegun
        } else {
            Self::ClusterKnown
        }
    }
}

/// One round for a node that has neither a vote nor a log: asks all peers, and finds their cluster
/// or bootstraps one if it can and may.
pub(crate) async fn round(
    context: &NodeContext,
    is_requested: bool,
) -> Result<BootstrapRound, Error> {
    let others = context.other_peers().into_iter();
    let asked = others.map(|peer| async move { (peer, context.try_identity_at(&peer.raft).await) });
    let (mut present, mut missing) = (Vec::new(), Unanswered::default());
    for (peer, identity) in join_all(asked).await {
        match identity {
            Ok(identity) => present.push((peer, identity)),
            Err(error) => missing.add(&peer.raft, error),
        }
    }

    if let Some(reason) = find_cluster(context, &present).await? {
        return Ok(BootstrapRound::PeersHaveCluster(reason));
    }
    if context.identity.cluster_id().is_some() {
        return Ok(BootstrapRound::of_log(begin_log(context).await?));
    }
    // Between nodes that belong to no cluster the lists must agree. (A running cluster may have
    // been formed from a list that this node, new in it, rightly doesn't have.)
    for (peer, identity) in &present {
        if identity.initial_members != context.initial_members {
            return Err(Error::PeerLists {
                peer: peer.client.clone(),
                own: context.initial_members.clone(),
                other: identity.initial_members.clone(),
            });
        }
    }
    if context.bootstrap == Bootstrap::Never {
        // A peer that did not answer may belong to one.
        let alone = "CLUSTER_BOOTSTRAP=never, and no peer belongs to a cluster";
        return BootstrapRound::waiting(missing.describe().unwrap_or(alone.into()));
    }
    // Any of them may be the first leader, whose floor counts.
    let differs = |(_, identity): &&(&Peer, Identity)| identity.token_floor != context.token_floor;
    if let Some((peer, _)) = present.iter().find(differs) {
        return BootstrapRound::needs_operator(format!(
            "CLUSTER_TOKEN_FLOOR or CLUSTER_QUARANTINE_SECONDS differs at {}: a new cluster begins \
             when they are the same on all nodes",
            peer.client
        ));
    }
    if let Some(missing) = missing.describe() {
        return BootstrapRound::waiting(missing);
    }
    let initiator = initial_members::initiator(&context.peers).unwrap_or(&context.own);
    let may_attempt = is_requested && *initiator == context.own;
    if context.bootstrap == Bootstrap::Manual && !may_attempt {
        return Ok(BootstrapRound::AllEmpty(all_empty(initiator)));
    }
    if *initiator != context.own {
        return BootstrapRound::waiting(format!(
            "waiting for {} to bootstrap the cluster. If that takes long, see its log, and check \
             that the peer port at {} is open in the firewall",
            initiator.client, context.own.raft
        ));
    }
    attempt(context, &present).await
}

fn all_empty(initiator: &Peer) -> String {
    format!(
        "no cluster exists, because all data directories are empty. If this is the first start, \
         run `ticketing bootstrap` on {}. If the cluster has run before, do not: tokens would \
         start over, and its locks and job records would be lost. Mount its volumes, or restore a \
         backup, or without one run `ticketing recover --tokens-from`",
        initiator.client
    )
}

/// Takes the id of the cluster that this node has confirmed, or of the only one among its peers
/// that has a leader. Returns why it must wait, if peers belong to a cluster and it has none.
async fn find_cluster(
    context: &NodeContext,
    present: &[(&Peer, Identity)],
) -> Result<Option<WaitReason>, Error> {
    let own = context.identity.cluster_id();
    let clusters = present.iter();
    let clusters = clusters.filter_map(|(peer, identity)| Some((*peer, identity.cluster?)));
    let clusters: Vec<(&Peer, u128)> = clusters.collect();
    let Some((first, first_cluster)) = clusters.first() else {
        return Ok(None);
    };
    let confirmed = acceptor(context)?.confirmed.map(|cluster| cluster.id);
    let is_own = |(_, cluster): &&(&Peer, u128)| own.or(confirmed) == Some(*cluster);
    if let Some((peer, cluster)) = clusters.iter().find(is_own) {
        return take_cluster_id(context, peer, *cluster)
            .await
            .map(|()| None);
    }
    if own.is_some() {
        // Joining stops this node if most of its peers belong to another cluster.
        return Ok(None);
    }
    // The id can't be given back, so it is not taken from a node that a lost cluster left behind.
    let peers = clusters.iter().map(|(peer, _)| *peer).collect();
    let mut led = survey::clusters(&context.dialer, peers).await;
    led.retain(|seen| seen.has_leader);
    led.dedup_by_key(|seen| seen.cluster);
    if let [only] = led[..] {
        return take_cluster_id(context, only.peer, only.cluster)
            .await
            .map(|()| None);
    }
    let different = clusters.iter().find(|(_, other)| other != first_cluster);
    Ok(Some(match different {
        Some((other, _)) => WaitReason::NeedsOperator(format!(
            "the nodes at {} and {} belong to different clusters: one of them has the wrong data \
             directory, or CLUSTER_PEERS is wrong",
            first.client, other.client
        )),
        None => WaitReason::Temporary(format!(
            "waiting until the cluster of {} has a leader",
            first.client
        )),
    }))
}

/// One attempt of the initiator: all peers are there, and none belongs to a cluster.
async fn attempt(
    context: &NodeContext,
    present: &[(&Peer, Identity)],
) -> Result<BootstrapRound, Error> {
    let mut members = BTreeMap::from([(context.id, context.own.clone())]);
    for (peer, identity) in present {
        if identity.client != peer.client {
            return BootstrapRound::waiting(format!(
                "the peer address of {} leads to the node at {}",
                peer.client, identity.client
            ));
        }
        members.insert(identity.id, (*peer).clone());
    }

    let id = context.id;
    let number = present.iter().map(|(_, peer)| peer.promised.number);
    let number = number.max().unwrap_or(0);
    let begin =
        move |acceptor: &mut Acceptor| (acceptor.begin(id, number), acceptor.confirmed.clone());
    let Some((ballot, confirmed)) = change_acceptor(context, begin).await? else {
        return Ok(BootstrapRound::ClusterKnown);
    };
    let request = Request::Promise {
        ballot,
        initial_members: context.initial_members.clone(),
    };
    let read = |answer| match answer {
        Answer::Promised { id, confirmed } => Some((id, confirmed)),
        _ => None,
    };
    let reports = match ask_all(context, &members, &request, confirmed, read).await {
        Ok(reports) => reports,
        Err(why) => return BootstrapRound::waiting(why),
    };
    match earlier_decision(&reports) {
        EarlierDecision::Decided(cluster) => settle(context, cluster).await,
        EarlierDecision::Unknown { cluster, missing } => {
            BootstrapRound::needs_operator(may_be_decided(&cluster, &missing))
        }
        EarlierDecision::None => {
            let cluster = NewCluster {
                ballot,
                id: random_cluster_id()?,
                members,
            };
            propose(context, cluster).await
        }
    }
}

fn may_be_decided(cluster: &NewCluster, missing: &[u64]) -> String {
    let missing: Vec<String> = missing.iter().map(|id| format!("{id:016x}")).collect();
    format!(
        "cluster {:032x} may have been bootstrapped with node {}, but no peer has that id: start \
         that node with its data directory. Only if that directory is lost, stop all nodes of \
         CLUSTER_PEERS, empty their data directories, and bootstrap them again",
        cluster.id,
        missing.join(" and node ")
    )
}

/// Has all members confirm `cluster`, this node first.
async fn propose(context: &NodeContext, cluster: NewCluster) -> Result<BootstrapRound, Error> {
    let (id, own) = (context.id, cluster.clone());
    let confirm = move |acceptor: &mut Acceptor| acceptor.confirm(id, &own);
    if change_acceptor(context, confirm).await? != Some(true) {
        return BootstrapRound::waiting("another bootstrap attempt was faster");
    }
    let request = Request::Confirm(cluster.clone());
    let read = |answer| match answer {
        Answer::Confirmed { id } => Some((id, ())),
        _ => None,
    };
    match ask_all(context, &cluster.members, &request, (), read).await {
        Ok(_) => settle(context, cluster).await,
        Err(why) => BootstrapRound::waiting(why),
    }
}

/// Has the members of a decided cluster begin their logs, this node last if it is one of them.
async fn settle(context: &NodeContext, cluster: NewCluster) -> Result<BootstrapRound, Error> {
    tracing::info!(
        cluster = format!("{:032x}", cluster.id),
        "the cluster is decided"
    );
    // A member that this does not reach hears of it in a round of its own.
    let request = Request::Decided {
        cluster: cluster.id,
    };
    ask(context, cluster.members.values(), &request).await;
    take_cluster_id(context, &context.own, cluster.id).await?;
    let begun = begin_log(context).await?;
    if begun {
        // Each node that begins its log votes for itself, so that the first term has no leader.
        // This node was the last one. An error means that Raft has stopped, and that is reported
        // elsewhere.
        let _ = context.raft.trigger().elect(true).await;
    }
    Ok(BootstrapRound::of_log(begun))
}

/// Sends all of `members` but this node the same request; `None` for one that does not answer.
async fn ask<'a>(
    context: &NodeContext,
    members: impl Iterator<Item = &'a Peer>,
    request: &Request,
) -> Vec<(&'a Peer, Option<Answer>)> {
    let others = members.filter(|peer| **peer != context.own);
    let asked = others.map(|peer| async move { (peer, context.ask(&peer.raft, request).await) });
    join_all(asked).await
}

/// Sends all of `members` but this node the same request, and returns what each of them agrees to,
/// with `own` for this node. An error says which one does not agree or does not answer.
async fn ask_all<T>(
    context: &NodeContext,
    members: &BTreeMap<u64, Peer>,
    request: &Request,
    own: T,
    agreed: impl Fn(Answer) -> Option<(u64, T)>,
) -> Result<BTreeMap<u64, T>, String> {
    let mut reports = BTreeMap::from([(context.id, own)]);
    for (peer, answer) in ask(context, members.values(), request).await {
        if let Some(Answer::Refused(why)) = answer {
            return Err(format!("{} does not agree: {why}", peer.client));
        }
        let (id, report) = answer
            .and_then(&agreed)
            .ok_or_else(|| format!("no answer from the peer port at {}", peer.raft))?;
        reports.insert(id, report);
    }
    if reports.keys().eq(members.keys()) {
        Ok(reports)
    } else {
        Err("another node answers at the address of a peer".into())
    }
}

fn random_cluster_id() -> Result<u128, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::System(format!("no randomness from the system: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}
