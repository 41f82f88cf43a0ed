//! Builds the next batch from the *pending* requests, which are those that wait for a batch.
//!
//! An acquire does not become pending itself. Its key gets a *turn*: a pending request that means
//! "propose the head of this key's queue". The waiter is chosen here, at the last moment, because
//! the head may have timed out or disconnected since the key got its turn. From then on the waiter
//! counts as *proposed*, and only its outcome can answer it.
//!
//! The waiters that a release makes room for follow it directly in the batch. So a handover takes
//! one commit, and so does admitting a whole group of readers.

use std::sync::Arc;

use wire::Level;

use super::keys::ReleaseProgress;
use super::serving::{BatchInFlight, RequestKind, Serving, TableRequest};
use super::sessions::Sessions;
use super::waiters::{Place, Waiter, WaiterId};
use crate::feed::LeaderEpoch;
use crate::lock_table::{Batch, Command};

impl Serving {
    /// Builds and stamps the next batch. Returns `None` if there is no command to propose, and no
    /// reason for an empty batch.
    pub(super) fn take_batch(
        &mut self,
        now: u64,
        commands_max: usize,
        sequence: u64,
        sessions: &mut Sessions,
    ) -> Option<(LeaderEpoch, Batch)> {
        let mut commands = Vec::new();
        let mut requests = Vec::new();
        let mut room = commands_max;
        while room > 0
            && let Some(mut request) = self.pop_pending()
        {
            let command = self.command(&mut request, &requests, now, sessions);
            // This command may have made room for the key's next waiter. Put that turn at the
            // front, so that the waiter follows directly.
            if self.mark_due(&request.key) {
                self.pending.push_front(TableRequest::turn(&request.key));
            }
            if let Some(command) = command {
                // Commands from format version 3 on can be up to twice the size of an acquire.
                // Count them as two, to keep the batch's size bounded.
                room = room.saturating_sub(if command.version() < 3 { 1 } else { 2 });
                commands.push(command);
                requests.push(request);
            }
        }
        // An empty batch has two uses. Its commit proves that this node still leads, which a waiter
        // needs before it may be answered with a timeout. And its stamp expires leases.
        if commands.is_empty() && !self.waiters.need_batch() && !self.stamp_due {
            return None;
        }
        self.stamp_due = false;
        self.in_flight.push_back(BatchInFlight {
            sequence,
            taken_at: now,
            requests,
            next_waiter: self.waiters.batch_taken(),
        });
        let batch = Batch {
            origin: self.origin,
            sequence,
            stamp: self.clock.stamp(now),
            commands,
        };
        Some((self.epoch, batch))
    }

    /// Returns the command for `request`, or `None` if it is no longer needed. `ahead` holds the
    /// requests that are already in this batch.
    fn command(
        &mut self,
        request: &mut TableRequest,
        ahead: &[TableRequest],
        now: u64,
        sessions: &mut Sessions,
    ) -> Option<Command> {
        let key = request.key.clone();
        // If the request releases a grant, note in the mirror that the release is now in a batch.
        // `is_marked` is false if the mirror has no such grant, or if the request is no release.
        let is_marked = self.mark_release(request, ReleaseProgress::Proposed);
        match &mut request.kind {
            // The key's turn. It yields no command if the head of the queue cannot be proposed now.
            RequestKind::Acquire(chosen) => {
                self.keys.get_mut(&key)?.acquire_pending = false;
                let id = self.next_waiter(&key)?;
                // The waiter may be a retry that would replace its claim's grant. That is not
                // allowed if the grant is ending, or if the new lease would keep the key for longer
                // than the identity may (see `replacements`). In that case, turn this request into
                // a release of the grant. Once the grant has ended, the retry queues like a new
                // acquire.
                if let Some(token) = self.irreplaceable(self.waiters.get(id), self.clock.at(now)) {
                    request.kind = RequestKind::own_release(token, self.waiters.get(id).claim());
                    return self.command(request, ahead, now, sessions);
                }
                *chosen = Some(id);
                let level = self.level;
                Some(acquire_command(self.propose(id, sessions), level))
            }
            // The coordinator or an operator wanted this release, but the grant has already ended.
            // No session waits for a reply, so no command is needed.
            RequestKind::Release { session: None, .. } | RequestKind::GiveBack { .. }
                if !is_marked =>
            {
                None
            }
            RequestKind::GiveBack { token, claim } => Some(Command::Withdraw {
                key,
                token: Some(*token),
                claim: *claim,
            }),
            RequestKind::Retire => Some(Command::Retire { key }),
            RequestKind::Sticky(sticky) => {
                Some(self.sticky_command(sticky, ahead, self.clock.at(now)))
            }
            // An operator's release. The command `Force` exists from format version 3, which
            // protocol level 3 implies. Before that, the next arm sends a plain release, which has
            // the same effect.
            RequestKind::Release {
                token,
                is_forced: true,
                ..
            } if self.level >= Level::Three => Some(Command::Force { key, token: *token }),
            // Only older versions of the server set `next`. The next waiter follows as a command of
            // its own.
            RequestKind::Release { token, .. } => Some(Command::Release {
                key,
                token: *token,
                next: None,
            }),
            RequestKind::Renew {
                renew,
                hold_seconds_max,
                ..
            } => Some(Command::Renew {
                key,
                token: renew.token,
                claim: renew.claim,
                lease: renew.lease,
                hold_seconds_max: *hold_seconds_max,
            }),
            RequestKind::Withdraw { withdraw, .. } => Some(Command::Withdraw {
                key,
                token: withdraw.token,
                claim: withdraw.claim,
            }),
        }
    }

    /// Marks a waiter as proposed, moves it to the proposed acquires at the front of its queue, and
    /// returns it.
    fn propose(&mut self, id: WaiterId, sessions: &mut Sessions) -> &Waiter {
        let waiter = self.waiters.propose(id);
        let queue = &mut self.keys.get_mut(&waiter.key).expect("it is queued").queue;
        queue.insert((Place::Proposed, id), waiter.limit());
        queue.remove(&(waiter.place, id));
        if let Some(session) = sessions.get_mut(waiter.session) {
            session.waiters_proposed += 1;
        }
        waiter
    }
}

/// Returns the acquire command for `waiter`. `level` is the highest protocol level that the log can
/// store.
///
/// At level 1 the log has only `Acquire`, which stores no claim. Nothing is lost by that: the
/// coordinator accepts no acquire with a claim until the log has switched to a later format.
fn acquire_command(waiter: &Waiter, level: Level) -> Command {
    let (key, lease) = (waiter.key.clone(), waiter.lease);
    match level {
        Level::One => Command::Acquire { key, lease },
        _ => Command::AcquireAs {
            key,
            lease,
            applicant: Arc::clone(&waiter.applicant),
            hold_seconds_max: waiter.requester.identity.hold_seconds_max,
        },
    }
}
