//! Servers in the same process as the client, for tests and simulations.

use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};

/// The client's end of a connection.
pub trait MemoryStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Sets whether dropping this end discards the bytes that have not arrived yet.
    fn set_reset_on_close(&mut self, resets: bool);
}

impl MemoryStream for DuplexStream {
    /// Its bytes arrive as they are written, so there is nothing to discard.
    fn set_reset_on_close(&mut self, _: bool) {}
}

/// The future that a method of [`MemoryNetwork`] returns.
pub type MemoryFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A network that the client and its servers share.
pub trait MemoryNetwork: Send + Sync {
    /// Returns the addresses of the servers behind a name.
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>>;

    /// Connects to the server at one of these addresses.
    fn connect<'a>(&'a self, to: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>>;
}
