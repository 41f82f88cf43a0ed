//! The requests of level 3 in a random life, and the replies that they may get.

use wire::level3::{
    Cause, HolderName, Named, Reply, Request, Run, RunKey, RunStep, Stick, StickyLease, Unstick,
};
use wire::{Key, Owner};

use super::{Asked, Life, MILLISECOND};
use crate::coordinator::Event;
use crate::lock_table::{Command, Outcome, Stamp};

/// The ids of runs.
const IDS: [&str; 2] = ["1", "2"];

/// Returns the keys of the records of `job`.
pub(super) fn record_keys(job: &Key) -> [Key; 2] {
    IDS.map(|id| format!("{job}@{id}").parse().expect("a key"))
}

impl Life {
    fn holder(&mut self) -> HolderName {
        self.pick(&["x", "x", "y"]).parse().expect("a name")
    }

    /// Gives some acquires a name.
    pub(super) fn name(&mut self, request: Request) -> Request {
        match request {
            Request::Claim(acquire) if self.is_sticky && self.rng.bool() => {
                let holder = self.holder();
                Request::Named(Box::new(Named { acquire, holder }))
            }
            other => other,
        }
    }

    /// Returns a request about one of the newest grants. Instead, it may report that grant as
    /// undelivered, which races with a conversion.
    pub(super) fn choose_sticky(&mut self, owner: Owner) -> Option<Request> {
        let grants = self
            .granted
            .values()
            .filter(|(lock, _)| self.keys.contains(&lock.key));
        let (lock, _) = grants.rev().nth(self.rng.usize(..2))?.clone();
        let (key, token, holder) = (lock.key, lock.grant.token, self.holder());
        let claim = self.claims.get(&token).copied();
        let remember = StickyLease::from_seconds(self.rng.u64(1..7)).expect("a lease");
        let lease = Some(self.pick(&[remember, remember, remember, StickyLease::FOREVER]));
        let label = self
            .rng
            .bool()
            .then(|| owner.0.to_string().parse().expect("a label"));
        Some(match self.rng.u8(..12) {
            0..3 => {
                let short = Some((token, claim?));
                Request::Stick(Box::new(Stick {
                    lease,
                    owner,
                    short,
                    key,
                    holder,
                    label,
                }))
            }
            3 => {
                let lease = lease.filter(|_| self.rng.bool());
                Request::Stick(Box::new(Stick {
                    lease,
                    owner,
                    short: None,
                    key,
                    holder,
                    label,
                }))
            }
            4..6 => {
                let token = self.rng.bool().then_some(token);
                Request::Unstick(Box::new(Unstick {
                    owner,
                    token,
                    key,
                    holder,
                }))
            }
            6..8 => {
                self.handle(Event::Undelivered { key, token });
                return None;
            }
            _ => Request::Run(Box::new(Run {
                step: self.pick(&[RunStep::Begin, RunStep::BeginAtMostOnce, RunStep::Finish]),
                remember,
                owner,
                token,
                claim: claim?,
                key: RunKey::new(key, self.pick(&IDS)).expect("it fits"),
                label: label.unwrap_or_default(),
            })),
        })
    }

    /// Checks a reply that only level 3 has, and returns its kind.
    pub(super) fn sticky_reply(&self, asked: &Asked, reply: &Reply) -> &'static str {
        match (&asked.request, reply) {
            (Request::Stick(stick), Reply::Sticky { token, left_ms, .. }) => {
                let held = self.world.node().table().held();
                let end_min = self
                    .granted
                    .get(token)
                    .filter(|_| held.iter().any(|lock| lock.grant.token == *token));
                let left = u128::from(*left_ms) * u128::from(MILLISECOND);
                let is_kept = end_min.is_none_or(|(_, end)| u128::from(asked.sent) + left <= *end);
                assert!(is_kept, "{reply:?} promises too much");
                let asked_ms = stick.lease.map_or(0, |lease| {
                    lease
                        .seconds()
                        .map_or(Reply::NO_END, |seconds| u64::from(seconds) * 1_000)
                });
                assert!(*left_ms >= asked_ms, "{reply:?} is less than {stick:?}");
                match stick.short {
                    Some((short, _)) if short == *token => "converted",
                    Some(_) => "held already",
                    None => "extended",
                }
            }
            (Request::Unstick(_), Reply::Withdrawn { released: true, .. }) => "released by name",
            (Request::Unstick(_), Reply::Withdrawn { .. }) => "nothing withdrawn",
            (Request::Run(run), Reply::Run { recorded, .. }) => match (run.step, recorded) {
                (RunStep::Finish, true) => "finished",
                (RunStep::Finish, false) => panic!("a finish without a record"),
                (_, true) => "skipped",
                (_, false) => "begun",
            },
            (
                Request::Claim(_),
                Reply::Refused {
                    cause: cause @ Cause::HeldByName,
                    ..
                },
            )
            | (
                Request::Stick(_) | Request::Run(_),
                Reply::Refused {
                    cause: cause @ Cause::Ended,
                    ..
                },
            )
            | (
                Request::Run(_),
                Reply::Refused {
                    cause: cause @ Cause::Limit,
                    ..
                },
            ) => cause.as_str(),
            (request, reply) => panic!("{reply:?} is no answer to {request:?}"),
        }
    }

    /// Checks that the coordinator ends no sticky grant by a release of its own.
    pub(super) fn check_stays(&mut self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (_, Outcome::Changed(Ok(change))) => {
                self.stuck
                    .extend(change.sticky.as_ref().map(|lock| lock.grant.token));
            }
            (Command::Release { token, .. }, Outcome::Released { .. }) => {
                let is_asked = !self.stuck.contains(token) || self.released.contains(token);
                assert!(is_asked, "{command:?} ends a sticky grant");
            }
            _ => {}
        }
    }

    /// An operator releases the grants that have no end.
    pub(super) fn release_endless(&mut self) {
        self.world.here = self.world.leader().expect("the cluster works");
        for lock in self.world.node().table().held() {
            if lock.grant.deadline == Stamp::NEVER {
                let (key, token) = (lock.key, lock.grant.token);
                self.handle(Event::ForcedRelease { key, token });
            }
        }
    }
}
