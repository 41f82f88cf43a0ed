//! The faults of a run: which there are, and when they happen.
//!
//! A fault is an async function that does its harm, lets time pass, and undoes the harm. The run
//! polls it once a millisecond. Each has a name that the checkers know, so that they excuse what it
//! can reach and nothing more.

mod data;
mod disk;
mod fault;
mod hangs;
mod members;
mod network;
mod operator;
mod outages;
mod process;
mod recovery;
mod sessions;
mod versions;
mod visitors;

use std::cell::RefCell;
use std::rc::Rc;

use callers::ClientSetup;
use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use crate::cluster::Cluster;
use crate::context::now_ms;
use crate::settings::Settings;
use fault::Fault;

/// The faults beside which a fault may happen.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overlap {
    /// Any.
    Free,
    /// It takes data away or changes the members, so it begins only in a whole cluster of three
    /// or more. Two lost disks may be a lost cluster.
    Change,
    /// The same, and no other fault happens meanwhile.
    Alone,
    /// It begins once runners are at work, in a cluster of any size that serves. Only `Free` ones
    /// may be on meanwhile.
    Outage,
}

/// The name of a fault, its overlap and its function.
type FaultKind = (
    &'static str,
    Overlap,
    fn(Fault) -> LocalBoxFuture<'static, ()>,
);

#[rustfmt::skip]
const KINDS: &[FaultKind] = &[
    ("kill", Overlap::Free, |f| Box::pin(process::kill(f))),
    ("kill-at-call", Overlap::Free, |f| Box::pin(process::crash_at_write(f))),
    ("power-some", Overlap::Free, |f| Box::pin(process::cut_power_of_one(f))),
    ("power", Overlap::Free, |f| Box::pin(process::cut_power_of_all(f))),
    ("pause-long", Overlap::Free, |f| Box::pin(process::pause(f))),
    ("suspend", Overlap::Free, |f| Box::pin(process::suspend(f))),
    ("terminate", Overlap::Free, |f| Box::pin(process::terminate(f))),
    ("rolling-restart", Overlap::Free, |f| Box::pin(process::restart_in_turn(f))),
    ("planned-stop", Overlap::Alone, |f| Box::pin(sessions::stop_with_idle_session(f))),
    ("update", Overlap::Free, |f| Box::pin(versions::update(f))),
    ("connections-reset", Overlap::Free, |f| Box::pin(network::reset(f))),
    ("connections-refused", Overlap::Free, |f| Box::pin(network::refuse(f))),
    ("rejecting-firewall", Overlap::Free, |f| Box::pin(network::reject_peers(f))),
    ("deposed-leader", Overlap::Alone, |f| Box::pin(network::depose(f))),
    ("half-open", Overlap::Free, |f| Box::pin(network::half_open(f))),
    ("connection-dropped", Overlap::Free, |f| Box::pin(network::drop_connection(f))),
    ("partition-one-way", Overlap::Free, |f| Box::pin(network::cut_one_way(f))),
    ("partition-alone", Overlap::Free, |f| Box::pin(network::cut_off(f))),
    ("partition-halves", Overlap::Free, |f| Box::pin(network::halve(f))),
    ("partition-random", Overlap::Free, |f| Box::pin(network::cut_at_random(f))),
    ("stranded-leader", Overlap::Alone, |f| Box::pin(network::strand_leader(f))),
    ("clients-cut-off", Overlap::Free, |f| Box::pin(network::cut_clients_off(f))),
    ("clients-refused", Overlap::Free, |f| Box::pin(network::refuse_clients(f))),
    ("token-rotation", Overlap::Free, |f| Box::pin(network::rotate_token(f))),
    ("host-vanishes", Overlap::Free, |f| Box::pin(visitors::vanish(f))),
    ("host-freezes", Overlap::Free, |f| Box::pin(visitors::freeze(f))),
    ("crowd", Overlap::Alone, |f| Box::pin(visitors::crowd(f))),
    ("delay", Overlap::Free, |f| Box::pin(network::delay(f))),
    ("strangers", Overlap::Free, |f| Box::pin(network::flood(f))),
    ("slow-reader", Overlap::Free, |f| Box::pin(sessions::never_read(f))),
    ("far-election", Overlap::Alone, |f| Box::pin(network::elect_far_apart(f))),
    ("slow-disk", Overlap::Free, |f| Box::pin(disk::slow_down(f))),
    ("stuck-disk", Overlap::Free, |f| Box::pin(disk::stall(f))),
    ("hung-disk", Overlap::Free, |f| Box::pin(hangs::hang_disk(f))),
    ("hung-log", Overlap::Free, |f| Box::pin(hangs::hang_log(f))),
    ("full-disk", Overlap::Free, |f| Box::pin(disk::fill(f))),
    ("all-disks-full", Overlap::Alone, |f| Box::pin(disk::fill_all(f))),
    ("failed-call", Overlap::Free, |f| Box::pin(disk::fail(f))),
    ("wipe", Overlap::Change, |f| Box::pin(data::wipe(f))),
    ("changed-bit", Overlap::Change, |f| Box::pin(data::change_bits(f))),
    ("several-damaged", Overlap::Change, |f| Box::pin(data::damage_several(f))),
    ("cold-damage", Overlap::Alone, |f| Box::pin(data::damage_while_running(f))),
    ("old-copy", Overlap::Alone, |f| Box::pin(data::put_old_copy_back(f))),
    ("transfer", Overlap::Free, |f| Box::pin(members::transfer(f))),
    ("members", Overlap::Change, |f| Box::pin(members::grow_and_shrink(f))),
];

