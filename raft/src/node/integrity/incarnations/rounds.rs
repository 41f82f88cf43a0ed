//! The rounds in which the nodes compare incarnations.
//!
//! **Which majority confirms a start.** That of the newest membership that this node or any that it
//! asks knows: its own may be from before some members were replaced, and those would never answer.
//! No start may need more nodes than an election does, and after a crash of all nodes none may know
//! that the last change is committed. While no membership is known there is no cluster, and a
//! majority of `CLUSTER_PEERS` counts.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::store::{IncarnationStore, Membership};
use crate::node::error::Error;
use crate::node::peers::control::{ANSWER_TIMEOUT, Answer, IncarnationNews, LogEnd, Request};
use crate::node::peers::unanswered::{UNREACHED_ADVICE, Unanswered};
use crate::node::peers::{quorum, survey};
use crate::node::shared::context::NodeContext;
use crate::node::shared::peer_wait::PeerWait;
use crate::transport::{self, PeerIdentity};

/// A node that goes on acknowledging entries begins its next incarnation so often. Copies that are
/// older than that are noticed. Each costs every node one write of its small record.
const PERIOD: Duration = Duration::from_secs(3);

/// Pause between two rounds of a start that no majority confirms: at first, and doubled up to the
/// greatest.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Rounds without a majority raise a notice after this long. Nodes that are started together do
/// not all listen at once.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// One node's side of all rounds.
pub(crate) struct Incarnations {
    context: Arc<NodeContext>,
    store: IncarnationStore,
    /// Ends the pause between two rounds.
    hurry: Notify,
    wait: Mutex<PeerWait>,
}

