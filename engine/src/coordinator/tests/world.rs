//! A simulated cluster: real coordinators and lock tables, with a fake log that moves only when a
//! test tells it to.
//!
//! The log has Raft's guarantees. An entry that any node has applied is never lost, but others can
//! be. Only one leader epoch at a time can append, and it begins with an entry of its own. A
//! deposed leader continues to serve until the test tells it, and everything that it proposes is
//! lost.
//!
//! Every method acts on the node `here`. The world can record what is done to it as a golden script
//! (see [`scripts`](super::scripts)).

use std::collections::VecDeque;
use std::sync::Arc;

use support::format_version::VERSION_MAX;
use wire::Reason;

use crate::applier::Applier;
use crate::identity::{Identity, Quota, Requester};
use crate::lock_table::{Applied, Batch, LockTable, Stamp, TokenFloor};
use crate::testscripts::time;
use crate::{LeaderEpoch, Leadership, Status};

use crate::coordinator::{Coordinator, Effect, Event, Limits, SessionId};

/// The origin of the first node's first process. Other processes get the following numbers.
pub(super) const ORIGIN: u64 = 7;

/// Limits that no script reaches by accident.
pub(super) const ROOMY: Limits = Limits {
    waiters_per_key_max: 2_048,
    waiters_max: 16_384,
    acquires_in_flight_max: 4_096,
    allows_volatile_state: true,
};

/// The number of nodes.
pub(super) const NODES: usize = 3;

/// The client address of each node. [`World::new`] can set another for the first node.
const ADDRESSES: [&str; NODES] = ["me:1", "n2:1", "n3:1"];

/// How far each node's monotonic clock is ahead of the world's time, in nanoseconds. A restart
/// picks one of these offsets anew.
const CLOCKS_AHEAD: [u64; NODES] = [0, 5_000_000_000_000, 70_000_000_000];

/// The identity of all sessions that [`opened`] opens.
pub(super) const IDENTITY: &str = "all";

/// Opens a session that may do everything. Its keys and waiters are counted.
pub(super) fn opened(session: SessionId) -> Event {
    Event::Opened(session, bounded(None))
}

/// Returns the client of [`opened`], with this maximum hold.
pub(super) fn bounded(hold_seconds_max: Option<u32>) -> Arc<Requester> {
    let quota = Quota {
        keys_max: usize::MAX,
        waiters_max: usize::MAX,
    };
    requester(Identity {
        quota: Some(quota),
        hold_seconds_max,
        ..Identity::unrestricted(IDENTITY)
    })
}

/// Returns a client with this identity.
pub(super) fn requester(identity: Identity) -> Arc<Requester> {
    Arc::new(Requester {
        identity: Arc::new(identity),
        address: ([10, 0, 0, 1], 1).into(),
    })
}

/// An entry of the log.
#[derive(Clone)]
struct Entry {
    term: u64,
    /// The world's time when it was made.
    made_at: u64,
    content: EntryContent,
    /// The state hash of the table that has applied it; `None` until one has.
    state_hash: Option<u64>,
}

#[derive(Clone)]
enum EntryContent {
    Batch(Batch),
    /// The switch from format version 3 to the newest.
    Switch,
    /// A process begins to lead.
    Activate {
        origin: u64,
        epoch: LeaderEpoch,
    },
}

/// One process of the cluster.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) coordinator: Coordinator,
    applier: Applier,
    /// The format version that it has applied.
    pub(super) version: u8,
    /// True while the coordinator has received every outcome since its activation, so that its
    /// mirror must equal the table.
    pub(super) is_mirrored: bool,
    /// The number of log entries that it has applied.
    applied: u64,
    /// How far its monotonic clock is ahead of the world's time, in nanoseconds.
    clock_ahead: u64,
    origin: u64,
    /// The newest epoch that it has begun.
    epoch: LeaderEpoch,
    /// The last status that its coordinator received.
    status: Status,
}

impl Node {
    pub(super) fn table(&self) -> &LockTable {
        self.applier.table()
    }
}

/// An entry that a node has applied.
pub(super) struct AppliedEntry {
    /// `None` for an activation or a format switch.
    pub(super) batch: Option<(Batch, Applied)>,
    /// The world's time when the entry was made.
    pub(super) made_at: u64,
    /// True if no other node had applied it before, so that it has just become committed.
    pub(super) is_first: bool,
    /// The effects of the node's coordinator.
    pub(super) effects: Vec<Effect>,
}

