//! The follower's end of the relay, which forwards HTTP requests to the leader.
//!
//! All requests share one *tunnel*, a connection to the leader's peer port. It is opened when a
//! request first needs it. A [`Link`] wraps the tunnel, and matches replies to requests by id. A
//! [`Call`] is one request on a link.
//!
//! A caller may disconnect while its grant is on the way from the leader. No client would use that
//! grant, so the follower *gives it back*: it returns the reply to the leader, which releases the
//! key.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::node::TunnelError;
use raft::transport::Tunnel;
use raft::{Node, Status};
use support::task::boxed;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use wire::{Envelope, Reply, Request, Watch};

use super::messages::{self, Answer, Caller, ToLeader};
use super::polls::SharedPolls;

/// The capacity of the queue of messages for the tunnel. Each request reserves room for two
/// messages: itself and its cancellation. The capacity is enough for a request from every possible
/// HTTP connection, plus all that the gateway may send in the background.
const QUEUE_MAX: usize = 32_768;

/// The timeout for opening a tunnel, and the pause after a failure before any request dials again.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// How long a link stays open after another node has become the leader. That gives the old leader
/// time to refuse its waiters, which can then be retried instead of ending with an unknown outcome.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's connection to the leader.
pub(in crate::http) struct Follower {
    node: Arc<Node>,
    status: watch::Receiver<Status>,
    /// Locked during a dial, so that all requests share its result.
    dialled: tokio::sync::Mutex<Option<Dialled>>,
}

/// The result of the last dial.
struct Dialled {
    /// The id of the node that was dialled.
    leader: u64,
    at: Instant,
    link: Result<Arc<Link>, TunnelError>,
}

impl Follower {
    pub(in crate::http) fn new(node: Arc<Node>) -> Self {
        Self {
            status: node.status(),
            node,
            dialled: tokio::sync::Mutex::default(),
        }
    }

    /// Returns true if this node is the leader itself. A leader that has lost contact with its
    /// quorum reports no `leader`, and does not count.
    pub(in crate::http) fn leads(&self) -> bool {
        let status = self.status.borrow();
        status.leading && status.leader.is_some()
    }

    /// Returns true if this node has heard from a leader, or from a quorum as the leader.
    pub(in crate::http) fn has_leader(&self) -> bool {
        self.status.borrow().leader.is_some()
    }

    /// Waits until the leadership status changes.
    pub(in crate::http) async fn status_changed(&self) {
        let mut status = self.status.clone();
        status.mark_unchanged();
        // An error means that the node has stopped, so the status will never change again.
        if status.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns the link to the leader.
    pub(in crate::http) async fn link(&self) -> Result<Arc<Link>, TunnelError> {
        let mut dialled = self.dialled.lock().await;
        let leader = self.status.borrow().leader.as_ref().map(|leader| leader.id);
        let leader = leader.ok_or(TunnelError::Unreachable)?;
        // Reuse the last dial's result if it was for this leader. A link is reused while it is
        // open. An error is reused for `REDIAL_PAUSE`, so that a crowd of requests does not dial a
        // dead node one after another.
        let is_current = |last: &&Dialled| {
            let is_fresh = match &last.link {
                Ok(link) => !link.queue.is_closed(),
                Err(_) => last.at.elapsed() < REDIAL_PAUSE,
            };
            is_fresh && last.leader == leader
        };
        if let Some(last) = dialled.as_ref().filter(is_current) {
            return last.link.clone();
        }
        let opened = tokio::select! {
            biased;
            opened = Box::pin(self.node.open_tunnel(leader)) => opened,
            // A dial to a silent node must not delay the requests for its successor.
            () = replaced(self.status.clone(), leader) => Err(TunnelError::Unreachable),
            () = sleep(DIAL_TIMEOUT) => Err(TunnelError::Unreachable),
        };
        let link = opened.map(|tunnel| Link::start(tunnel, leader, self.status.clone()));
        let at = Instant::now();
        dialled.insert(Dialled { leader, at, link }).link.clone()
    }

    /// Waits until this node knows of a leader other than the one at the end of `link`.
    pub(in crate::http) async fn outdated(&self, link: &Link) {
        replaced(self.status.clone(), link.leader).await;
    }
}

/// Waits until `status` names a leader other than `leader`, or this node has stopped.
async fn replaced(mut status: watch::Receiver<Status>, leader: u64) {
    let is_other = |status: &Status| status.leader.as_ref().is_some_and(|l| l.id != leader);
    let _ = status.wait_for(is_other).await;
}

/// The requests on one tunnel.
pub(in crate::http) struct Link {
    /// The id of the node at the other end.
    leader: u64,
    queue: mpsc::Sender<ToLeader>,
    next_id: AtomicU64,
    /// The watches in flight, so that identical ones can share a request.
    polls: SharedPolls,
    /// The channel for each unanswered request's reply, by id. `None` once the tunnel has ended.
    pending: Mutex<Option<BTreeMap<u64, oneshot::Sender<Envelope<Reply>>>>>,
}

impl Link {
    /// Creates a link, and spawns the task that moves its messages through `tunnel`.
    fn start(tunnel: Tunnel, leader: u64, status: watch::Receiver<Status>) -> Arc<Self> {
        let (queue, mut queued) = mpsc::channel(QUEUE_MAX);
        let link = Arc::new(Self {
            leader,
            queue,
            next_id: AtomicU64::new(0),
            polls: SharedPolls::default(),
            pending: Mutex::new(Some(BTreeMap::new())),
        });
        let own = Arc::clone(&link);
        tokio::spawn(boxed(async move {
            let replaced = async {
                replaced(status, leader).await;
                sleep(HANDOVER_TIMEOUT).await;
            };
            own.carry(tunnel, &mut queued, replaced).await;
            // Dropping the senders ends every pending call with an unknown outcome.
            *own.pending() = None;
        }));
        link
    }

