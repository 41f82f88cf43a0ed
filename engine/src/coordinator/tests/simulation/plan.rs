//! Turns a seed into a plan: the settings and the steps of one simulated life.
//!
//! Each seed has its own limits and leases, and its own rate for each kind of step, which may be
//! zero. If every kind occurred in every life, the simulation would miss bugs that need a quiet
//! moment, or many steps of one kind in a row ([Groce and others, *Swarm testing*][swarm]).
//!
//! [swarm]: https://www.cs.utah.edu/~regehr/papers/swarm12.pdf

use fastrand::Rng;
use wire::{Level, Level::Four, Level::One, Level::Three, Level::Two};

use super::callers::{Call, Flaw, NAMES};
use crate::coordinator::Limits;
use crate::coordinator::tests::world::{NODES, ROOMY};

pub(super) const MILLISECOND: u64 = 1_000_000;
pub(super) const SECOND: u64 = 1_000_000_000;

/// Limits that are reached all the time.
const TIGHT: Limits = Limits {
    waiters_per_key_max: 4,
    waiters_max: 10,
    acquires_in_flight_max: 7,
    allows_volatile_state: true,
};

/// The keys of requests.
pub(super) const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// The keys of records. Only the first two keys have runs.
pub(super) const RECORDS: [&str; 4] = ["a@1", "a@2", "b@1", "b@2"];

/// A node number that stands for the current leader.
pub(super) const LEADER: usize = NODES;

/// The maximum number of steps in a life.
const STEPS_MAX: usize = 300;

/// The longest pauses, in nanoseconds.
const PAUSES: [u64; 5] = [
    10 * MILLISECOND,
    SECOND,
    3 * SECOND,
    60 * SECOND,
    600 * SECOND,
];

/// One step of a life. Its numbers select among the sessions, grants or calls that exist at that
/// moment, so a plan stays valid when steps are removed from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A client connects.
    Open { node: usize },
    /// A request that was read `late` nanoseconds before the coordinator sees it. `command` is that
    /// of a script, without session and owner. It may refer to the grant or the call that is `back`
    /// places before the newest, of any client:
    ///
    /// | word | stands for |
    /// |---|---|
    /// | `$grant`, `$claim` | the grant's key and token; its claim |
    /// | `$call`, `$limit`, `$attempt` | the call's key and claim; its limit; its highest attempt |
    /// | `$owner` | a number above all earlier claims and attempts |
    /// | `+` | the start of the attributes, which are left out below level 4 |
    Request {
        session: usize,
        command: String,
        back: usize,
        late: u64,
    },
    /// One of the [`callers`](super::callers) begins a call.
    Call { name: usize, call: Call },
    /// One of their stalled frames arrives.
    Arrive { back: usize },
    /// The client has stopped sending pings.
    Silent { session: usize },
    /// The client closes its side, or sends malformed input.
    EndInput { session: usize, malformed: bool },
    /// The session is gone.
    Close { session: usize },
    /// A grant that was sent did not reach its client.
    Undelivered { token: usize },
    /// A coordinator's next batch is taken.
    Take { node: usize, commands_max: usize },
    /// A node applies the next entry of the log.
    Apply { node: usize },
    /// Time passes, and no process runs.
    Pass { nanos: u64 },
    /// Time passes until a coordinator's wakeup, and the coordinator gets its tick.
    Wake { node: usize },
    /// Time passes without faults.
    Run { nanos: u64 },
    /// A node wins an election, and the last `lost` entries are dropped unless a node has applied
    /// them. The old leader is not notified.
    Elect { node: usize, lost: usize },
    /// A node learns of the current leader, and that its own earlier epochs have ended.
    Hear { node: usize },
    /// A leader notices that it has lost its quorum.
    Revoke { node: usize },
    /// A process ends and starts again.
    Restart { node: usize },
    /// A process begins to shut down, and refuses everything until it is restarted.
    Stop { node: usize },
    /// A node installs a snapshot from the node that has applied the most.
    Install { node: usize },
    /// The switch from format version 3 to the newest is appended.
    Switch,
    /// A disk gets full, or has room again.
    FillDisk { node: usize, is_low: bool },
}

