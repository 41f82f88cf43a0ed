//! Decides what goes wrong, when, and on which nodes.
//!
//! The [`Nemesis`] owns the nodes. It begins one fault after another, now and then two at once, and
//! leaves quiet times in between: promises about healthy clusters need them. Of two faults either
//! one ends first, so nodes are also killed, started and wiped while a partition stands. Each fault
//! says how often it was *seen to happen*, counted from outside: packets by the kernel, processes
//! by `/proc`, disks by their file systems.
//!
//! The seed decides the order of faults, their aims and their times.

mod active_fault;
mod aim;
mod bootstrap;
mod clock;
mod deposed_leader;
mod disk;
mod failpoint;
mod fault;
mod lost_data;
mod operator;
mod partition;
mod process;
mod refusal;
mod strangers;
mod system_call;
mod update;
mod visitors;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::monitor::do_all_vote;
use active_fault::ActiveFault;
use aim::{AIMS, Aim};
use callers::once::OUTAGE_MS;
use checker::Error;
use checker::history::{EventKind, FaultBegan, FaultEnded, Recorder};

pub(crate) use fault::Fault;
pub(crate) use visitors::{CROWDED_CONNECTIONS, ClientSide};

/// How long a fault is on, and how long it is quiet after it.
const FAULT_MS: std::ops::Range<u64> = 2_000..5_000;
const QUIET_MS: std::ops::Range<u64> = 1_500..4_000;

/// The time before an outage, in which a leader is elected and runners get to work.
const WORKING: Duration = Duration::from_secs(15);

/// Every so many faults it is quiet long enough for promises about healthy clusters to be judged.
const FAULTS_PER_LONG_QUIET: u64 = 5;
const LONG_QUIET: Duration = Duration::from_secs(13);

/// How long the cluster may take until all nodes vote. That has to be so before one loses its disk:
/// with two disks lost, the cluster may be lost.
const ALL_VOTE_TIMEOUT: Duration = Duration::from_secs(30);
const ALL_VOTE_PERIOD: Duration = Duration::from_millis(200);

/// How many faults of a hundred come with a second one, once each has happened alone.
const MIXED_PERCENT: u8 = 60;

/// Decides which faults happen, and has them happen.
pub(crate) struct Nemesis {
    pub(crate) cluster: Cluster,
    recorder: Arc<Recorder>,
    /// The address of the node that leads.
    leader: watch::Receiver<Option<String>>,
    clients: ClientSide,
    random: fastrand::Rng,
    next_number: u64,
}

/// A fault that is on, and what the history knows it by.
struct RecordedFault {
    number: u64,
    kind: Fault,
    active: ActiveFault,
}

impl Nemesis {
    /// Makes a nemesis of a cluster whose nodes run.
    pub(crate) fn new(
        cluster: Cluster,
        recorder: Arc<Recorder>,
        leader: watch::Receiver<Option<String>>,
        clients: ClientSide,
        seed: u64,
    ) -> Self {
        Self {
            cluster,
            recorder,
            leader,
            clients,
            random: fastrand::Rng::with_seed(seed),
            next_number: 1,
        }
    }

    /// Starts all nodes for the first time, under [`Fault::Bootstrap`].
    pub(crate) async fn bootstrap(&mut self) -> Result<(), Error> {
        let nodes = self.cluster.addresses();
        let number = self.record_begin(Fault::Bootstrap, "all".into(), nodes, None);
        let evidence = bootstrap::bootstrap(&mut self.cluster, number, &mut self.random).await?;
        self.record_end(number, Fault::Bootstrap, evidence);
        Ok(())
    }

    /// Has each of `faults` happen once, and then again and again until `until`.
    pub(crate) async fn run(&mut self, faults: &[Fault], until: Instant) -> Result<(), Error> {
        let mut faults = faults.to_vec();
        faults.retain(|fault| !fault.comes_with_start());
        if faults.is_empty() {
            sleep_until(until).await;
            return Ok(());
        }
        let mut aims = AIMS.iter().cycle();
        let mut is_first_time = true;
        while is_first_time || Instant::now() < until {
            self.random.shuffle(&mut faults);
            for &fault in &faults {
                if !is_first_time && Instant::now() >= until {
                    return Ok(());
                }
                let aim = *aims.next().unwrap_or(&Aim::Follower);
                let is_mixed = !is_first_time && self.random.u8(0..100) < MIXED_PERCENT;
                let second = is_mixed.then(|| self.second(&faults, fault)).flatten();
                self.strike(fault, aim, second).await?;
                if self.next_number.is_multiple_of(FAULTS_PER_LONG_QUIET) {
                    sleep(LONG_QUIET).await;
                }
                sleep(Duration::from_millis(self.random.u64(QUIET_MS))).await;
            }
            is_first_time = false;
        }
        Ok(())
    }

