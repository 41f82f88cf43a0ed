//! The routes against single events, against random ones, and against all that two nodes can say.

mod aliases;

use std::collections::{HashSet, VecDeque};

use proptest::prelude::*;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

struct Fixture {
    routes: Routes,
    sessions: Vec<Option<UnboundedReceiver<SessionMessage>>>,
    start: Instant,
}

impl Fixture {
    /// Makes routes to `a:1`, `b:1` and so on.
    fn new(addresses: usize) -> Self {
        let names = ["a:1", "b:1", "c:1"][..addresses]
            .iter()
            .map(|name| name.to_string());
        let sessions = (0..addresses).map(|_| None).collect();
        Self {
            routes: Routes::new(names.collect()),
            sessions,
            start: Instant::now(),
        }
    }

    fn connect(&mut self, index: usize) {
        self.connect_at(index, 0);
    }

    fn connect_at(&mut self, index: usize, ms: u64) {
        let (sender, receiver) = unbounded_channel();
        self.routes.connected(index, sender, self.at(ms));
        self.sessions[index] = Some(receiver);
    }

    fn disconnect(&mut self, index: usize, reason: DisconnectReason) {
        self.routes.disconnected(index, reason, self.start);
    }

    fn announce(&mut self, from: usize, address: &str) -> Option<usize> {
        self.routes.leader_announced(from, address, self.start)
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// Returns what is chosen this many ms after the start: an index, or the reason for none.
    fn choice(&mut self, ms: u64) -> Result<usize, String> {
        match self.routes.choose(self.at(ms)) {
            Route::Session(session) => {
                let chosen = session.clone();
                let is_chosen = |node: &KnownNode| match &node.connection {
                    NodeConnection::Up(connected) => connected.session.same_channel(&chosen),
                    _ => false,
                };
                Ok(self.routes.nodes.iter().position(is_chosen).unwrap())
            }
            Route::Wait(None) => Err("wait".into()),
            Route::Wait(Some(until)) => {
                Err(format!("wait until {}", (until - self.start).as_millis()))
            }
            Route::Unavailable(reason) => Err(format!("{reason:?}")),
        }
    }
}

#[test]
fn the_announced_leader_is_chosen_and_the_newest_announcement_counts() {
    let mut f = Fixture::new(3);
    f.connect(0);
    f.connect(1);
    f.connect(2);
    assert_eq!(f.announce(0, "b:1"), Some(1));
    assert_eq!(f.choice(0), Ok(1));
    assert_eq!(f.announce(2, "b:1"), None, "nothing new");
    assert_eq!(f.announce(2, "c:1"), Some(2));
    let superseded = f.sessions[1].as_mut().unwrap().try_recv();
    assert!(matches!(superseded, Ok(SessionMessage::Superseded)));
    assert_eq!(f.choice(0), Ok(2));
}

#[test]
fn an_address_that_is_not_configured_is_never_chosen() {
    let mut f = Fixture::new(2);
    f.connect(0);
    f.connect(1);
    assert_eq!(f.announce(0, "evil:1"), None);
    assert_eq!(f.choice(0), Err("wait until 50".into()));
    assert_eq!(f.choice(50), Ok(0), "it may know itself by another name");
}

#[test]
fn a_leader_that_is_not_configured_is_remembered_until_there_is_news() {
    let mut f = Fixture::new(2);
    f.connect(0);
    f.connect(1);
    f.announce(0, "else:1");
    assert_eq!(
        f.routes.unlisted_leader(),
        None,
        "it may be this node's other name"
    );
    assert_eq!(f.routes.moved(0, "else:1", f.start), None);
    f.disconnect(0, DisconnectReason::Lost);
    assert_eq!(f.routes.unlisted_leader(), Some("else:1"));
    let news: [fn(&mut Routes, Instant); 4] = [
        |routes, now| _ = routes.leader_announced(1, "b:1", now),
        |routes, now| _ = routes.moved(1, "a:1", now),
        |routes, _| routes.no_leader_known(),
        |routes, _| routes.served(1),
    ];
    for news in news {
        f.routes.moved(1, "else:1", f.start);
        news(&mut f.routes, f.start);
        assert_eq!(f.routes.unlisted_leader(), None);
    }
}

#[test]
fn a_silent_server_is_tried_after_a_pause_and_kept_once_it_serves() {
    let mut f = Fixture::new(2);
    assert_eq!(f.choice(0), Err("wait".into()));
    f.connect(1);
    assert_eq!(f.choice(0), Err("wait until 50".into()));
    assert_eq!(f.choice(50), Ok(1));
    f.routes.served(1);
    f.connect(0);
    assert_eq!(f.choice(2000), Ok(1));
}

#[test]
fn a_node_of_a_cluster_is_not_tried_while_it_looks_for_a_leader() {
    let mut f = Fixture::new(2);
    f.connect(0);
    f.connect(1);
    f.announce(0, "a:1");
    f.routes.served(0);
    f.disconnect(0, DisconnectReason::Lost);
    f.connect(0);
    assert_eq!(f.choice(2999), Err("wait until 3000".into()));
    f.announce(1, "b:1");
    assert_eq!(f.choice(0), Ok(1));
}

#[test]
fn a_wrong_announcement_ends_with_its_connection_and_those_of_the_others_count() {
    let mut f = Fixture::new(3);
    f.connect(0);
    f.connect(1);
    f.announce(0, "a:1");
    f.announce(1, "a:1");
    // The former leader, cut off from the others, still announces itself when it is connected
    // again.
    f.connect(2);
    f.announce(2, "c:1");
    assert_eq!(f.choice(0), Ok(2));
    f.disconnect(2, DisconnectReason::Lost);
    assert_eq!(f.choice(0), Ok(0));
}

#[test]
fn a_node_that_refused_leads_again_only_by_its_own_announcement() {
    let mut f = Fixture::new(3);
    f.connect(0);
    f.connect(1);
    f.announce(0, "a:1");
    f.announce(1, "b:1");
    assert_eq!(f.choice(0), Ok(1));
    f.disconnect(1, DisconnectReason::Refused);
    f.connect(1);
    f.connect(2);
    f.announce(2, "b:1");
    assert_eq!(f.choice(0), Ok(0));
    f.announce(1, "b:1");
    assert_eq!(f.choice(0), Ok(1));
}

#[test]
fn a_leader_that_cannot_be_reached_is_waited_for_as_long_as_an_election_takes() {
    let mut f = Fixture::new(3);
    f.connect(0);
    f.connect(1);
    f.announce(1, "b:1");
    f.announce(0, "c:1");
    assert_eq!(f.choice(2999), Err("wait until 3000".into()));
    assert_eq!(f.choice(3000), Ok(1), "it announced itself");
}

#[test]
fn the_only_address_needs_no_pause() {
    let mut f = Fixture::new(1);
    f.connect(0);
    assert_eq!(f.choice(0), Ok(0));
}

#[test]
fn followers_that_announced_a_lost_leader_are_tried_in_turn_after_an_election() {
    let mut f = Fixture::new(3);
    f.connect(0);
    f.connect(1);
    f.connect(2);
    for follower in [0, 1, 2] {
        f.announce(follower, "c:1");
    }
    f.disconnect(2, DisconnectReason::Lost);
    assert_eq!(f.choice(2999), Err("wait until 3000".into()));
    assert_eq!(f.choice(3000), Ok(0));
    f.disconnect(0, DisconnectReason::Refused);
    assert_eq!(f.choice(3000), Ok(1));
    f.connect_at(0, 3100);
    f.announce(0, "a:1");
    assert_eq!(f.choice(3100), Ok(0));
}

#[test]
fn a_refused_auth_token_ends_the_waiting_once_every_address_was_tried() {
    let mut f = Fixture::new(3);
    f.disconnect(0, DisconnectReason::Auth);
    f.disconnect(1, DisconnectReason::Protocol);
    assert_eq!(f.choice(0), Err("wait".into()));
    f.disconnect(2, DisconnectReason::Lost);
    assert_eq!(f.choice(0), Err("Auth".into()));
    f.disconnect(0, DisconnectReason::Lost);
    assert_eq!(f.choice(0), Err("Protocol".into()));
    f.connect(2);
    assert_eq!(f.choice(0), Err("wait until 50".into()));
}

#[test]
fn a_reason_that_is_not_known_ends_no_waiting_and_is_told_in_the_end() {
    let mut f = Fixture::new(2);
    let unknown = DisconnectReason::UnknownReason("not today".into());
    f.disconnect(0, unknown);
    f.disconnect(1, DisconnectReason::Lost);
    assert_eq!(f.choice(0), Err("wait".into()), "it may pass");
    let error = f.routes.unserved_error();
    assert!(error.is_definitive(), "nothing was sent");
    assert!(matches!(error, Error::UnknownReason { reason, .. } if reason == "not today"));
    f.connect(1);
    assert!(matches!(f.routes.unserved_error(), Error::NoLeader));
}

#[test]
fn a_node_that_refused_was_reached() {
    for refusal in [DisconnectReason::Refused, DisconnectReason::NotLeading] {
        let mut f = Fixture::new(2);
        f.disconnect(0, DisconnectReason::Lost);
        f.disconnect(1, refusal);
        assert!(matches!(f.routes.unserved_error(), Error::NoLeader));
        f.disconnect(1, DisconnectReason::Lost);
        assert!(matches!(f.routes.unserved_error(), Error::NotConnected));
    }
}

/// An event that changes the routes.
#[derive(Clone, Debug)]
enum Event {
    Connected,
    Disconnected(DisconnectReason),
    /// The node announces a leader: one of the addresses, or another one.
    Announced(usize),
    Moved(usize),
    NoLeaderKnown,
    Served,
    Call,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => Just(Event::Connected),
        2 => prop_oneof![
            Just(DisconnectReason::Lost),
            Just(DisconnectReason::Refused),
            Just(DisconnectReason::Auth),
            Just(DisconnectReason::Protocol),
        ]
        .prop_map(Event::Disconnected),
        4 => (0..=NODES).prop_map(Event::Announced),
        1 => (0..=NODES).prop_map(Event::Moved),
        1 => Just(Event::NoLeaderKnown),
        1 => Just(Event::Served),
        1 => Just(Event::Call),
    ]
}

