//! Permissions: what a request may read and change.
//!
//! | | on loopback | beyond loopback |
//! |---|---|---|
//! | health, metrics | allowed | allowed |
//! | status, locks, jobs | allowed | with the token; refused if none is set |
//! | changes | with the token; refused if none is set | the same |
//!
//! Names of locks are data of the service's users, so beyond the machine they are shown only to
//! clients with the token. That includes the keys of jobs in the metrics.
//! Tokens are compared in constant time.
//!
//! A request that another node has relayed is on loopback only if its client is, too: see
//! [`relay`](super::relay). With `ADMIN_TLS`, the [`channel`](super::channel) decides.
//!
//! The admin token allows everything. The token of a named identity can stand in its place, and
//! allows what the identity's rights and prefixes do. The one auth token of clients allows nothing.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use engine::identity::{Denial, Identity, Right};
use subtle::{Choice, ConstantTimeEq};
use support::log_limiter::LogLimiter;
use support::reloadable::Reloadable;

use super::api::BEARER_FIELD;
use crate::config::Secret;
use crate::identities::{ADMIN_NAME, Identities};

/// The client's end of a connection: the log names it with everything that an operator changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientAddress(pub(super) SocketAddr);

/// The beginning of the header field that carries the token.
const SCHEME: &str = "Bearer ";

/// The header field that marks a request over TLS, or a relayed one of a client beyond loopback. It
/// only takes the loopback exemption away, so a client gains nothing by sending it.
pub(super) const REMOTE_CLIENT: &str = "ticketing-remote-client";

/// A permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission<'a> {
    /// To name any host in the request. Each valid token allows it: no web page has one.
    AnyHost,
    /// To read members and numbers.
    Read,
    /// To list the locks whose keys begin with this.
    List(&'a str),
    /// To save a backup, which holds all keys.
    Backup,
    /// To release the lock with this key, or to retire the jobs whose keys begin with it.
    ForceRelease(&'a str),
    /// To change the cluster.
    Change,
}

impl Permission<'_> {
    fn check(self, identity: &Identity) -> Result<(), Denial> {
        match self {
            Self::AnyHost => Ok(()),
            Self::Read => identity.check_right(Right::Read),
            Self::List(prefix) => identity.check(Right::Read, prefix),
            Self::ForceRelease(key) => identity.check(Right::ForceRelease, key),
            Self::Backup => identity.check(Right::Members, ""),
            Self::Change => identity.check_right(Right::Members),
        }
    }
}

/// Returns true if `reader` may see `key`. `None` is a request that needed no token.
pub(super) fn may_read(reader: Option<&Identity>, key: &str) -> bool {
    reader.is_none_or(|identity| identity.check(Right::Read, key).is_ok())
}

/// Returns the prefixes of the keys under `prefix` that `reader` may see. They are sorted, and no
/// key has two of them.
pub(super) fn readable_prefixes<'a>(reader: Option<&'a Identity>, prefix: &'a str) -> Vec<&'a str> {
    let Some(reader) = reader.filter(|_| !may_read(reader, prefix)) else {
        return vec![prefix];
    };
    let own = reader.prefixes.iter().map(String::as_str);
    let mut narrower = Vec::from_iter(own.filter(|own| own.starts_with(prefix)));
    narrower.sort_unstable();
    narrower.dedup_by(|later, earlier| later.starts_with(*earlier));
    narrower
}

/// Decides which requests are allowed.
pub(super) struct AccessPolicy {
    tokens: Reloadable<Vec<Secret>>,
    identities: Reloadable<Identities>,
    loopback: bool,
    denial_log: LogLimiter,
}

/// The answer to a request that is refused: a status and a sentence.
pub(super) type AccessDenied = (StatusCode, String);

impl AccessPolicy {
    pub(super) fn new(
        tokens: Reloadable<Vec<Secret>>,
        identities: Reloadable<Identities>,
        loopback: bool,
    ) -> Self {
        Self {
            tokens,
            identities,
            loopback,
            denial_log: LogLimiter::default(),
        }
    }

