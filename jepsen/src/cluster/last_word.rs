//! An idle session that listens to a node's planned stop.
//!
//! Each session must get `E not_active` last. Without it, a client whose acquire was on its way
//! could not know that it was not granted.

use std::io::ErrorKind;
use std::time::Duration;

use callers::Connection;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::credentials::Certificate;
use crate::dial::authenticate;
use crate::network::{MONITOR_IP, connect_from};

const STEP_TIMEOUT: Duration = Duration::from_millis(500);

/// See the [module](self).
pub(super) struct IdleSession(Connection);

impl IdleSession {
    /// Returns `None` if the node takes no session now.
    pub(super) async fn open(address: &str, certificate: Option<&Certificate>) -> Option<Self> {
        let tls = certificate
            .map(Certificate::client_config)
            .transpose()
            .ok()?;
        let open = async {
            let socket = connect_from(MONITOR_IP, address).await?;
            let mut connection = authenticate(tls.as_ref(), address, socket).await?;
            // The announcement of the leader shows that the handshake is over.
            connection.read_u8().await.map(|_| Self(connection))
        };
        timeout(STEP_TIMEOUT, open).await.ok()?.ok()
    }

    /// Returns true if the node has closed the session without saying that it stops.
    pub(super) async fn has_ended_silently(mut self) -> bool {
        let mut said = Vec::new();
        let is_all = match timeout(STEP_TIMEOUT, self.0.read_to_end(&mut said)).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => error.kind() == ErrorKind::UnexpectedEof,
            Err(_) => false,
        };
        is_all && !said.ends_with(b"Enot_active\n")
    }
}
