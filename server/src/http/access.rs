//! Checks the bearer token of a request, and the connection quota of its identity.
//!
//! Rights and prefixes are not checked here. The leader's coordinator does that, as for any client.
//!
//! # Requests from web pages
//!
//! A server on a developer's machine often has no auth token. Browsers let any page post plain text
//! to any site, and the API reads every body as JSON, so that `curl -d` works. So without a further
//! check, a web page could take or release locks on that server.
//!
//! A request without a token is therefore refused if it has either of these headers:
//!
//! - An `Origin`. The browser adds one when a page posts to another site, or wants to read the
//!   response.
//! - A `Host` that the server does not know. A page sends one if it points its own host name at
//!   this machine (DNS rebinding).
//!
//! Requests with a token need no such check, because a page does not know the token.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, ORIGIN};
use subtle::ConstantTimeEq;
use wire::AuthToken;

use super::hosts;
use super::problem::{Code, Problem};
use super::relay::Caller;
use crate::identities::Identities;
use crate::sessions::{ClientFailure, ClientSlot, CountedConnection, ServerView};

const SCHEME: &[u8] = b"Bearer ";

/// Checks the requests of all connections.
pub(super) struct Access {
    server: ServerView,
    /// The host names that a request without a token may use, besides `localhost`.
    hosts: Vec<String>,
}

/// The state of one connection: its slot, and the token with which it has authenticated.
///
/// A node has a limited number of slots for connections. Above that limit, a connection gets a
/// *spare* slot, on which it may only renew, release or finish a run.
pub(super) struct Admission {
    client: SocketAddr,
    slot: ClientSlot,
    proven: Option<Proven>,
}

/// The accepted token of a connection's last request. Looking up a token hashes every known token,
/// so the result is kept until the token changes or the identities are reloaded.
struct Proven {
    caller: Arc<Caller>,
    /// The identities against which the token was checked. A reload replaces this `Arc`.
    identities: Arc<Identities>,
    /// Counts the connection against its identity's quota, until this is dropped. `None` if no
    /// quota on connections applies.
    counted: Option<CountedConnection>,
}

impl Admission {
    pub(super) fn new(client: SocketAddr, slot: ClientSlot) -> Self {
        let proven = None;
        Self {
            client,
            slot,
            proven,
        }
    }

    /// Returns true if the last token on this connection was valid.
    pub(super) fn is_proven(&self) -> bool {
        self.proven.is_some()
    }

    /// Returns true if the connection is above the node's limit or its identity's quota.
    pub(super) fn is_spare(&self) -> bool {
        let counted = self
            .proven
            .as_ref()
            .and_then(|proven| proven.counted.as_ref());
        self.slot.is_spare() || counted.is_some_and(|counted| counted.over_quota().is_some())
    }
}

/// Returns the error for a request that arrives when `MAX_CONNECTIONS` is reached.
pub(super) fn node_is_full() -> Problem {
    Code::Limit.because("this node has too many connections")
}

impl Access {
    pub(super) fn new(server: ServerView, hosts: Vec<String>) -> Self {
        Self { server, hosts }
    }

    /// Authenticates a request, and returns its caller. The first success also protects the
    /// connection from being *evicted*, which means closed to make room for a new one.
    ///
    /// `is_for_holders` is true for a renewal, a release or the finish of a run. Only these are
    /// accepted above a connection limit.
    pub(super) fn check(
        &self,
        admission: &mut Admission,
        headers: &HeaderMap,
        is_for_holders: bool,
    ) -> Result<Arc<Caller>, Problem> {
        let token = bearer_token(headers)?;
        let identities = self.server.identities().get();
        // Reuse the previous request's result if neither the token nor the identities have changed.
        // Because of `take`, any early return below leaves the connection unauthenticated.
        let before = admission.proven.take();
        let before = before.filter(|before| before.caller.token.ct_eq(token).into());
        let proven = match before {
            Some(before) if Arc::ptr_eq(&before.identities, &identities) => before,
            before => {
                // If only the identities have changed, the connection stays counted against its
                // quota. Counting it again could fail if the quota was lowered, and lowering a
                // quota must not close a connection, here or on the client port.
                let counted = before.and_then(|before| before.counted);
                self.prove(admission.client, token, identities, counted, is_for_holders)?
            }
        };
        if token.is_empty() {
            self.refuse_web_pages(headers)?;
        }
        // A spare slot serves only holders. `establish` protects the slot from eviction, and fails
        // if the connection has just been evicted, or if too many slots are protected already.
        if admission.slot.is_spare() && !is_for_holders || !admission.slot.establish() {
            return Err(node_is_full());
        }
        Ok(Arc::clone(&admission.proven.insert(proven).caller))
    }

    /// Checks `token`, and counts the connection against its identity's quota unless it is already
    /// `counted`. With `may_use_spare`, the connection may exceed that quota.
    fn prove(
        &self,
        address: SocketAddr,
        token: &[u8],
        identities: Arc<Identities>,
        counted: Option<CountedConnection>,
        may_use_spare: bool,
    ) -> Result<Proven, Problem> {
        let metrics = self.server.metrics();
        if !identities.accepts_bearer(token) {
            metrics.record(address, ClientFailure::Auth);
            return Err(Code::Unauthorized.because(match token {
                [] => "this server needs a token: send `Authorization: Bearer TOKEN`",
                _ => "the bearer token is not one of this server's auth tokens",
            }));
        }
        let counted = match counted {
            Some(counted) => Ok(Some(counted)),
            None => {
                let token = AuthToken::new(token);
                metrics.count_for_identity(address, &identities, &token, may_use_spare)
            }
        };
        let counted = counted.map_err(|identity| {
            Code::Limit.because(format!(
                "{identity} has reached its max_connections on this node"
            ))
        })?;
        let token = token.to_vec();
        Ok(Proven {
            caller: Arc::new(Caller { address, token }),
            identities,
            counted,
        })
    }

    fn refuse_web_pages(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let detail = if headers.contains_key(ORIGIN) {
            "a server without a token refuses web pages, and this request has an Origin"
        } else if !hosts::are_expected(headers, &self.hosts) {
            "a server without a token refuses unknown host names: use its IP address, add the \
             name to ADMIN_HOSTS, or set a token"
        } else {
            return Ok(());
        };
        Err(Code::Forbidden.because(detail))
    }
}

/// Returns the bearer token, which is empty if there is no `Authorization` field.
fn bearer_token(headers: &HeaderMap) -> Result<&[u8], Problem> {
    let field = headers
        .get(AUTHORIZATION)
        .map_or(SCHEME, |field| field.as_bytes());
    let (scheme, token) = field.split_at(SCHEME.len().min(field.len()));
    // If `$TOKEN` is unset, a script sends just `Bearer`, without the trailing space. Treat that as
    // the empty token.
    match scheme
        .trim_ascii_end()
        .eq_ignore_ascii_case(SCHEME.trim_ascii_end())
    {
        true => Ok(token.trim_ascii_start()),
        false => Err(Code::Unauthorized.because("the Authorization field must be `Bearer TOKEN`")),
    }
}
