//! Answers the control requests of peers, and decides which votes and entries may reach Raft.

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use storage::DiskReserve;
use tokio::time::Instant;

use super::bootstrap::{answers, participant};
use super::disk::{rebuild, step_down};
use super::error::Error;
use super::integrity::divergence;
use super::integrity::incarnations::rounds::Incarnations;
use super::leadership::failover::Failover;
use super::leadership::{standstill, tunnels};
use super::membership::admission;
use super::operator::relay;
use super::peers::control::{Answer, Request};
use super::shared::context::NodeContext;
use super::shared::stall::{Stage, Stall};
use crate::transport::{PeerHandler, PeerIdentity, SLOW_ANSWER_MAX, Tunnel};

/// The node as the transport sees it. It exists before Raft does, because the transport has to be
/// there first; until [`open`](Self::open) it answers that the node is starting.
pub(crate) struct PeerService {
    reserve: Arc<DiskReserve>,
    node: OnceLock<Responder>,
}

/// The parts of the node that answer.
#[derive(Clone)]
pub(crate) struct Responder {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) incarnations: Arc<Incarnations>,
    pub(crate) failover: Failover,
}

impl PeerService {
    pub(crate) fn new(reserve: Arc<DiskReserve>) -> Self {
        Self {
            reserve,
            node: OnceLock::new(),
        }
    }

    /// Answers with `node` from now on. Called once.
    pub(crate) fn open(&self, node: Responder) {
        assert!(self.node.set(node).is_ok(), "a node is assembled once");
    }
}

impl PeerHandler for PeerService {
    fn answer_control(&self, from: PeerIdentity, request: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        let node = self.node.get().cloned();
        async move {
            let answer = match (node, Request::decode(&request)) {
                (Some(node), Some(request)) => node.answer(from, request).await,
                (None, _) => Answer::Refused("starting".into()),
                (_, None) => Answer::Refused("unknown request".into()),
            };
            answer.encode()
        }
        .boxed()
    }

    fn accept_tunnel(&self, tunnel: Tunnel) {
        if let Some(node) = self.node.get() {
            tunnels::accept(&node.context, tunnel);
        }
    }

    fn peer_addresses(&self, id: u64) -> Option<Vec<String>> {
        let node = self.node.get()?;
        let context = &node.context;
        let logged = context.read_metrics(|metrics| metrics.membership_config.clone());
        // A node that was down or empty while a host joined must accept that host as its leader,
        // although its own log lacks the change. It learns of it from the members that it dials.
        let heard = node.incarnations.newest_members();
        if let Some(member) = logged.get_node(&id).or(heard.get_node(&id)) {
            return Some(vec![member.raft.clone()]);
        }
        let members = logged.nodes().chain(heard.nodes()).map(|(_, peer)| peer);
        let known = members.chain(&context.peers).map(|peer| peer.raft.clone());
        let admitted = context.new_hosts.addresses(Instant::now());
        Some(known.chain(admitted).collect())
    }

    fn admits_entries(&self, bytes: usize) -> bool {
        self.reserve.has_room(bytes)
    }

    fn until_disk_works(&self) -> BoxFuture<'static, ()> {
        let stall = self.node.get().map(|node| node.context.stall.subscribe());
        let hangs = |stall: Stall| stall.stage == Stage::Log && stall.duration >= SLOW_ANSWER_MAX;
        async move {
            if let Some(mut stall) = stall {
                // An error means that the node has stopped, and so will the connection.
                let _ = stall.wait_for(|stall| !stall.is_some_and(hangs)).await;
            }
        }
        .boxed()
    }

    fn admits_vote(&self) -> bool {
        let node = self.node.get();
        node.is_some_and(|node| participant::has_log(&node.context))
    }
}

impl Responder {
    async fn answer(&self, from: PeerIdentity, request: Request) -> Answer {
        self.try_answer(from, request)
            .await
            .unwrap_or_else(|error| {
                // The failure of the store ends the node, and is reported then.
                if self.context.values.failed().borrow().is_none() {
                    tracing::error!(%error, "a peer is not answered");
                }
                Answer::Refused(error.to_string())
            })
    }

    async fn try_answer(&self, sender: PeerIdentity, request: Request) -> Result<Answer, Error> {
        let (context, from) = (&self.context, sender.node_id);
        match request {
            Request::WhoAreYou => answers::identity(context),
            Request::Promise {
                ballot,
                initial_members,
            } => {
                // The initiator needs this node's vote at once, so the answer waits for it.
                context.identity.taking_part().await;
                answers::promise(context, from, ballot, &initial_members).await
            }
            Request::Relay(bytes) => Ok(relay::answer(context, bytes).await),
            Request::WhoLeads => Ok(Answer::Leader(context.known_leader())),
            Request::ProveQuorum => Ok(rebuild::answer(context).await),
            Request::SyncTime => Ok(
                standstill::refusal(context, from).unwrap_or_else(|| step_down::answer(context))
            ),
            Request::Confirm(cluster) => answers::confirm(context, cluster).await,
            Request::Decided { cluster } => answers::decided(context, cluster).await,
            Request::Join { peer, was_voter } => {
                let answer = admission::admit(context, from, peer, was_voter).await;
                Ok(Answer::Join(answer))
            }
            Request::Incarnations(news) => {
                let answer = self.incarnations.answer(sender, news).await;
                answer.map(Answer::Incarnations)
            }
            Request::StateHash(theirs) => Ok(divergence::answer(context, from, theirs)),
            Request::Lost { term, leader } => Ok(Answer::Lost {
                lost: self.failover.has_lost(term, leader).await,
            }),
        }
    }
}
