//! The calls of a case: what the client was told, what it asked the nodes for, and what they
//! answered. The rules for requests that hold in every case are checked here.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wire::{Cause, Claim, Key, Level, Owner, Release, Renew, Reply, Token, Withdraw};

use super::case::{BlockOptions, DEFAULT_LEASE_S, Options, Outcome, PLAIN};
use super::event::{Failure, SessionId};
use super::grant::Grant;
use super::report::Report;
use super::sticky_call::StickyCall;
use super::sticky_words::{RUNNER, Task, WAIT_S};

/// How long after its time a renewal or a lost signal may come before the case is tried again.
pub(super) const LATENESS_MAX: Duration = Duration::from_millis(1500);

/// One acquire and what followed it.
pub(super) struct Call {
    pub(super) key: &'static str,
    /// `None` waits without end.
    wait_s: Option<u16>,
    pub(super) lease_s: u8,
    pub(super) options: Options,
    pub(super) told_at: Duration,
    /// For one of several keys: the call that acquires them all, and reports for them.
    pub(super) group: Option<&'static str>,
    /// The acquires that were sent, oldest first.
    pub(super) requests: Vec<Request>,
    /// The grant of the newest acquire.
    pub(super) grant: Option<Grant>,
    /// The tokens of grants for older attempts.
    older_tokens: Vec<Token>,
    /// The node at which a release of the grant, or a withdrawal, came.
    pub(super) releasing_at: Option<usize>,
    /// The node at which a withdrawal with token 0 came.
    pub(super) withdrawn_at: Option<usize>,
    /// The node of the newest renewal that no step has awaited yet.
    pub(super) renewing_at: Option<usize>,
    pub(super) was_told_to_renew: bool,
    pub(super) was_told_to_resign: bool,
    /// True for an election, whose label the adapter chooses.
    has_any_label: bool,
    /// A time before the client measured the remaining time in its next report.
    pub(super) measured_after: Duration,
    /// All outcomes that were reported.
    pub(super) outcomes: Vec<Outcome>,
    /// The reports that no step has awaited yet.
    pub(super) reports: VecDeque<Report>,
    /// The rest of the state, if it is a sticky call or a run.
    pub(super) sticky: Option<StickyCall>,
}