/// The answer of a node that does not serve.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    /// The time that it takes.
    after: Duration,
    /// The leader that it names.
    names: usize,
    /// The time until the node is connected again.
    away: Duration,
    /// The leader that the node announces then, unless that is itself.
    announces: usize,
}

prop_compose! {
    fn refusal()(
        after_ms in 0..300_u64,
        names in 0..=NODES,
        away_ms in 0..3200_u64,
        announces in 0..=NODES,
    ) -> Refusal {
        let (after, away) = (Duration::from_millis(after_ms), Duration::from_millis(away_ms));
        Refusal { after, names, away, announces }
    }
}

const NODES: usize = 3;

/// `a:1` and so on; the last one is configured nowhere.
const NAMES: [&str; NODES + 1] = ["a:1", "b:1", "c:1", "else:1"];

/// The longest time until a node that would serve is asked: one timeout for each node that refuses,
/// and one for missing announcements.
const ASKED_AFTER_MAX: Duration = LEADER_TIMEOUT.saturating_mul(NODES as u32 + 1);

impl Fixture {
    fn happen(&mut self, index: usize, event: Event, now: Instant) {
        let is_connected = self.routes.nodes[index].is_connected();
        match event {
            Event::Connected if !is_connected => self.connect_at(index, self.ms(now)),
            Event::Disconnected(reason) => self.routes.disconnected(index, reason, now),
            Event::Announced(leader) if is_connected => {
                self.routes.leader_announced(index, NAMES[leader], now);
            }
            Event::Moved(leader) if is_connected => {
                self.routes.moved(index, NAMES[leader], now);
                self.routes
                    .disconnected(index, DisconnectReason::Refused, now);
            }
            Event::NoLeaderKnown if is_connected => {
                self.routes.no_leader_known();
                self.routes
                    .disconnected(index, DisconnectReason::Refused, now);
            }
            Event::Served if is_connected => self.routes.served(index),
            Event::Call => _ = self.routes.choose(now),
            _ => {}
        }
    }

