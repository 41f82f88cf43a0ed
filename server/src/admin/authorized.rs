//! The extractor that checks rights, so that a handler's signature shows what it needs.
//!
//! An [`Action`] is parsed from the query string first, because a permission may depend on the key
//! or the prefix. [`access`](super::access) then decides.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use engine::identity::Identity;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::access::{AccessPolicy, Permission};
use super::relay;
use super::responses::deny;

/// A request that the client is allowed to make.
pub(super) struct Authorized<A> {
    pub(super) action: A,
    /// The client's identity; `None` if the request needed no token.
    pub(super) identity: Option<Arc<Identity>>,
}

/// The query parameters of a route, and the permission that they need.
pub(super) trait Action: DeserializeOwned + Send {
    fn permission(&self, head: &Parts) -> Permission<'_>;
}

impl<A: Action, S: AsRef<AccessPolicy> + Send + Sync> FromRequestParts<Arc<S>> for Authorized<A> {
    type Rejection = Response;

    async fn from_request_parts(head: &mut Parts, state: &Arc<S>) -> Result<Self, Response> {
        let Query(action) =
            Query::<A>::try_from_uri(&head.uri).map_err(IntoResponse::into_response)?;
        let policy = S::as_ref(state);
        let identity = policy
            .check(action.permission(head), &head.headers)
            .map_err(deny)?;
        Ok(Self { action, identity })
    }
}

/// `GET /v1/status`.
#[derive(Deserialize)]
pub(super) struct ReadStatus {}

impl Action for ReadStatus {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Read
    }
}

/// `GET /v1/top`, which leaves out the keys beyond the identity's prefixes.
#[derive(Deserialize)]
pub(super) struct ReadTop {
    #[serde(default)]
    pub(super) prefix: String,
}

impl Action for ReadTop {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Read
    }
}

/// `GET /v1/snapshot`.
#[derive(Deserialize)]
pub(super) struct SaveBackup {}

impl Action for SaveBackup {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Backup
    }
}

/// `GET /v1/locks`.
#[derive(Deserialize)]
pub(super) struct ListLocks {
    #[serde(default)]
    pub(super) prefix: String,
    pub(super) limit: Option<String>,
    pub(super) after: Option<u64>,
}

impl Action for ListLocks {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::List(&self.prefix)
    }
}

/// `GET /v1/jobs`, which leaves out the keys beyond the identity's prefixes.
#[derive(Deserialize)]
pub(super) struct ListJobs {
    #[serde(default)]
    pub(super) prefix: String,
}

impl Action for ListJobs {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Read
    }
}

/// `POST /v1/jobs/retire`, which takes exactly one of the two.
#[derive(Deserialize)]
pub(super) struct RetireJobs {
    pub(super) key: Option<String>,
    pub(super) prefix: Option<String>,
}

impl Action for RetireJobs {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        let named = self.key.as_deref().or(self.prefix.as_deref());
        Permission::ForceRelease(named.unwrap_or_default())
    }
}

/// `GET /v1/history`.
#[derive(Deserialize)]
pub(super) struct ReadHistory {
    pub(super) key: Option<String>,
    #[serde(default)]
    pub(super) prefix: String,
    pub(super) limit: Option<String>,
    pub(super) from: Option<u64>,
    pub(super) to: Option<u64>,
}

impl Action for ReadHistory {
    /// A ranking leaves out the keys beyond the identity's prefixes.
    fn permission(&self, _: &Parts) -> Permission<'_> {
        self.key
            .as_deref()
            .map_or(Permission::Read, Permission::List)
    }
}

/// `POST /v1/locks/release`.
#[derive(Deserialize)]
pub(super) struct ForceRelease {
    pub(super) key: String,
    pub(super) token: u64,
    pub(super) reason: String,
}

impl Action for ForceRelease {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::ForceRelease(&self.key)
    }
}

/// `POST /v1/leader/transfer`.
#[derive(Deserialize)]
pub(super) struct TransferLeadership {
    pub(super) to: Option<String>,
}

impl Action for TransferLeadership {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Change
    }
}

/// `POST /v1/bootstrap` and `POST /v1/members/{id}/...`.
#[derive(Deserialize)]
pub(super) struct ChangeMembers {}

impl Action for ChangeMembers {
    fn permission(&self, _: &Parts) -> Permission<'_> {
        Permission::Change
    }
}

/// Any request under `/leader`, with the parameters that name keys.
#[derive(Deserialize)]
pub(super) struct RelayToLeader {
    key: Option<String>,
    #[serde(default)]
    prefix: String,
}

impl Action for RelayToLeader {
    fn permission(&self, head: &Parts) -> Permission<'_> {
        relay::permission(head, &self.prefix, self.key.as_deref())
    }
}
