//! The lock table of the model server, for one key, with switches for bugs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::UnboundedSender;
use wire::{
    Attributes, Cause, Claim, ClaimedAcquire, HolderName, Holders, Label, Level, Limit, Owner,
    Renew, Reply, Request, SILENCE_MAX, Token, Version, Watch, Withdraw,
};

/// A mistake that the model can make, or a way in which it is older.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    AnswersEveryAcquireAtLevel2,
    NeedsNoHello,
    KeepsToken,
    IgnoresAttempts,
    RequeuesAtTheEnd,
    OverstatesWait,
    ReportsNoWait,
    LeaseFromArrival,
    WithdrawsAnyClaim,
    WithdrawsAnyToken,
    ReordersRequests,
    ForgetsRenewal,
    ShortensLease,
    RenewsAnyClaim,
    IgnoresLimitsOfHolders,
    LetsReadersPass,
    GrantsOnlyAtRelease,
    DropsLabels,
    VersionZeroWhenFree,
    AnswersWatchesAtOnce,
    LimitOfLevel1,
    OneReasonForAll,
    FollowerRefusesHello,
    PredatesLevel2,
    OffersLevel1,
    OffersLevel2,
    AnswersPing,
    EndsGrantsOfSilent,
    KeepsSilentWaiters,
    DropsWaitersEarly,
    CountsOnlyFirstPing,
    ExpectsPingsOfAll,
    KeepsClaim,
    IgnoresNames,
    KeepsWaitersOfName,
    QueuesBehindOwnName,
    KeepsSecondPermit,
    RecordsAtBegin,
    KeepsKeyAtFinish,
    RefusesRepeats,
    RecordsOnlyAtFinish,
    RecordsWithoutGrant,
    IgnoresAttribute,
    SendsAttributesUnasked,
    ReplacementChangesSlot,
}

/// The claim that stands for an acquire of level 1.
const UNCLAIMED: [u8; 16] = [0xff; 16];

pub(super) type Session = UnboundedSender<Reply>;

/// A request that waits, its session, and the time of its arrival.
pub(super) struct Waiting<T>(pub(super) T, pub(super) Session, Instant);

pub(super) struct Grant {
    pub(super) request: ClaimedAcquire,
    pub(super) token: Token,
    pub(super) slot: u16,
    pub(super) until: Instant,
    /// The name, once it is sticky.
    pub(super) holder: Option<HolderName>,
}

#[derive(Default)]
pub(super) struct Table {
    pub(super) bug: Option<Bug>,
    tokens: u64,
    pub(super) grants: Vec<Grant>,
    pub(super) queue: Vec<Waiting<ClaimedAcquire>>,
    /// The claim and the name of each `n`.
    pub(super) names: Vec<(Claim, HolderName)>,
    /// The record of the only run: the claim that wrote it, and its label.
    pub(super) record: Option<(Claim, Label)>,
    /// The requests that had attributes, and those of their replies except for the slot.
    pub(super) asked: Vec<(Owner, Attributes)>,
    watches: Vec<Waiting<Watch>>,
    /// The sessions that have sent a `p`, and the time of their newest request.
    pingers: Vec<(Session, Instant)>,
    /// True if the queue is not served until the next release. Its waits then expire at once, so
    /// that the test does not take a minute.
    is_stuck: bool,
}