    fn ms(&self, now: Instant) -> u64 {
        u64::try_from((now - self.start).as_millis()).unwrap()
    }

    /// Returns true if `serving` is asked in time. It is connected and announces nothing more, and
    /// the others refuse what they are asked.
    fn is_asked(&mut self, serving: usize, start: Instant, refusals: &[Refusal]) -> bool {
        let mut now = start;
        let mut refusals = refusals.iter().cycle();
        let mut back: [Option<(Instant, usize)>; NODES] = [None; NODES];
        loop {
            for (index, back) in back.iter_mut().enumerate() {
                if let Some((_, announces)) = back.take_if(|(at, _)| *at <= now) {
                    self.happen(index, Event::Connected, now);
                    if announces != index {
                        self.happen(index, Event::Announced(announces), now);
                    }
                }
            }
            if now - start > ASKED_AFTER_MAX {
                return false;
            }
            match self.choice(self.ms(now)) {
                Ok(index) if index == serving => return true,
                Ok(index) => {
                    let refusal = *refusals.next().unwrap();
                    now += refusal.after;
                    self.happen(index, Event::Moved(refusal.names), now);
                    back[index] = Some((now + refusal.away, refusal.announces));
                }
                Err(_) => {
                    let Route::Wait(until) = self.routes.choose(now) else {
                        panic!("it is connected");
                    };
                    let back = back.iter().flatten().map(|(at, _)| *at);
                    now = until.into_iter().chain(back).min().expect("a next moment");
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn a_node_that_would_serve_is_asked_soon_whatever_was_said_before(
        past in prop::collection::vec((0..NODES, event(), 0..4000_u64), 0..40),
        serving in 0..NODES,
        refusals in prop::collection::vec(refusal(), 1..10),
    ) {
        let mut f = Fixture::new(NODES);
        let mut now = f.start;
        for (index, event, after) in past {
            now += Duration::from_millis(after);
            f.happen(index, event, now);
        }
        f.happen(serving, Event::Connected, now);
        prop_assert!(f.is_asked(serving, now, &refusals));
    }
}

/// A state as far as the routes can tell it from others, if time passes only by the two timeouts:
/// every moment counts by the timeouts that have passed since.
type Fingerprint = Vec<usize>;

impl Fixture {
    /// The same routes, whose sessions have ended.
    fn fork(&self) -> Self {
        Self {
            routes: self.routes.clone(),
            sessions: self.sessions.iter().map(|_| None).collect(),
            start: self.start,
        }
    }

    fn fingerprint(&self, now: Instant) -> Fingerprint {
        let routes = &self.routes;
        let passed = |since: Instant| match now - since {
            passed if passed < ANNOUNCEMENT_TIMEOUT => 1,
            passed if passed < LEADER_TIMEOUT => 2,
            _ => 3,
        };
        let number = |index: Option<usize>| index.map_or(0, |index| index + 1);
        let mut newest = (0, 0);
        let mut print = vec![
            number(routes.leader),
            number(routes.served),
            routes.next,
            usize::from(routes.is_cluster),
            routes.leaderless_since.map_or(0, passed),
            routes
                .searching_since
                .filter(|_| routes.nodes.iter().any(KnownNode::is_outdated))
                .map_or(0, passed),
        ];
        for (from, node) in routes.nodes.iter().enumerate() {
            print.extend([node.refused, node.is_outdated()].map(usize::from));
            print.extend(match &node.connection {
                NodeConnection::NotTried => [0, 0],
                NodeConnection::Down(_) => [0, 1],
                NodeConnection::Up(connected) => {
                    let announced = match connected.announced {
                        Announcement::Nothing => 0,
                        Announcement::Unlisted => 1,
                        Announcement::Leader { index, number } => {
                            newest = newest.max((number, from));
                            2 + index
                        }
                    };
                    [passed(connected.since), announced]
                }
            });
        }
        print.push(newest.1);
        print
    }
}

#[test]
fn from_every_state_of_two_nodes_one_that_would_serve_is_asked_soon() {
    // The last one is configured nowhere.
    let leaders = [0, 1, NODES];
    let mut events = vec![
        Event::Connected,
        Event::NoLeaderKnown,
        Event::Served,
        Event::Call,
    ];
    events.extend([DisconnectReason::Lost, DisconnectReason::Refused].map(Event::Disconnected));
    events.extend(leaders.map(Event::Announced));
    events.extend(leaders.map(Event::Moved));
    let ms = Duration::from_millis;
    let refusal = |names, announces| {
        [0, 3200].map(|away| Refusal {
            after: ms(1),
            names,
            away: ms(away),
            announces,
        })
    };
    let refusals = leaders.map(|names| leaders.map(|announces| refusal(names, announces)));
    let refusals: Vec<Refusal> = refusals.into_iter().flatten().flatten().collect();

    let first = Fixture::new(2);
    let mut seen = HashSet::from([first.fingerprint(first.start)]);
    let mut states = VecDeque::from([(first.start, first)]);
    while let Some((now, state)) = states.pop_front() {
        for serving in 0..2 {
            for refusal in &refusals {
                let mut next = state.fork();
                next.happen(serving, Event::Connected, now);
                let is_asked = next.is_asked(serving, now, &[*refusal]);
                assert!(
                    is_asked,
                    "{serving} in {:?}, {refusal:?}",
                    state.fingerprint(now)
                );
            }
        }
        let mut follow = |now, next: Fixture| {
            if seen.insert(next.fingerprint(now)) {
                states.push_back((now, next));
            }
        };
        for timeout in [ANNOUNCEMENT_TIMEOUT, LEADER_TIMEOUT] {
            follow(now + timeout, state.fork());
        }
        for (index, event) in (0..2).flat_map(|index| events.iter().map(move |e| (index, e))) {
            let mut next = state.fork();
            next.happen(index, event.clone(), now);
            follow(now, next);
        }
    }
    println!("{} states", seen.len());
    assert!(seen.len() > 1000, "{} states", seen.len());
}
