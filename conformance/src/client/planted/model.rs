//! A small client of level 4 as plain data, with switches for bugs. This file has its state, its
//! instructions and its requests.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use wire::envelope::encode_request;
use wire::{
    Attributes, Claim, Envelope, Key, Label, Lease, Level, Limit, Owner, PING_INTERVAL, Release,
    Request, Token, Version, Wait, name,
};

use super::bug::Bug;
use super::job::Job;
use super::sent::Sent;
use crate::client::event::{Event, SessionId};

/// The pause before a retry or a new connection.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The time after which a node that sends no challenge is given up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Model {
    pub(super) bug: Option<Bug>,
    /// The levels that it speaks, in rising order.
    pub(super) levels: &'static [Level],
    pub(super) now: Duration,
    node_count: usize,
    /// The source of all numbers: of sessions, owners and claims.
    counter: u64,
    pub(super) links: BTreeMap<SessionId, Link>,
    /// The connection that gets the requests.
    pub(super) current: Option<SessionId>,
    /// A second connection, to learn of a new leader while the current one is silent.
    pub(super) scout: Option<SessionId>,
    /// The number of connections that have ended.
    closed: u32,
    /// The node of the current connection, or of the next one.
    pub(super) node: usize,
    pub(super) connect_at: Duration,
    pub(super) first_level: Option<Level>,
    pub(super) calls: BTreeMap<String, Call>,
    pub(super) watches: BTreeMap<String, Watch>,
    /// The sticky calls and runs.
    pub(super) jobs: Vec<Job>,
    /// Releases and withdrawals without an answer, and the connection that each was sent on.
    pub(super) chores: Vec<(Request, Option<SessionId>)>,
    pub(super) events: Vec<Event>,
    /// The attributes of the reply that is being handled.
    pub(super) received: Attributes,
    pub(super) is_closed: bool,
}

#[derive(Default)]
pub(super) struct Link {
    pub(super) input: Vec<u8>,
    opened_at: Duration,
    pub(super) is_proven: bool,
    pub(super) is_follower: bool,
    /// True once an `L` has come.
    pub(super) is_announced: bool,
    pub(super) level: Option<Level>,
    pinged_at: Option<Duration>,
    /// The time of the last bytes, or at which no request waited.
    pub(super) quiet_since: Duration,
    pub(super) probed_at: Option<Duration>,
}

pub(super) struct Call {
    pub(super) name: String,
    pub(super) told: Value,
    told_at: Duration,
    pub(super) locks: Vec<Lock>,
    pub(super) is_granted: bool,
    pub(super) is_releasing: bool,
    pub(super) has_ended: bool,
    pub(super) is_lost: bool,
    /// True while a manual renewal has no outcome.
    pub(super) is_renewing: bool,
}

pub(super) struct Lock {
    pub(super) key: Key,
    claim: Claim,
    /// True if the grant came as a `g`.
    pub(super) is_claimed: bool,
    attempt: u32,
    pub(super) sent: Option<Sent>,
    pub(super) older: Option<Sent>,
    pub(super) may_be_held: bool,
    pub(super) was_busy: bool,
    /// The time of the next attempt, or of the next automatic renewal.
    pub(super) next_at: Duration,
    pub(super) token: Option<Token>,
    pub(super) until: Duration,
    pub(super) renewals: u32,
}

#[derive(Default)]
pub(super) struct Watch {
    pub(super) version: Version,
    pub(super) sent: Option<Sent>,
}

impl Call {
    pub(super) fn lease(&self) -> Duration {
        Duration::from_secs(self.told["lease_s"].as_u64().unwrap())
    }

    pub(super) fn remaining(&self, now: Duration) -> Value {
        let until = self.locks.iter().map(|lock| lock.until).min().unwrap();
        json!({ "remaining_ms": until.saturating_sub(now).as_millis() as u64 })
    }

    fn work_budget(&self) -> Duration {
        let budget_s = self.told["work_budget_s"].as_u64();
        Duration::from_secs(budget_s.filter(|_| self.told["renew"] == true).unwrap_or(0))
    }

    /// Returns the time at which the option with this name expires.
    fn end_of(&self, name: &str) -> Duration {
        self.told_at + Duration::from_secs(self.told[name].as_u64().unwrap_or(u32::MAX.into()))
    }
}

