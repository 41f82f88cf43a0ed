//! Servers in memory, each with an address.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;
use wire::{DIGEST_BYTES, Nonce};

use super::Peer;
use super::peer::soon;
use crate::clock::Clock;
use crate::connection::dial::Transport;
use crate::connection::memory::{MemoryFuture, MemoryNetwork, MemoryStream};
use crate::{Client, ClientBuilder};

/// The number of connections that can wait to be accepted.
const BACKLOG: usize = 16;

/// The number of bytes that a connection holds in each direction, unless a test sets it.
const BYTES: usize = 64 * 1024;

const HELLO: &[u8] = b"R\0\0\0\0\0\0\0\0\0level2\n";

/// All servers of one test, and names with the addresses of several of them.
#[derive(Clone, Default)]
pub(crate) struct Network {
    listeners: Arc<Mutex<BTreeMap<String, Listener>>>,
    names: Arc<Mutex<BTreeMap<String, Name>>>,
}

/// The addresses of a name, and the time that resolving it takes.
#[derive(Clone)]
struct Name {
    addresses: Vec<String>,
    takes: Duration,
}

struct Listener {
    connections: Sender<DuplexStream>,
    bytes: usize,
}

impl Network {
    /// Gives `name` the addresses of all these servers.
    pub(crate) fn name(&self, name: &str, servers: &[&Server], takes: Duration) {
        let addresses = servers.iter().map(|server| server.address.clone());
        let addresses = addresses.collect();
        let mut names = self.names.lock().unwrap();
        names.insert(name.to_owned(), Name { addresses, takes });
    }

    /// Resolves a name. A server's own address is resolved to itself.
    async fn addresses(&self, address: &str) -> Vec<String> {
        let name = self.names.lock().unwrap().get(address).cloned();
        let Some(name) = name else {
            return vec![address.to_owned()];
        };
        tokio::time::sleep(name.takes).await;
        name.addresses
    }

    /// Connects to the server at `address` and returns the client's end.
    fn connection(&self, address: &str) -> io::Result<DuplexStream> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let listeners = self.listeners.lock().unwrap();
        let listener = listeners.get(address).ok_or_else(refused)?;
        let (client, server) = tokio::io::duplex(listener.bytes);
        let sent = listener.connections.try_send(server);
        sent.map_err(|_| refused())?;
        Ok(client)
    }

    /// Starts a server at `address`.
    pub(crate) fn server(&self, address: &str) -> Server {
        self.narrow_server(address, BYTES)
    }

    /// Starts a server whose connections hold only this many bytes until they are read.
    pub(crate) fn narrow_server(&self, address: &str, bytes: usize) -> Server {
        let (connections, accepted) = channel(BACKLOG);
        let listener = Listener { connections, bytes };
        self.listeners
            .lock()
            .unwrap()
            .insert(address.to_owned(), listener);
        Server {
            network: self.clone(),
            address: address.to_owned(),
            accepted,
        }
    }

    /// Builds a client in this network.
    pub(crate) fn start(&self, builder: ClientBuilder) -> Client {
        let transport = Transport::Memory(Arc::new(self.clone()));
        let clock = Clock::Paused(Instant::now());
        let client = builder.token("secret").start(transport, clock, || u32::MAX);
        client.unwrap()
    }
}

impl MemoryNetwork for Network {
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>> {
        Box::pin(self.addresses(name))
    }

    fn connect<'a>(&'a self, to: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>> {
        let connection = self.connection(to);
        Box::pin(async move {
            let connection: Box<dyn MemoryStream> = Box::new(connection?);
            Ok(connection)
        })
    }
}

pub(crate) struct Server {
    network: Network,
    pub(crate) address: String,
    accepted: Receiver<DuplexStream>,
}

impl Server {
    /// Starts a server at `a:1` in a network of its own.
    pub(crate) fn alone() -> Self {
        Network::default().server("a:1")
    }

    /// Builds a client that has only this address.
    pub(crate) fn client(&self) -> Client {
        self.client_with(|builder| builder)
    }

    pub(crate) fn client_with(&self, set: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Client {
        let builder = Client::builder().addresses([self.address.clone()]);
        self.network.start(set(builder))
    }

    /// Accepts a connection without the handshake.
    pub(crate) async fn connection(&mut self) -> DuplexStream {
        let connection = soon("a connection", self.accepted.recv()).await;
        connection.expect("the network holds the other end")
    }

    /// Accepts a connection and challenges the client. Reads its digest, and as many bytes as are
    /// to come behind it, which are returned.
    pub(crate) async fn challenge(&mut self, behind: usize) -> (DuplexStream, Vec<u8>) {
        let mut stream = self.connection().await;
        let challenge = Nonce::from_random([0; 6]).challenge();
        stream.write_all(&challenge).await.unwrap();
        let mut answer = vec![0; DIGEST_BYTES + 1 + behind];
        let read = soon("the digest", stream.read_exact(&mut answer)).await;
        read.unwrap();
        (stream, answer.split_off(DIGEST_BYTES + 1))
    }

    /// Does the handshake of a node that offers level 1, and returns the bare connection.
    pub(crate) async fn negotiated(&mut self) -> DuplexStream {
        let (mut stream, hello) = self.challenge(HELLO.len()).await;
        assert_eq!(hello, HELLO);
        stream.write_all(b"H\x01\n").await.unwrap();
        stream
    }

    /// Accepts a connection and does the handshake.
    pub(crate) async fn accept(&mut self) -> Peer {
        let connection = self.connection().await;
        Peer::handshake(connection).await
    }

    /// Returns whether a connection waits to be accepted, and drops it.
    pub(crate) fn is_dialled(&mut self) -> bool {
        self.accepted.try_recv().is_ok()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.network.listeners.lock().unwrap().remove(&self.address);
    }
}

/// Starts servers at `a:1`, `b:1` and so on, and a client that has all their addresses.
pub(crate) fn client<const N: usize>() -> ([Server; N], Client) {
    let network = Network::default();
    let names = ["a:1", "b:1", "c:1"];
    let servers = std::array::from_fn(|index| network.server(names[index]));
    let client = network.start(Client::builder().addresses(names[..N].to_vec()));
    (servers, client)
}