/// The outages that outlast a runner's lease. Only runs with such runners draw them.
#[rustfmt::skip]
const OUTAGES: &[FaultKind] = &[
    ("outage-kill", Overlap::Outage, |f| Box::pin(outages::kill(f))),
    ("outage-pause", Overlap::Outage, |f| Box::pin(outages::pause(f))),
    ("outage-partition", Overlap::Outage, |f| Box::pin(outages::partition(f))),
    ("outage-disk", Overlap::Outage, |f| Box::pin(outages::stall_disks(f))),
];

/// The mistakes of operators. Each takes most of a run, so a run draws one kind at most.
#[rustfmt::skip]
const MISTAKES: &[FaultKind] = &[
    ("restore", Overlap::Alone, |f| Box::pin(recovery::restore(f))),
    ("recover", Overlap::Alone, |f| Box::pin(recovery::recover(f))),
    ("recover-beside", Overlap::Alone, |f| Box::pin(recovery::recover_beside_old_cluster(f))),
    ("token-floor", Overlap::Alone, |f| Box::pin(recovery::set_token_floor(f))),
    ("clones", Overlap::Alone, |f| Box::pin(data::run_clones(f))),
    ("members-down", Overlap::Alone, |f| Box::pin(members::command_while_down(f))),
];

/// The time that runners get to begin their work before an outage, in milliseconds.
const WORKING_MS: u64 = 3_000;

/// Of so many runs one has mistakes of operators.
const MISTAKES_ONE_IN: u8 = 3;

/// The fault that can only come with the first start.
const BOOTSTRAP: FaultKind = ("bootstrap", Overlap::Alone, |f| {
    Box::pin(members::bootstrap_twice(f))
});

/// The rates that a seed gives to the kinds. Most kinds are left out of each run, so that the
/// others meet often.
const WEIGHTS: [usize; 8] = [0, 0, 0, 0, 0, 1, 2, 6];

/// Of so many runs one has the fault of the first start.
const BOOTSTRAP_ONE_IN: u8 = 5;

/// Returns the names of all faults.
pub(crate) fn names() -> Vec<&'static str> {
    KINDS
        .iter()
        .chain(OUTAGES)
        .chain(MISTAKES)
        .chain([&BOOTSTRAP])
        .map(|kind| kind.0)
        .collect()
}

