//! How a node is put together: its storage, the connections to its peers, Raft with the lock table,
//! and the tasks beside it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::feed::Feed;
use openraft::{Instant, TokioInstant};
use support::net::BoundPort;
use tokio::sync::{mpsc, watch};

use super::running::RunningNode;
use crate::node::bootstrap::initial_members;
use crate::node::config::Config;
use crate::node::disk::log_size::LogSizeLimit;
use crate::node::disk::{scrub, step_down};
use crate::node::error::Error;
use crate::node::integrity::divergence;
use crate::node::integrity::incarnations::rounds::Incarnations;
use crate::node::integrity::incarnations::store::load_identity;
use crate::node::integrity::rivals::{self, PendingCheck};
use crate::node::leadership::catch_up::CatchUp;
use crate::node::leadership::failover::Failover;
use crate::node::leadership::first_election;
use crate::node::leadership::monitor::Monitor;
use crate::node::leadership::proposals::{Proposals, proposals};
use crate::node::membership::follow::{follow_membership, look_up_members};
use crate::node::membership::{joining, replacement};
use crate::node::operator::metrics::MetricSources;
use crate::node::operator::quarantine;
use crate::node::peer_service::{PeerService, Responder};
use crate::node::peers::survey;
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::node::shared::leadership_record::LeadershipRecord;
use crate::node::shared::notices::Notices;
use crate::node::shared::stall::Pulse;
use crate::node::shared::tasks::Tasks;
use crate::node::versions::{mixed_versions, upgrade};
use crate::state_machine::{Progress, RaftHandle, StateMachine};
use crate::transport::{Identity, LeaderStreamEnded, PeerNetwork, PeerServer};

/// Looks at the state of Raft per heartbeat when nothing seems to change.
const LOOKS_PER_HEARTBEAT: u64 = 4;

/// A node that has just been put together.
pub(crate) struct Assembled {
    pub(crate) running: RunningNode,
    pub(crate) handles: Handles,
    pub(crate) feed: mpsc::Receiver<Feed>,
}

/// The handles by which other threads reach a running node. None of them keeps the data directory
/// open.
pub(crate) struct Handles {
    pub(crate) raft: RaftHandle,
    pub(crate) leadership: Arc<LeadershipRecord>,
    pub(crate) proposals: Proposals,
    pub(crate) identity: Arc<Identity>,
    pub(crate) failure: watch::Receiver<Option<Error>>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) metric_sources: MetricSources,
    pub(crate) pulse: Arc<Pulse>,
    /// The node as its own tasks see it, for as long as they run.
    pub(crate) context: Weak<NodeContext>,
}

/// The connections to the peers. They exist before Raft does.
struct Peers {
    service: Arc<PeerService>,
    server: Arc<PeerServer<StateMachine>>,
    streams_ended: mpsc::Receiver<LeaderStreamEnded>,
    network: PeerNetwork,
}

/// Raft with its lock table, running.
struct Core {
    context: Arc<NodeContext>,
    peers: Peers,
    feed: mpsc::Receiver<Feed>,
    progress: watch::Receiver<Progress>,
    metric_sources: MetricSources,
    started: TokioInstant,
}

