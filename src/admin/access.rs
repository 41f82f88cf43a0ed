//! Permissions: what a request may read and change.
//!
//! | | on loopback | beyond loopback |
//! |---|---|---|
//! | health, metrics | allowed | allowed |
//! | status, locks | allowed | with the token; refused if none is set |
//! | changes | with the token; refused if none is set | the same |
//!
//! Names of locks are data of the service's users, so beyond the machine they are shown only to
//! clients with the token; health and metrics contain none. Tokens are compared in constant time.

use axum::http::StatusCode;
use subtle::{Choice, ConstantTimeEq};
use support::reloadable::Reloadable;

use crate::config::Secret;

/// The beginning of the header field that carries the token.
const SCHEME: &str = "Bearer ";

/// A permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    /// To read names, members and numbers.
    Read,
    /// To change something.
    Change,
}

/// Decides which requests are allowed.
pub(super) struct AccessPolicy {
    tokens: Reloadable<Vec<Secret>>,
    loopback: bool,
}

/// The answer to a request that is refused: a status and a sentence.
pub(super) type AccessDenied = (StatusCode, &'static str);

impl AccessPolicy {
    pub(super) fn new(tokens: Reloadable<Vec<Secret>>, loopback: bool) -> Self {
        Self { tokens, loopback }
    }

    /// Checks a request that came with this `Authorization` field.
    pub(super) fn check(
        &self,
        needed: Permission,
        authorization: Option<&[u8]>,
    ) -> Result<(), AccessDenied> {
        if needed == Permission::Read && self.loopback {
            return Ok(());
        }
        let tokens = self.tokens.get();
        if tokens.is_empty() {
            let sentence = match needed {
                Permission::Read => {
                    "status and locks are shown beyond loopback only with a token: set ADMIN_TOKEN \
                     or ADMIN_TOKEN_FILE on the server"
                }
                Permission::Change => {
                    "this is off without a token: set ADMIN_TOKEN or ADMIN_TOKEN_FILE on the server"
                }
            };
            return Err((StatusCode::FORBIDDEN, sentence));
        }
        // All are compared, so the time does not tell which one is meant.
        let is_valid = |shown: &[u8]| {
            let equal = tokens.iter().map(|token| shown.ct_eq(&token.0));
            equal.fold(Choice::from(0), |one, other| one | other).into()
        };
        let shown = authorization.and_then(|field| field.strip_prefix(SCHEME.as_bytes()));
        match shown {
            Some(shown) if is_valid(shown) => Ok(()),
            Some(_) => Err((
                StatusCode::UNAUTHORIZED,
                "the bearer token is not the server's admin token",
            )),
            None => Err((
                StatusCode::UNAUTHORIZED,
                "this needs the server's admin token: Authorization: Bearer TOKEN",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(tokens: &[&str], loopback: bool, needed: Permission, shown: Option<&str>) -> u16 {
        let tokens = tokens.iter().map(|&token| Secret(token.into()));
        let policy = AccessPolicy::new(Vec::from_iter(tokens).into(), loopback);
        match policy.check(needed, shown.map(str::as_bytes)) {
            Ok(()) => 200,
            Err((status, _)) => status.as_u16(),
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
