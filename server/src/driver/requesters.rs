//! The identity of each session, and the log lines and counts that name identities.
//!
//! Fault answered: *a token that is withdrawn, and a connection that lasts for months.* Each
//! session keeps the token that it has proven. When the identities are reloaded, each token is
//! looked up again, before any further request is judged. A new session is looked up here too, not
//! in its handshake, so a handshake that began before the reload gains nothing by that.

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

/// One identity of the identities file, in numbers.
#[derive(Clone, Debug)]
pub struct IdentityReport {
    /// The identity's name.
    pub name: Arc<str>,
    /// The part of its quota that it uses on this node.
    pub usage: QuotaUsage,
    /// Its denied requests, in the order of [`Denial::ALL`].
    pub denied: DenialCounts,
}

/// The result of a handshake.
#[derive(Debug)]
pub(crate) struct ProvenClient {
    /// The client's end of the connection.
    pub(crate) address: SocketAddr,
    /// The auth token that it has proven.
    pub(crate) token: AuthToken,
}

impl ProvenClient {
    fn requester(&self, identities: &Identities) -> Option<Arc<Requester>> {
        Some(Arc::new(Requester {
            identity: Arc::clone(identities.of_session(&self.token)?),
            address: self.address,
        }))
    }
}

/// See the module's documentation.
pub(super) struct Requesters {
    newest: Reloadable<Identities>,
    /// The identities that the coordinator's sessions have.
    in_use: Arc<Identities>,
    sessions: BTreeMap<SessionId, ProvenClient>,
    /// Has exactly the names of `in_use`.
    denied: BTreeMap<Arc<str>, DenialCounts>,
    denial_log: LogLimiter,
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

    /// Adds a session, unless its token was withdrawn during the handshake.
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

    /// Returns an event for each session if the identities were reloaded since the last call.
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
        let sessions = events.len() - self.sessions.len();
        if sessions > 0 {
            tracing::warn!(sessions, "closing sessions whose token was withdrawn");
        }
        self.denied = counts_for(&newest, &self.denied);
        self.in_use = newest;
        events
    }

    /// Counts a denied request, and may log it.
    pub(super) fn denied(
        &mut self,
        requester: &Requester,
        request: Right,
        key: &Key,
        denial: Denial,
    ) {
        let identity = &*requester.identity.name;
        if let Some(counts) = self.denied.get_mut(identity) {
            counts[denial as usize] += 1;
        }
        if let Some(dropped) = self.denial_log.admit() {
            let (client, key, reason) = (requester.address, key.as_str(), denial.as_str());
            tracing::warn!(
                identity, %client, ?request, key, reason, dropped,
                "a request is denied"
            );
        }
    }

    /// May log a grant that has ended by its lease.
    pub(super) fn expired(
        &self,
        key: &Key,
        token: Token,
        holder: Option<&Requester>,
        applicant: &Applicant,
        tenure: Option<&Tenure>,
    ) {
        if let Some(dropped) = self.expiry_log.admit() {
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

    /// Returns the numbers of each identity of the file.
    pub(super) fn report(&self, coordinator: &Coordinator) -> Vec<IdentityReport> {
        let reports = self.denied.iter().map(|(name, denied)| IdentityReport {
            name: Arc::clone(name),
            usage: coordinator.usage(name),
            denied: *denied,
        });
        reports.collect()
    }
}

/// Returns counts for the names of `identities`; those that are in `before` go on from there.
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
