//! Servers in the same process as the client, for tests and simulations.

use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

/// The client's end of a connection.
pub trait MemoryStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> MemoryStream for S {}

/// An answer of a [`MemoryNetwork`].
pub type MemoryFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A network that the client and its servers share.
pub trait MemoryNetwork: Send + Sync {
    /// Returns the addresses of the servers behind a name.
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>>;

    /// Connects to the server at one of these addresses.
    fn connect<'a>(&'a self, to: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>>;
}