/// One cluster.
#[derive(Clone)]
pub(super) struct World {
    /// The node on which the methods act.
    pub(super) here: usize,
    /// Real time, in nanoseconds.
    pub(super) now: u64,
    nodes: Vec<Node>,
    /// The entries that at least one node has not applied yet.
    log: VecDeque<Entry>,
    /// The number of entries before `log`.
    purged: u64,
    /// The number of entries that some node has applied.
    committed: u64,
    /// The number of elections so far.
    pub(super) term: u64,
    /// The node and epoch that can append to the log.
    leader: Option<(usize, LeaderEpoch)>,
    /// The origin for the next process that starts.
    next_origin: u64,
    limits: Limits,
    active_keys_max: u32,
    recording: Option<Recording>,
}

/// The commands of a golden script.
#[derive(Clone)]
struct Recording {
    lines: Vec<String>,
    /// The time that the script has reached.
    now: u64,
}

impl World {
    /// Returns a cluster without a leader. `own` is the client address of the first node.
    pub(super) fn new(own: Option<&str>, limits: Limits, active_keys_max: u32) -> Self {
        let node = |index: usize| {
            let address = if index == 0 {
                own
            } else {
                Some(ADDRESSES[index])
            };
            Node {
                coordinator: Coordinator::new(address.map(str::to_owned), limits),
                applier: Applier::new(
                    CLOCKS_AHEAD[index],
                    ORIGIN + index as u64,
                    LockTable::default(),
                ),
                is_mirrored: false,
                applied: 0,
                version: VERSION_MAX,
                clock_ahead: CLOCKS_AHEAD[index],
                origin: ORIGIN + index as u64,
                epoch: LeaderEpoch(0),
                status: Status::default(),
            }
        };
        Self {
            here: 0,
            now: 0,
            nodes: (0..NODES).map(node).collect(),
            log: VecDeque::new(),
            purged: 0,
            committed: 0,
            term: 0,
            leader: None,
            next_origin: ORIGIN + NODES as u64,
            limits,
            active_keys_max,
            recording: None,
        }
    }

    pub(super) fn node(&self) -> &Node {
        &self.nodes[self.here]
    }

    fn node_mut(&mut self) -> &mut Node {
        &mut self.nodes[self.here]
    }

    /// The number of epochs that this process has begun.
    pub(super) fn newest_epoch(&self) -> u64 {
        self.node().epoch.0
    }

    /// The time by the clock of this process.
    pub(super) fn clock(&self) -> u64 {
        self.now + self.node().clock_ahead
    }

    /// The world's time at which this coordinator wants its next tick.
    pub(super) fn wakeup(&self) -> Option<u64> {
        let at = self.node().coordinator.wakeup()?;
        Some(at.saturating_sub(self.node().clock_ahead))
    }

    /// The node that can append to the log.
    pub(super) fn leader(&self) -> Option<usize> {
        self.leader.map(|(node, _)| node)
    }

    /// True if the epoch in which this node serves is the one that can append to the log.
    pub(super) fn is_served_by_leader(&self) -> bool {
        let serving = self.node().coordinator.serving.as_ref();
        serving.is_some_and(|serving| self.leader == Some((self.here, serving.epoch)))
    }

    /// Returns the coordinator's effects of `event`.
    pub(super) fn handle(&mut self, event: Event) -> Vec<Effect> {
        self.record(|| describe(&event));
        self.feed(event)
    }

    /// As [`handle`](Self::handle), but without recording the event.
    pub(super) fn feed(&mut self, event: Event) -> Vec<Effect> {
        let now = self.clock();
        let mut effects = Vec::new();
        self.node_mut().coordinator.handle(now, event, &mut effects);
        effects
    }

    /// This node applies the switch to format version 3.
    pub(super) fn switch(&mut self) -> Vec<Effect> {
        self.handle(Event::FormatVersion(3))
    }

    /// Lets all tables begin in format version 3, without slots or jobs.
    pub(super) fn begin_in_format_3(&mut self) {
        self.record(|| "format_3".to_owned());
        self.nodes.iter_mut().for_each(|node| node.version = 3);
    }