/// An acquire as it came to a node.
pub(super) struct Request {
    pub(super) node: usize,
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    pub(super) wait_s: u8,
    /// The claim and the attempt of an `a`.
    pub(super) claim: Option<(Claim, u32)>,
    pub(super) at: Duration,
    pub(super) state: RequestState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestState {
    /// The node has it in its queue, or had it when it died.
    Queued,
    /// Its node refused it, and never served.
    Refused,
    /// Its node had it in its queue, then refused it.
    QueuedAndRefused,
    /// `T` was sent.
    WaitOver,
    /// `B` was sent, or `b` with one of the causes 1 to 3.
    Busy,
    /// `b forbidden` was sent.
    Forbidden,
    /// `b silent` was sent.
    Silent,
    /// A higher attempt or a withdrawal removed it.
    Superseded,
    Granted,
    /// The node gave no definitive answer, and will give none.
    Dropped,
}

/// The calls of a case by their names.
#[derive(Default)]
pub(super) struct Calls(pub(super) BTreeMap<&'static str, Call>);

impl Calls {
    /// The client is told to begin a call.
    pub(super) fn told(&mut self, name: &'static str, call: Call) {
        self.0.insert(name, call);
    }

    pub(super) fn get(&self, call: &str) -> &Call {
        &self.0[call]
    }

    pub(super) fn get_mut(&mut self, call: &str) -> &mut Call {
        self.0.get_mut(call).expect("a case tells of a call first")
    }

    /// Returns the call that reports for this one.
    pub(super) fn reporter<'a>(&'a self, call: &'a Call) -> &'a Call {
        call.group.map_or(call, |group| self.get(group))
    }

    /// Returns all acquires that a node may still answer.
    pub(super) fn queued(&self) -> impl Iterator<Item = &Request> {
        let requests = self.0.values().flat_map(|call| &call.requests);
        requests.filter(|request| request.is_queued())
    }

    /// Returns all claims that were sent.
    pub(super) fn claims(&self) -> impl Iterator<Item = Claim> {
        let requests = self.0.values().flat_map(|call| &call.requests);
        requests.filter_map(|request| Some(request.claim?.0))
    }

    /// An acquire came to a node that may serve it. `claimed` is the frame if it is an `a`. Returns
    /// the name of its call.
    ///
    /// # Errors
    ///
    /// The client's fault, if it should not have sent this.
    pub(super) fn asked(
        &mut self,
        key: &Key,
        lease_s: u8,
        claimed: Option<&wire::ClaimedAcquire>,
        request: Request,
    ) -> Result<&'static str, Failure> {
        if let Some(call) = self
            .0
            .get_mut(key.as_str())
            .filter(|it| it.sticky.is_some())
        {
            // The client chooses the lease of such a call.
            call.lease_s = lease_s;
        }
        let mut calls = self.0.iter();
        let found = calls.find(|(_, call)| call.key == key.as_str() && call.lease_s == lease_s);
        let Some((&name, call)) = found else {
            return Err(format!("it was not told to ask for {key:?} for {lease_s} s").into());
        };
        for (_, other) in self.0.iter().filter(|(other, _)| **other != name) {
            if claimed.is_some_and(|acquire| other.has_claim(acquire.claim)) {
                return Err("it used one claim for two calls".into());
            }
            let is_earlier =
                call.group.is_some() && other.group == call.group && other.key < call.key;
            if is_earlier && other.grant.is_none() {
                return Err(format!("it asked for {key:?} before it held {:?}", other.key).into());
            }
        }
        call.check_fields(claimed)?;
        call.check_repeat(&request)?;
        call.check_wait(request.wait_s, request.at)?;
        let call = self.get_mut(name);
        call.older_tokens
            .extend(call.grant.take().map(|grant| grant.token));
        call.requests.push(request);
        Ok(name)
    }

    /// The acquires on these connections were refused. `served` tells whether they were queued.
    pub(super) fn refused(&mut self, sessions: &[SessionId], served: bool) {
        let requests = self.0.values_mut().flat_map(|call| &mut call.requests);
        for request in requests {
            if request.is_queued() && sessions.contains(&request.session) {
                request.state = match served {
                    true => RequestState::QueuedAndRefused,
                    false => RequestState::Refused,
                };
            }
        }
    }

    /// A release came to a node that serves. Returns its answer.
    ///
    /// # Errors
    ///
    /// The client's fault, if it must not release this grant.
    pub(super) fn release(&mut self, release: &Release, node: usize) -> Result<Reply, Failure> {
        let (token, key) = (release.token, release.key.clone());
        if token != Token::new(0) && self.end_grant(&key, token, node)? {
            return Ok(Reply::Released { token, key });
        }
        Ok(Reply::NotCurrent { token, key })
    }

    /// Returns true if an `R` names a grant that must be released with its claim. An unused grant
    /// may be given back without, on its own connection: no restart can lie in between.
    pub(super) fn needs_claim(&self, release: &Release, session: SessionId) -> bool {
        self.0.values().any(|call| {
            let token = call.grant.as_ref().map(|grant| grant.token);
            call.key == release.key.as_str()
                && token == Some(release.token)
                && call.request().claim.is_some()
                && (call.request().session != session || self.is_used(call))
        })
    }

    /// Returns true if the call's grant has become a ticket, or belongs to a run or a sticky call.
    fn is_used(&self, call: &Call) -> bool {
        call.sticky.is_some() || self.reporter(call).outcomes.contains(&Outcome::Granted)
    }

    /// Releases a grant by its token. Returns true if it was current.
    fn end_grant(&mut self, key: &Key, token: Token, node: usize) -> Result<bool, Failure> {
        for call in self.0.values_mut().filter(|call| call.key == key.as_str()) {
            if call.older_tokens.contains(&token) {
                return Err("it released the grant of an older attempt".into());
            }
            if let Some(grant) = call.grant.as_mut().filter(|grant| grant.token == token) {
                call.releasing_at = Some(node);
                grant.released = true;
                return Ok(!std::mem::replace(&mut grant.ended, true));
            }
        }
        Err(format!("it never had this grant: token {token} of {key:?}").into())
    }

    /// Returns the name of the call that sent this claim for this key.
    fn of_claim(&self, claim: Claim, key: &Key) -> Option<&'static str> {
        let mut calls = self.0.iter();
        let found = calls.find(|(_, call)| call.key == key.as_str() && call.has_claim(claim));
        found.map(|(name, _)| *name)
    }