impl Incarnations {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            store: IncarnationStore::new(Arc::clone(&context)),
            context,
            hurry: Notify::new(),
            wait: Mutex::new(PeerWait::new(NOTICE_AFTER)),
        }
    }

    /// Returns the newest membership that this node has, or that a node it dialled has reported.
    pub(crate) fn newest_members(&self) -> Membership {
        self.store.newest_members()
    }

    /// Answers node `from`, which has begun a round.
    pub(crate) async fn answer(
        &self,
        from: PeerIdentity,
        news: IncarnationNews,
    ) -> Result<IncarnationNews, Error> {
        let (id, identity) = (from.node_id, &self.context.identity);
        let known = identity.incarnations();
        if news
            .known
            .get(&id)
            .is_some_and(|new| known.is_newer(id, *new))
        {
            self.verify(id, &news).await?;
        }
        if known.is_outdated_by(&news.known) {
            // The next round asks the members, and ends the node if they agree.
            self.hurry.notify_one();
        }
        let answer = self.store.answer(id, &news);
        let is_same_cluster = from.cluster_id.is_some() && from.cluster_id == identity.cluster_id();
        Ok(match is_same_cluster {
            true => answer,
            false => answer.only(&[id, self.context.id]),
        })
    }

    /// Learns the new incarnation of node `id` from the process at its address: the request may be
    /// from a clone.
    async fn verify(&self, id: u64, news: &IncarnationNews) -> Result<(), Error> {
        let members = self.store.newest_members();
        let Some(peer) = members.get_node(&id).or(news.members.get_node(&id)) else {
            // A node that is no member has no address yet, and no vote to lose.
            return self.store.learn(id, &news.clone().only(&[id])).await;
        };
        // Without an incarnation in the request, or the other node would dial back in turn.
        let request = Request::Incarnations(self.store.news().only(&[]));
        match self.ask(&peer.raft, &request).await {
            Ok(news) => self.store.learn(news.id, &news).await,
            Err(_) => Ok(()),
        }
    }

    /// Returns what may be learned from the node at `address`.
    async fn ask(
        &self,
        address: &str,
        request: &Request,
    ) -> Result<IncarnationNews, transport::Error> {
        // Read before the handshake, which refuses other clusters only if this node has one.
        let has_cluster = self.context.identity.cluster_id().is_some();
        let answer = survey::try_ask(&self.context.dialer, address, request);
        let Answer::Incarnations(news) = answer.await? else {
            return Err(transport::Error::Malformed("not a list of incarnations"));
        };
        let first_hand = [news.id, self.context.id];
        Ok(if has_cluster {
            news
        } else {
            news.only(&first_hand)
        })
    }

    /// Confirms the start, and goes on with a round now and then for as long as the node runs.
    /// Returns only with a reason to stop.
    pub(crate) async fn run(&self) -> Error {
        let Err(error) = self.go_on().await;
        self.context.identity.set_takes_part(false);
        error
    }

    async fn go_on(&self) -> Result<Infallible, Error> {
        // Also makes sure that Raft knows what it found on the disk: its metrics are empty at
        // first.
        let log = self.context.raft.with_raft_state(|state| LogEnd {
            term: state.vote_ref().leader_id.term,
            last_index: state.log_ids.last().map(|last| last.index),
        });
        let Ok(log) = log.await else {
            // Raft has stopped, and that is reported elsewhere.
            return pending().await;
        };
        self.until_confirmed(log).await?;
        self.store.begin_next().await?;
        self.until_confirmed(log).await?;
        self.context.identity.set_takes_part(true);
        self.context.raft.runtime_config().elect(true);

        // The end of the log changes whenever this node acknowledges an entry.
        let last_index = || self.context.read_metrics(|metrics| metrics.last_log_index);
        let mut before = last_index();
        loop {
            // The period includes its rounds, and a round without a majority is repeated soon.
            // Otherwise a silent peer or a short cut would let older copies pass.
            let due = Instant::now() + PERIOD;
            // Now there is time to wait for slow nodes, too.
            while !self.round(None, ANSWER_TIMEOUT).await? {
                let _ = timeout(PAUSE_MAX, self.hurry.notified()).await;
            }
            // An error means that the whole pause is over.
            let _ = timeout_at(due, self.hurry.notified()).await;
            let now = last_index();
            if now != before {
                before = now;
                self.store.begin_next().await?;
            }
        }
    }

    async fn until_confirmed(&self, log: LogEnd) -> Result<(), Error> {
        let others_timeout = self.context.election_timeout / 2;
        let mut pause = PAUSE;
        while !self.round(Some(log), others_timeout).await? {
            let _ = timeout(pause, self.hurry.notified()).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        Ok(())
    }

    /// Asks all others at once. True if a majority knows this node's incarnation and no newer one,
    /// the node itself included. With a majority, the others are waited for until `others_timeout`.
    async fn round(&self, log: Option<LogEnd>, others_timeout: Duration) -> Result<bool, Error> {
        let (id, identity) = (self.context.id, &self.context.identity);
        let own = identity.incarnations().own();
        let request = Request::Incarnations(IncarnationNews {
            log,
            ..self.store.news()
        });
        let addresses = self.addresses();
        let ask = |address| {
            self.ask(address, &request)
                .map(move |answer| (address, answer))
        };
        let mut answers: FuturesUnordered<_> =
            addresses.iter().map(String::as_str).map(ask).collect();
        let others_deadline = Instant::now() + others_timeout;
        let mut agreeing = BTreeSet::from([id]);
        let (mut unanswered, mut is_doubted) = (Unanswered::default(), false);
        loop {
            let is_confirmed = self.is_majority(&agreeing);
            let answer = if is_confirmed {
                timeout_at(others_deadline, answers.next()).await
            } else {
                Ok(answers.next().await)
            };
            if identity.incarnations().is_old_copy() {
                return Err(Error::OldCopy { id });
            }
            let Ok(Some((address, answer))) = answer else {
                self.report((!is_confirmed).then(|| self.explain(&unanswered, is_doubted)));
                return Ok(is_confirmed);
            };
            match answer {
                Ok(news) => {
                    self.store.learn(news.id, &news).await?;
                    if news.known.get(&id) == Some(&own) {
                        agreeing.insert(news.id);
                    } else {
                        is_doubted = true;
                    }
                }
                Err(error) => unanswered.add(address, error),
            }
        }
    }

    /// Describes a round without a majority. `is_doubted` is true if a node has answered without
    /// knowing this incarnation, which it learns only by dialling back ([`Self::verify`]).
    fn explain(&self, unanswered: &Unanswered, is_doubted: bool) -> String {
        let unreached = is_doubted.then(|| {
            format!(
                "other nodes do not reach this process at {}: {UNREACHED_ADVICE}",
                self.context.own.raft
            )
        });
        let causes = Vec::from_iter(unreached.into_iter().chain(unanswered.describe()));
        match causes.is_empty() {
            true => "the nodes that answer are not a majority of the voters: check whether the \
                     others have lost their data directories"
                .to_owned(),
            false => causes.join("; "),
        }
    }

    fn report(&self, reason: Option<String>) {
        // Before there is a cluster, the task that bootstraps one knows more, and reports that.
        let has_members = self.store.newest_members().nodes().next().is_some();
        let mut wait = self.wait.lock().unwrap_or_else(PoisonError::into_inner);
        wait.observe(&self.context.notices, reason.filter(|_| has_members));
    }

    fn is_majority(&self, agreeing: &BTreeSet<u64>) -> bool {
        let members = self.store.newest_members();
        let configs = members.membership().get_joint_config();
        if configs.is_empty() {
            agreeing.len() * 2 > self.context.peers.len()
        } else {
            quorum::is_majority(configs, agreeing)
        }
    }

    /// Returns where the others may be: as members, and as `CLUSTER_PEERS` has them.
    fn addresses(&self) -> BTreeSet<String> {
        let members = self.store.newest_members();
        let members = members.nodes().map(|(_, peer)| &peer.raft);
        let peers = self.context.peers.iter().map(|peer| &peer.raft);
        let others = members.chain(peers);
        let others = others.filter(|raft| **raft != self.context.own.raft);
        others.cloned().collect()
    }

    /// Shuts out followers that deny what they have acknowledged to this node. Returns only with a
    /// reason to stop.
    pub(crate) async fn shut_out(&self, mut forgetful: watch::Receiver<BTreeSet<u64>>) -> Error {
        loop {
            let ids = forgetful.borrow_and_update().clone();
            for id in ids {
                match self.store.change(move |known| known.exclude(id)).await {
                    Ok(false) => {}
                    Ok(true) => {
                        tracing::error!(
                            node = format!("{id:016x}"),
                            "a follower lacks entries that it has acknowledged: its data directory \
                             is an old copy. It is rejected"
                        );
                        // So that it hears of it now.
                        self.hurry.notify_one();
                    }
                    Err(error) => return error,
                }
            }
            if forgetful.changed().await.is_err() {
                // The network is gone, with this node.
                return pending().await;
            }
        }
    }
}
