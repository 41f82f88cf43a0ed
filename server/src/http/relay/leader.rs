//! The leader's end of the relay, which serves the HTTP requests that followers forward.
//!
//! Each follower sends its requests through one *tunnel*, a connection on the peer port. The leader
//! runs each request in its own task, with its own session inside the process. So the same queues
//! and limits apply as for any other client.
//!
//! If a request is granted after its caller has gone, the leader releases that grant, because no
//! client would use it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use raft::transport::Tunnel;
use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;
use wire::{Envelope, Reason, Reply, Request};

use super::messages::{self, Answer, ToLeader};
use crate::driver::LocalSessions;
use crate::identities::Identities;

/// The maximum number of unanswered requests in one tunnel. A correct follower never reaches it,
/// because its own limits on connections and on background requests are lower.
const CALLS_MAX: usize = 16_384;

/// The time to write the last answers when the server stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers the requests that followers relay.
#[derive(Clone)]
pub(in crate::http) struct Leader {
    local: LocalSessions,
    identities: Reloadable<Identities>,
    /// Closed when the server stops.
    stop: watch::Receiver<()>,
}

/// The id of a request, and its reply if the outcome is known.
type Ended = (u64, Option<Envelope<Reply>>);

/// The unanswered requests of one tunnel.
#[derive(Default)]
struct Calls {
    /// The tasks of all requests except watches.
    tasks: JoinSet<Ended>,
    /// Watches are kept separately, so that a renewal's reply does not queue behind long lists of
    /// holders.
    watches: JoinSet<Ended>,
    /// One entry for each request whose caller is still waiting, by id. Nothing is ever sent on
    /// these channels. Removing an entry drops its sender, which cancels the request's task.
    wanted: BTreeMap<u64, oneshot::Sender<Infallible>>,
}

impl Calls {
    fn len(&self) -> usize {
        self.tasks.len() + self.watches.len()
    }

    /// Waits for a request to end, taking watches last. Returns `None` if there are no requests.
    async fn next(&mut self) -> Option<Result<Ended, JoinError>> {
        tokio::select! {
            biased;
            Some(ended) = self.tasks.join_next() => Some(ended),
            Some(ended) = self.watches.join_next() => Some(ended),
            else => None,
        }
    }
}

impl Leader {
    pub(in crate::http) fn new(
        local: LocalSessions,
        identities: Reloadable<Identities>,
        stop: watch::Receiver<()>,
    ) -> Self {
        Self {
            local,
            identities,
            stop,
        }
    }

    /// Serves each tunnel in a task of its own. The peer port bounds their number.
    pub(in crate::http) async fn serve(self, mut tunnels: mpsc::Receiver<Tunnel>) {
        while let Some(tunnel) = tunnels.recv().await {
            let leader = self.clone();
            tokio::spawn(boxed(async move {
                let mut calls = Calls::default();
                leader.carry(tunnel, &mut calls).await;
                // The tunnel has closed. Cancel its requests, and release the grants of any that
                // had already succeeded.
                calls.wanted.clear();
                while let Some(ended) = calls.next().await {
                    if let Ok((_, Some(reply))) = ended {
                        leader.local.give_back(&reply.message);
                    }
                }
            }));
        }
    }

    /// Moves messages until the tunnel fails, or the server stops and all requests are answered.
    /// The result is unused, and exists only so that the body can use `?`.
    async fn carry(&self, mut tunnel: Tunnel, calls: &mut Calls) -> Option<()> {
        let (mut stop, mut is_stopping) = (self.stop.clone(), false);
        while !(is_stopping && calls.len() == 0) {
            tokio::select! {
                biased;
                Some(ended) = calls.next(), if tunnel.has_room() => {
                    // If a request's task has panicked, close the tunnel. The follower then treats
                    // the outcome of its unanswered requests as unknown.
                    let (id, reply) = ended.ok()?;
                    if calls.wanted.remove(&id).is_some() {
                        let reply = reply.as_ref().map(messages::encode_reply);
                        tunnel.queue(&messages::encode(&Answer { id, reply })).ok()?;
                    } else if let Some(reply) = reply {
                        // The follower cancelled the request just as it succeeded.
                        self.local.give_back(&reply.message);
                    }
                }
                received = tunnel.receive() => {
                    if let Some(bytes) = received.ok()? {
                        self.handle(messages::decode(&bytes)?, calls)?;
                    }
                }
                _ = stop.changed(), if !is_stopping => is_stopping = true,
            }
        }
        timeout(FLUSH_TIMEOUT, tunnel.flush()).await.ok()?.ok()
    }

    /// Handles one message. Returns `None`, which closes the tunnel, if the message is malformed or
    /// exceeds [`CALLS_MAX`]. A correct follower sends no such message.
    fn handle(&self, message: ToLeader, calls: &mut Calls) -> Option<()> {
        match message {
            ToLeader::Call { .. } if calls.len() >= CALLS_MAX => return None,
            ToLeader::Call {
                id,
                caller,
                request,
            } => {
                let (request, client) = (messages::decode_request(&request)?, caller.proven());
                // This node's identities may differ from the follower's, so check the auth token
                // again. The comparison need not take constant time: the follower forwards only
                // tokens that it has accepted, so a caller cannot use this check to guess one.
                let is_known = self.identities.get().tokens().contains(&client.token);
                let (wanted, cancelled) = oneshot::channel();
                calls.wanted.insert(id, wanted);
                let local = self.local.clone();
                let tasks = match request.message {
                    Request::Watch(_) => &mut calls.watches,
                    _ => &mut calls.tasks,
                };
                tasks.spawn(boxed(async move {
                    if !is_known {
                        return (id, Some(Reply::Error(Reason::AuthFailed).into()));
                    }
                    tokio::select! {
                        // Prefer a reply that is ready to a cancellation.
                        biased;
                        reply = local.call(client, request) => (id, reply),
                        _ = cancelled => (id, None),
                    }
                }));
            }
            ToLeader::Cancel { id } => drop(calls.wanted.remove(&id)),
            ToLeader::GiveBack { reply } => self
                .local
                .give_back(&messages::decode_reply(&reply)?.message),
        }
        Some(())
    }
}