/// Puts the node together on the current runtime and starts its tasks.
pub(crate) async fn assemble(config: Config, origin: u64) -> Result<Assembled, Error> {
    let (storage, clock) = (config.storage.clone(), Arc::clone(&config.clock));
    let period = Duration::from_millis((config.heartbeat_ms / LOOKS_PER_HEARTBEAT).max(1));
    let (kept_entries, downgrade_period) = (config.kept_entries(), config.downgrade_period);
    let (scrub_period, reserve) = (config.scrub_period, storage.reserve());
    let credentials = config.credentials.clone();
    let core = start_raft(config, origin).await?;
    let (context, peers, progress) = (core.context, core.peers, core.progress);
    let (raft, leadership) = (&context.raft, &context.leadership);

    let counted = Arc::clone(&core.metric_sources.proposals);
    let written = storage.written_version().clone();
    let (proposals, proposer) = proposals(Arc::clone(leadership), origin, written, counted);
    let monitor = Monitor {
        raft: raft.clone(),
        leadership: Arc::clone(leadership),
        proposals: proposals.clone(),
        token_floor: context.token_floor,
        identity: Arc::clone(&context.identity),
        clock,
        started: core.started,
        election_timeout: context.election_timeout,
        period,
        progress: progress.clone(),
        catch_up: CatchUp::default(),
        reserve: storage.reserve(),
    };
    let scrub = scrub::run(
        Arc::clone(&context),
        storage.clone(),
        peers.network.clone(),
        scrub_period,
    );
    let log_size = LogSizeLimit {
        storage,
        raft: raft.clone(),
        network: peers.network.clone(),
        kept_entries,
    };
    let (network, server) = (peers.network.clone(), Arc::clone(&peers.server));
    let mut tasks = Tasks::default();
    if let Some(check) = PendingCheck::load(&context.values)? {
        // Before the monitor runs, which would begin an epoch.
        leadership.hold(true);
        let anonymous = survey::anonymous(None, credentials);
        let watch = rivals::watch(Arc::clone(&context), anonymous, check);
        tasks.spawn_fallible("check for other clusters", watch);
    }
    let pulse = Arc::<Pulse>::default();
    let counted = Arc::clone(&core.metric_sources.proposals);
    let measure = step_down::measure(Arc::clone(&context), counted, Arc::clone(&pulse));
    tasks.spawn("measurement of progress", measure);
    tasks.spawn("proposer", proposer.run(raft.clone(), reserve));
    tasks.spawn("monitor", monitor.run());
    tasks.spawn("limit on the log's size", log_size.run());
    let upgrade = upgrade::decide(Arc::clone(&context), proposals.clone(), downgrade_period);
    tasks.spawn("look at the format versions", upgrade);
    tasks.spawn("scrub", scrub);
    let versions = mixed_versions::watch(Arc::clone(&context), downgrade_period);
    tasks.spawn("watch on the versions", versions);
    tasks.spawn(
        "watch on the quarantine",
        quarantine::watch(Arc::clone(&context)),
    );
    start_peer_tasks(&mut tasks, &context, peers);

    let (failure_sender, failure) = watch::channel(None);
    let handles = Handles {
        raft: raft.clone(),
        leadership: Arc::clone(leadership),
        proposals,
        identity: Arc::clone(&context.identity),
        failure,
        progress: progress.clone(),
        metric_sources: core.metric_sources,
        pulse,
        context: Arc::downgrade(&context),
    };
    let running = RunningNode {
        context,
        network,
        server,
        tasks,
        progress,
        failure: failure_sender,
    };
    Ok(Assembled {
        running,
        handles,
        feed: core.feed,
    })
}

/// Starts all up to Raft, with what it found on the disk.
async fn start_raft(config: Config, origin: u64) -> Result<Core, Error> {
    let raft_config = Arc::new(config.raft_config()?);
    let storage = config.storage;
    let id = storage.node_id();
    let values = DurableValues::new(storage.clone());
    divergence::check_start(&values)?;
    let identity = load_identity(&values, id, storage.cluster_id(), config.credentials)?;
    let identity = Arc::new(identity);
    let peers = start_transport(config.listener, &identity, storage.reserve())?;

    let (state_machine, feed, progress) =
        StateMachine::new(origin, config.clock, storage.snapshots());
    let metric_sources = MetricSources {
        proposals: Arc::default(),
        log: storage.log_metrics(),
        reserve: storage.reserve(),
        peers: peers.network.metrics(),
        dials: peers.network.dialer().metrics(),
        slots: peers.server.slots().clone(),
        snapshots: state_machine.snapshot_metrics(),
        hashes: state_machine.hashes(),
    };
    let (network, log) = (peers.network.clone(), storage.log_store()?);
    let raft = RaftHandle::new(id, raft_config, network, log, state_machine).await;
    let raft = raft.map_err(|error| Error::Consensus(error.to_string()))?;
    let started = TokioInstant::now();
    peers.server.serve_raft(raft.clone());

    let context = NodeContext {
        id,
        initial_members: initial_members::canonical(&config.peers),
        own: config.own,
        peers: config.peers,
        bootstrap: config.bootstrap,
        token_floor: config.token_floor,
        notices: Notices::default(),
        relayed: Default::default(),
        tunnels: Default::default(),
        replacement_limit: replacement::load(&values, config.replace_after)?.into(),
        log_metrics: storage.log_metrics(),
        reserve: storage.reserve(),
        stall: Default::default(),
        election_timeout: Duration::from_millis(config.election_timeout_ms),
        values,
        identity,
        dialer: peers.network.dialer().clone(),
        raft,
        hashes: Arc::clone(&metric_sources.hashes),
        leadership: Arc::default(),
        membership_change: Arc::default(),
    };
    Ok(Core {
        context: Arc::new(context),
        peers,
        feed,
        progress,
        metric_sources,
        started,
    })
}