    /// Checks a request that came with these header fields. Returns its identity, if it needs one.
    pub(super) fn check(
        &self,
        needed: Permission<'_>,
        headers: &HeaderMap,
    ) -> Result<Option<Arc<Identity>>, AccessDenied> {
        let only_reads = matches!(needed, Permission::Read | Permission::List(_));
        if only_reads && self.loopback && !headers.contains_key(REMOTE_CLIENT) {
            return Ok(None);
        }
        let (tokens, identities) = (self.tokens.get(), self.identities.get());
        if tokens.is_empty() && identities.named().is_empty() {
            let off = match only_reads {
                true => "status and locks are shown beyond loopback only with a token",
                false => "this operation is disabled without a token",
            };
            let sentence = format!("{off}: set ADMIN_TOKEN or ADMIN_TOKEN_FILE on the server");
            return Err((StatusCode::FORBIDDEN, sentence));
        }
        let authorization = headers.get(header::AUTHORIZATION);
        let shown =
            authorization.and_then(|field| field.as_bytes().strip_prefix(SCHEME.as_bytes()));
        let Some(shown) = shown else {
            let token = match only_reads {
                true => "the token of an identity with the right `read`, or the admin token",
                false => "the server's admin token",
            };
            let sentence = format!("this request requires {token}: {BEARER_FIELD}");
            return Err((StatusCode::UNAUTHORIZED, sentence));
        };
        // All are compared, so the time does not tell which one is meant.
        let equal = tokens.iter().map(|token| shown.ct_eq(&token.0));
        if equal.fold(Choice::from(0), |one, other| one | other).into() {
            return Ok(Some(Identity::unrestricted(ADMIN_NAME).into()));
        }
        let Some(identity) = identities.of_bearer(shown) else {
            let sentence = "the bearer token is neither an identity's nor the admin token";
            return Err((StatusCode::UNAUTHORIZED, sentence.to_owned()));
        };
        match needed.check(identity) {
            Ok(()) => Ok(Some(Arc::clone(identity))),
            Err(denial) => Err(self.deny(identity, needed, denial)),
        }
    }

    /// Logs a request that its identity may not make, and words the answer.
    fn deny(&self, identity: &Identity, request: Permission<'_>, denial: Denial) -> AccessDenied {
        let (identity, prefixes) = (&*identity.name, &identity.prefixes);
        if let Some(dropped) = self.denial_log.admit() {
            let reason = denial.as_str();
            tracing::warn!(
                identity,
                ?request,
                reason,
                dropped,
                "an admin request is denied"
            );
        }
        let sentence = match denial {
            Denial::Prefix => {
                format!("{identity} may do this only within the prefixes {prefixes:?}")
            }
            _ => format!("{identity} does not have permission to do this"),
        };
        (StatusCode::FORBIDDEN, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(tokens: &[&str], loopback: bool, needed: Permission, shown: Option<&str>) -> u16 {
        let tokens = tokens.iter().map(|&token| Secret(token.into()));
        // The auth token of clients is no admin token.
        let clients = Identities::unnamed(["x", "tt", ""].map(wire::AuthToken::new));
        let policy = AccessPolicy::new(Vec::from_iter(tokens).into(), clients.into(), loopback);
        let field = shown.map(|shown| (header::AUTHORIZATION, shown.parse().unwrap()));
        match policy.check(needed, &HeaderMap::from_iter(field)) {
            Ok(_) => 200,
            Err((status, _)) => status.as_u16(),
        }
    }

    #[test]
    fn a_filter_is_narrowed_to_the_readers_prefixes() {
        let reader = Identity {
            prefixes: ["web/", "pay/eu/", "pay/"].map(String::from).into(),
            ..Identity::unrestricted("pay")
        };
        for (prefix, expected) in [
            ("", &["pay/", "web/"][..]),
            ("p", &["pay/"]),
            ("pay/e", &["pay/e"]),
            ("payroll", &[]),
        ] {
            assert_eq!(readable_prefixes(Some(&reader), prefix), expected);
            assert_eq!(readable_prefixes(None, prefix), [prefix]);
        }
    }

    #[test]
    fn reading_needs_no_token_on_loopback_only() {
        for (tokens, loopback, shown, expected) in [
            (&[][..], true, None, 200),
            (&["t"], true, None, 200),
            (&[], false, None, 403),
            (&[], false, Some("Bearer "), 403),
            (&["t"], false, None, 401),
            (&["t"], false, Some("Bearer x"), 401),
            (&["t"], false, Some("Basic t"), 401),
            (&["t"], false, Some("Bearer t"), 200),
        ] {
            let got = verdict(tokens, loopback, Permission::Read, shown);
            assert_eq!(got, expected, "{tokens:?} {loopback} {shown:?}");
        }
    }

    #[test]
    fn changing_needs_the_token_everywhere() {
        for loopback in [true, false] {
            for (tokens, shown, expected) in [
                (&[][..], None, 403),
                (&[], Some("Bearer "), 403),
                (&["t"], None, 401),
                (&["t"], Some("Bearer tt"), 401),
                (&["t"], Some("Bearer t"), 200),
                (&["new", "old"], Some("Bearer new"), 200),
                (&["new", "old"], Some("Bearer old"), 200),
                (&["new", "old"], Some("Bearer older"), 401),
            ] {
                let got = verdict(tokens, loopback, Permission::Change, shown);
                assert_eq!(got, expected, "{tokens:?} {shown:?}");
            }
        }
    }
}
