//! The locks of the server in memory. It favours being short over being fast.
//!
//! [`LockTable::request`] applies one request. Acquires and polls of watches are only queued there,
//! and [`LockTable::advance`], which the server calls after every change, replies to them. A
//! *sticky* grant belongs to a holder's name instead of a claim. The *record* of a run is a sticky
//! grant on the key `job@id`.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use wire::{
    Attributes, Cause, Claim, ClaimedAcquire, Envelope, Holder, HolderName, Holders, Key, Label,
    Lease, Level, Limit, RECORD_HOLDER, Release, Reply, Request, Run, RunStep, Stick, StickForm,
    StickyLease, Token, Version, Wait, Watch, name,
};

use super::jobs::{Job, name_run, schedule_refusal};

/// How long before the end of its wait a request times out, as on a real server.
const TIMEOUT_EARLY: Duration = Duration::from_millis(100);

/// The maximum number of waiters for one key: the default of a real server.
const WAITERS_MAX: usize = 2048;

/// The replies of one connection. An error means that it is closed, which needs no handling.
type Session = UnboundedSender<Envelope<Reply>>;

pub(super) struct LockTable {
    locks: BTreeMap<Key, Lock>,
    jobs: BTreeMap<Key, Job>,
    last_token: u64,
}

impl Default for LockTable {
    /// Starts the tokens at the clock, so that a store which outlives one test accepts the next.
    fn default() -> Self {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            locks: BTreeMap::new(),
            jobs: BTreeMap::new(),
            last_token: u64::try_from(now.as_micros()).unwrap_or_default(),
        }
    }
}

/// The holders of one key, its waiting acquires, and the polls that wait for a change.
#[derive(Default)]
struct Lock {
    grants: Vec<Grant>,
    queue: VecDeque<Waiting<ClaimedAcquire>>,
    watches: Vec<Waiting<Watch>>,
}

struct Grant {
    token: Token,
    slot: u16,
    limit: Limit,
    label: Label,
    /// `None` once the grant is sticky.
    claim: Option<Claim>,
    sticky: Option<Sticky>,
    /// `None` if it has no end.
    until: Option<Instant>,
}

struct Sticky {
    holder: HolderName,
    /// The lease that last moved the deadline.
    lease: StickyLease,
    /// For a record: the last step that wrote it, and the runner's claim.
    written: Option<(RunStep, Claim)>,
    /// For a record: the attempts that were made, and how many it allows.
    attempts: (u16, u16),
}

impl Grant {
    fn is_held_by(&self, holder: &HolderName) -> bool {
        self.sticky
            .as_ref()
            .is_some_and(|own| own.holder == *holder)
    }

    /// Makes the grant sticky unless it is, and lets it last at least `lease` from now.
    fn extend(&mut self, holder: HolderName, lease: StickyLease, now: Instant) -> &mut Sticky {
        self.claim = None;
        let sticky = self.sticky.get_or_insert(Sticky {
            holder,
            lease,
            written: None,
            attempts: (0, 0),
        });
        let until = lease
            .seconds()
            .map(|seconds| now + Duration::from_secs(seconds.into()));
        if self
            .until
            .is_some_and(|old| until.is_none_or(|new| new > old))
        {
            (self.until, sticky.lease) = (until, lease);
        }
        sticky
    }
}

/// An acquire or a poll that has no reply yet.
struct Waiting<R> {
    request: R,
    /// The name in an acquire for a sticky grant.
    holder: Option<HolderName>,
    is_urgent: bool,
    session: Session,
    since: Instant,
    until: Instant,
}

impl<R> Waiting<R> {
    fn new(wait: Wait, request: R, session: &Session, now: Instant) -> Self {
        Self {
            request,
            holder: None,
            is_urgent: false,
            session: session.clone(),
            since: now,
            until: now + Duration::from_secs(wait.0.into()).saturating_sub(TIMEOUT_EARLY),
        }
    }
}

impl Waiting<ClaimedAcquire> {
    fn refuse(self, cause: Cause) {
        let ClaimedAcquire { owner, key, .. } = self.request;
        let _ = self
            .session
            .send(Reply::Refused { owner, cause, key }.into());
    }
}

impl LockTable {
    pub(super) fn holders(&self, key: &str) -> Vec<Holder> {
        self.locks.get(key).map(Lock::holders).unwrap_or_default()
    }

    pub(super) fn release_by_force(&mut self, key: &str) {
        if let Some(lock) = self.locks.get_mut(key) {
            lock.grants.clear();
        }
    }

