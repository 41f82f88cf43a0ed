//! The credentials with which a node authenticates to its peers.

use std::sync::Arc;

use support::reloadable::Reloadable;
use support::secret::Secret;

use super::tls::PeerTls;

/// The credentials of a node. They can be reloaded, and each handshake uses the current ones.
#[derive(Clone, Debug)]
pub struct PeerCredentials {
    /// The secret that all nodes share. While an operator is replacing it, there are two, with the
    /// new one first. An empty secret is allowed, but protects nothing.
    pub secrets: Reloadable<Vec<Secret>>,
    /// This node's certificate, and the certificate authorities that it trusts. `None` if TLS is
    /// off.
    pub tls: Option<Reloadable<PeerTls>>,
}

impl PeerCredentials {
    /// Creates credentials without TLS from these secrets, the newest first.
    pub fn of_secrets(secrets: &[impl AsRef<[u8]>]) -> Self {
        let secrets = secrets.iter().map(|one| Secret(one.as_ref().to_vec()));
        Self {
            secrets: Vec::from_iter(secrets).into(),
            tls: None,
        }
    }

    /// Returns the current settings of TLS.
    pub(super) fn current_tls(&self) -> Option<Arc<PeerTls>> {
        self.tls.as_ref().map(Reloadable::get)
    }
}
