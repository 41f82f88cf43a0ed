//! One run: a cluster lives with its clients and faults, is healed, and is judged.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use callers::{ClientSetup, Connector, Workload};
use checker::Violation;
use checker::history::{History, HistoryRecords, Recorder, RunInfo};
use checker::report::{Judgement, Verdict};
use fastrand::Rng;
use raft::node::ELECTION_TIMEOUT_MS;
use tokio::sync::watch;

use crate::canaries::Canaries;
use crate::client_hosts::ClientHosts;
use crate::cluster::Cluster;
use crate::context::{HostId, moment, now_ms, set_clock_skew, set_now_ms};
use crate::faults::Faults;
use crate::inspect::{FormatSwitch, Inspector, LOOK_MS, jobs};
use crate::network::Network;
use crate::node::peer;
use crate::settings::Settings;
use crate::tokens::TokenFile;
use crate::trace::TracedCalls;

/// How long each phase after the last new fault may take, in milliseconds. It is more than the
/// longest fault, which is the slowest operator's restore of seven nodes.
const PHASE_MS_MAX: u64 = 300_000;

/// How long a cluster without faults may take to have a leader and all voters, in milliseconds.
const WHOLE_MS_MAX: u64 = 15_000;

/// How far the wall clock of a host may be ahead, in seconds, if clocks are wrong.
const SKEWS_SECONDS: [i64; 6] = [0, 0, 200, 3 * 3600, -200, -20 * 60];

/// The result of a run.
pub(crate) struct Report {
    pub(crate) history: History,
    pub(crate) verdict: Verdict,
    /// A hash of every packet.
    pub(crate) fingerprint: u64,
}

/// A cluster with its clients and faults.
struct Life {
    network: Network,
    cluster: Rc<RefCell<Cluster>>,
    clients: ClientHosts,
    canaries: Canaries,
    faults: Faults,
    inspector: Inspector,
    switch: FormatSwitch,
    reads_jobs: bool,
    leader: watch::Sender<Option<String>>,
    stop_clients: watch::Sender<bool>,
}

impl Life {
    fn new(settings: &Settings, recorder: &Arc<Recorder>) -> Self {
        let mut random = Rng::with_seed(!settings.seed);
        if settings.has_finishes() {
            for host in (0..settings.hosts()).map(HostId) {
                set_clock_skew(host, SKEWS_SECONDS[random.usize(..SKEWS_SECONDS.len())]);
            }
        }
        let network = Network::new(random.u64(..), settings.hosts(), settings.latency.clone());
        support::machine::simulate(Arc::new(network.clone()));
        let cluster = Cluster::new(settings, network.clone(), Arc::clone(recorder), &mut random);
        let cluster = Rc::new(RefCell::new(cluster));
        let (leader, stop_clients) = (watch::Sender::default(), watch::Sender::default());
        let setup = ClientSetup {
            connector: Connector::new(Arc::clone(recorder), Arc::new(network.clone())),
            nodes: (0..settings.nodes)
                .map(|node| peer(HostId(node)).client)
                .collect(),
            leader: leader.subscribe(),
            stop: stop_clients.subscribe(),
        };
        Self {
            canaries: Canaries::new(setup.connector.clone()),
            clients: ClientHosts::start(settings, setup.clone()),
            faults: Faults::new(settings.clone(), Rc::clone(&cluster), setup, random.fork()),
            inspector: Inspector::default(),
            switch: FormatSwitch::default(),
            reads_jobs: settings.workloads.contains(&Workload::Jobs),
            network,
            cluster,
            leader,
            stop_clients,
        }
    }

    /// Lives from the first start to the last look at every key, or to the first broken promise
    /// that needs no history.
    fn live(&mut self, settings: &Settings) -> Result<(), String> {
        let mut has_led = settings.faults_from_start;
        while now_ms() < settings.faults_ms {
            has_led |= self.cluster.borrow().leader.is_some();
            if has_led {
                self.faults.draw();
                self.clients.disturb();
            }
            self.step()?;
        }
        self.step_until("the repair after a fault", PHASE_MS_MAX, |life| {
            life.faults.are_over()
        })?;
        self.step_until("a leader with all voters", WHOLE_MS_MAX, |life| {
            let cluster = life.cluster.borrow();
            cluster.leader.is_some() && cluster.has_voters(cluster.size)
        })?;
        self.step_until("a record of every period", PHASE_MS_MAX, |life| {
            settings.periods.is_none() || life.clients.have_ended()
        })?;
        let end = now_ms() + settings.calm_ms;
        while now_ms() < end {
            self.step()?;
        }
        self.stop_clients.send_replace(true);
        self.cluster.borrow_mut().is_idle = true;
        self.step_until("the end of the clients", PHASE_MS_MAX, |life| {
            life.clients.have_ended()
        })?;
        self.cluster.borrow_mut().record_healing();
        self.clients.start_last();
        self.step_until("the end of the last client", PHASE_MS_MAX, |life| {
            life.clients.have_ended()
        })?;
        self.cluster.borrow_mut().look();
        self.step_until("one index on all nodes", WHOLE_MS_MAX, |life| {
            life.cluster.borrow().is_equal()
        })
    }