    /// Appends the switch from format version 3 to the newest.
    pub(super) fn append_switch(&mut self) {
        self.record(|| "format_4".to_owned());
        self.append(EntryContent::Switch);
    }

    /// Makes this node win an election. The log is kept, and the node's activation is appended to
    /// it.
    pub(super) fn elect(&mut self) {
        self.record(|| "elect".to_owned());
        self.term += 1;
        let node = self.node_mut();
        node.epoch.0 += 1;
        let (origin, epoch) = (node.origin, node.epoch);
        self.leader = Some((self.here, epoch));
        self.append(EntryContent::Activate { origin, epoch });
    }

    /// This node wins an election and applies the log until it serves.
    pub(super) fn activate(&mut self) -> Vec<Effect> {
        self.elect();
        let mut effects = Vec::new();
        while let Some(applied) = self.apply() {
            effects.extend(applied.effects);
        }
        effects
    }

    /// Revokes every epoch of this node.
    pub(super) fn revoke(&mut self) -> Vec<Effect> {
        self.leader.take_if(|(node, _)| *node == self.here);
        self.revoke_until(self.node().epoch)
    }

    /// Revokes every epoch of this node except the newest.
    pub(super) fn revoke_former(&mut self) -> Vec<Effect> {
        self.revoke_until(LeaderEpoch(self.node().epoch.0.saturating_sub(1)))
    }

    /// Revokes every epoch up to and including this one.
    pub(super) fn revoke_until(&mut self, epoch: LeaderEpoch) -> Vec<Effect> {
        self.record(|| format!("revoke {}", epoch.0));
        self.tell(|status| status.revoked = epoch)
    }

    /// Changes the leadership in the status.
    pub(super) fn lead(&mut self, leadership: Leadership) -> Vec<Effect> {
        self.record(|| match &leadership {
            Leadership::Own => "leader own".to_owned(),
            Leadership::Unknown => "leader unknown".to_owned(),
            Leadership::Other(address) => format!("leader \"{address}\""),
        });
        self.tell(|status| status.leadership = leadership)
    }

    /// Tells this node who leads.
    pub(super) fn name_leader(&mut self) -> Vec<Effect> {
        self.lead(match self.leader() {
            Some(leader) if leader == self.here => Leadership::Own,
            Some(leader) => Leadership::Other(ADDRESSES[leader].to_owned()),
            None => Leadership::Unknown,
        })
    }

    /// Makes this node's disk full, or frees it again.
    pub(super) fn fill_disk(&mut self, is_low: bool) -> Vec<Effect> {
        self.record(|| format!("disk {}", if is_low { "low" } else { "roomy" }));
        self.tell(|status| status.disk_low = is_low)
    }

    /// True if the coordinator was told that the disk is full.
    pub(super) fn is_disk_low(&self) -> bool {
        self.node().status.disk_low
    }

    /// Changes the status, and sends it to the coordinator if it differs from the last one.
    fn tell(&mut self, change: impl FnOnce(&mut Status)) -> Vec<Effect> {
        let node = self.node_mut();
        let before = node.status.clone();
        change(&mut node.status);
        let status = node.status.clone();
        match status == before {
            true => Vec::new(),
            false => self.feed(Event::Status(status)),
        }
    }

    /// Takes a batch, which gets into the log if this node leads.
    pub(super) fn take(&mut self, commands_max: usize) -> Option<Batch> {
        self.record(|| match commands_max {
            usize::MAX => "take".to_owned(),
            commands_max => format!("take max={commands_max}"),
        });
        let now = self.clock();
        let coordinator = &mut self.node_mut().coordinator;
        let (epoch, batch) = coordinator.take_batch(now, commands_max)?;
        if self.leader == Some((self.here, epoch)) {
            self.append(EntryContent::Batch(batch.clone()));
        }
        Some(batch)
    }

    /// Appends a batch of a process that is none of the nodes.
    pub(super) fn append_foreign(&mut self, stamp: Stamp) {
        self.record(|| format!("foreign stamp={}", time(stamp.0)));
        self.append(EntryContent::Batch(Batch {
            origin: 0,
            sequence: 1,
            stamp,
            commands: Vec::new(),
        }));
    }

