//! Simulates clusters in which nodes start, die and lose messages, and one node's data directory is
//! replaced by an old copy, in random order. Committed entries are lost only if no node of the
//! quorum could detect the copy, and a genuine directory is never refused.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::KnownIncarnations;

/// The node whose data is copied and put back.
const COPIED: usize = 0;

/// The content of a data directory.
#[derive(Clone)]
struct Disk {
    incarnations: KnownIncarnations,
    /// The last entry that was acknowledged. The log has all before it, too.
    last: u32,
}

/// The steps of a process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Down,
    Asks,
    Tells,
    TakesPart,
}

struct Node {
    disk: Disk,
    phase: Phase,
    /// True while a majority has agreed to the incarnation and an entry was acknowledged since.
    may_begin: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    committed: u32,
    last_random_id: u64,
    copy: Option<Disk>,
    is_restored: bool,
    /// The random ids of the incarnations that began after the copy was made, and the other nodes
    /// that have stored one of them.
    later: BTreeSet<u64>,
    knowing: BTreeSet<usize>,
}

/// A node tells all others which incarnations it knows. Some questions and some answers are lost.
#[derive(Clone, Copy, Debug)]
struct Round {
    lost_questions: u8,
    lost_answers: u8,
}

const COMPLETE: Round = Round {
    lost_questions: 0,
    lost_answers: 0,
};

/// An event of the simulation. Sets of nodes are bits.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A node starts and completes so many rounds.
    Start(usize, Round, usize),
    Kill(usize),
    Copy,
    Restore,
    Round(usize, Round),
    /// A node that runs begins its next incarnation, if it may.
    BeginNext(usize),
    /// These nodes elect a leader, if they can, and commit an entry.
    Serve(u8),
}

fn event() -> impl Strategy<Value = Event> {
    let node = || 0_usize..5;
    // Most messages arrive.
    let lost = || prop_oneof![4 => Just(0), 1 => any::<u8>()];
    let round = || {
        (lost(), lost()).prop_map(|(lost_questions, lost_answers)| Round {
            lost_questions,
            lost_answers,
        })
    };
    prop_oneof![
        8 => (node(), round(), 0_usize..6).prop_map(|(node, round, rounds)| {
            Event::Start(node, round, rounds.min(2))
        }),
        4 => node().prop_map(Event::Kill),
        1 => Just(Event::Copy),
        1 => Just(Event::Restore),
        2 => (node(), round()).prop_map(|(node, round)| Event::Round(node, round)),
        1 => node().prop_map(Event::BeginNext),
        6 => prop_oneof![Just(u8::MAX), any::<u8>()].prop_map(Event::Serve),
    ]
}

/// Why a run ends early.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// The old copy was detected.
    Detected,
    /// Entries were lost, and no node of the quorum could know that.
    Undetectable,
}

fn contains(set: u8, node: usize) -> bool {
    set & (1 << node) != 0
}

impl Cluster {
    fn new(size: usize) -> Self {
        let node = |id| Node {
            disk: Disk {
                incarnations: KnownIncarnations::new(id as u64),
                last: 0,
            },
            phase: Phase::Down,
            may_begin: false,
        };
        Self {
            nodes: (0..size).map(node).collect(),
            committed: 0,
            last_random_id: 0,
            copy: None,
            is_restored: false,
            later: BTreeSet::new(),
            knowing: BTreeSet::new(),
        }
    }

    fn is_majority(&self, nodes: usize) -> bool {
        nodes * 2 > self.nodes.len()
    }

