//! Tracks the identity of each session, and logs and counts events by identity.
//!
//! An operator may withdraw an auth token while a connection stays open for months. If tokens were
//! checked only in the handshake, that client would keep its rights. So the driver keeps the auth
//! token of each session. After the identities are reloaded, the driver looks up every token again
//! before it handles another request. It ends the sessions whose token is gone.
//!
//! A handshake may check a token just before a reload, and open its session just afterwards. So the
//! driver also looks up the token of each new session.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use engine::coordinator::{Coordinator, Event, QuotaUsage, SessionId};
use engine::identity::{Denial, Requester, Right};
use engine::lock_table::{Applicant, Tenure};
use support::log_limiter::LogLimiter;
use support::reloadable::Reloadable;
use wire::{AuthToken, Key, Reason, Token};

use crate::identities::Identities;

/// Counts of denied requests, in the order of [`Denial::ALL`].
type DenialCounts = [u64; Denial::ALL.len()];

/// The usage of one identity from the identities file.
#[derive(Clone, Debug)]
pub struct IdentityReport {
    /// The identity's name.
    pub name: Arc<str>,
    /// The part of its quota that it uses on this node.
    pub usage: QuotaUsage,
    /// Its denied requests, in the order of [`Denial::ALL`].
    pub denied: DenialCounts,
}

/// A client that has authenticated.
#[derive(Debug)]
pub(crate) struct ProvenClient {
    /// The client's end of the connection.
    pub(crate) address: SocketAddr,
    /// The auth token with which the client authenticated.
    pub(crate) token: AuthToken,
}

impl ProvenClient {
    /// Looks up the client's token in `identities`. Returns `None` if the token is not valid there.
    fn requester(&self, identities: &Identities) -> Option<Arc<Requester>> {
        Some(Arc::new(Requester {
            identity: Arc::clone(identities.of_session(&self.token)?),
            address: self.address,
        }))
    }
}

/// The identities of all open sessions.
pub(super) struct Requesters {
    /// The identities as they were last loaded. A reload replaces them at any time.
    newest: Reloadable<Identities>,
    /// The version of the identities that the coordinator's sessions use.
    in_use: Arc<Identities>,
    sessions: BTreeMap<SessionId, ProvenClient>,
    /// Denial counts, with exactly one entry for each name in `in_use`.
    denied: BTreeMap<Arc<str>, DenialCounts>,
    /// Limits the rate of log lines about denied requests.
    denial_log: LogLimiter,
    /// Limits the rate of log lines about expired leases.
    expiry_log: LogLimiter,
}

impl Requesters {
    pub(super) fn new(identities: Reloadable<Identities>) -> Self {
        let in_use = identities.get();
        Self {
            denied: counts_for(&in_use, &BTreeMap::new()),
            in_use,
            newest: identities,
            sessions: BTreeMap::new(),
            denial_log: LogLimiter::default(),
            expiry_log: LogLimiter::default(),
        }
    }

    /// Adds a session, and returns its identity and address. Returns `None` if its auth token was
    /// withdrawn during the handshake.
    pub(super) fn open(
        &mut self,
        session: SessionId,
        client: ProvenClient,
    ) -> Option<Arc<Requester>> {
        let requester = client.requester(&self.in_use)?;
        self.sessions.insert(session, client);
        Some(requester)
    }

    /// Removes a session.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// If the identities have been reloaded since the last call, returns one event for each
    /// session: either its new identity, or its end.
    pub(super) fn follow_reload(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        let newest = self.newest.get();
        if Arc::ptr_eq(&newest, &self.in_use) {
            return events;
        }
        self.sessions.retain(|&session, client| {
            let Some(requester) = client.requester(&newest) else {
                let last = Some(Reason::AuthFailed);
                events.push(Event::InputEnded { session, last });
                return false;
            };
            events.push(Event::IdentityChanged(session, requester));
            true
        });
        // Every session got an event, and only those with a valid token are still in
        // `self.sessions`. So the difference is the number of sessions that are being closed.
        let sessions = events.len() - self.sessions.len();
        if sessions > 0 {
            tracing::warn!(sessions, "closing sessions whose token was withdrawn");
        }
        self.denied = counts_for(&newest, &self.denied);
        self.in_use = newest;
        events
    }

    /// Counts a denied request, and logs it unless the log is rate-limited.
    pub(super) fn denied(
        &mut self,
        requester: &Requester,
        request: Right,
        key: &Key,
        denial: Denial,
    ) {
        let identity = &*requester.identity.name;
        // Only the identities of the current identities file have counters.
        if let Some(counts) = self.denied.get_mut(identity) {
            counts[denial as usize] += 1;
        }
        // `dropped` is the number of lines that the rate limit has suppressed since the last one.
        if let Some(dropped) = self.denial_log.admit() {
            let (client, key, reason) = (requester.address, key.as_str(), denial.as_str());
            tracing::warn!(
                identity, %client, ?request, key, reason, dropped,
                "a request is denied"
            );
        }
    }

    /// Logs a lease that expired without a release, unless the log is rate-limited.
    ///
    /// `token` is the grant's fencing token. `holder` is the client that got the grant, if this
    /// leader knows it. `applicant` is what the lock table stored about the acquire, such as its
    /// identity and its label.
    pub(super) fn expired(
        &self,
        key: &Key,
        token: Token,
        holder: Option<&Requester>,
        applicant: &Applicant,
        tenure: Option<&Tenure>,
    ) {
        if let Some(dropped) = self.expiry_log.admit() {
            // Prefer the identity in the lock table, which survives a change of leader. For some
            // grants the table has only a placeholder, and then `holder` is used.
            let recorded = applicant.is_recorded().then(|| applicant.identity());
            let sticky = tenure.and_then(Tenure::sticky);
            tracing::info!(
                key = key.as_str(),
                token = token.get(),
                identity = recorded.or(holder.map(|holder| &*holder.identity.name)),
                label = Some(applicant.label()).filter(|label| !label.is_empty()),
                name = sticky.map(|sticky| sticky.holder.as_str()),
                client = holder.map(|holder| display(holder.address)),
                dropped,
                "a lease ended without a release"
            );
        }
    }

    /// Returns a report for each identity in the file.
    pub(super) fn report(&self, coordinator: &Coordinator) -> Vec<IdentityReport> {
        let reports = self.denied.iter().map(|(name, denied)| IdentityReport {
            name: Arc::clone(name),
            usage: coordinator.usage(name),
            denied: *denied,
        });
        reports.collect()
    }
}

/// Returns counters for the names in `identities`, carrying over their values from `before`.
fn counts_for(
    identities: &Identities,
    before: &BTreeMap<Arc<str>, DenialCounts>,
) -> BTreeMap<Arc<str>, DenialCounts> {
    let counts = identities.named().iter().map(|identity| {
        let counts = before.get(&identity.name).copied().unwrap_or_default();
        (Arc::clone(&identity.name), counts)
    });
    counts.collect()
}
