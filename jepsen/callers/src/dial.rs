//! The seam between clients and a network, which is real or simulated.

use std::io::{self, ErrorKind};
use std::pin::Pin;

use checker::Error;
use client::Client;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use wire::{AuthToken, Decode, decode_challenge, digest};

/// The port of every node's HTTP API.
pub const HTTP_PORT: u16 = 8225;

/// Bytes in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A byte stream, in TLS or not.
pub type Connection = Pin<Box<dyn ByteStream>>;

/// A connection that is being made.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Connection>> + Send + 'a>>;

/// Connects clients to nodes.
pub trait Dialer: Send + Sync {
    /// Connects to a node and answers its challenge.
    fn connect<'a>(&'a self, node: &'a str) -> Connecting<'a>;

    /// Connects to an address without a handshake, in TLS if clients use it.
    fn connect_http<'a>(&'a self, address: &'a str) -> Connecting<'a>;

    /// Returns the auth token of clients, if they need one.
    fn bearer_token(&self) -> Option<&str>;

    /// Makes an official client of these nodes.
    fn official_client(&self, nodes: &[String]) -> Result<Client, Error>;
}

/// Reads the challenge on a new connection and answers it.
pub async fn answer_challenge(
    mut connection: Connection,
    token: &AuthToken,
) -> io::Result<Connection> {
    let mut line = Vec::new();
    loop {
        match decode_challenge(&line) {
            Decode::Complete(nonce, _) => {
                let mut answer = digest(token, &nonce).to_vec();
                answer.push(b'\n');
                connection.write_all(&answer).await?;
                connection.flush().await?;
                return Ok(connection);
            }
            // No byte behind the challenge may be taken from the replies.
            Decode::Incomplete(_) => line.push(connection.read_u8().await?),
            Decode::Refused(_) => return Err(ErrorKind::InvalidData.into()),
        }
    }
}