impl Table {
    pub(super) fn new(bug: Option<Bug>) -> Self {
        Self {
            bug,
            ..Self::default()
        }
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(super) fn request(&mut self, request: Request, session: &Session) {
        self.note_life(&request, session);
        let reply = match request {
            Request::Named(named) => {
                if self.held_by(&named.holder).is_some() && !self.has(Bug::QueuesBehindOwnName) {
                    Some(refusal(named.acquire, Cause::HeldByName))
                } else {
                    self.names.push((named.acquire.claim, named.holder));
                    self.acquire(named.acquire, session)
                }
            }
            Request::Stick(request) => Some(self.stick(*request)),
            Request::Unstick(request) => Some(self.unstick(*request)),
            Request::Run(request) => Some(self.run(*request)),
            Request::Ping => self
                .has(Bug::AnswersPing)
                .then_some(Reply::Level(Level::Three)),
            Request::Hello if self.has(Bug::PredatesLevel2) => Some(Reply::NotCurrent {
                token: Token::new(0),
                key: wire::HELLO_KEY.parse().unwrap(),
            }),
            Request::Hello if self.has(Bug::OffersLevel1) => Some(Reply::Level(Level::One)),
            Request::Hello if self.has(Bug::OffersLevel2) => Some(Reply::Level(Level::Two)),
            Request::Hello => Some(Reply::Level(Level::Three)),
            Request::Acquire(wire::Acquire {
                wait,
                lease,
                owner,
                key,
            }) => {
                let claim = Claim::new(UNCLAIMED).unwrap();
                let (limit, label) = (Limit::EXCLUSIVE, Label::default());
                let request = ClaimedAcquire {
                    wait,
                    lease,
                    owner,
                    limit,
                    claim,
                    attempt: 0,
                    key,
                    label,
                };
                self.queue
                    .push(Waiting(request, session.clone(), Instant::now()));
                None
            }
            Request::Claim(request) => self.acquire(request, session),
            Request::Release(wire::Release { token, key }) => {
                self.is_stuck = false;
                Some(match self.end(|grant| grant.token == token) {
                    true => Reply::Released { token, key },
                    false => Reply::NotCurrent { token, key },
                })
            }
            Request::Renew(request) => Some(self.renew(request)),
            Request::Withdraw(request) => Some(self.withdraw(request)),
            Request::Watch(request) => {
                self.watches
                    .push(Waiting(request, session.clone(), Instant::now()));
                None
            }
        };
        if let Some(reply) = reply {
            let _ = session.send(reply);
        }
        self.settle();
    }

    fn note_life(&mut self, request: &Request, session: &Session) {
        let mut pingers = self.pingers.iter_mut();
        match pingers.find(|(known, _)| known.same_channel(session)) {
            Some(_) if self.bug == Some(Bug::CountsOnlyFirstPing) => {}
            Some((_, read_at)) => *read_at = Instant::now(),
            None if *request == Request::Ping || self.bug == Some(Bug::ExpectsPingsOfAll) => {
                self.pingers.push((session.clone(), Instant::now()));
            }
            None => {}
        }
    }

    fn drop_silent_waiters(&mut self) {
        let silence = match self.bug {
            Some(Bug::KeepsSilentWaiters) => Duration::MAX,
            Some(Bug::DropsWaitersEarly) => SILENCE_MAX / 3,
            _ => SILENCE_MAX,
        };
        for (silent, _) in self.pingers.iter().filter(|it| it.1.elapsed() >= silence) {
            for waiting in self.queue.extract_if(.., |it| it.1.same_channel(silent)) {
                let _ = silent.send(refusal(waiting.0, Cause::Silent));
            }
            if self.has(Bug::EndsGrantsOfSilent) {
                self.grants.clear();
            }
        }
    }

    /// Removes grants. Returns true if there was one.
    pub(super) fn end(&mut self, is_it: impl Fn(&Grant) -> bool) -> bool {
        self.grants.extract_if(.., |grant| is_it(grant)).count() > 0
    }

    /// Removes the request of a claim from the queue. Returns its place.
    fn supersede(&mut self, claim: Claim) -> Option<usize> {
        let place = self.queue.iter().position(|it| it.0.claim == claim)?;
        let Waiting(request, session, _) = self.queue.remove(place);
        let _ = session.send(refusal(request, Cause::Superseded));
        Some(place)
    }

    fn acquire(&mut self, request: ClaimedAcquire, session: &Session) -> Option<Reply> {
        let held = self.grants.iter().map(|grant| &grant.request);
        let mut known = held.chain(self.queue.iter().map(|it| &it.0));
        if known.any(|it| it.claim == request.claim && it.attempt >= request.attempt)
            && !self.has(Bug::IgnoresAttempts)
        {
            return Some(refusal(request, Cause::Repeated));
        }
        let claim = request.claim;
        let waiting = Waiting(request, session.clone(), Instant::now());
        let replaced = self.grants.iter().find(|it| it.request.claim == claim);
        let slot = replaced.map(|grant| grant.slot);
        if self.end(|grant| grant.request.claim == claim) {
            self.tokens -= u64::from(self.has(Bug::KeepsToken));
            self.grant(
                waiting,
                slot.filter(|_| !self.has(Bug::ReplacementChangesSlot)),
            );
        } else {
            let place = self
                .supersede(claim)
                .filter(|_| !self.has(Bug::RequeuesAtTheEnd));
            self.queue
                .insert(place.unwrap_or(self.queue.len()), waiting);
        }
        None
    }

    fn renew(&mut self, request: Renew) -> Reply {
        let Renew {
            lease,
            owner,
            token,
            claim,
            key,
        } = request;
        let is_it = |grant: &&mut Grant| {
            grant.token == token
                && (grant.request.claim == claim || self.bug == Some(Bug::RenewsAnyClaim))
        };
        let Some(grant) = self.grants.iter_mut().find(is_it) else {
            let cause = Cause::Ended;
            return Reply::Refused { owner, cause, key };
        };
        let until = Instant::now() + Duration::from_nanos(lease.nanos());
        grant.until = match self.bug {
            Some(Bug::ForgetsRenewal) => grant.until,
            Some(Bug::ShortensLease) => until,
            _ => grant.until.max(until),
        };
        let lease_ms = u32::from(lease.seconds()) * 1000;
        Reply::Renewed {
            owner,
            lease_ms,
            key,
        }
    }

    fn withdraw(&mut self, request: Withdraw) -> Reply {
        let Withdraw {
            owner,
            token,
            claim,
            key,
        } = request;
        let any_claim = self.has(Bug::WithdrawsAnyClaim);
        let token = token.filter(|_| !self.has(Bug::WithdrawsAnyToken));
        let released = self.end(|grant| {
            (grant.request.claim == claim || any_claim) && token.is_none_or(|it| it == grant.token)
        });
        if token.is_none() {
            self.supersede(claim);
        }
        self.is_stuck = self.has(Bug::GrantsOnlyAtRelease);
        Reply::Withdrawn {
            owner,
            released,
            key,
        }
    }

    fn grant(
        &mut self,
        Waiting(request, session, came_at): Waiting<ClaimedAcquire>,
        slot: Option<u16>,
    ) {
        self.tokens += 1;
        let (token, owner, key) = (Token::new(self.tokens), request.owner, request.key.clone());
        let waited_ms = match self.bug {
            Some(Bug::OverstatesWait) => 3_600_000,
            Some(Bug::ReportsNoWait) => 0,
            _ => came_at.elapsed().as_millis() as u32,
        };
        let is_level_1 = request.claim.to_bytes() == UNCLAIMED;
        let _ = session.send(
            match is_level_1 && !self.has(Bug::AnswersEveryAcquireAtLevel2) {
                true => Reply::Granted { token, owner, key },
                false => Reply::Claimed {
                    token,
                    owner,
                    waited_ms,
                    key,
                },
            },
        );
        let from = if self.has(Bug::LeaseFromArrival) {
            came_at
        } else {
            Instant::now()
        };
        let until = from + Duration::from_nanos(request.lease.nanos());
        let free = (0..u16::MAX).find(|slot| self.grants.iter().all(|it| it.slot != *slot));
        self.grants.push(Grant {
            slot: slot.or(free).unwrap(),
            request,
            token,
            until,
            holder: None,
        });
    }

    /// Ends the leases and waits that have expired, and answers all that can be answered.
    pub(super) fn settle(&mut self) {
        self.end(|grant| grant.until <= Instant::now());
        self.drop_silent_waiters();
        for waiting in std::mem::take(&mut self.queue) {
            let Waiting(request, session, came_at) = &waiting;
            let limits = self.grants.iter().map(|grant| grant.request.limit);
            let limits = limits.filter(|_| !self.has(Bug::IgnoresLimitsOfHolders));
            let fits = self.grants.len() < limits.fold(request.limit, Limit::min).get().into();
            if fits && !self.is_stuck && (self.queue.is_empty() || self.has(Bug::LetsReadersPass)) {
                self.grant(waiting, None);
            } else if self.is_stuck
                || came_at.elapsed() >= Duration::from_nanos(request.wait.nanos())
            {
                let (owner, key) = (request.owner, request.key.clone());
                let _ = session.send(Reply::TimedOut { owner, key });
            } else {
                self.queue.push(waiting);
            }
        }
        let holders = Arc::new(self.holders());
        let at_once = self.has(Bug::AnswersWatchesAtOnce);
        let is_due = |Waiting(watch, _, came_at): &mut Waiting<Watch>| {
            let has_expired = came_at.elapsed() >= Duration::from_nanos(watch.wait.nanos());
            at_once
                || has_expired
                || watch.after != holders.version()
                || watch.after == Version::NONE
        };
        for Waiting(Watch { owner, key, .. }, session, _) in self.watches.extract_if(.., is_due) {
            let holders = Arc::clone(&holders);
            let _ = session.send(Reply::Holders {
                owner,
                holders,
                key,
            });
        }
    }

    fn holders(&self) -> Holders {
        let holders = self
            .grants
            .iter()
            .map(|grant| match self.has(Bug::DropsLabels) {
                true => (grant.token, ""),
                false => (grant.token, grant.request.label.as_str()),
            });
        // No case has 64 grants.
        let set: u64 = self.grants.iter().map(|grant| 1 << grant.token.get()).sum();
        let version = Version(set + u64::from(!self.has(Bug::VersionZeroWhenFree)));
        Holders::new(version, holders)
    }
}

pub(super) fn refusal(ClaimedAcquire { owner, key, .. }: ClaimedAcquire, cause: Cause) -> Reply {
    Reply::Refused { owner, cause, key }
}
