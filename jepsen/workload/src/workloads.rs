//! The workloads: which clients there are together.

use checker::history::ClientKind;
use fastrand::Rng;

use crate::client::Client;
use crate::habits::{Habits, HabitualClient};
use crate::keys::Keys;
use crate::stale_tokens::StaleTokensClient;
use crate::storm::StormClient;

/// A client of a workload.
pub struct Member {
    /// Which client it calls the service with.
    pub kind: ClientKind,
    /// Raw clients of a workload that have the same number here share one connection.
    pub connection: u32,
    /// Its state machine.
    pub client: Box<dyn Client>,
}

/// Adds up the clients of a workload.
struct Members {
    random: Rng,
    members: Vec<Member>,
}

impl Members {
    fn new(seed: u64) -> Self {
        Self {
            random: Rng::with_seed(seed),
            members: Vec::new(),
        }
    }

    /// Adds a client with a connection of its own.
    fn add(&mut self, kind: ClientKind, habits: Habits) {
        let client = HabitualClient::new(habits, self.random.fork());
        self.add_client(kind, Box::new(client));
    }

    fn add_client(&mut self, kind: ClientKind, client: Box<dyn Client>) {
        let connection = self.members.len() as u32;
        self.members.push(Member {
            kind,
            connection,
            client,
        });
    }
}

/// Few keys, many clients of both kinds: the everyday contended mutex.
pub fn mutex(seed: u64) -> Vec<Member> {
    const OFFICIAL_CLIENTS: usize = 5;
    const RAW_CLIENTS: usize = 3;
    let habits = Habits {
        keys: Keys::even("mutex", 2),
        wait_s: 1..8,
        lease_s: 1..6,
        hold_ms: 1..40,
        outlives_lease: false,
        rest_ms: 10..100,
        tries_again: 0,
    };
    let mut members = Members::new(seed);
    for _ in 0..OFFICIAL_CLIENTS {
        members.add(ClientKind::Official, habits.clone());
    }
    for _ in 0..RAW_CLIENTS {
        members.add(ClientKind::Raw, habits.clone());
    }
    members.members
}

/// Many keys, each used by one client alone. After a refusal the client tries the very same key at
/// the node that it was sent to: the refusal was definitive, so the key must be free, and a `T`
/// would show that it was not.
pub fn uncontended(seed: u64) -> Vec<Member> {
    const RAW_CLIENTS: u32 = 6;
    const OFFICIAL_CLIENTS: u32 = 2;
    /// Keys of one client.
    const KEYS: u32 = 12;
    const TRIES_AGAIN: u32 = 40;
    let mut members = Members::new(seed);
    for number in 0..RAW_CLIENTS + OFFICIAL_CLIENTS {
        let own = Habits {
            keys: Keys::even(&format!("own-{number}"), KEYS),
            wait_s: 0..1,
            lease_s: 3..10,
            hold_ms: 0..5,
            outlives_lease: false,
            rest_ms: 2..20,
            tries_again: TRIES_AGAIN,
        };
        if number < RAW_CLIENTS {
            members.add(ClientKind::Raw, own);
        } else {
            let patient = Habits {
                wait_s: 1..4,
                lease_s: 3..4,
                rest_ms: 5..50,
                tries_again: 0,
                ..own
            };
            members.add(ClientKind::Official, patient);
        }
    }
    members.members
}

/// Holds that outlive their lease, while others wait for the key: leases must not end early, even
/// when another node comes to lead meanwhile, and must end.
pub fn expiry(seed: u64) -> Vec<Member> {
    /// Keys, each with as many clients of either kind.
    const KEYS: u32 = 3;
    let mut members = Members::new(seed);
    for number in 0..KEYS {
        for kind in [ClientKind::Official, ClientKind::Raw] {
            let habits = Habits {
                keys: Keys::even(&format!("hold-{number}"), 1),
                wait_s: 15..16,
                lease_s: 4..13,
                hold_ms: 0..500,
                outlives_lease: true,
                rest_ms: 1..50,
                tries_again: 0,
            };
            members.add(kind, habits);
        }
        // Nearly all of its waits end in a timeout.
        let impatient = Habits {
            keys: Keys::even(&format!("hold-{number}"), 1),
            wait_s: 1..2,
            lease_s: 2..3,
            hold_ms: 0..1,
            outlives_lease: false,
            rest_ms: 50..150,
            tries_again: 0,
        };
        members.add(ClientKind::Official, impatient);
    }
    members.members
}