impl Model {
    pub(super) fn new(bug: Option<Bug>, levels: &'static [Level], node_count: usize) -> Self {
        Self {
            bug,
            levels,
            node_count,
            node: 1,
            ..Self::default()
        }
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(super) fn each_call(&mut self, mut work: impl FnMut(&mut Self, &mut Call)) {
        let mut calls = std::mem::take(&mut self.calls);
        calls.values_mut().for_each(|call| work(self, call));
        self.calls = calls;
    }

    pub(super) fn say(&mut self, call: &str, outcome: &str, mut details: Value) {
        details["call"] = call.into();
        details["outcome"] = outcome.into();
        self.events.push(Event::Said(details.to_string()));
    }

    pub(super) fn number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(super) fn claim(&mut self) -> Claim {
        let number = if self.has(Bug::ReusesClaim) {
            1
        } else {
            self.number()
        };
        Claim::new(u128::from(number).to_be_bytes()).unwrap()
    }

    pub(super) fn obey(&mut self, told: Value) {
        let name = told["call"].as_str().unwrap().to_owned();
        let what = told["do"].as_str().unwrap().to_owned();
        let Some(mut call) = self.calls.remove(&name) else {
            match what.as_str() {
                "watch" => drop(self.watches.insert(name, Watch::default())),
                "cancel" => {
                    self.watches.remove(&name);
                    self.say(&name, "cancelled", json!({}));
                }
                "block" | "elect" => self.begin(name, self.with_defaults(told)),
                _ => self.begin(name, told),
            }
            return;
        };
        match what.as_str() {
            "cancel" => self.fail(&mut call, "cancelled"),
            "renew" => call.is_renewing = true,
            "remaining" => self.say(&name, "remaining", call.remaining(self.now)),
            _ => {
                if what == "resign" && !self.has(Bug::ResignsWithoutSignal) {
                    self.say(&name, "lost", json!({}));
                }
                let is_unsafe = call.is_lost && !call.locks[0].is_claimed;
                if is_unsafe {
                    self.say(&name, "not_current", json!({}));
                }
                call.is_releasing = !is_unsafe;
                call.has_ended = !self.has(Bug::RenewsAfterRelease);
                if !is_unsafe || self.has(Bug::ReleasesLostToken) {
                    for lock in &call.locks {
                        self.release(lock, lock.token);
                    }
                }
            }
        }
        self.calls.insert(name, call);
    }

    /// Fills in the options that a block or an election was not given.
    fn with_defaults(&self, mut told: Value) -> Value {
        let has_lease = told["lease_s"].is_u64();
        let is_asked = told["renew"] == true || told["do"] == "elect";
        let is_off =
            self.has(Bug::BlockNeverRenews) || has_lease && self.has(Bug::LeaseTurnsRenewalOff);
        let needs_level_2 =
            self.has(Bug::BlockNeedsLevel2) || has_lease && self.has(Bug::LeaseNeedsLevel2);
        told["may_fall_back"] = (!is_asked && !needs_level_2).into();
        told["renew"] = (is_asked || !is_off).into();
        let lease_s = told["lease_s"].as_u64().unwrap_or(30);
        let given = told["work_budget_s"].as_u64();
        told["work_budget_s"] = match given {
            Some(0) if self.has(Bug::ZeroBudgetAsDefault) => lease_s / 3,
            None if !self.has(Bug::NoDefaultBudget) => lease_s / 3,
            _ => given.unwrap_or(0),
        }
        .into();
        told["lease_s"] = lease_s.into();
        told
    }

    fn begin(&mut self, name: String, told: Value) {
        let label = told["label"].as_str().unwrap_or_default();
        if Label::check(label).is_err() || told["limit"].as_u64() > Some(1024) {
            if let Some(session) = self.current.filter(|_| self.has(Bug::SendsInvalidOptions)) {
                let bytes = [b"a", &[1; 32][..], b"b ", label.as_bytes(), b"\n"].concat();
                self.events.push(Event::Received { session, bytes });
            }
            return self.say(&name, "refused", json!({}));
        }
        let keys = told.get("keys").cloned().unwrap_or(json!([told["key"]]));
        let mut keys: Vec<String> = serde_json::from_value(keys).unwrap();
        keys.sort();
        keys.dedup();
        if self.has(Bug::SortsByUtf16) {
            keys.sort_by_key(|key| key.encode_utf16().collect::<Vec<_>>());
        }
        let locks = keys.iter().map(|key| Lock {
            key: key.parse().unwrap(),
            claim: self.claim(),
            is_claimed: false,
            attempt: 0,
            sent: None,
            older: None,
            may_be_held: false,
            was_busy: false,
            next_at: Duration::ZERO,
            token: None,
            until: Duration::ZERO,
            renewals: 0,
        });
        let call = Call {
            name: name.clone(),
            locks: locks.collect(),
            told,
            told_at: self.now,
            is_granted: false,
            is_releasing: false,
            has_ended: false,
            is_lost: false,
            is_renewing: false,
        };
        self.calls.insert(name, call);
    }

    fn open(&mut self, node: usize) -> SessionId {
        let session = self.number();
        let link = Link {
            opened_at: self.now,
            ..Link::default()
        };
        self.links.insert(session, link);
        self.events.push(Event::Connected { session, node });
        session
    }

    pub(super) fn connect(&mut self) {
        if self.has(Bug::GreetsFollowersInALoop) && self.now.as_millis().is_multiple_of(700) {
            self.open(2);
        }
        let Some(session) = self.current else {
            self.current = (self.now >= self.connect_at).then(|| self.open(self.node));
            return;
        };
        let link = &self.links[&session];
        if !link.is_proven && self.now > link.opened_at + HANDSHAKE_TIMEOUT {
            self.close(session, false);
        }
    }

    /// Ends a connection. `is_refused` is true if the node promised that it granted nothing more.
    pub(super) fn close(&mut self, session: SessionId, is_refused: bool) {
        if self.links.remove(&session).is_none() {
            return;
        }
        self.events.push(Event::Disconnected(session));
        self.scout.take_if(|id| *id == session);
        if self.current.take_if(|id| *id == session).is_some() {
            self.node = self.node % self.node_count + 1;
            let growth = if self.has(Bug::BacksOff) {
                self.closed
            } else {
                0
            };
            self.connect_at = self.now + PAUSE * (1 << growth);
            self.closed += 1;
        }
        self.each_call(|model, call| {
            let mut is_unknown = false;
            for lock in &mut call.locks {
                if lock.sent.take_if(|sent| sent.session == session).is_some() {
                    lock.may_be_held |= !is_refused;
                    is_unknown |= !is_refused && lock.token.is_none();
                }
            }
            if is_unknown && !model.retries(call) {
                model.fail(call, "indeterminate");
            }
        });
    }

    pub(super) fn retries(&self, call: &Call) -> bool {
        call.told["retry"] == true && !self.has(Bug::NeverRetries)
    }

    /// Returns true if the model has several addresses, and no `L` has come on this connection.
    pub(super) fn is_unannounced(&self, session: SessionId) -> bool {
        let is_list = self.node_count > 1 || self.has(Bug::RefusesOnlyAddress);
        is_list
            && self
                .links
                .get(&session)
                .is_some_and(|link| !link.is_announced)
    }

    /// Returns the level of the connection that requests can be sent on.
    pub(super) fn level(&self) -> Option<Level> {
        let link = &self.links[&self.current?];
        if self.has(Bug::SendsBeforeLevel) && link.is_proven {
            return Some(Level::Two);
        }
        let is_usable = !link.is_follower || self.has(Bug::AsksFollowersLevel);
        let level = link.level.filter(|_| is_usable)?;
        self.first_level
            .filter(|_| self.has(Bug::KeepsFirstLevel))
            .or(Some(level))
    }

    pub(super) fn send(&mut self, request: impl FnOnce(Owner) -> Request) -> Sent {
        self.send_with(Attributes::default(), request)
    }

    /// Sends a request, at level 4 with `details` and these attributes.
    pub(super) fn send_with(
        &mut self,
        attributes: Attributes,
        request: impl FnOnce(Owner) -> Request,
    ) -> Sent {
        let (session, owner) = (self.current.unwrap(), Owner(self.number()));
        let mut bytes = Vec::new();
        let mut request = Envelope::from(request(owner));
        let is_offered = self.level() == Some(Level::Four) || self.has(Bug::AttributesAtLevel3);
        let needs_details = match &request.message {
            Request::Claim(acquire) => {
                self.has(Bug::AttributesAtLevel3) || acquire.limit != Limit::EXCLUSIVE
            }
            other => matches!(other, Request::Stick(_) | Request::Run(_)),
        };
        if is_offered && needs_details && !self.has(Bug::SendsNoAttributes) {
            request.attributes = attributes.with(name::DETAILS, "");
        }
        encode_request(&request, &mut bytes);
        self.events.push(Event::Received { session, bytes });
        let at = self.now;
        Sent { session, owner, at }
    }

    /// Returns the slot of the grant in the reply that is being handled.
    pub(super) fn slot(&self) -> Option<u16> {
        let is_zero = self.level() == Some(Level::Four) || self.has(Bug::SlotZeroIfAbsent);
        self.received.parse(name::SLOT).or(is_zero.then_some(0))
    }

    /// Sends a `p` if the current connection takes one, and has had none for a while.
    pub(super) fn ping(&mut self) {
        let lowest = if self.has(Bug::PingsAtLevel2) {
            Level::Two
        } else {
            Level::Three
        };
        if self.level() < Some(lowest) || self.has(Bug::NeverPings) {
            return;
        }
        let (now, repeats) = (self.now, !self.has(Bug::PingsOnce));
        let link = self.links.get_mut(&self.current.unwrap()).unwrap();
        if link
            .pinged_at
            .is_none_or(|at| repeats && now >= at + PING_INTERVAL)
        {
            link.pinged_at = Some(now);
            self.send(|_| Request::Ping);
        }
    }

    pub(super) fn keep_pinging(&mut self) {
        let mut locks = self.calls.values().flat_map(|call| &call.locks);
        let is_waiting = locks.any(|lock| lock.token.is_none() && lock.sent.is_some());
        if is_waiting || self.has(Bug::PingsWhileIdle) {
            self.ping();
        }
    }

    pub(super) fn release(&mut self, lock: &Lock, token: Option<Token>) {
        let Some(token) = token else { return };
        let key = lock.key.clone();
        let request = match lock.is_claimed && !self.has(Bug::ReleasesByToken) {
            false => Request::Release(Release { token, key }),
            true => Request::Withdraw(wire::Withdraw {
                owner: Owner(self.number()),
                token: Some(token).filter(|_| !self.has(Bug::ReleasesByClaimAlone)),
                claim: lock.claim,
                key,
            }),
        };
        self.chores.push((request, None));
    }

    pub(super) fn withdraw(&mut self, lock: &Lock) {
        let withdraw = wire::Withdraw {
            owner: Owner(self.number()),
            token: None,
            claim: lock.claim,
            key: lock.key.clone(),
        };
        self.chores.push((Request::Withdraw(withdraw), None));
    }

    /// Ends a call without a ticket.
    pub(super) fn fail(&mut self, call: &mut Call, outcome: &str) {
        call.has_ended = true;
        self.say(&call.name, outcome, json!({}));
        for lock in &mut call.locks {
            if !self.has(Bug::KeepsEarlierKeys) {
                self.release(lock, lock.token);
            }
            let is_open = lock.sent.take().is_some() || lock.may_be_held;
            if is_open && lock.token.is_none() && !self.has(Bug::NeverWithdraws) {
                self.withdraw(lock);
            }
        }
    }

    pub(super) fn lose(&mut self, call: &mut Call) {
        call.locks
            .iter_mut()
            .for_each(|lock| lock.until = Duration::ZERO);
        if !std::mem::replace(&mut call.has_ended, true) {
            call.is_lost = true;
            self.say(&call.name, "lost", json!({}));
        }
    }

    pub(super) fn drive(&mut self, call: &mut Call) {
        if call.has_ended {
            return;
        }
        let stop_by = self.now + call.work_budget();
        if call.is_granted && call.locks.iter().any(|lock| stop_by >= lock.until) {
            return self.lose(call);
        }
        if let Some(index) = call.locks.iter().position(|lock| lock.token.is_none()) {
            self.acquire(call, index);
        }
        for index in 0..call.locks.len() {
            self.renew(call, index);
        }
    }

    fn acquire(&mut self, call: &mut Call, index: usize) {
        let mut left = call.end_of("wait_s").saturating_sub(self.now);
        if left.is_zero() {
            let was_busy = call.locks[index].was_busy;
            return self.fail(call, if was_busy { "busy" } else { "refused" });
        }
        let lock = &call.locks[index];
        let is_due = lock.sent.is_none() && self.now >= lock.next_at;
        let Some(level) = self.level().filter(|_| is_due) else {
            return;
        };
        let limit = Limit::new(call.told["limit"].as_u64().unwrap_or(1) as u16).unwrap();
        if self.has(Bug::RefusesWithoutEvidence) && self.is_unannounced(self.current.unwrap()) {
            return self.fail(call, "refused");
        }
        if level == Level::One && call.told["may_fall_back"] == true {
            call.told["renew"] = false.into();
        }
        let needs_more = call.told["renew"] == true || limit != Limit::EXCLUSIVE;
        if level == Level::One && needs_more && !self.has(Bug::IgnoresMissingLevel) {
            return self.fail(call, "old_server");
        }
        if self.has(Bug::RestartsWait) {
            left = call.end_of("wait_s") - call.told_at;
        }
        let wait_s = left.as_millis().div_ceil(1000);
        let wait_s = if self.has(Bug::TruncatesWait) {
            wait_s
        } else {
            wait_s.min(255)
        };
        let (wait, lease) = (Wait(wait_s as u8), wire_lease(call));
        let label = call.told["label"]
            .as_str()
            .filter(|_| !self.has(Bug::DropsLabel));
        let label = label.unwrap_or_default().parse().unwrap();
        let lock = &mut call.locks[index];
        lock.attempt += u32::from(!self.has(Bug::RepeatsAttempt));
        if self.has(Bug::ChangesClaim) {
            lock.claim = self.claim();
        }
        let (key, claim, attempt) = (lock.key.clone(), lock.claim, lock.attempt);
        let is_claimed = level >= Level::Two && !self.has(Bug::NeverClaims);
        self.ping();
        lock.sent = Some(self.send(|owner| match is_claimed {
            false => Request::Acquire(wire::Acquire {
                wait,
                lease,
                owner,
                key,
            }),
            true => Request::Claim(wire::ClaimedAcquire {
                wait,
                lease,
                owner,
                limit,
                claim,
                attempt,
                key,
                label,
            }),
        }));
    }

    fn renew(&mut self, call: &mut Call, index: usize) {
        let is_early_key = !call.is_granted && !self.has(Bug::LetsEarlierKeysExpire);
        let may_hold = self.now < call.end_of("max_hold_s") || self.has(Bug::IgnoresMaxHold);
        let is_automatic = (call.told["renew"] == true || is_early_key) && may_hold;
        let (lease, duration) = (wire_lease(call), call.lease());
        let lock = &mut call.locks[index];
        let Some(token) = lock.token else { return };
        if let Some(sent) = lock.sent {
            if self.now > sent.at + PAUSE && self.scout.is_none() && self.node_count > 1 {
                self.scout = Some(self.open(self.node % self.node_count + 1));
            }
            if self.now > sent.at + duration / 3 && is_automatic && !self.has(Bug::TrustsConnection)
            {
                lock.sent = None;
                self.close(sent.session, false);
            }
            return;
        }
        let is_due = is_automatic && self.now >= lock.next_at;
        if !(is_due || call.is_renewing) || self.has(Bug::RenewsOnce) && lock.renewals > 0 {
            return;
        }
        match self.level() {
            None => {}
            Some(Level::One) => {
                call.is_renewing = false;
                self.say(&call.name, "not_renewed", json!({}));
            }
            Some(_) => {
                let (key, claim) = (lock.key.clone(), lock.claim);
                let renew = |owner| wire::Renew {
                    lease,
                    owner,
                    token,
                    claim,
                    key,
                };
                lock.sent = Some(self.send(|owner| Request::Renew(renew(owner))));
                lock.renewals += 1;
                if self.has(Bug::ExtendsWhenSent) {
                    lock.until = self.now + duration;
                }
            }
        }
    }

    /// Sends the releases, withdrawals and watches that the current connection has not got yet.
    pub(super) fn send_background(&mut self) {
        let Some(level) = self.level() else { return };
        for (request, sent_on) in std::mem::take(&mut self.chores) {
            let is_dropped = self.has(Bug::WithdrawsOnce) && sent_on.is_some();
            if sent_on != self.current && !is_dropped {
                self.send(|_| request.clone());
            }
            self.chores.push((request, self.current));
        }
        for (name, mut watch) in std::mem::take(&mut self.watches) {
            if level == Level::One {
                self.say(&name, "old_server", json!({}));
                continue;
            }
            let is_moved = |sent: Sent| Some(sent.session) != self.current;
            if watch
                .sent
                .is_none_or(|sent| is_moved(sent) && !self.has(Bug::WatchesOneLeader))
            {
                let (wait, after, key) = (Wait(30), watch.version, name.parse().unwrap());
                let request = |owner| {
                    Request::Watch(wire::Watch {
                        wait,
                        owner,
                        after,
                        key,
                    })
                };
                watch.sent = Some(self.send(request));
            }
            self.watches.insert(name, watch);
        }
    }
}

fn wire_lease(call: &Call) -> Lease {
    Lease::from_seconds(call.lease().as_secs() as u8).unwrap()
}