    /// Lets a millisecond pass.
    fn step(&mut self) -> Result<(), String> {
        self.faults.step();
        self.network.deliver();
        let mut cluster = self.cluster.borrow_mut();
        if let Some(failure) = cluster.failure.take() {
            return Err(failure);
        }
        cluster.step();
        if now_ms().is_multiple_of(LOOK_MS) {
            let before = cluster.leader;
            cluster.look();
            if cluster.leader != before {
                self.leader
                    .send_replace(cluster.leader.map(|host| peer(host).client));
            }
            self.switch.look(&cluster);
            if self.reads_jobs && now_ms().is_multiple_of(jobs::READ_MS) {
                jobs::read(&cluster);
            }
            self.inspector.check(&cluster)?;
        }
        if !cluster.is_idle {
            self.canaries.start(&cluster);
        }
        self.canaries.step();
        self.clients.step();
        set_now_ms(now_ms() + 1);
        Ok(())
    }

    /// Lets time pass until `has_come`. Fails after so many milliseconds.
    fn step_until(
        &mut self,
        what: &str,
        ms_max: u64,
        has_come: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let end = now_ms() + ms_max;
        while !has_come(self) {
            if now_ms() >= end {
                for host in &self.cluster.borrow().nodes {
                    tracing::error!(node = host.id.0, seen = ?host.seen, "at the end");
                }
                return Err(format!("{what} did not come within {ms_max} ms"));
            }
            self.step()?;
        }
        Ok(())
    }
}

/// Lives through the run of a seed. The thread must be new.
pub(crate) fn run(settings: &Settings, repeat: String) -> Report {
    tracing::info!(?settings, "drawn");
    let records = HistoryRecords::default();
    let info = RunInfo {
        seed: settings.seed,
        nodes: settings.nodes as u16,
        election_ms: ELECTION_TIMEOUT_MS,
        settings: [(
            "MAX_WAITERS".into(),
            settings.waiters_per_key_max.to_string(),
        )]
        .into(),
        repeat,
        ..RunInfo::default()
    };
    let recorder = Arc::new(Recorder::new(moment, TracedCalls(records.clone()), info));
    let _token_file = TokenFile::create();
    let mut life = Life::new(settings, &recorder);
    let lived = life.live(settings);
    let flushed = recorder.flush();
    flushed.expect("a history in memory takes everything");
    let mut history = History::of(records.take()).expect("the simulation writes a valid history");
    let kinds: BTreeSet<_> = history
        .faults
        .iter()
        .map(|fault| &fault.begin.kind)
        .collect();
    history.info.faults = kinds.into_iter().cloned().collect();
    let lost_states = std::mem::take(&mut life.cluster.borrow_mut().lost_states);
    let early_sticky_grants: Vec<_> = lost_states
        .iter()
        .filter_map(|lost| lost.early_sticky_grant(&history))
        .collect();
    for lost in &lost_states {
        lost.excuse(&mut history);
    }
    let mut verdict = Verdict::new(&history);
    verdict.violations.extend(early_sticky_grants);
    for lost in &lost_states {
        verdict.violations.extend(lost.early_grant(&history));
        verdict.violations.extend(lost.inherited_renewal(&history));
    }
    verdict.violations.extend(life.switch.early_claim(&history));
    verdict.violations.extend(lived.err().map(|text| Violation {
        checker: "inside".to_owned(),
        key: None,
        at: moment(),
        ops: Vec::new(),
        text,
    }));
    // A run whose faults missed the leader is one of thousands here, and no invalid one.
    verdict.problems.clear();
    verdict.judgement = if verdict.violations.is_empty() {
        Judgement::Clean
    } else {
        Judgement::Violation
    };
    Report {
        history,
        verdict,
        fingerprint: life.network.fingerprint(),
    }
}