    /// A withdrawal came to a node that serves. Returns the call whose acquires it removes, and
    /// whether it ended a grant.
    ///
    /// # Errors
    ///
    /// The client's fault, if it should not have sent this.
    pub(super) fn withdraw(
        &mut self,
        withdraw: &Withdraw,
        node: usize,
    ) -> Result<(Option<&'static str>, bool), Failure> {
        // Its acquire may have gone to a session that was refused.
        let Some(name) = self.of_claim(withdraw.claim, &withdraw.key) else {
            return Ok((None, false));
        };
        if let Some(token) = withdraw.token {
            return Ok((None, self.end_grant(&withdraw.key, token, node)?));
        }
        if self
            .reporter(self.get(name))
            .outcomes
            .contains(&Outcome::Granted)
        {
            return Err("it withdrew the claim of a call that returned a ticket".into());
        }
        let call = self.get_mut(name);
        call.withdrawn_at = Some(node);
        call.releasing_at = Some(node);
        let grant = call.grant.as_mut();
        let released = grant.is_some_and(|grant| !std::mem::replace(&mut grant.ended, true));
        Ok((Some(name), released))
    }

    /// A renewal came to a node that serves. Returns its call, and the `lease_ms` of the answer
    /// unless the grant has ended.
    ///
    /// # Errors
    ///
    /// The client's fault, if it should not have sent this.
    pub(super) fn renew(
        &mut self,
        renew: &Renew,
        node: usize,
        now: Duration,
    ) -> Result<(&'static str, Option<u32>), Failure> {
        let Some(name) = self.of_claim(renew.claim, &renew.key) else {
            return Err("it renewed under a claim that it never sent for this key".into());
        };
        let is_lost = self
            .reporter(self.get(name))
            .outcomes
            .contains(&Outcome::Lost);
        let call = self.get_mut(name);
        let grant = call.grant.as_ref();
        let Some(grant) = grant.filter(|grant| grant.token == renew.token) else {
            return Err("it renewed a token that is not that of its newest attempt".into());
        };
        let may_renew = call.options.renew || call.was_told_to_renew || call.group.is_some();
        if !may_renew && !grant.ended {
            return Err("it renewed a lease without being told to".into());
        }
        if renew.lease.seconds() > call.lease_s {
            return Err("it renewed for longer than the lease of its call".into());
        }
        // A renewal that was already on its way explains these, but not five times in a row.
        if grant.released || is_lost {
            return Err(Failure::late(
                "it renewed a lock that it had released or lost",
            ));
        }
        let max_hold = call.options.max_hold_s.map(seconds);
        if max_hold.is_some_and(|hold| now > grant.sent_at + hold + LATENESS_MAX) {
            return Err(Failure::late("it renewed after its maximum hold"));
        }
        let held = grant
            .hold_until
            .map_or(Duration::MAX, |end| end.saturating_sub(now));
        let lease = seconds(renew.lease.seconds()).min(held);
        let lease_ms = (!grant.ended && !lease.is_zero()).then(|| milliseconds(lease));
        call.renewing_at = Some(node);
        Ok((name, lease_ms))
    }
}

impl Request {
    /// Returns whether its node may still answer it.
    pub(super) fn is_queued(&self) -> bool {
        self.state == RequestState::Queued
    }

    fn is_refused(&self) -> bool {
        matches!(
            self.state,
            RequestState::Refused | RequestState::QueuedAndRefused
        )
    }
}

impl Call {
    /// Makes a call that the client is told of at `now`.
    pub(super) fn new(
        key: &'static str,
        wait_s: Option<u16>,
        lease_s: u8,
        options: Options,
        now: Duration,
    ) -> Self {
        Self {
            key,
            wait_s,
            lease_s,
            options,
            told_at: now,
            group: None,
            requests: Vec::new(),
            grant: None,
            older_tokens: Vec::new(),
            releasing_at: None,
            withdrawn_at: None,
            renewing_at: None,
            was_told_to_renew: false,
            was_told_to_resign: false,
            has_any_label: false,
            measured_after: now,
            outcomes: Vec::new(),
            reports: VecDeque::new(),
            sticky: None,
        }
    }