    fn happen(&mut self, event: Event) -> Result<(), End> {
        match event {
            Event::Start(node, ..)
            | Event::Kill(node)
            | Event::Round(node, ..)
            | Event::BeginNext(node)
                if node >= self.nodes.len() => {}
            Event::Start(node, round, rounds) if self.nodes[node].phase == Phase::Down => {
                self.nodes[node].phase = Phase::Asks;
                self.nodes[node].may_begin = false;
                for _ in 0..rounds {
                    self.round(node, round)?;
                }
            }
            Event::Kill(node) => self.nodes[node].phase = Phase::Down,
            Event::Copy if self.copy.is_none() => {
                self.copy = Some(self.nodes[COPIED].disk.clone());
                self.later.clear();
            }
            Event::Restore if !self.is_restored => {
                if let Some(copy) = &self.copy {
                    self.nodes[COPIED].disk = copy.clone();
                    self.nodes[COPIED].phase = Phase::Down;
                    self.is_restored = true;
                }
            }
            Event::Round(node, round) if self.nodes[node].phase != Phase::Down => {
                self.round(node, round)?;
            }
            Event::BeginNext(node) if self.nodes[node].may_begin => self.begin(node),
            Event::Serve(nodes) => self.serve(nodes)?,
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, node: usize) {
        self.last_random_id += 1;
        let random_id = self.last_random_id;
        self.nodes[node].disk.incarnations.begin_next(random_id);
        self.nodes[node].may_begin = false;
        if node == COPIED && self.copy.is_some() && !self.is_restored {
            self.later.insert(random_id);
        }
    }

    fn round(&mut self, asking: usize, round: Round) -> Result<(), End> {
        let mut agreeing = 1;
        for other in 0..self.nodes.len() {
            let is_there = other != asking && self.nodes[other].phase != Phase::Down;
            if !is_there || contains(round.lost_questions, other) {
                continue;
            }
            self.learn(other, asking)?;
            if !contains(round.lost_answers, other) {
                self.learn(asking, other)?;
                agreeing += 1;
            }
        }
        if !self.is_majority(agreeing) {
            return Ok(());
        }
        match self.nodes[asking].phase {
            Phase::Asks => {
                self.begin(asking);
                self.nodes[asking].phase = Phase::Tells;
            }
            Phase::Tells => {
                self.nodes[asking].phase = Phase::TakesPart;
                let began_later = asking == COPIED && !self.is_restored && !self.later.is_empty();
                assert!(!began_later || self.is_majority(self.knowing.len() + 1));
            }
            Phase::Down | Phase::TakesPart => {}
        }
        Ok(())
    }

    fn learn(&mut self, node: usize, from: usize) -> Result<(), End> {
        let members = (0..self.nodes.len() as u64).collect();
        let theirs = self.nodes[from].disk.incarnations.by_node().clone();
        let own = &mut self.nodes[node].disk.incarnations;
        own.learn(from as u64, &theirs, &members);
        if own.is_old_copy() {
            assert!(node == COPIED && self.is_restored, "{node} is genuine");
            return Err(End::Detected);
        }
        let known = own.by_node().get(&(COPIED as u64));
        if node != COPIED && known.is_some_and(|known| self.later.contains(&known.random_ids[0])) {
            self.knowing.insert(node);
        }
        Ok(())
    }

    fn serve(&mut self, nodes: u8) -> Result<(), End> {
        let able: Vec<usize> = (0..self.nodes.len())
            .filter(|node| contains(nodes, *node) && self.nodes[*node].phase == Phase::TakesPart)
            .collect();
        // The one with the longest log leads, and speaks with each of the others.
        let Some(&leader) = able.iter().max_by_key(|node| self.nodes[**node].disk.last) else {
            return Ok(());
        };
        let admits = |one: usize, other: usize| {
            let shown = self.nodes[other].disk.incarnations.own();
            self.nodes[one]
                .disk
                .incarnations
                .admits(other as u64, shown)
        };
        let speaks = |&node: &usize| admits(node, leader) && admits(leader, node);
        let quorum: Vec<usize> = able.into_iter().filter(speaks).collect();
        if !self.is_majority(quorum.len()) {
            return Ok(());
        }
        if self.nodes[leader].disk.last < self.committed {
            let knowing = quorum.iter().find(|node| self.knowing.contains(node));
            assert_eq!(knowing, None, "lost entries with {quorum:?}");
            return Err(End::Undetectable);
        }
        self.committed += 1;
        for node in quorum {
            self.nodes[node].disk.last = self.committed;
            self.nodes[node].may_begin = true;
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
    fn no_node_that_knows_better_helps_an_old_copy_to_lose_entries(
        size in prop_oneof![Just(3_usize), Just(5)],
        events in prop::collection::vec(event(), 0..120),
    ) {
        let mut cluster = Cluster::new(size);
        for event in events {
            if cluster.happen(event).is_err() {
                break;
            }
        }
    }
}

/// Returns a cluster after these events.
fn after(size: usize, events: &[Event]) -> Cluster {
    let mut cluster = Cluster::new(size);
    for event in events {
        assert_eq!(cluster.happen(*event), Ok(()), "{event:?}");
    }
    cluster
}

/// Starts a node, and all that are up answer it.
fn start(node: usize) -> Event {
    Event::Start(node, COMPLETE, 2)
}

#[test]
fn all_nodes_start_at_once_and_serve_without_a_leader_to_ask() {
    for size in [1, 3, 5] {
        let all = |event: fn(usize) -> Event| (0..size).map(event);
        let power_cut: Vec<Event> = all(|node| Event::Start(node, COMPLETE, 0))
            .chain(all(|node| Event::Round(node, COMPLETE)))
            .chain(all(|node| Event::Round(node, COMPLETE)))
            .chain([Event::Serve(u8::MAX)])
            .chain(all(Event::Kill))
            .collect();
        assert_eq!(after(size, &power_cut.repeat(3)).committed, 3);
    }
}

#[test]
fn a_start_that_is_interrupted_anywhere_goes_on_at_the_next() {
    let told_one_that_does_not_answer = Round {
        lost_questions: 0b100,
        lost_answers: 0b010,
    };
    let told_none = Round {
        lost_questions: u8::MAX,
        lost_answers: 0,
    };
    for told in [told_none, told_one_that_does_not_answer, COMPLETE] {
        let events = [
            start(1),
            start(2),
            Event::Round(1, COMPLETE),
            Event::Round(1, COMPLETE),
            Event::Start(0, COMPLETE, 1),
            Event::Round(0, told),
            Event::Kill(0),
            start(0),
            Event::Serve(0b011),
        ];
        assert_eq!(after(3, &events).committed, 1);
    }
}

#[test]
fn a_copy_that_is_started_twice_does_not_pass_the_node_that_knows_more() {
    let told_node_1_only = Round {
        lost_questions: 0b100,
        lost_answers: 0,
    };
    let events = [
        Event::Start(1, COMPLETE, 0),
        Event::Copy,
        start(2),
        Event::Start(0, told_node_1_only, 2),
        Event::Serve(u8::MAX),
        Event::Kill(1),
        Event::Restore,
        Event::Start(0, COMPLETE, 1),
        Event::Kill(0),
        Event::Kill(2),
        Event::Start(2, COMPLETE, 0),
        start(0),
    ];
    let mut cluster = after(3, &events);
    assert_eq!(cluster.happen(start(1)), Err(End::Detected));
}

#[test]
fn the_one_follower_that_is_left_detects_a_copy_from_before_the_newest_start() {
    let events = [
        start(0),
        start(1),
        start(2),
        Event::Round(0, COMPLETE),
        Event::Round(0, COMPLETE),
        Event::Copy,
        Event::Kill(0),
        start(0),
        Event::Kill(2),
        Event::Serve(0b011),
        Event::Kill(1),
        Event::Restore,
        Event::Start(2, COMPLETE, 0),
    ];
    let mut cluster = after(3, &events);
    assert_eq!(cluster.happen(start(0)), Err(End::Detected));
}
