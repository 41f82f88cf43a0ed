//! The auth tokens that a server accepts, and the identity behind each.
//!
//! The handshake finds which token a client has, the driver gives its session the identity of that
//! token (`driver/requesters.rs`), and the coordinator judges each request by it.

mod file;

use std::sync::Arc;

use engine::identity::{DEFAULT_NAME, Identity};
use sha2::{Digest as _, Sha256};
use wire::{AuthToken, Nonce};

pub use file::ADMIN_NAME;

use crate::input::placeholder;

/// The bytes of the file's SHA-256 that are shown.
const HASH_BYTES: usize = 8;

/// All valid auth tokens, and their identities.
#[derive(Debug)]
pub struct Identities {
    tokens: Vec<AuthToken>,
    source: IdentitySource,
}

#[derive(Debug)]
enum IdentitySource {
    /// There is no file, and all clients have this identity.
    Default(Arc<Identity>),
    File {
        /// The identity of each token, in the same order.
        by_token: Vec<Arc<Identity>>,
        /// The `max_connections` of each token's identity, in the same order.
        connections_max: Vec<usize>,
        hash: String,
        warnings: Vec<String>,
        /// Half a sentence about the first token that is only a placeholder.
        placeholder: Option<String>,
    },
}

impl Identities {
    /// Returns one identity with all rights, for clients that have one of `tokens`.
    pub fn unnamed(tokens: impl IntoIterator<Item = AuthToken>) -> Self {
        Self {
            tokens: tokens.into_iter().collect(),
            source: IdentitySource::Default(Arc::new(Identity::unrestricted(DEFAULT_NAME))),
        }
    }

    /// Reads an identities file. An error is half a sentence about it, and quotes no token.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let (mut tokens, mut by_token) = (Vec::new(), Vec::new());
        let (mut connections_max, mut warnings) = (Vec::new(), Vec::new());
        let entries = file::parse(bytes)?;
        let placeholder = entries.iter().find_map(|entry| {
            let fault = entry.tokens.iter().find_map(|it| placeholder::fault(it))?;
            Some(format!("identity {}: a token {fault}", entry.identity.name))
        });
        for entry in entries {
            warnings.extend(entry.warnings());
            tokens.extend(entry.tokens.into_iter().map(AuthToken::new));
            by_token.resize(tokens.len(), Arc::new(entry.identity));
            connections_max.resize(tokens.len(), entry.connections_max);
        }
        let hash = Sha256::digest(bytes).into_iter().take(HASH_BYTES);
        let hash = hash.map(|byte| format!("{byte:02x}")).collect();
        Ok(Self {
            tokens,
            source: IdentitySource::File {
                by_token,
                connections_max,
                hash,
                warnings,
                placeholder,
            },
        })
    }

    /// Returns half a sentence about each value of the file that is probably not meant.
    pub fn warnings(&self) -> &[String] {
        match &self.source {
            IdentitySource::Default(_) => &[],
            IdentitySource::File { warnings, .. } => warnings,
        }
    }

    /// Returns half a sentence if a token of the file is an example, or was not expanded.
    pub(crate) fn placeholder(&self) -> Option<&str> {
        match &self.source {
            IdentitySource::Default(_) => None,
            IdentitySource::File { placeholder, .. } => placeholder.as_deref(),
        }
    }

    /// Returns the name of the file's identity that has `token`, and its limit on connections.
    pub fn connection_quota(&self, token: &AuthToken) -> Option<(Arc<str>, usize)> {
        let IdentitySource::File {
            by_token,
            connections_max,
            ..
        } = &self.source
        else {
            return None;
        };
        let at = self.tokens.iter().position(|known| known == token)?;
        Some((Arc::clone(&by_token[at].name), connections_max[at]))
    }

    /// Returns all tokens that a handshake accepts.
    pub fn tokens(&self) -> &[AuthToken] {
        &self.tokens
    }

    /// Returns the beginning of the file's SHA-256 in hexadecimal; `None` without a file.
    pub fn hash(&self) -> Option<&str> {
        match &self.source {
            IdentitySource::Default(_) => None,
            IdentitySource::File { hash, .. } => Some(hash),
        }
    }

    /// Returns the identities of the file, once for each token.
    pub fn named(&self) -> &[Arc<Identity>] {
        match &self.source {
            IdentitySource::Default(_) => &[],
            IdentitySource::File { by_token, .. } => by_token,
        }
    }

    /// Returns true if a client can have the identity with this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        match &self.source {
            IdentitySource::Default(identity) => *identity.name == *name,
            IdentitySource::File { by_token, .. } => by_token.iter().any(|one| *one.name == *name),
        }
    }

    /// Returns the identity of a session that has proven `token`, perhaps before a reload. `None`
    /// if the file does not have it any more; without a file a session outlives its token.
    pub fn of_session(&self, token: &AuthToken) -> Option<&Arc<Identity>> {
        match &self.source {
            IdentitySource::Default(identity) => Some(identity),
            IdentitySource::File { by_token, .. } => {
                by_token.get(self.tokens.iter().position(|known| known == token)?)
            }
        }
    }

    /// Returns the identity of the file whose token is `shown`, in constant time.
    pub fn of_bearer(&self, shown: &[u8]) -> Option<&Arc<Identity>> {
        self.named().get(self.position_of_bearer(shown)?)
    }

    /// Returns true if `shown` is a valid auth token, in constant time.
    pub fn accepts_bearer(&self, shown: &[u8]) -> bool {
        self.position_of_bearer(shown).is_some()
    }

    fn position_of_bearer(&self, shown: &[u8]) -> Option<usize> {
        // Digests have one length, so the time does not tell the lengths of the tokens either.
        let nonce = Nonce::from_random(Default::default());
        let digest = wire::digest(&AuthToken::new(shown), &nonce);
        wire::identify(&digest, &nonce, &self.tokens)
    }
}
