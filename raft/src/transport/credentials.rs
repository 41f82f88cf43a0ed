//! The credentials with which a node authenticates to its peers.

use support::reloadable::Reloadable;
use support::secret::Secret;

/// The credentials of a node. Each handshake takes those that are current.
#[derive(Clone, Debug)]
pub struct PeerCredentials {
    /// The secret that all nodes share. While it is changed, the new one stands before the old one.
    /// An empty one protects nothing.
    pub secrets: Reloadable<Vec<Secret>>,
}

impl PeerCredentials {
    /// Makes credentials of these secrets alone, the newest first.
    pub fn of_secrets(secrets: &[impl AsRef<[u8]>]) -> Self {
        let secrets = secrets.iter().map(|one| Secret(one.as_ref().to_vec()));
        Self {
            secrets: Vec::from_iter(secrets).into(),
        }
    }
}