    /// Moves messages until the tunnel fails or `replaced` resolves. The result is always `None`,
    /// and exists only so that the body can use `?`.
    async fn carry(
        &self,
        mut tunnel: Tunnel,
        queued: &mut mpsc::Receiver<ToLeader>,
        replaced: impl Future<Output = ()>,
    ) -> Option<()> {
        let mut replaced = pin!(replaced);
        loop {
            let message = tokio::select! {
                biased;
                () = &mut replaced => return None,
                message = queued.recv(), if tunnel.has_room() => message,
                received = tunnel.receive() => match received.ok()? {
                    Some(bytes) => self.deliver(messages::decode(&bytes)?),
                    // No message arrived, but the tunnel may have room again.
                    None => None,
                },
            };
            if let Some(message) = message {
                tunnel.queue(&messages::encode(&message)).ok()?;
            }
        }
    }

    /// Passes a reply to its call. If the caller has gone and the reply is a grant, returns the
    /// message that releases it.
    fn deliver(&self, answer: Answer) -> Option<ToLeader> {
        let call = self.pending().as_mut()?.remove(&answer.id);
        // An answer without a reply means that the outcome is unknown. Returning here drops the
        // channel `call`, which is how the waiting request learns that.
        let reply = messages::decode_reply(&answer.reply?)?;
        match call {
            // `send` returns the reply as an error if the call was dropped a moment ago.
            Some(call) => give_back(&call.send(reply).err()?),
            None => give_back(&reply),
        }
    }

    /// Returns the reply to a watch, or `None` if the tunnel has failed. Identical watches share
    /// one request.
    pub(in crate::http) async fn watch(&self, caller: &Caller, watch: &Watch) -> Option<Reply> {
        let call = |request: Request| async move {
            Some(self.send(caller, &request.into())?.reply().await?.message)
        };
        self.polls.watch(call, caller, watch).await
    }

    /// Sends a request. Returns `None` if it was certainly not sent.
    pub(in crate::http) fn send(
        &self,
        caller: &Caller,
        request: &Envelope<Request>,
    ) -> Option<Call<'_>> {
        // Reserve two places in the queue: `first` for the request, and `last` in case the call is
        // dropped. `Drop` must then send a cancellation, and it cannot wait for room.
        let (first, last) = (
            self.queue.try_reserve().ok()?,
            self.queue.try_reserve().ok()?,
        );
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        self.pending().as_mut()?.insert(id, sender);
        first.send(ToLeader::Call {
            id,
            caller: caller.clone(),
            request: messages::encode_request(request),
        });
        Some(Call {
            link: self,
            id,
            reply,
            last: Some(last),
        })
    }

    fn pending(&self) -> MutexGuard<'_, Option<BTreeMap<u64, oneshot::Sender<Envelope<Reply>>>>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that was sent. Dropping it before its reply cancels it on the leader.
pub(in crate::http) struct Call<'a> {
    link: &'a Link,
    id: u64,
    reply: oneshot::Receiver<Envelope<Reply>>,
    /// The room in the queue that is reserved for the message that `Drop` sends. `None` once the
    /// call has ended normally.
    last: Option<mpsc::Permit<'a, ToLeader>>,
}

impl Call<'_> {
    /// Waits for the reply. Returns `None` if the outcome is unknown.
    pub(in crate::http) async fn reply(mut self) -> Option<Envelope<Reply>> {
        let reply = (&mut self.reply).await;
        self.last = None;
        reply.ok()
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let Some(last) = self.last.take() else {
            return;
        };
        if let Some(pending) = self.link.pending().as_mut() {
            pending.remove(&self.id);
        }
        // If the reply has not arrived, cancel the request. If it has arrived and is a grant, no
        // caller will see it, so give it back.
        self.reply.close();
        let message = match self.reply.try_recv() {
            Ok(reply) => give_back(&reply),
            Err(_) => Some(ToLeader::Cancel { id: self.id }),
        };
        if let Some(message) = message {
            last.send(message);
        }
    }
}

/// Returns the message that has the leader release the grant in `reply`, or `None` if the reply is
/// no grant.
fn give_back(reply: &Envelope<Reply>) -> Option<ToLeader> {
    let reply = reply
        .message
        .grant()
        .map(|_| messages::encode_reply(reply))?;
    Some(ToLeader::GiveBack { reply })
}
