//! From what is pending to the next batch.
//!
//! Who is asked for is chosen here, at the last moment: the first in the queue now, not the first
//! when the reason to ask came up. From here on that waiter is proposed, and only the outcome
//! answers it. The waiters that a release makes room for follow it directly, so a hand-over takes
//! one commit, and so does a run of readers.

use std::sync::Arc;

use wire::Level;

use super::keys::ReleaseProgress;
use super::serving::{BatchInFlight, RequestKind, Serving, TableRequest};
use super::sessions::Sessions;
use super::waiters::{Place, Waiter, WaiterId};
use crate::feed::LeaderEpoch;
use crate::lock_table::{Batch, Command};

impl Serving {
    /// Takes the next batch, if there is anything to ask, to confirm or to stamp.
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
            if self.mark_due(&request.key) {
                self.pending.push_front(TableRequest::turn(&request.key));
            }
            if let Some(command) = command {
                // A command with a holder name may be larger than any acquire, but not twice.
                room = room.saturating_sub(if command.version() < 3 { 1 } else { 2 });
                commands.push(command);
                requests.push(request);
            }
        }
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

    /// Makes the command of `request`, which follows `ahead`; `None` if the reason for it is gone.
    fn command(
        &mut self,
        request: &mut TableRequest,
        ahead: &[TableRequest],
        now: u64,
        sessions: &mut Sessions,
    ) -> Option<Command> {
        let key = request.key.clone();
        let is_marked = self.mark_release(request, ReleaseProgress::Proposed);
        match &mut request.kind {
            RequestKind::Acquire(chosen) => {
                self.keys.get_mut(&key)?.acquire_pending = false;
                let id = self.next_waiter(&key)?;
                if let Some(token) = self.irreplaceable(self.waiters.get(id), self.clock.at(now)) {
                    request.kind = RequestKind::own_release(token, self.waiters.get(id).claim());
                    return self.command(request, ahead, now, sessions);
                }
                *chosen = Some(id);
                let level = self.level;
                Some(acquire_command(self.propose(id, sessions), level))
            }
            // The grant that was to be given back has ended by itself.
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
            RequestKind::Release {
                token,
                is_forced: true,
                ..
            } if self.level >= Level::Three => Some(Command::Force { key, token: *token }),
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

    /// Marks a waiter as proposed, and returns it.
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

/// Returns the command that asks for the grant of `waiter`. Until the format switch, the log takes
/// only the old command, which names no client. Only acquires of level 1 are let in until then.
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