impl Step {
    /// Returns a request that is not late, about the newest grant or call.
    pub(super) fn request(session: usize, command: &str) -> Self {
        Self::Request {
            session,
            command: command.to_owned(),
            back: 0,
            late: 0,
        }
    }
}

/// The settings of a life.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) level: Level,
    /// The life begins in format version 3, and reaches level 4 by a [`Step::Switch`].
    pub(super) switches: bool,
    pub(super) limits: Limits,
    pub(super) active_keys_max: u32,
    pub(super) hold_seconds_max: Option<u32>,
    /// The life begins just before the end of cluster time, after which nothing is granted.
    pub(super) is_time_short: bool,
    /// Clients leave refused sessions, and each [`Step::Run`] ends an outage. Requests that build
    /// on each other would seldom get far otherwise.
    pub(super) recovers: bool,
    pub(super) flaw: Option<Flaw>,
}

impl Setup {
    pub(super) const PLAIN: Self = Self {
        level: One,
        switches: false,
        limits: ROOMY,
        active_keys_max: 65_536,
        hold_seconds_max: None,
        is_time_short: false,
        recovers: false,
        flaw: None,
    };
}

/// The settings and the steps of a life.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) setup: Setup,
    pub(super) steps: Vec<Step>,
}

/// The choices of one life.
struct Choices {
    rng: Rng,
    setup: Setup,
    /// The longest pauses, in nanoseconds.
    pauses: &'static [u64],
    /// The alternatives for `KEY`, `WAIT` and `LEASE` in [`REQUESTS`].
    terms: [&'static str; 3],
}

/// Every kind of request, with its usual rate at each level. `|` separates the alternatives for a
/// word or a value, and an argument with an empty value is left out.
#[rustfmt::skip]
const REQUESTS: [([u32; 3], &str); 17] = [
    ([40, 5, 3], "acquire KEY wait=WAIT lease=LEASE"),
    ([22, 10, 6], "release $grant"),
    ([2, 1, 1], "release KEY token=0"),
    ([0, 30, 12], "acquire KEY claim=$owner limit=LIMIT wait=WAIT lease=LEASE label=p|q"),
    ([0, 0, 12], "acquire KEY claim=$owner limit=LIMIT wait=WAIT lease=LEASE holder=x|x|y"),
    ([0, 20, 6], "acquire $call attempt=ATTEMPT limit=$limit wait=WAIT lease=LEASE label=p|q"),
    ([0, 0, 6], "acquire $call attempt=ATTEMPT limit=$limit wait=WAIT lease=LEASE holder=x|x|y"),
    ([0, 15, 8], "renew $grant claim=$claim|$claim|$claim|$claim|$owner lease=LEASE"),
    ([0, 5, 3], "withdraw $grant claim=$claim|$claim|$claim|$claim|$owner"),
    ([0, 10, 6], "withdraw $call"),
    ([0, 10, 6], "watch KEY wait=WAIT"),
    ([0, 0, 16], "stick $grant claim=$claim holder=x|x|y seconds=1|3|4|6|forever label=|p|q"),
    ([0, 0, 5], "stick KEY holder=x|x|y seconds=|||1|4|6|forever label=|p|q"),
    ([0, 0, 5], "acquire_by_name KEY holder=x|x|y seconds=1|3|4|forever limit=LIMIT label=|p|q"),
    ([0, 0, 2], "look_up KEY holder=x|x|y seconds=1"),
    ([0, 0, 8], "unstick $grant|$grant|KEY holder=x|x|y"),
    ([0, 0, 20], "begin|begin_once|finish $grant claim=$claim id=1|2 seconds=1|3|6 label=|p|q"),
];

/// The attributes that level 4 adds to requests with a claim or a name.
const ATTRIBUTES: [(&str, &str); 8] = [
    ("acquire", "urgent=|yes details=|yes bogus=|||||||||||1"),
    ("withdraw", "details=|yes bogus=|||||1"),
    ("stick", "details=|yes"),
    ("acquire_by_name", "details=|yes"),
    ("look_up", "details=|yes"),
    ("begin", "due=|9"),
    ("begin_once", "max_attempts=|2|3"),
    ("finish", "outcome=failed retry=|yes"),
];

/// Chooses the details of one kind of step.
type Choose = fn(&mut Choices) -> Step;

/// Every other kind of step, with its usual rate at each level.
const KINDS: [([u32; 3], Choose); 19] = [
    ([0, 0, 8], Choices::call),
    ([0, 0, 3], |c| Step::Arrive { back: c.recent() }),
    ([0, 2, 2], |c| Step::Silent {
        session: c.session(),
    }),
    ([20; 3], |c| Step::Take {
        node: c.node(),
        commands_max: c.one_of(&[0, 1, 2, 512, 512, 512]),
    }),
    ([30; 3], |c| Step::Apply { node: c.node() }),
    ([12, 16, 22], |c| Step::Run { nanos: c.pause() }),
    ([6; 3], |c| Step::Pass { nanos: c.pause() }),
    ([6; 3], |c| Step::Wake { node: c.node() }),
    ([12; 3], |c| Step::Open { node: c.node() }),
    ([3; 3], |c| Step::Close {
        session: c.session(),
    }),
    ([2; 3], |c| Step::EndInput {
        session: c.session(),
        malformed: c.rng.bool(),
    }),
    ([2, 2, 7], |c| Step::Undelivered { token: c.recent() }),
    ([3; 3], |c| Step::Elect {
        node: c.one_of(&[0, 0, 0, 1, 1, NODES - 1]),
        lost: c.one_of(&[0, 0, 1, 2, 9]),
    }),
    ([3; 3], |c| Step::Hear { node: c.node() }),
    ([1; 3], |c| Step::Revoke { node: c.node() }),
    ([1; 3], |c| Step::Restart { node: c.node() }),
    ([1; 3], |c| Step::Stop { node: c.node() }),
    ([1; 3], |c| Step::Install { node: c.node() }),
    ([1; 3], |c| Step::FillDisk {
        node: c.node(),
        is_low: c.rng.bool(),
    }),
];

impl Plan {
    /// The life that belongs to `seed`.
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let level = [One, Two, Two, Three, Four, Four][rng.usize(..6)];
        // A late frame does harm only after several whole calls, so some lives consist of those.
        let is_by_name = level >= Three && rng.u8(..4) == 0;
        let mut setup = Setup {
            level,
            switches: level == Four && rng.bool(),
            hold_seconds_max: (level > One && rng.u8(..4) == 0).then_some(4),
            is_time_short: level == One && rng.u8(..) < 8,
            recovers: rng.u8(..8) < if level == One { 2 } else { 7 },
            ..Setup::PLAIN
        };
        if rng.bool() {
            setup.limits = if level == One || rng.bool() {
                TIGHT
            } else {
                ROOMY
            };
            setup.active_keys_max = rng.u32(if level == One { 2..6 } else { 3..9 });
        }
        let terms = if level == One {
            let leases = ["1", "1|2|3", "1|30", "2|250"][rng.usize(..4)];
            ["a|b|c|d", "0|0|1|2|3|30|255", leases]
        } else {
            [["a", "a|b"][rng.usize(..2)], "0|1|3|9", "1|2|3"]
        };
        // `STAMP_MAX` is one longest lease before `u64::MAX`. With short pauses, no life covers
        // that distance.
        let (lengths, pauses) = match level {
            One if setup.is_time_short => (1..=STEPS_MAX / 3, &PAUSES[..2]),
            One => (1..=STEPS_MAX, PAUSES.as_slice()),
            _ => (STEPS_MAX / 2..=STEPS_MAX, &PAUSES[..3]),
        };
        let length = rng.usize(lengths);
        // Each kind is in here as many times as its rate.
        let mut kinds = vec![0];
        let rates = REQUESTS.iter().map(|(rates, _)| rates);
        for (kind, rates) in rates
            .chain(KINDS.iter().map(|(rates, _)| rates))
            .enumerate()
        {
            // Level 4 has the rates of level 3.
            let rate = rates[level.min(Three) as usize - 1] * [0, 1, 1, 2, 5][rng.usize(..5)];
            kinds.extend((0..rate).map(|_| kind));
        }
        let mut choices = Choices {
            rng,
            setup,
            pauses,
            terms,
        };
        let mut steps = Vec::from_iter((0..length).map(|_| match choices.one_of(&kinds) {
            _ if is_by_name && choices.rng.u8(..8) > 0 => choices.by_name(),
            kind if kind < REQUESTS.len() => choices.request(REQUESTS[kind].1),
            kind => KINDS[kind - REQUESTS.len()].1(&mut choices),
        }));
        if setup.switches {
            steps.insert(choices.rng.usize(..length), Step::Switch);
        }
        steps.retain(|step| !setup.is_time_short || !matches!(step, Step::Wake { .. }));
        Self { setup, steps }
    }
}

