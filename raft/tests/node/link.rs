//! A network link in front of a node's peer port, which a test can cut for some or all nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Enough for the beginning of a handshake, in which the dialer names itself.
const HELLO_BYTES: usize = 64;

/// How the control lane is encoded, which stands before the dialer's id.
const CONTROL_LANE: &[u8] = &[0; 4];

/// Forwards every connection from one loopback port to another.
pub(crate) struct Link {
    address: SocketAddr,
    routing: Arc<Mutex<Routing>>,
    /// Counts cuts; connections end when it changes.
    cuts: watch::Sender<u64>,
    held: watch::Sender<bool>,
    forwarder: Option<JoinHandle<()>>,
}

/// The targets of connections.
struct Routing {
    /// The far end of every connection without a route.
    target: SocketAddr,
    /// The far ends of some nodes' connections.
    routes: BTreeMap<u64, SocketAddr>,
    /// Nodes whose connections are not forwarded.
    barred: Vec<u64>,
    /// Forwarded control connections by dialer; only those of nodes in it are counted.
    asked: BTreeMap<u64, usize>,
    /// How many more connections of a node go through before the next ones wait.
    passes: BTreeMap<u64, usize>,
}

impl Link {
    pub(crate) async fn open(address: SocketAddr, target: SocketAddr) -> Self {
        let routing = Routing {
            target,
            routes: BTreeMap::new(),
            barred: Vec::new(),
            asked: BTreeMap::new(),
            passes: BTreeMap::new(),
        };
        let mut link = Self {
            address,
            routing: Arc::new(Mutex::new(routing)),
            cuts: watch::Sender::new(0),
            held: watch::Sender::new(false),
            forwarder: None,
        };
        link.accept().await;
        link
    }

    /// Listens again after [`refuse`](Self::refuse).
    pub(crate) async fn accept(&mut self) {
        let listener = TcpListener::bind(self.address).await.unwrap();
        self.forwarder = Some(tokio::spawn(forward(
            listener,
            Arc::clone(&self.routing),
            self.cuts.subscribe(),
            self.held.subscribe(),
        )));
    }

    /// Refuses connections from now on; those that are open stay.
    pub(crate) async fn refuse(&mut self) {
        if let Some(forwarder) = self.forwarder.take() {
            forwarder.abort();
            // The listener is closed when the task is gone.
            let _ = forwarder.await;
        }
    }

    /// Ends every open connection.
    pub(crate) fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Leads to `target` from now on, but those nodes that have a route of their own.
    pub(crate) fn lead_to(&self, target: SocketAddr, routes: BTreeMap<u64, SocketAddr>) {
        let mut routing = self.routing.lock().unwrap();
        routing.target = target;
        routing.routes = routes;
    }

    /// Lets so many more connections of the node `id` through, and keeps the next ones waiting.
    pub(crate) fn hold_after(&self, count: usize, id: u64) {
        self.routing.lock().unwrap().passes.insert(id, count);
        self.held.send_replace(true);
    }

    /// Lets all through that wait.
    pub(crate) fn release(&self) {
        self.routing.lock().unwrap().passes.clear();
        self.held.send_replace(false);
    }

    /// Lets no connection of the node `id` through any more, and ends all that are open.
    pub(crate) fn bar(&self, id: u64) {
        self.routing.lock().unwrap().barred.push(id);
        self.cut();
    }

    /// Lets the connections of the node `id` through again.
    pub(crate) fn admit(&self, id: u64) {
        self.routing
            .lock()
            .unwrap()
            .barred
            .retain(|barred| *barred != id);
    }

    /// How many control connections of the node `id`, one for each question that it has, were
    /// forwarded since this was asked first.
    pub(crate) fn questions(&self, id: u64) -> usize {
        *self.routing.lock().unwrap().asked.entry(id).or_default()
    }
}

impl Routing {
    /// True if a connection that begins with `hello` has to wait.
    fn holds(&mut self, hello: &[u8]) -> bool {
        let mut passes = self.passes.iter_mut();
        let Some((_, left)) = passes.find(|(id, _)| names(hello, **id)) else {
            return false;
        };
        let waits = *left == 0;
        *left = left.saturating_sub(1);
        waits
    }

    /// Where a connection that begins with `hello` goes, if it may.
    fn target(&mut self, hello: &[u8]) -> Option<SocketAddr> {
        if self.barred.iter().any(|id| names(hello, *id)) {
            return None;
        }
        for (id, count) in &mut self.asked {
            let control = [CONTROL_LANE, id.to_le_bytes().as_slice()].concat();
            *count += usize::from(hello.windows(control.len()).any(|bytes| bytes == control));
        }
        let mut routes = self.routes.iter();
        let route = routes.find(|(id, _)| names(hello, **id));
        Some(route.map_or(self.target, |(_, target)| *target))
    }
}

/// True if a connection that begins with `hello` is the node's.
fn names(hello: &[u8], id: u64) -> bool {
    hello.windows(8).any(|bytes| bytes == id.to_le_bytes())
}

async fn forward(
    listener: TcpListener,
    routing: Arc<Mutex<Routing>>,
    cuts: watch::Receiver<u64>,
    held: watch::Receiver<bool>,
) {
    loop {
        let (mut near, _) = listener.accept().await.unwrap();
        let (routing, mut cuts, mut held) = (Arc::clone(&routing), cuts.clone(), held.clone());
        tokio::spawn(async move {
            cuts.mark_unchanged();
            let mut hello = [0; HELLO_BYTES];
            let Ok(length) = near.peek(&mut hello).await else {
                return;
            };
            let waits = routing.lock().unwrap().holds(&hello[..length]);
            if waits && held.wait_for(|held| !held).await.is_err() {
                return;
            }
            let target = routing.lock().unwrap().target(&hello[..length]);
            let Some(target) = target else {
                return;
            };
            let Ok(mut far) = TcpStream::connect(target).await else {
                return;
            };
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            tokio::select! {
                _ = copy_bidirectional(&mut near, &mut far) => {}
                _ = cuts.changed() => {}
            }
        });
    }
}