    /// Applies a request and replies to it. An acquire or a poll is queued for [`Self::advance`].
    pub(super) fn request(&mut self, request: Envelope<Request>, session: &Session, now: Instant) {
        let (options, mut details) = (request.attributes, Attributes::default());
        let waiting = |acquire: ClaimedAcquire, holder| Waiting {
            holder,
            is_urgent: options.get(name::URGENT).is_some(),
            ..Waiting::new(acquire.wait, acquire, session, now)
        };
        let reply = match request.message {
            Request::Hello => return drop(session.send(Envelope::from(Reply::Level(Level::Four)))),
            Request::Ping => return,
            Request::Acquire(_) => unreachable!("the client sends claims"),
            Request::Claim(request) => {
                return self.lock(&request.key).enqueue(waiting(request, None));
            }
            Request::Named(named) => {
                let lock = self.lock(&named.acquire.key);
                return lock.enqueue(waiting(named.acquire, Some(named.holder)));
            }
            Request::Stick(request) => self.lock(&request.key).stick(*request, &mut details, now),
            Request::Unstick(request) => Reply::Withdrawn {
                released: self.lock(&request.key).end(|grant| {
                    grant.is_held_by(&request.holder)
                        && request.token.is_none_or(|token| token == grant.token)
                }),
                owner: request.owner,
                key: request.key,
            },
            Request::Run(request) => {
                let (owner, key) = (request.owner, request.key.job().clone());
                match self.run(&request, &options, &mut details, now) {
                    Ok(record) => Reply::Run {
                        owner,
                        recorded: record.is_some(),
                        durable: true,
                        key,
                        label: record.unwrap_or_default(),
                    },
                    Err(cause) => Reply::Refused { owner, cause, key },
                }
            }
            Request::Watch(request) => {
                let watches = &mut self.lock(&request.key).watches;
                return watches.push(Waiting::new(request.wait, request, session, now));
            }
            Request::Release(Release { token, key }) => {
                match self.lock(&key).end(|grant| grant.token == token) {
                    true => Reply::Released { token, key },
                    false => Reply::NotCurrent { token, key },
                }
            }
            Request::Withdraw(request) => {
                let (lock, claim) = (self.lock(&request.key), request.claim);
                let place = lock.queue.iter().position(|one| one.request.claim == claim);
                // With a token, this is a release, which leaves a queued request alone.
                let place = place.filter(|_| request.token.is_none());
                if let Some(waiting) = place.and_then(|place| lock.queue.remove(place)) {
                    waiting.refuse(Cause::Superseded);
                }
                Reply::Withdrawn {
                    released: lock.end(|grant| {
                        grant.claim == Some(claim)
                            && request.token.is_none_or(|token| token == grant.token)
                    }),
                    owner: request.owner,
                    key: request.key,
                }
            }
            Request::Renew(request) => {
                let (owner, key, wanted) = (
                    request.owner,
                    request.key,
                    (request.token, Some(request.claim)),
                );
                let mut grants = self.lock(&key).grants.iter_mut();
                match grants.find(|grant| (grant.token, grant.claim) == wanted) {
                    Some(grant) => {
                        grant.until = grant.until.max(Some(now + duration(request.lease)));
                        let lease_ms = u32::from(request.lease.seconds()) * 1000;
                        Reply::Renewed {
                            owner,
                            lease_ms,
                            key,
                        }
                    }
                    None => Reply::Refused {
                        owner,
                        cause: Cause::Ended,
                        key,
                    },
                }
            }
        };
        let _ = session.send(Envelope::new(reply, details));
    }

