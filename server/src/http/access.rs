//! Checks the bearer token of a request, and the connection quota of its identity.
//!
//! Rights and prefixes are not checked here. The leader's coordinator does that, as for any client.
//!
//! Handles: *a web page in a developer's browser*, which can reach a server on loopback that has no
//! token. The API ignores content types so that `curl -d` works, and any page may post such a body
//! to any site. But the browser then sends an `Origin`, or, after DNS rebinding, an unknown `Host`.
//! So a request without a token is refused if it has either. Requests with a token need no such
//! check, because a page does not know the token.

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
    hosts: Vec<String>,
}

/// The slot of one connection, and the token with which it has authenticated.
pub(super) struct Admission {
    client: SocketAddr,
    slot: ClientSlot,
    proven: Option<Proven>,
}

/// The token of a connection's last request. A lookup hashes every known token, so it is repeated
/// only for a different token or after a reload.
struct Proven {
    caller: Arc<Caller>,
    identities: Arc<Identities>,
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

    /// Authenticates a request, and returns its caller. After the first success, the connection can
    /// no longer be evicted. Above a connection limit, a request is accepted only if
    /// `is_for_holders` is true.
    pub(super) fn check(
        &self,
        admission: &mut Admission,
        headers: &HeaderMap,
        is_for_holders: bool,
    ) -> Result<Arc<Caller>, Problem> {
        let token = bearer_token(headers)?;
        let identities = self.server.identities().get();
        let before = admission.proven.take();
        let before = before.filter(|before| before.caller.token.ct_eq(token).into());
        let proven = match before {
            Some(before) if Arc::ptr_eq(&before.identities, &identities) => before,
            before => {
                // Keep the connection counted: as on the client port, lowering a quota closes no
                // connection.
                let counted = before.and_then(|before| before.counted);
                self.prove(admission.client, token, identities, counted, is_for_holders)?
            }
        };
        if token.is_empty() {
            self.refuse_web_pages(headers)?;
        }
        if admission.slot.is_spare() && !is_for_holders || !admission.slot.establish() {
            return Err(node_is_full());
        }
        Ok(Arc::clone(&admission.proven.insert(proven).caller))
    }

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
    // An unset shell variable leaves `Bearer` alone, which stands for the empty token.
    match scheme
        .trim_ascii_end()
        .eq_ignore_ascii_case(SCHEME.trim_ascii_end())
    {
        true => Ok(token.trim_ascii_start()),
        false => Err(Code::Unauthorized.because("the Authorization field must be `Bearer TOKEN`")),
    }
}