    fn append(&mut self, content: EntryContent) {
        self.log.push_back(Entry {
            term: self.term,
            made_at: self.now,
            content,
            state_hash: None,
        });
    }

    /// Drops the last `count` entries, except those that a node has applied.
    pub(super) fn lose(&mut self, count: usize) {
        self.record(|| format!("lose {count}"));
        let kept = usize::try_from(self.committed - self.purged).expect("entries in memory");
        self.log
            .truncate(self.log.len().saturating_sub(count).max(kept));
    }

    /// True if the next entry that this node applies begins an epoch of its own.
    pub(super) fn is_about_to_serve(&self) -> bool {
        let own = self.node().origin;
        let content = self.next_entry().map(|entry| &entry.content);
        matches!(content, Some(EntryContent::Activate { origin, .. }) if *origin == own)
    }

    /// Encodes each entry that this node has not applied as a number, for comparing states:
    ///
    /// - 0 is another process's activation, and 1 is this one's;
    /// - 2 is another process's batch, or a switch;
    /// - 3 is this process's latest batch, 4 the one before it, and so on.
    pub(super) fn unapplied(&self) -> Vec<usize> {
        let node = self.node();
        let number = |entry: &Entry| match &entry.content {
            EntryContent::Activate { origin, .. } => usize::from(*origin == node.origin),
            EntryContent::Batch(batch) if batch.origin == node.origin => {
                3 + (node.coordinator.sequence - batch.sequence) as usize
            }
            EntryContent::Batch(_) | EntryContent::Switch => 2,
        };
        let applied = usize::try_from(node.applied - self.purged);
        let behind = self.log.iter().skip(applied.expect("entries in memory"));
        behind.map(number).collect()
    }

    fn next_entry(&self) -> Option<&Entry> {
        let at = usize::try_from(self.node().applied - self.purged);
        self.log.get(at.expect("entries in memory"))
    }

    /// Applies the next entry of the log on this node.
    pub(super) fn apply(&mut self) -> Option<AppliedEntry> {
        let Entry {
            term,
            made_at,
            content,
            state_hash,
        } = self.next_entry()?.clone();
        self.record(|| "apply".to_owned());
        let is_first = self.node().applied == self.committed;
        self.committed += u64::from(is_first);
        let (now, active_keys_max) = (self.clock(), self.active_keys_max);
        let node = self.node_mut();
        node.applied += 1;
        let (batch, event) = match content {
            EntryContent::Batch(batch) => {
                let (applied, epoch) = node.applier.apply(now, term, node.version, &batch);
                node.is_mirrored &= epoch.is_some();
                let event = epoch.map(|epoch| Event::Applied {
                    epoch,
                    applied: applied.clone(),
                });
                (Some((batch, applied)), event)
            }
            EntryContent::Switch => {
                node.version = VERSION_MAX;
                node.applier.switch_to(VERSION_MAX);
                (None, Some(Event::FormatVersion(VERSION_MAX)))
            }
            EntryContent::Activate { origin, epoch } => {
                let activated = node.applier.activate(term, origin, epoch, active_keys_max);
                node.is_mirrored |= activated.is_some();
                (None, activated.map(Event::Activated))
            }
        };
        self.check_state_hash(state_hash);
        let effects = event.map_or_else(Vec::new, |event| self.feed(event));
        self.purge();
        Some(AppliedEntry {
            batch,
            made_at,
            is_first,
            effects,
        })
    }

    /// Checks that all nodes have the same state hash after the same entry.
    fn check_state_hash(&mut self, known: Option<u64>) {
        let node = &self.nodes[self.here];
        let state_hash = node.table().state_hash();
        assert_eq!(known.unwrap_or(state_hash), state_hash, "the tables differ");
        let at = usize::try_from(node.applied - 1 - self.purged).expect("entries in memory");
        self.log[at].state_hash = Some(state_hash);
    }

    /// Drops the entries that all nodes have applied.
    fn purge(&mut self) {
        let applied = self.nodes.iter().map(|node| node.applied).min();
        while applied.is_some_and(|applied| applied > self.purged) {
            self.log.pop_front();
            self.purged += 1;
        }
    }

