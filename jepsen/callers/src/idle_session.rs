//! An idle session that listens to a node's planned stop.
//!
//! Each session must get `E not_active` last. Without it, a client whose acquire was on its way
//! could not know that it was not granted.

use std::io::{self, ErrorKind};

use tokio::io::AsyncReadExt;

use crate::Connection;

/// See the module's documentation. The caller limits the time of each step.
pub struct IdleSession {
    connection: Connection,
    said: Vec<u8>,
}

impl IdleSession {
    /// Waits for the node's first byte, which shows that the handshake is over.
    ///
    /// # Errors
    ///
    /// The connection ended before that.
    pub async fn open(mut connection: Connection) -> io::Result<Self> {
        let said = vec![connection.read_u8().await?];
        Ok(Self { connection, said })
    }

    /// Waits for the end. Returns true if the node closed the session without saying that it stops.
    pub async fn has_ended_silently(mut self) -> bool {
        let is_all = match self.connection.read_to_end(&mut self.said).await {
            Ok(_) => true,
            // A TLS server closed its socket without saying so in TLS.
            Err(error) => error.kind() == ErrorKind::UnexpectedEof,
        };
        is_all && !self.said.ends_with(b"Enot_active\n")
    }
}