impl Choices {
    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    /// Most things happen at the first node, or at the leader.
    fn node(&mut self) -> usize {
        let any = self.one_of(&[0, 0, 0, 1, 1, NODES - 1]);
        let follows = self.setup.recovers && self.rng.u8(..4) > 0;
        if follows { LEADER } else { any }
    }

    /// Chooses one of the newest sessions.
    fn session(&mut self) -> usize {
        self.rng.usize(..if self.setup.recovers { 3 } else { 6 })
    }

    /// Chooses one of the newest grants, calls or frames.
    fn recent(&mut self) -> usize {
        self.one_of(&[0, 0, 0, 1, 1, 2, 3])
    }

    fn by_name(&mut self) -> Step {
        match self.rng.u8(..8) {
            0..3 => self.call(),
            3 => Step::Arrive { back: 0 },
            _ => Step::Run { nanos: SECOND / 5 },
        }
    }

    fn call(&mut self) -> Step {
        let call = Call {
            limit: self.one_of(&[None, None, Some(1), Some(1), Some(2), Some(1_024)]),
            seconds: self.one_of(&[3, 4, 20]),
            stalls_after: self.rng.usize(..6),
            resends: self.rng.bool(),
        };
        let name = self.rng.usize(..NAMES);
        Step::Call { name, call }
    }