    /// Replaces this node's process with a new one, which starts from a snapshot of the table.
    pub(super) fn restart(&mut self) {
        self.record(|| "restart".to_owned());
        self.leader.take_if(|(node, _)| *node == self.here);
        let origin = self.next_origin;
        self.next_origin += 1;
        let (here, now, limits) = (self.here, self.now, self.limits);
        let clock_ahead = CLOCKS_AHEAD[(here + self.next_origin as usize) % NODES];
        let node = self.node_mut();
        let address = ADDRESSES[here].to_owned();
        let snapshot = node.table().image().encode(node.version);
        let table = LockTable::decode(&snapshot).expect("it was just encoded");
        *node = Node {
            coordinator: Coordinator::new(Some(address), limits),
            applier: Applier::new(now + clock_ahead, origin, table),
            is_mirrored: false,
            applied: node.applied,
            version: node.version,
            clock_ahead,
            origin,
            epoch: LeaderEpoch(0),
            status: Status::default(),
        };
    }

    /// This process starts as the only member of a cluster that was restored from its table.
    pub(super) fn restore(&mut self, floor: TokenFloor) {
        self.restart();
        let now = self.clock();
        self.node_mut().applier.raise(now, floor);
    }

    /// Installs a snapshot from the node that has applied the most, if that one is ahead. A leader
    /// has the whole log, and gets no snapshot.
    pub(super) fn install(&mut self) {
        self.record(|| "install".to_owned());
        let newest = self.nodes.iter().max_by_key(|node| node.applied);
        let newest = newest.expect("there are nodes");
        if newest.applied == self.node().applied || self.leader() == Some(self.here) {
            return;
        }
        let (applied, version) = (newest.applied, newest.version);
        let snapshot = newest.table().image().encode(version);
        let now = self.clock();
        let node = self.node_mut();
        let table = LockTable::decode(&snapshot).expect("it was just encoded");
        node.applier.install(now, table);
        (node.applied, node.version) = (applied, version);
        node.is_mirrored = false;
        self.purge();
    }

    /// Starts to record everything that is done, as commands of a golden script.
    pub(super) fn start_recording(&mut self) {
        let (lines, now) = (Vec::new(), self.now);
        self.recording = Some(Recording { lines, now });
    }

    /// The commands since [`start_recording`](Self::start_recording).
    pub(super) fn recorded(&self) -> &[String] {
        let recording = self.recording.as_ref();
        recording.map_or(&[], |recording| &recording.lines)
    }

    /// Adds a command to the recording, if there is one.
    pub(super) fn record(&mut self, line: impl FnOnce() -> String) {
        let Some(recording) = &mut self.recording else {
            return;
        };
        if recording.now != self.now {
            recording.now = self.now;
            recording.lines.push(format!("at {}", time(self.now)));
        }
        let prefix = match self.here {
            0 => String::new(),
            here => format!("n{}: ", here + 1),
        };
        recording.lines.push(prefix + &line());
    }
}

/// Returns the event as a command of a golden script.
fn describe(event: &Event) -> String {
    match event {
        Event::IdentityChanged(session, requester) => {
            let hold = requester.identity.hold_seconds_max.expect("it sets one");
            format!("identity s{} max_hold={hold}", session.0)
        }
        Event::Opened(session, _) => format!("open s{}", session.0),
        Event::Request { .. } => unreachable!("it is recorded as it was written"),
        Event::InputEnded { session, last } => match last {
            Some(Reason::BadOp) => format!("ended s{} last=bad_op", session.0),
            Some(reason) => unreachable!("no script says {reason:?}"),
            None => format!("ended s{}", session.0),
        },
        Event::Silent(session) => format!("silent s{}", session.0),
        Event::ListWritten(session) => format!("written s{}", session.0),
        Event::Closed(session) => format!("close s{}", session.0),
        Event::Undelivered { key, token } => format!("undelivered {key} token={token}"),
        Event::ForcedRelease { key, token } => format!("force {key} token={token}"),
        Event::FormatVersion(4..) => "level_4".to_owned(),
        Event::FormatVersion(_) => "switch".to_owned(),
        Event::WallClock(_) | Event::Named(..) | Event::Retire(_) => unreachable!("no life has it"),
        Event::Stopping => "stop".to_owned(),
        Event::Tick => "tick".to_owned(),
        Event::Activated(_) | Event::Applied { .. } | Event::Status(_) => {
            unreachable!("the world makes them itself")
        }
    }
}