    /// Chooses a fault to be on together with `first`, if there is one.
    fn second(&mut self, faults: &[Fault], first: Fault) -> Option<Fault> {
        if !first.can_be_mixed() {
            return None;
        }
        let fits = |second: &Fault| {
            let loses_nodes = [Fault::Power, Fault::Wipe, Fault::RollingRestart].contains(second);
            *second != first && (second.can_be_mixed() || (loses_nodes && first.can_stand()))
        };
        let others: Vec<Fault> = faults.iter().copied().filter(fits).collect();
        self.random.choice(others)
    }

    async fn strike(&mut self, fault: Fault, aim: Aim, second: Option<Fault>) -> Result<(), Error> {
        self.cluster.start_all()?;
        let deletes_data = fault.deletes_data() || second.is_some_and(Fault::deletes_data);
        if deletes_data && !self.do_all_vote().await {
            return Ok(());
        }
        if fault.is_outage() {
            sleep(WORKING).await;
        }
        let mut first = self.begin(fault, aim).await?;
        self.last(&mut first).await?;
        if let Some(second) = second {
            let aim = [Aim::Leader, Aim::Follower][usize::from(self.random.bool())];
            let mut second = self.begin(second, aim).await?;
            self.last(&mut second).await?;
            if self.random.bool() {
                // Nodes are started while the first one stands.
                self.end(second).await?;
                self.last(&mut first).await?;
            } else {
                self.end(first).await?;
                self.last(&mut second).await?;
                return self.end(second).await;
            }
        }
        self.end(first).await
    }

    /// Waits until all nodes vote. Returns false if they don't in time.
    async fn do_all_vote(&self) -> bool {
        let deadline = Instant::now() + ALL_VOTE_TIMEOUT;
        while !do_all_vote(self.cluster.nodes.len()).await {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(ALL_VOTE_PERIOD).await;
        }
        true
    }

    async fn begin(&mut self, kind: Fault, aim: Aim) -> Result<RecordedFault, Error> {
        let leader = self.leader.borrow().clone();
        let addresses = self.cluster.addresses();
        let leads = |address: &String| Some(address) == leader.as_ref();
        let leader_index = addresses.iter().position(leads);
        let aim = aim.of(kind);
        let targets = aim.choose(addresses.len(), leader_index, &mut self.random);
        let names = targets.iter().map(|node| addresses[*node].clone());
        let aim = format!("{aim:?}").to_lowercase();
        let number = self.record_begin(kind, aim, names.collect(), leader);
        let (cluster, random) = (&mut self.cluster, &mut self.random);
        let clients = &self.clients;
        let active = ActiveFault::begin(
            kind,
            number,
            targets,
            cluster,
            leader_index,
            random,
            clients,
        );
        let active = active.await?;
        Ok(RecordedFault {
            number,
            kind,
            active,
        })
    }

    /// Lets a fault be on for a while.
    async fn last(&mut self, fault: &mut RecordedFault) -> Result<(), Error> {
        let ms = match fault.kind.is_outage() {
            true => OUTAGE_MS,
            false => FAULT_MS,
        };
        let time = Duration::from_millis(self.random.u64(ms));
        let active = &mut fault.active;
        active.last(time, &self.cluster, &mut self.random).await
    }

    async fn end(&mut self, fault: RecordedFault) -> Result<(), Error> {
        let evidence = fault
            .active
            .end(&mut self.cluster, &mut self.random)
            .await?;
        self.record_end(fault.number, fault.kind, evidence);
        Ok(())
    }

    /// Records [`Fault::Snapshots`], which was on all along: nodes have taken so many.
    pub(crate) fn record_snapshots(&mut self, taken: u64) {
        let leader = self.leader.borrow().clone();
        let nodes = self.cluster.addresses();
        let number = self.record_begin(Fault::Snapshots, "all".into(), nodes, leader);
        self.record_end(number, Fault::Snapshots, taken);
    }

    /// Returns the number of the fault.
    fn record_begin(
        &mut self,
        kind: Fault,
        aim: String,
        targets: Vec<String>,
        leader: Option<String>,
    ) -> u64 {
        let fault = self.next_number;
        self.next_number += 1;
        self.recorder.write(EventKind::Began(FaultBegan {
            fault,
            kind: kind.name(),
            aim,
            targets,
            leader,
        }));
        fault
    }

    fn record_end(&self, fault: u64, kind: Fault, evidence: u64) {
        self.recorder.write(EventKind::Ended(FaultEnded {
            fault,
            evidence,
            counted: kind.counted().into(),
        }));
    }
}