    /// Makes a call that acquires nothing.
    pub(super) fn without_acquire(key: &'static str, now: Duration) -> Self {
        Self::new(key, None, 0, PLAIN, now)
    }

    /// Makes a scoped form, at a leader of this level. It renews by default if it can.
    pub(super) fn block(
        key: &'static str,
        given: BlockOptions,
        level: Level,
        now: Duration,
    ) -> Self {
        let renew = given.renew || level >= Level::Two;
        let lease_s = given.lease_s.unwrap_or(DEFAULT_LEASE_S);
        Self::new(key, Some(WAIT_S), lease_s, Options { renew, ..PLAIN }, now)
    }

    /// Makes a candidacy in an election.
    pub(super) fn campaign(key: &'static str, now: Duration) -> Self {
        let options = Options {
            retry: true,
            renew: true,
            ..PLAIN
        };
        Self {
            has_any_label: true,
            ..Self::new(key, None, DEFAULT_LEASE_S, options, now)
        }
    }

    /// Makes a sticky call or a run.
    pub(super) fn with_task(key: &'static str, task: Task, now: Duration) -> Self {
        let mut options = Options {
            retry: true,
            ..PLAIN
        };
        let mut wait_s = Some(WAIT_S);
        if let Task::Once(once) = task {
            options.renew = true;
            options.label = RUNNER;
            options.max_hold_s = once.max_hold_s;
            wait_s = once.expected_wait_s();
        }
        Self {
            sticky: Some(StickyCall::new(task)),
            ..Self::new(key, wait_s, 0, options, now)
        }
    }

    /// Returns the token and the claim of the newest grant.
    pub(super) fn held(&self) -> Option<(Token, Claim)> {
        Some((self.grant.as_ref()?.token, self.request().claim?.0))
    }

    /// Forgets the acquires of a sticky call that starts over, and so draws a new claim.
    pub(super) fn start_over(&mut self) {
        self.requests.clear();
        (self.grant, self.withdrawn_at, self.releasing_at) = (None, None, None);
    }

    /// Returns the newest acquire.
    pub(super) fn request(&self) -> &Request {
        self.requests.last().expect("a request was awaited")
    }

    fn has_claim(&self, claim: Claim) -> bool {
        let mut claims = self.requests.iter().filter_map(|request| request.claim);
        claims.any(|(sent, _)| sent == claim)
    }

    /// Returns the reply that grants the newest acquire. It spent `waited` in the queue. `answered`
    /// is the time at which the newest release came that is answered on the same connection.
    pub(super) fn granted(
        &mut self,
        token: u64,
        waited: Duration,
        answered: Option<Duration>,
        now: Duration,
    ) -> Reply {
        let (token, key, lease) = (Token::new(token), self.wire_key(), seconds(self.lease_s));
        let owner = self.answered(RequestState::Granted);
        let request = self.request();
        let mut grant = Grant::new(token, request.at, lease, now);
        grant.extend(answered.unwrap_or_default(), lease);
        // The withdrawal came while the acquire was being granted.
        grant.ended = self.withdrawn_at.is_some();
        let reply = if request.claim.is_some() {
            let waited = waited - waited / 1000;
            grant.extend(request.at, waited + lease);
            Reply::Claimed {
                token,
                owner,
                waited_ms: milliseconds(waited),
                key,
            }
        } else {
            Reply::Granted { token, owner, key }
        };
        self.grant = Some(grant);
        self.measured_after = now;
        reply
    }

    /// Returns the reply that grants the attempt before the newest one, and its connection.
    pub(super) fn older_granted(&mut self, token: u64) -> (SessionId, Reply) {
        let (token, key) = (Token::new(token), self.wire_key());
        let mut older = self.requests.iter_mut().rev().skip(1);
        let request = older.find(|request| request.is_queued());
        let request = request.expect("two attempts were awaited");
        request.state = RequestState::Granted;
        self.older_tokens.push(token);
        let reply = Reply::Claimed {
            token,
            owner: request.owner,
            waited_ms: 0,
            key,
        };
        (request.session, reply)
    }

    /// Returns the reply that the wait of the call's request is over.
    pub(super) fn wait_over(&mut self) -> Reply {
        let owner = self.answered(RequestState::WaitOver);
        let key = self.wire_key();
        Reply::TimedOut { owner, key }
    }

