//! The calls of a case: what the client was told, what it asked the nodes for, what they granted,
//! and what it reported. The rules that hold in every case are checked here.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::Deserialize;
use wire::{Acquire, Owner, Release, Reply, Token};

use super::case::Outcome;
use super::event::SessionId;
use crate::clock::at_least;

/// A line in which the client reports what became of a call.
#[derive(Debug, Deserialize)]
pub(super) struct Report {
    pub(super) call: String,
    pub(super) outcome: Outcome,
    /// In decimal digits: the numbers of JSON are not exact in every language.
    token: Option<String>,
    remaining_ms: Option<u64>,
    #[serde(default)]
    pub(super) reason: String,
}

/// One acquire and what followed it.
pub(super) struct Call {
    key: &'static str,
    wait_s: u8,
    lease_s: u8,
    told_at: Duration,
    /// The newest acquire that was sent.
    pub(super) request: Option<Request>,
    pub(super) grant: Option<Grant>,
    /// The node at which a release of the grant came.
    pub(super) releasing_at: Option<usize>,
    /// The reports that no step has awaited yet.
    pub(super) reports: VecDeque<Report>,
}

/// An acquire as it came to a node.
pub(super) struct Request {
    pub(super) node: usize,
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    pub(super) wait_s: u8,
    pub(super) at: Duration,
    state: RequestState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestState {
    /// The node has it in its queue, or had it when it died.
    Queued,
    /// Its node refused it, and never served.
    Refused,
    /// Its node had it in its queue, then refused it.
    QueuedAndRefused,
    /// `T` was sent.
    WaitOver,
    /// `B` was sent.
    Busy,
    Granted,
    /// The node gave no definitive answer, and will give none.
    Dropped,
}

/// A grant that a node sent.
pub(super) struct Grant {
    token: Token,
    sent_at: Duration,
    /// The latest time from which the client may count the lease.
    counted_from: Duration,
    pub(super) ended: bool,
}

/// The calls of a case by their names.
#[derive(Default)]
pub(super) struct Calls(BTreeMap<&'static str, Call>);

impl Calls {
    /// The client is told to acquire a lock.
    pub(super) fn told(
        &mut self,
        call: &'static str,
        key: &'static str,
        wait_s: u8,
        lease_s: u8,
        now: Duration,
    ) {
        let told = Call {
            key,
            wait_s,
            lease_s,
            told_at: now,
            request: None,
            grant: None,
            releasing_at: None,
            reports: VecDeque::new(),
        };
        self.0.insert(call, told);
    }

    pub(super) fn get(&self, call: &str) -> &Call {
        &self.0[call]
    }

    pub(super) fn get_mut(&mut self, call: &str) -> &mut Call {
        self.0.get_mut(call).expect("a case tells of a call first")
    }

    /// An acquire came to a node that may serve it.
    ///
    /// # Errors
    ///
    /// The client's fault, if it should not have sent this.
    pub(super) fn asked(
        &mut self,
        acquire: &Acquire,
        node: usize,
        session: SessionId,
        now: Duration,
    ) -> Result<(), String> {
        let is_taken = self.0.values().any(|call| {
            let request = call.request.as_ref();
            request.is_some_and(|request| {
                request.session == session && request.owner == acquire.owner && request.is_queued()
            })
        });
        if is_taken {
            return Err("two requests on one connection have the same owner".into());
        }
        let mut calls = self.0.values_mut();
        let call = calls.find(|call| {
            call.key == acquire.key.as_str() && call.lease_s == acquire.lease.seconds()
        });
        let Some(call) = call else {
            return Err(format!("it was not told to ask for this: {acquire:?}"));
        };
        if call.request.as_ref().is_some_and(|sent| !sent.is_refused()) {
            return Err(format!(
                "it sent a request again that was not refused: {acquire:?}"
            ));
        }
        call.check_wait(acquire.wait.0, now)?;
        call.request = Some(Request {
            node,
            session,
            owner: acquire.owner,
            wait_s: acquire.wait.0,
            at: now,
            state: RequestState::Queued,
        });
        Ok(())
    }

    /// Returns the connections to a node with an acquire in its queue, once for each.
    pub(super) fn queued_at(&self, node: usize) -> Vec<SessionId> {
        let requests = self.0.values().filter_map(|call| call.request.as_ref());
        let queued = requests.filter(|request| request.node == node && request.is_queued());
        queued.map(|request| request.session).collect()
    }

    /// The acquires in a node's queue were refused. `served` tells whether it was a queue at all.
    pub(super) fn refused(&mut self, node: usize, served: bool) {
        let requests = self.0.values_mut().filter_map(|call| call.request.as_mut());
        for request in requests.filter(|request| request.node == node && request.is_queued()) {
            request.state = match served {
                true => RequestState::QueuedAndRefused,
                false => RequestState::Refused,
            };
        }
    }

    /// A release came to a node that serves. Returns its answer.
    ///
    /// # Errors
    ///
    /// The client's fault, if it never had such a grant.
    pub(super) fn release(&mut self, release: &Release, node: usize) -> Result<Reply, String> {
        let (token, key) = (release.token, release.key.clone());
        if token == Token::new(0) {
            return Ok(Reply::NotCurrent { token, key });
        }
        let call = self.0.values_mut().find(|call| {
            let granted = call.grant.as_ref().map(|grant| grant.token);
            call.key == key.as_str() && granted == Some(token)
        });
        let Some(call) = call else {
            return Err(format!("it never had this grant: {release:?}"));
        };
        call.releasing_at = Some(node);
        let grant = call.grant.as_mut().expect("it was just found");
        if std::mem::replace(&mut grant.ended, true) {
            return Ok(Reply::NotCurrent { token, key });
        }
        Ok(Reply::Released { token, key })
    }

    /// The client reported what became of a call.
    ///
    /// # Errors
    ///
    /// The client's fault, if this can't be true.
    pub(super) fn reported(&mut self, report: Report, now: Duration) -> Result<(), String> {
        let Some(call) = self.0.get_mut(report.call.as_str()) else {
            return Err("it reported a call that it was not told of".into());
        };
        call.check_report(&report, now)?;
        call.reports.push_back(report);
        Ok(())
    }

    /// Returns a report that no step awaited, if there is one.
    pub(super) fn leftover(&self) -> Option<&Report> {
        self.0.values().find_map(|call| call.reports.front())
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
    /// Returns the reply that grants the call's request. `answered` is the time at which the newest
    /// release came that is answered on the same connection.
    pub(super) fn granted(
        &mut self,
        token: u64,
        answered: Option<Duration>,
        now: Duration,
    ) -> Reply {
        let (owner, asked_at) = self.answered(RequestState::Granted);
        self.grant = Some(Grant {
            token: Token::new(token),
            sent_at: now,
            counted_from: answered.map_or(asked_at, |at| at.max(asked_at)),
            ended: false,
        });
        Reply::Granted {
            token: Token::new(token),
            owner,
            key: self.wire_key(),
        }
    }

    /// Returns the reply that the wait of the call's request is over.
    pub(super) fn wait_over(&mut self) -> Reply {
        let (owner, _) = self.answered(RequestState::WaitOver);
        let key = self.wire_key();
        Reply::TimedOut { owner, key }
    }

    /// Returns the reply that a limit is reached.
    pub(super) fn busy(&mut self) -> Reply {
        let (owner, _) = self.answered(RequestState::Busy);
        let key = self.wire_key();
        Reply::Busy { owner, key }
    }

    /// The node ends the connection without an answer to the call's request.
    pub(super) fn dropped(&mut self) {
        let _ = self.answered(RequestState::Dropped);
    }

    fn answered(&mut self, state: RequestState) -> (Owner, Duration) {
        let request = self.request.as_mut();
        let request = request.expect("a case awaits a request before it answers");
        request.state = state;
        (request.owner, request.at)
    }

    fn wire_key(&self) -> wire::Key {
        self.key.parse().expect("the keys of cases are valid")
    }

    /// Returns whether a client on a machine that stood still might have come too late for the
    /// call: its wait, or half of its lease, is over.
    pub(super) fn is_late(&self, now: Duration) -> bool {
        let counted_from = self.grant.as_ref().map(|grant| grant.counted_from);
        let since = counted_from.unwrap_or(self.told_at);
        now >= self.told_at + seconds(self.wait_s) || now >= since + seconds(self.lease_s) / 2
    }

    /// Checks the wait in a frame: what is left of the call's, rounded up to seconds.
    fn check_wait(&self, wait_s: u8, now: Duration) -> Result<(), String> {
        // The call began after the client was told of it, and its frame was made before now.
        let left = (self.told_at + seconds(self.wait_s)).saturating_sub(now);
        if wait_s <= self.wait_s && seconds(wait_s) >= left {
            return Ok(());
        }
        Err(format!(
            "it asked for a wait of {wait_s} s, with {:.3} s left of {} s",
            left.as_secs_f64(),
            self.wait_s
        ))
    }

    fn check_report(&self, report: &Report, now: Duration) -> Result<(), String> {
        let state = self.request.as_ref().map(|request| request.state);
        match report.outcome {
            Outcome::Granted => self.check_granted(report),
            Outcome::TimedOut => match state {
                Some(RequestState::WaitOver | RequestState::QueuedAndRefused) => Ok(()),
                _ => Err("it says that others held the lock, and no server said so".into()),
            },
            Outcome::Busy if state != Some(RequestState::Busy) => {
                Err("it says that the server is at a limit, and no server said so".into())
            }
            Outcome::Refused
                if matches!(state, Some(RequestState::Queued | RequestState::Dropped)) =>
            {
                Err("it takes a request for refused that may have been granted".into())
            }
            Outcome::Released | Outcome::NotCurrent
                if !self.grant.as_ref().is_some_and(|grant| grant.ended) =>
            {
                Err("it says that the grant has ended, and it has not".into())
            }
            Outcome::Released | Outcome::NotCurrent if report.remaining_ms > Some(0) => {
                Err("it reports time left on a lock that it released".into())
            }
            Outcome::Lost if now < self.told_at + at_least(seconds(self.lease_s)) => {
                Err("it says that a lease is over that is not".into())
            }
            _ => Ok(()),
        }
    }

    fn check_granted(&self, report: &Report) -> Result<(), String> {
        let Some(grant) = &self.grant else {
            return Err("it says that it holds a lock that was not granted".into());
        };
        if report.token.as_deref() != Some(grant.token.to_string().as_str()) {
            return Err(format!("the grant's token is \"{}\"", grant.token));
        }
        let Some(remaining_ms) = report.remaining_ms else {
            return Err("it does not say how much is left of the lease".into());
        };
        let passed = at_least(grant.sent_at - grant.counted_from);
        let left = seconds(self.lease_s).saturating_sub(passed);
        // Rounding may add a millisecond.
        if Duration::from_millis(remaining_ms) > left + Duration::from_millis(1) {
            return Err(format!(
                "it says that {remaining_ms} ms are left of a lease of which at most {} ms are: \
                 a lease counts from before the request was sent",
                left.as_millis()
            ));
        }
        Ok(())
    }
}

fn seconds(seconds: u8) -> Duration {
    Duration::from_secs(seconds.into())
}