/// Storms of immediate tries, pipelined on one connection. And tries of a key that official clients
/// hold: these go on to a new leader while the tries stay with the old one, whose table is stale.
pub fn try_lock(seed: u64) -> Vec<Member> {
    const CLIENTS: usize = 2;
    let keys = Keys::even("try", 4);
    let mut members = Members::new(seed);
    for _ in 0..CLIENTS {
        let client = StormClient::new(keys.clone(), members.random.fork());
        members.add_client(ClientKind::Raw, Box::new(client));
    }
    let holder = Habits {
        keys: Keys::even("tried", 1),
        wait_s: 2..3,
        lease_s: 3..4,
        hold_ms: 200..600,
        outlives_lease: false,
        rest_ms: 100..200,
        tries_again: 0,
    };
    let trying = Habits {
        wait_s: 0..1,
        hold_ms: 0..1,
        rest_ms: 20..60,
        ..holder.clone()
    };
    members.add(ClientKind::Official, holder);
    members.add(ClientKind::Raw, trying);
    members.members
}

/// Releases with tokens that must not free anything.
pub fn stale_tokens(seed: u64) -> Vec<Member> {
    const CLIENTS: usize = 3;
    let keys = Keys::even("stale", 3);
    let mut members = Members::new(seed);
    for _ in 0..CLIENTS {
        let client = StaleTokensClient::new(keys.clone(), members.random.fork());
        members.add_client(ClientKind::Raw, Box::new(client));
    }
    members.members
}

/// A thousand clients on few connections, and thousands of keys: requests come in batches, with
/// rare failures among them. Clients rest so long that they take 3,500 keys a second, which leaves
/// time for everything else on a machine with two cores. They are a closed loop, so no more
/// requests are under way than there are clients, however slow the cluster is.
pub fn crowd(seed: u64) -> Vec<Member> {
    const CONNECTIONS: u32 = 4;
    const CLIENTS_PER_CONNECTION: u32 = 256;
    const KEYS: u32 = 4096;
    let habits = Habits {
        keys: Keys::uneven("crowd", KEYS),
        wait_s: 0..3,
        lease_s: 2..6,
        hold_ms: 0..1,
        outlives_lease: false,
        rest_ms: 0..560,
        tries_again: 0,
    };
    let mut members = Members::new(seed);
    for _ in 0..CONNECTIONS * CLIENTS_PER_CONNECTION {
        members.add(ClientKind::Raw, habits.clone());
    }
    for member in &mut members.members {
        member.connection %= CONNECTIONS;
    }
    members.members
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use checker::history::{Answer, Outcome, Refusal};

    use super::*;
    use crate::client::{Request, Step};

    const WORKLOADS: [fn(u64) -> Vec<Member>; 6] =
        [mutex, uncontended, expiry, try_lock, stale_tokens, crowd];

    /// Answers the requests of one client, and knows what it holds.
    #[derive(Default)]
    struct Service {
        now_ms: u64,
        tokens: u64,
        /// The end of each grant's lease, by its token.
        held: BTreeMap<u64, u64>,
    }

    impl Service {
        fn answer(&mut self, request: &Request) -> Outcome {
            match request {
                Request::Acquire { lease_s, .. } => {
                    self.tokens += 1;
                    if self.tokens.is_multiple_of(3) {
                        return Outcome::Fail(Refusal::Moved);
                    }
                    let lease_ms = u64::from(*lease_s) * 1000;
                    self.held.insert(self.tokens, self.now_ms + lease_ms);
                    Outcome::Ok(Answer::Granted {
                        token: self.tokens,
                        valid_until: None,
                    })
                }
                Request::Release { token, .. } => Outcome::Ok(match self.held.remove(token) {
                    Some(_) => Answer::Released,
                    None => Answer::NotCurrent,
                }),
            }
        }

        /// Carries out so many steps, and returns them.
        fn drive(&mut self, client: &mut dyn Client, count: usize) -> Vec<Step> {
            let (mut steps, mut outcomes) = (Vec::new(), Vec::new());
            for _ in 0..count {
                let step = client.next(&outcomes);
                outcomes.clear();
                match &step {
                    Step::Ask(requests) => {
                        outcomes = requests
                            .iter()
                            .map(|request| self.answer(request))
                            .collect();
                    }
                    Step::Hold(ms) => self.now_ms += ms,
                    Step::Rest(ms) => {
                        self.held.retain(|_, end| *end > self.now_ms);
                        assert_eq!(self.held, BTreeMap::new(), "it rests while it holds");
                        self.now_ms += ms;
                    }
                }
                steps.push(step);
            }
            steps
        }
    }

    #[test]
    fn a_client_that_rests_holds_nothing() {
        for workload in WORKLOADS {
            for mut member in workload(1) {
                let mut service = Service::default();
                service.drive(&mut *member.client, 300);
                assert!(service.tokens > 0);
            }
        }
    }

    #[test]
    fn equal_seeds_and_outcomes_make_equal_steps() {
        let steps = |workload: fn(u64) -> Vec<Member>, seed| {
            let mut members = workload(seed);
            Service::default().drive(&mut *members[0].client, 300)
        };
        for workload in WORKLOADS {
            assert_eq!(steps(workload, 1), steps(workload, 1));
            assert_ne!(steps(workload, 1), steps(workload, 2));
        }
    }
}