    /// Applies the begin or the finish of a run. Returns the label of the run's record. Returns
    /// `None` if the caller is to do the work, if a peek finds no record, or if a finish leaves
    /// none. `options` are the request's attributes, and `details` gets those of the reply.
    fn run(
        &mut self,
        run: &Run,
        options: &Attributes,
        details: &mut Attributes,
        now: Instant,
    ) -> Result<Option<Label>, Cause> {
        if let Some(refusal) = schedule_refusal(options) {
            *details = refusal;
            return Err(Cause::Forbidden);
        }
        if let Some(named) = name_run(options) {
            *details = named;
            return Ok(None);
        }
        let holder: HolderName = RECORD_HOLDER.parse().expect("it is a name");
        let is_runner = |grant: &Grant| (grant.token, grant.claim) == (run.token, Some(run.claim));
        let is_current = self.lock(run.key.job()).grants.iter().any(is_runner);
        let written = Some((run.step, run.claim));
        let records = &mut self
            .locks
            .entry(run.key.record().clone())
            .or_default()
            .grants;
        let record = records.first().filter(|grant| grant.is_held_by(&holder));
        let sticky = record.and_then(|record| record.sticky.as_ref());
        let is_repeat = sticky.is_some_and(|sticky| sticky.written == written);
        let limit = options.parse(name::MAX_ATTEMPTS).unwrap_or(1);
        let (made, allowed) = sticky.map_or((0, limit), |sticky| sticky.attempts);
        let is_retry = options.get(name::RETRY).is_some();
        let job = self.jobs.entry(run.key.job().clone()).or_default();
        match (run.step, record) {
            // The first finish has released the key, so its repeat must not need the grant.
            (RunStep::Finish, Some(record)) if is_repeat => return Ok(Some(record.label.clone())),
            _ if !is_current => return Err(Cause::Ended),
            // The record's key is held as an ordinary lock.
            (_, None) if !records.is_empty() => return Err(Cause::Limit),
            (RunStep::Begin, None) if options.get(name::PEEK).is_some() => return Ok(None),
            (RunStep::Begin, None) => {
                *details = job.begin(run, None);
                return Ok(None);
            }
            // The run failed, and is left to the next caller without a record.
            (RunStep::Finish, None) if is_retry => {
                self.lock(run.key.job()).end(is_runner);
                return Ok(None);
            }
            (RunStep::Finish, Some(_)) => {}
            // The record allows another attempt, or this is a repeat of the begin that wrote it.
            (RunStep::BeginAtMostOnce, Some(_)) if is_repeat || made < allowed.min(limit) => {}
            (_, Some(record)) => return Ok(Some(record.label.clone())),
            (_, None) => {
                self.last_token += 1;
                records.push(Grant {
                    token: Token::new(self.last_token),
                    slot: 0,
                    limit: Limit::EXCLUSIVE,
                    label: Label::default(),
                    claim: None,
                    sticky: None,
                    until: Some(now),
                });
            }
        }
        // Write the record: for a finish, or for a begin that counts an attempt.
        records[0].label = run.label.clone();
        let sticky = records[0].extend(holder, run.remember, now);
        sticky.written = written;
        if run.step != RunStep::Finish {
            sticky.attempts = (made + u16::from(!is_repeat), allowed.min(limit));
            *details = job.begin(run, Some(sticky.attempts.0));
            return Ok(None);
        }
        if !is_retry {
            // The run has finished, so the record allows no further attempt.
            sticky.attempts = (made, 0);
        }
        job.finish(run);
        self.lock(run.key.job()).end(is_runner);
        Ok(Some(run.label.clone()))
    }

    /// Expires leases and waits, grants what can be granted, and answers the watches.
    pub(super) fn advance(&mut self, now: Instant) {
        self.locks.retain(|_, lock| {
            lock.end(|grant| grant.until.is_some_and(|until| until <= now));
            lock.serve_queue(&mut self.last_token, now);
            lock.serve_watches(now);
            !(lock.grants.is_empty() && lock.queue.is_empty() && lock.watches.is_empty())
        });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = self.locks.values().flat_map(|lock| {
            let grants = lock.grants.iter().filter_map(|grant| grant.until);
            let waits = grants.chain(lock.queue.iter().map(|waiting| waiting.until));
            waits.chain(lock.watches.iter().map(|waiting| waiting.until))
        });
        deadlines.min()
    }

    fn lock(&mut self, key: &Key) -> &mut Lock {
        self.locks.entry(key.clone()).or_default()
    }
}

impl Lock {
    fn holders(&self) -> Vec<Holder> {
        let holder = |grant: &Grant| Holder::new(grant.token, grant.label.clone());
        self.grants.iter().map(holder).collect()
    }

    /// Ends the chosen grants. Returns whether there were any.
    fn end(&mut self, is_chosen: impl Fn(&Grant) -> bool) -> bool {
        let before = self.grants.len();
        self.grants.retain(|grant| !is_chosen(grant));
        self.grants.len() < before
    }

    /// Queues a request. A later attempt takes the place of an earlier one, or of its grant.
    fn enqueue(&mut self, waiting: Waiting<ClaimedAcquire>) {
        let claim = waiting.request.claim;
        if self.end(|grant| grant.claim == Some(claim)) {
            return self.queue.push_front(waiting);
        }
        let is_full = self.queue.len() >= WAITERS_MAX && waiting.request.wait != Wait(0);
        match self.queue.iter_mut().find(|one| one.request.claim == claim) {
            Some(earlier) => std::mem::replace(earlier, waiting).refuse(Cause::Superseded),
            None if is_full => waiting.refuse(Cause::Limit),
            None if waiting.is_urgent => {
                let ahead = self.queue.iter().take_while(|one| one.is_urgent).count();
                self.queue.insert(ahead, waiting);
            }
            None => self.queue.push_back(waiting),
        }
    }