    /// Returns the reply that refuses the newest acquire.
    pub(super) fn refuse(&mut self, cause: Cause) -> Reply {
        let owner = self.answered(match cause {
            Cause::Forbidden => RequestState::Forbidden,
            Cause::Silent => RequestState::Silent,
            _ => RequestState::Busy,
        });
        let key = self.wire_key();
        match self.request().claim {
            Some(_) => Reply::Refused { owner, cause, key },
            None => Reply::Busy { owner, key },
        }
    }

    /// The node ends the connection without an answer to the call's request.
    pub(super) fn dropped(&mut self) {
        let _ = self.answered(RequestState::Dropped);
    }

    fn answered(&mut self, state: RequestState) -> Owner {
        let request = self.requests.last_mut();
        let request = request.expect("a case awaits a request before it answers");
        request.state = state;
        request.owner
    }

    pub(super) fn wire_key(&self) -> Key {
        self.key.parse().expect("the keys of cases are valid")
    }

    /// Returns what is at least left of the wait. The call began after the client was told of it.
    fn wait_left(&self, now: Duration) -> Duration {
        let end = self.wait_s.map(|wait| self.told_at + seconds(wait));
        end.map_or(Duration::MAX, |end| end.saturating_sub(now))
    }

    /// Returns whether a client on a machine that stood still might have come too late for the
    /// call: its wait, or half of its lease or maximum hold, is over.
    pub(super) fn is_late(&self, now: Duration) -> bool {
        let held_s = self.lease_s.min(self.options.max_hold_s.unwrap_or(u8::MAX));
        let is_short = held_s > 0 && now >= self.told_at + seconds(held_s) / 2;
        is_short || self.wait_left(now).is_zero()
    }

    /// Checks that an acquire carries the options of the call.
    fn check_fields(&self, claimed: Option<&wire::ClaimedAcquire>) -> Result<(), Failure> {
        let Options { label, limit, .. } = self.options;
        let is_label = |sent: &str| self.has_any_label || sent == label;
        match claimed {
            None if self.options.needs_level_2() => {
                Err("it sent `A` for a call that needs level 2".into())
            }
            Some(sent) if !is_label(sent.label.as_str()) || sent.limit.get() != limit => {
                Err(format!("its acquire should have the label {label:?} and limit {limit}").into())
            }
            _ => Ok(()),
        }
    }

    /// Checks that the call may send another acquire, and that this one is a higher attempt.
    fn check_repeat(&self, request: &Request) -> Result<(), Failure> {
        if self.withdrawn_at.is_some() {
            return Err(Failure::late("it used a claim again that it had withdrawn"));
        }
        for earlier in self.requests.iter().filter(|earlier| !earlier.is_refused()) {
            if !self.options.retry && earlier.state != RequestState::Silent {
                return Err("it sent a request again that was not refused".into());
            }
            if earlier.state == RequestState::Forbidden {
                return Err("it retried a request that is forbidden".into());
            }
            if self.outcomes.contains(&Outcome::Granted) {
                return Err("it sent another attempt for a call that returned a ticket".into());
            }
            if let (Some((claim, attempt)), Some((new, higher))) = (earlier.claim, request.claim)
                && (new != claim || higher <= attempt)
            {
                return Err("a retry needs the same claim and a higher attempt".into());
            }
        }
        Ok(())
    }

    /// Checks the wait in a frame: what is left of the call's, rounded up to seconds.
    fn check_wait(&self, wait_s: u8, now: Duration) -> Result<(), Failure> {
        // A wait that no frame can hold may be cut into pieces of any length.
        let Some(told_s) = self.wait_s.filter(|told_s| *told_s <= u8::MAX.into()) else {
            return match wait_s {
                0 => Err("it asked for a wait of 0 s for a call with a long wait".into()),
                _ => Ok(()),
            };
        };
        let left = self.wait_left(now);
        if u16::from(wait_s) <= told_s && seconds(wait_s) >= left {
            return Ok(());
        }
        let left = left.as_secs_f64();
        Err(
            format!("it asked for a wait of {wait_s} s, with {left:.3} s left of {told_s} s")
                .into(),
        )
    }
}

pub(super) fn seconds(seconds: impl Into<u64>) -> Duration {
    Duration::from_secs(seconds.into())
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).expect("a case lasts for minutes at most")
}
