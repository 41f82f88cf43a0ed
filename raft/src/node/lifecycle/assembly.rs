//! How a node is put together: its storage, the connections to its peers, Raft with the lock table,
//! and the tasks beside it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::feed::Feed;
use openraft::storage::RaftLogStorage as _;
use support::net::BoundPort;
use tokio::sync::{mpsc, watch};

use super::running::RunningNode;
use crate::node::bootstrap::initial_members;
use crate::node::config::Config;
use crate::node::error::Error;
use crate::node::integrity::divergence;
use crate::node::integrity::incarnations::store::load_identity;
use crate::node::leadership::proposals::Proposals;
use crate::node::membership::replacement;
use crate::node::operator::metrics::MetricSources;
use crate::node::peer_service::{PeerService, Responder};
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::node::shared::leadership_record::LeadershipRecord;
use crate::node::shared::notices::Notices;
use crate::node::shared::role_changes;
use crate::node::shared::stall::Pulse;
use crate::node::shared::tasks::Tasks;
use crate::node::{disk, integrity, leadership, membership, operator, versions};
use crate::state_machine::{Progress, RaftHandle, Recording, StateMachine};
use crate::transport::{Identity, LeaderStreamEnded, PeerNetwork, PeerPortLimits, PeerServer};
use crate::type_config::TypeConfig;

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
}

/// Puts the node together on the current runtime and starts its tasks.
pub(crate) async fn assemble(config: Config, origin: u64) -> Result<Assembled, Error> {
    let (storage, clock) = (config.storage.clone(), Arc::clone(&config.clock));
    let (heartbeat_ms, kept_entries) = (config.heartbeat_ms, config.kept_entries());
    let (scrub_period, downgrade_period) = (config.scrub_period, config.downgrade_period);
    let credentials = config.credentials.clone();
    let core = start_raft(config, origin).await?;
    let (context, peers, progress) = (core.context, core.peers, core.progress);
    let (network, server) = (peers.network, peers.server);
    let for_leadership = leadership::Inputs {
        origin,
        heartbeat_ms,
        clock,
        written: storage.written_version().clone(),
        progress: progress.clone(),
        metrics: Arc::clone(&core.metric_sources.proposals),
        network: network.clone(),
        server: Arc::downgrade(&server),
        streams_ended: peers.streams_ended,
    };
    let for_disk = disk::Inputs {
        storage,
        network: network.clone(),
        kept_entries,
        scrub_period,
        proposals: Arc::clone(&core.metric_sources.proposals),
    };

    // The runtime has one thread and nothing below awaits, so no task runs before all exist.
    let mut tasks = Tasks::default();
    let incarnations = integrity::spawn(&mut tasks, &context, &network, credentials)?;
    let (proposals, failover) = leadership::spawn(&mut tasks, &context, for_leadership);
    let pulse = disk::spawn(&mut tasks, &context, for_disk);
    versions::spawn(&mut tasks, &context, proposals.clone(), downgrade_period);
    operator::spawn(&mut tasks, &context);
    membership::spawn(&mut tasks, &context, server.slots().clone());

    tasks.spawn("peer port", server.ended());
    peers.service.open(Responder {
        context: Arc::clone(&context),
        incarnations,
        failover,
    });

    let (failure_sender, failure) = watch::channel(None);
    let handles = Handles {
        raft: context.raft.clone(),
        leadership: Arc::clone(&context.leadership),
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
    let peers = start_transport(
        config.listener,
        config.port_limits,
        &identity,
        storage.reserve(),
    )?;

    let (mut state_machine, feed, progress) =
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
    let (network, mut log) = (peers.network.clone(), storage.log_store::<TypeConfig>()?);
    let leadership = Arc::<LeadershipRecord>::default();
    if let Some(history) = config.history {
        let state = log.get_log_state().await;
        let state = state.map_err(|error| Error::Consensus(error.to_string()))?;
        let leadership = Arc::clone(&leadership);
        state_machine.record_to(Recording {
            history,
            last_at_start: state.last_log_id,
            has_caught_up: Box::new(move || leadership.has_caught_up()),
        });
    }
    // Only this keeps a restarted leader from campaigning before the check for an old copy.
    // openraft restores one from its committed vote at once, although `enable_elect` is off.
    let log = log.without_known_leader();
    let raft = RaftHandle::new(id, raft_config, network, log, state_machine).await;
    let raft = raft.map_err(|error| Error::Consensus(error.to_string()))?;
    peers.server.serve_raft(raft.clone());

    let context = NodeContext {
        id,
        initial_members: initial_members::canonical(&config.peers),
        own: config.own,
        peers: config.peers,
        bootstrap: config.bootstrap,
        bootstrap_requests: Default::default(),
        token_floor: config.token_floor,
        notices: Notices::default(),
        relayed: Default::default(),
        tunnels: Default::default(),
        replacement_limit: replacement::load(&values, config.replace_after)?.into(),
        log_metrics: storage.log_metrics(),
        reserve: storage.reserve(),
        stall: Default::default(),
        is_stuck: Arc::default(),
        election_timeout: Duration::from_millis(config.election_timeout_ms),
        values,
        identity,
        dialer: peers.network.dialer().clone(),
        role_changes: role_changes::watch(&raft),
        raft,
        hashes: Arc::clone(&metric_sources.hashes),
        leadership,
        membership_change: Arc::default(),
        new_hosts: Default::default(),
    };
    Ok(Core {
        context: Arc::new(context),
        peers,
        feed,
        progress,
        metric_sources,
    })
}

fn start_transport(
    listener: BoundPort,
    limits: PeerPortLimits,
    identity: &Arc<Identity>,
    reserve: Arc<storage::DiskReserve>,
) -> Result<Peers, Error> {
    let service = Arc::new(PeerService::new(reserve));
    let (server, streams_ended) = PeerServer::start(
        listener,
        limits,
        Arc::clone(identity),
        Arc::clone(&service) as _,
    )
    .map_err(|error| Error::System(format!("cannot serve the peer port: {error}")))?;
    Ok(Peers {
        service,
        server: Arc::new(server),
        streams_ended,
        network: PeerNetwork::new(Arc::clone(identity)),
    })
}