fn start_transport(
    listener: BoundPort,
    identity: &Arc<Identity>,
    reserve: Arc<storage::DiskReserve>,
) -> Result<Peers, Error> {
    let service = Arc::new(PeerService::new(reserve));
    let (server, streams_ended) =
        PeerServer::start(listener, Arc::clone(identity), Arc::clone(&service) as _)
            .map_err(|error| Error::System(format!("cannot serve the peer port: {error}")))?;
    Ok(Peers {
        service,
        server: Arc::new(server),
        streams_ended,
        network: PeerNetwork::new(Arc::clone(identity)),
    })
}

/// Starts what a node does because of its peers, and answers their requests from now on.
fn start_peer_tasks(tasks: &mut Tasks, context: &Arc<NodeContext>, peers: Peers) {
    let server = peers.server;
    let incarnations = Arc::new(Incarnations::new(Arc::clone(context)));
    let failover = Failover {
        raft: context.raft.clone(),
        dialer: context.dialer.clone(),
        server: Arc::downgrade(&server),
    };
    peers.service.open(Responder {
        context: Arc::clone(context),
        incarnations: Arc::clone(&incarnations),
        failover: failover.clone(),
    });

    tasks.spawn("peer port", server.ended());
    tasks.spawn("failover", failover.run(peers.streams_ended));
    tasks.spawn("first election", first_election::run(Arc::clone(context)));
    let look_up = look_up_members(Arc::clone(context), server.slots().clone());
    tasks.spawn("look-up of members", look_up);
    let follow = follow_membership(Arc::clone(context));
    tasks.spawn("watch on the members", follow);
    tasks.spawn_fallible(
        "watch on replacements",
        replacement::watch(Arc::clone(context)),
    );
    tasks.spawn(
        "watch for a reason to step down",
        step_down::watch(Arc::clone(context)),
    );
    let storage = watch_storage(Arc::clone(context));
    tasks.spawn_fallible("watch on the storage", storage);
    let comparison = divergence::watch(Arc::clone(context));
    tasks.spawn_fallible("comparison of lock tables", comparison);
    let outdated = upgrade::outdated(Arc::clone(context));
    tasks.spawn_fallible("watch for a newer format version", outdated);
    let (starting, forgetful) = (
        Arc::clone(&incarnations),
        peers.network.followers_with_lost_entries(),
    );
    tasks.spawn_fallible("start of an incarnation", async move {
        Some(starting.run().await)
    });
    tasks.spawn_fallible("watch on old copies", async move {
        Some(incarnations.shut_out(forgetful).await)
    });
    let context = Arc::clone(context);
    tasks.spawn_fallible(
        "membership",
        async move { Some(joining::run(&context).await) },
    );
}

/// Returns the reason when a write or sync has failed.
async fn watch_storage(context: Arc<NodeContext>) -> Option<Error> {
    let mut failed = context.values.failed();
    // An error means that the store is gone, with this node.
    let why = failed.wait_for(Option::is_some).await.ok()?;
    Some(Error::StorageFailed(why.clone().unwrap_or_default()))
}