    fn words(&mut self, pattern: &str) -> Vec<String> {
        let words = pattern.split(' ').filter_map(|word| {
            let (name, values) = word.split_at(word.find('=').map_or(0, |at| at + 1));
            let value = self.alternative(values);
            (!value.is_empty()).then(|| [name, value].concat())
        });
        words.collect()
    }

    fn request(&mut self, pattern: &str) -> Step {
        let mut words = self.words(pattern);
        if self.setup.level == Four
            && pattern != REQUESTS[0].1
            && let Some((_, attributes)) = ATTRIBUTES.iter().find(|(name, _)| *name == words[0])
        {
            words.push("+".to_owned());
            words.extend(self.words(attributes));
        }
        Step::Request {
            command: words.join(" "),
            session: self.session(),
            back: self.recent(),
            late: self.one_of(&[0, 0, 0, 0, MILLISECOND, 2 * SECOND]),
        }
    }

    fn alternative<'a>(&mut self, values: &'a str) -> &'a str {
        let [keys, waits, leases] = self.terms;
        match self.one_of(&Vec::from_iter(values.split('|'))) {
            "KEY" => self.alternative(keys),
            "WAIT" => self.alternative(waits),
            "LEASE" => self.alternative(leases),
            "LIMIT" => self.alternative("1|1|2|3|1024|1024"),
            "ATTEMPT" => self.alternative("$owner|$owner|$owner|$attempt|0"),
            value => value,
        }
    }

    fn pause(&mut self) -> u64 {
        let pause_max = self.one_of(self.pauses);
        self.rng.u64(1..pause_max)
    }
}