/// Brings about faults, one after the other or several at once.
pub(crate) struct Faults {
    settings: Settings,
    cluster: Rc<RefCell<Cluster>>,
    clients: ClientSetup,
    random: Rng,
    /// The kinds of this run, each as often as its weight says.
    kinds: Vec<FaultKind>,
    active: Vec<(Overlap, LocalBoxFuture<'static, ()>)>,
    next_at: u64,
    /// No outage begins before this time.
    outage_at: u64,
    count: u64,
}

impl Faults {
    pub(crate) fn new(
        settings: Settings,
        cluster: Rc<RefCell<Cluster>>,
        clients: ClientSetup,
        mut random: Rng,
    ) -> Self {
        let is_named = |name| settings.faults.iter().any(|named| named == name);
        let has_two_initiators = settings.nodes >= 3
            && match settings.faults.is_empty() {
                true => random.u8(..BOOTSTRAP_ONE_IN) == 0,
                false => is_named(BOOTSTRAP.0),
            };
        let weighted = |kind: &FaultKind| match settings.faults.is_empty() {
            true => vec![*kind; WEIGHTS[random.usize(..WEIGHTS.len())]],
            false => vec![*kind; usize::from(is_named(kind.0))],
        };
        let mut kinds: Vec<FaultKind> = KINDS.iter().flat_map(weighted).collect();
        let others = OUTAGES.iter().chain(MISTAKES);
        kinds.extend(others.filter(|kind| is_named(kind.0)));
        if settings.faults.is_empty() && settings.has_finishes() {
            // Beside other faults, or after a mistake, a late finish would not be judged.
            kinds.retain(|kind| checker::spares_clients(kind.0));
            // About as often as all others together.
            kinds.extend(OUTAGES.repeat(kinds.len() / OUTAGES.len() + 1));
        } else if settings.faults.is_empty() && random.u8(..MISTAKES_ONE_IN) == 0 {
            // As often as all others together, since it has to wait for a moment without them.
            let mistake = MISTAKES[random.usize(..MISTAKES.len())];
            kinds.extend(vec![mistake; kinds.len().max(1)]);
        }
        let mut faults = Self {
            settings,
            cluster,
            clients,
            random,
            kinds,
            active: Vec::new(),
            next_at: 0,
            outage_at: WORKING_MS,
            count: 0,
        };
        if has_two_initiators {
            faults.begin(BOOTSTRAP);
        }
        faults
    }

    /// Begins a fault, if it is time for one and the one that is drawn may begin.
    pub(crate) fn draw(&mut self) {
        if now_ms() < self.next_at {
            return;
        }
        self.next_at = now_ms() + self.random.u64(self.settings.fault_pause_ms.clone());
        let kind = self.random.choice(&self.kinds).copied();
        if let Some(kind) = kind.filter(|(_, overlap, _)| self.allows(*overlap)) {
            self.begin(kind);
        }
    }

    fn allows(&self, overlap: Overlap) -> bool {
        let cluster = self.cluster.borrow();
        let is_whole = cluster.size >= 3 && cluster.has_voters(cluster.size);
        self.count_of(Overlap::Alone) == 0
            && match overlap {
                Overlap::Free => self.count_of(Overlap::Free) < self.settings.faults_at_once,
                Overlap::Change => {
                    is_whole && !cluster.is_changing && self.count_of(Overlap::Outage) == 0
                }
                Overlap::Outage => {
                    let has_served = cluster.leader.is_some() && now_ms() >= self.outage_at;
                    has_served && !cluster.is_changing && self.count_of(Overlap::Outage) == 0
                }
                Overlap::Alone => is_whole && self.active.is_empty(),
            }
    }

    fn count_of(&self, overlap: Overlap) -> usize {
        self.active
            .iter()
            .filter(|(its, _)| *its == overlap)
            .count()
    }

    fn begin(&mut self, (kind, overlap, harm): FaultKind) {
        self.count += 1;
        let duration_ms = self.random.u64(self.settings.fault_ms.clone());
        let (cluster, clients) = (Rc::clone(&self.cluster), self.clients.clone());
        let random = self.random.fork();
        let fault = Fault::new(self.count, kind, duration_ms, cluster, clients, random);
        self.active.push((overlap, harm(fault)));
    }

    /// Lets the faults that are on go on.
    pub(crate) fn step(&mut self) {
        self.active
            .retain_mut(|(_, fault)| fault.now_or_never().is_none());
        let changes = self.count_of(Overlap::Change) + self.count_of(Overlap::Alone);
        self.cluster.borrow_mut().is_changing = changes > 0;
        if self.count_of(Overlap::Outage) > 0 {
            self.outage_at = now_ms() + WORKING_MS;
        }
    }

    /// Returns true if no fault is on.
    pub(crate) fn are_over(&self) -> bool {
        self.active.is_empty()
    }
}