    /// Extends or looks up the sticky grant of a name, or converts a short grant into one.
    fn stick(&mut self, request: Stick, details: &mut Attributes, now: Instant) -> Reply {
        let (owner, key, holder) = (request.owner, request.key, request.holder);
        let form = StickForm::of(request.short);
        let grant = match self.grant_for(&holder, form) {
            Ok(grant) => grant,
            Err(cause) => return Reply::Refused { owner, cause, key },
        };
        if form != StickForm::LookUp {
            let lease = request.lease.or(grant.sticky.as_ref().map(|own| own.lease));
            grant.extend(holder, lease.expect("a convert has a lease"), now);
            if let Some(label) = request.label {
                grant.label = label;
            }
        }
        *details = Attributes::default().with(name::SLOT, grant.slot);
        let left_ms = grant
            .until
            .and_then(|until| (until - now).as_millis().try_into().ok());
        Reply::Sticky {
            owner,
            token: grant.token,
            left_ms: left_ms.unwrap_or(Reply::NO_END),
            durable: true,
            key,
        }
    }

    /// Returns the grant that a sticky request applies to: the name's own, or else the short grant
    /// that it converts. A request that is stricter than the name's grant is refused.
    fn grant_for(&mut self, holder: &HolderName, form: StickForm) -> Result<&mut Grant, Cause> {
        let is_short = |grant: &Grant| {
            let claim = grant.claim;
            claim.is_some_and(|claim| form == StickForm::Convert(grant.token, claim))
        };
        if let Some(held) = self.grants.iter().find(|grant| grant.is_held_by(holder)) {
            // A short grant that has ended may have been exclusive.
            let short = self.grants.iter().find(|grant| is_short(grant));
            let short_limit = short.map_or(Limit::EXCLUSIVE, |grant| grant.limit);
            match form {
                StickForm::Acquire(limit) if limit < held.limit => return Err(Cause::HeldByName),
                // The client withdraws the short grant, starts over, and then learns the cause.
                StickForm::Convert(token, _) if token != held.token && short_limit < held.limit => {
                    return Err(Cause::Ended);
                }
                // A name has only one permit.
                _ => self.end(is_short),
            };
        }
        let mut grants = self.grants.iter_mut();
        let found = grants.find(|grant| grant.is_held_by(holder) || is_short(grant));
        found.ok_or(Cause::Ended)
    }

    /// Goes through the waiters in order, and grants, refuses, times out or keeps each. One that is
    /// kept blocks all behind it. A waiter whose connection has closed is dropped.
    fn serve_queue(&mut self, last_token: &mut u64, now: Instant) {
        for waiting in std::mem::take(&mut self.queue) {
            let (owner, key) = (waiting.request.owner, waiting.request.key.clone());
            let limits = self.grants.iter().map(|grant| grant.limit);
            let limit = limits.fold(waiting.request.limit, Ord::min);
            let fits = self.grants.len() < limit.get().into();
            let name = waiting.holder.as_ref();
            if name.is_some_and(|name| self.grants.iter().any(|grant| grant.is_held_by(name))) {
                waiting.refuse(Cause::HeldByName);
            } else if fits && self.queue.is_empty() && !waiting.session.is_closed() {
                *last_token += 1;
                let token = Token::new(*last_token);
                let waited_ms = (now - waiting.since)
                    .as_millis()
                    .try_into()
                    .unwrap_or_default();
                let is_free = |slot: &u16| self.grants.iter().all(|grant| grant.slot != *slot);
                let slot = (0..limit.get()).find(is_free).expect("the request fits");
                let reply = Reply::Claimed {
                    token,
                    owner,
                    waited_ms,
                    key,
                };
                let details = Attributes::default().with(name::SLOT, slot);
                let _ = waiting.session.send(Envelope::new(reply, details));
                self.grants.push(Grant {
                    token,
                    slot,
                    limit: waiting.request.limit,
                    label: waiting.request.label,
                    claim: Some(waiting.request.claim),
                    sticky: None,
                    until: Some(now + duration(waiting.request.lease)),
                });
            } else if waiting.until <= now {
                let _ = waiting.session.send(Reply::TimedOut { owner, key }.into());
            } else if !waiting.session.is_closed() {
                self.queue.push_back(waiting);
            }
        }
    }

    /// Replies to the polls whose version is out of date, or whose wait has expired.
    fn serve_watches(&mut self, now: Instant) {
        let mut hasher = DefaultHasher::new();
        self.grants
            .iter()
            .for_each(|grant| grant.token.hash(&mut hasher));
        // The version is a hash of the tokens. It must not be 0, which stands for no version.
        let version = Version(hasher.finish() | 1);
        for waiting in std::mem::take(&mut self.watches) {
            if waiting.request.after == version && waiting.until > now {
                self.watches.push(waiting);
                continue;
            }
            let Watch { owner, key, .. } = waiting.request;
            let holders = self
                .grants
                .iter()
                .map(|grant| (grant.token, grant.label.as_str()));
            let holders = Arc::new(Holders::new(version, holders));
            let reply = Reply::Holders {
                owner,
                holders,
                key,
            };
            let _ = waiting.session.send(reply.into());
        }
    }
}

fn duration(lease: Lease) -> Duration {
    Duration::from_nanos(lease.nanos())
}
