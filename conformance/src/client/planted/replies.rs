//! The model client's main loop, and what it does with the bytes that nodes send.

use std::time::Duration;

use serde_json::json;
use wire::envelope::decode_reply;
use wire::{
    Attributes, AuthToken, Cause, Decode, Level, Owner, Reply, Request, Token, decode_challenge,
    digest, encode_request, name,
};

use super::bug::Bug;
use super::model::{Call, Model, PAUSE, Watch};
use super::sent::Sent;
use crate::client::event::{Action, Event, SessionId};
use crate::client::nodes::AUTH_TOKEN;

impl Model {
    /// Takes what the kit did since the last step, and returns what the client does.
    pub(super) fn step(&mut self, actions: Vec<Action>) -> Vec<Event> {
        for action in actions {
            match action {
                Action::Write { session, pieces } => self.read(session, &pieces.concat()),
                Action::Close(session) => self.close(session, false),
                Action::Tell(line) => {
                    let told = serde_json::from_str(&line).unwrap();
                    if !self.obey_sticky(&told) {
                        self.obey(told);
                    }
                }
                Action::CloseInput => {
                    let (success, status) = (true, String::new());
                    return vec![Event::Exited { success, status }];
                }
            }
        }
        self.connect();
        self.each_call(Self::drive);
        self.drive_jobs();
        self.send_background();
        self.keep_pinging();
        self.keep_probing();
        std::mem::take(&mut self.events)
    }

    fn read(&mut self, session: SessionId, bytes: &[u8]) {
        let bytes = match (self.bug, bytes) {
            (Some(Bug::WantsExactlyLevel2), b"H\x04\n") => b"H\x01\n",
            (Some(Bug::WantsExactlyLevel3), b"H\x04\n") => b"H\x02\n",
            _ => bytes,
        };
        let Some(link) = self.links.get_mut(&session) else {
            return;
        };
        link.input.extend(bytes);
        link.quiet_since = self.now;
        if !link.is_proven {
            let wire::Decode::Complete(nonce, consumed) = decode_challenge(&link.input) else {
                return;
            };
            link.input.drain(..consumed);
            link.is_proven = true;
            let mut bytes = [&digest(&AuthToken::new(AUTH_TOKEN), &nonce)[..], b"\n"].concat();
            encode_request(&Request::Hello, &mut bytes);
            self.events.push(Event::Received { session, bytes });
        }
        while let Some(link) = self.links.get_mut(&session)
            && let Decode::Complete(reply, consumed) = decode_reply(&link.input)
        {
            link.input.drain(..consumed);
            if let Reply::Level(level) = reply.message {
                self.offered(session, level);
            }
            self.received = match reply.attributes.iter().next() {
                Some((name, value)) if self.has(Bug::ReadsOnlyFirstAttribute) => {
                    Attributes::default().with(name, value)
                }
                _ => reply.attributes.clone(),
            };
            self.reply(session, &reply.message);
        }
    }

    fn reply(&mut self, session: SessionId, reply: &Reply) {
        match reply {
            Reply::Level(_) => {}
            Reply::NotCurrent { token, .. } if token.get() == 0 => {
                self.offered(session, Level::One)
            }
            Reply::Leader(address) => self.follow(session, address[2..].parse().unwrap()),
            Reply::Moved(_) => self.close(session, true),
            Reply::Error(reason) => self.close(session, reason.as_str() != "bad_request"),
            Reply::Released { token, .. } | Reply::NotCurrent { token, .. } => {
                self.released(*token, matches!(reply, Reply::Released { .. }))
            }
            Reply::Granted { owner, .. }
            | Reply::TimedOut { owner, .. }
            | Reply::Busy { owner, .. }
            | Reply::Claimed { owner, .. }
            | Reply::Refused { owner, .. }
            | Reply::Renewed { owner, .. }
            | Reply::Withdrawn { owner, .. }
            | Reply::Sticky { owner, .. }
            | Reply::Run { owner, .. }
            | Reply::Holders { owner, .. } => {
                self.answer_jobs(*owner, reply);
                let mut is_known = self.withdrawn(*owner, reply) || self.watched(*owner, reply);
                self.each_call(|model, call| is_known |= model.answered(call, *owner, reply));
                if !is_known && self.has(Bug::ClosesOnStaleReply) {
                    self.close(session, false);
                }
            }
        }
    }

    fn offered(&mut self, session: SessionId, offered: Level) {
        let level = *self.levels.iter().rfind(|it| **it <= offered).unwrap();
        self.links.get_mut(&session).unwrap().level = Some(level);
        self.first_level.get_or_insert(level);
    }

    /// Moves to the leader that a node announced. The old connection is still read.
    fn follow(&mut self, session: SessionId, leader: usize) {
        self.links.get_mut(&session).unwrap().is_announced = true;
        if self.scout == Some(session) && leader != self.node && !self.has(Bug::IgnoresOtherNodes) {
            self.close(session, false);
            if let Some(silent) = self.current {
                self.close(silent, false);
            }
            self.node = leader;
        }
        if self.current != Some(session) || leader == self.node {
            return;
        }
        self.links.get_mut(&session).unwrap().is_follower = true;
        if self.has(Bug::AsksFollowersLevel) {
            return;
        }
        (self.current, self.node) = (None, leader);
        self.each_call(|model, call| {
            if model.retries(call) {
                call.locks[0].older = call.locks[0].sent.take();
            }
        });
    }

    fn released(&mut self, token: Token, was_held: bool) {
        let is_it =
            |request: &Request| matches!(request, Request::Release(it) if it.token == token);
        self.chores.retain(|(request, _)| !is_it(request));
        self.report_release(was_held);
    }

    fn report_release(&mut self, was_held: bool) {
        let was_held = was_held || self.has(Bug::IgnoresReleaseAnswer);
        self.each_call(|model, call| {
            if model.chores.is_empty() && std::mem::take(&mut call.is_releasing) {
                let is_released = was_held && (!call.is_lost || model.has(Bug::HidesLoss));
                let outcome = if is_released {
                    "released"
                } else {
                    "not_current"
                };
                model.say(&call.name, outcome, json!({}));
            }
        });
    }

    fn withdrawn(&mut self, owner: Owner, reply: &Reply) -> bool {
        let is_it =
            |request: &Request| matches!(request, Request::Withdraw(it) if it.owner == owner);
        let Some(index) = self.chores.iter().position(|(request, _)| is_it(request)) else {
            return false;
        };
        let (request, _) = self.chores.remove(index);
        if matches!(reply, Reply::Refused { .. }) && self.has(Bug::RepeatsRefusedWithdrawal) {
            self.chores.push((request, None));
        }
        self.report_release(matches!(reply, Reply::Withdrawn { released: true, .. }));
        true
    }

    fn watched(&mut self, owner: Owner, reply: &Reply) -> bool {
        let mut watches = self.watches.iter();
        let found = watches.find(|(_, watch)| watch.sent.is_some_and(|sent| sent.owner == owner));
        let Some((name, seen)) = found.map(|(name, watch)| (name.clone(), watch.version)) else {
            return false;
        };
        self.watches.remove(&name);
        // A watch with the name of a call is that of its ticket.
        if let Some(mut call) = self.calls.remove(&name) {
            let mut is_listed = false;
            if let Reply::Holders { holders, .. } = reply {
                let mut tokens = holders.iter().map(|(token, _)| Some(token));
                is_listed = tokens.any(|token| token == call.locks[0].token);
                let (version, sent) = (holders.version(), None);
                self.watches.insert(name.clone(), Watch { version, sent });
            }
            if !is_listed && self.has(Bug::TrustsWatch) {
                self.lose(&mut call);
            } else if !is_listed && !self.has(Bug::IgnoresWatch) {
                call.locks[0].next_at = self.now;
            }
            self.calls.insert(name, call);
            return true;
        }
        let Reply::Holders { holders, .. } = reply else {
            self.say(&name, self.forbidden(), json!({}));
            return true;
        };
        let count_max = if self.has(Bug::DropsHolders) {
            1023
        } else {
            1024
        };
        let list = holders.iter().take(count_max);
        let list = list.map(|(token, label)| json!({ "token": token.to_string(), "label": label }));
        self.say(
            &name,
            "holders",
            json!({ "holders": list.collect::<Vec<_>>() }),
        );
        let version = holders.version();
        if version != seen || !self.has(Bug::EndsUnchangedWatch) {
            self.watches.insert(
                name,
                Watch {
                    version,
                    sent: None,
                },
            );
        }
        true
    }

    pub(super) fn forbidden(&self) -> &'static str {
        if self.has(Bug::ForbiddenAsBusy) {
            "busy"
        } else {
            "forbidden"
        }
    }

    /// Takes the reply if it answers an acquire or a renewal of this call.
    fn answered(&mut self, call: &mut Call, owner: Owner, reply: &Reply) -> bool {
        for index in 0..call.locks.len() {
            let lock = &mut call.locks[index];
            if lock.older.take_if(|sent| sent.owner == owner).is_some() {
                if self.has(Bug::ReleasesOlderGrant) {
                    self.release(lock, reply.grant().map(|(_, token)| token));
                } else if self.has(Bug::UsesOlderGrant) {
                    let sent = lock.sent.take().unwrap();
                    self.acquired(call, index, sent, reply);
                }
                return true;
            }
            if let Some(sent) = lock.sent.take_if(|sent| sent.owner == owner) {
                match lock.token {
                    None => self.acquired(call, index, sent, reply),
                    Some(_) => self.renewed(call, index, sent, reply),
                }
                return true;
            }
        }
        false
    }

    fn acquired(&mut self, call: &mut Call, index: usize, sent: Sent, reply: &Reply) {
        let (lease, retries) = (call.lease(), self.retries(call));
        let lock = &mut call.locks[index];
        let is_proof = match reply {
            Reply::TimedOut { .. } => !self.has(Bug::AcceptsSingleServersTimeout),
            _ => reply.grant().is_some() && !self.has(Bug::AcceptsSingleServer),
        };
        if is_proof && self.is_unannounced(sent.session) {
            if !self.has(Bug::KeepsSingleServersGrant) {
                self.release(lock, reply.grant().map(|(_, token)| token));
            }
            call.has_ended = true;
            return self.say(
                &call.name,
                "refused",
                json!({ "reason": "a single server" }),
            );
        }
        let from = match *reply {
            Reply::Claimed { .. } if self.has(Bug::CountsFromReply) => self.now,
            Reply::Claimed { waited_ms, .. } if !self.has(Bug::IgnoresWaited) => {
                sent.at + Duration::from_millis(waited_ms.into())
            }
            Reply::Claimed { .. } | Reply::Granted { .. } => sent.at,
            _ if self.received.get(name::CAUSE).is_some() && !self.has(Bug::IgnoresCause) => {
                call.has_ended = true;
                let details = json!({ "reason": self.received.get(name::MESSAGE) });
                return self.say(&call.name, "refused", details);
            }
            Reply::Refused {
                cause: Cause::Forbidden,
                ..
            } if !self.has(Bug::RetriesForbidden) => return self.fail(call, self.forbidden()),
            Reply::Refused {
                cause: Cause::Silent,
                ..
            } if !self.has(Bug::SilentAsBusy) => {
                if self.has(Bug::PausesAfterSilent) {
                    lock.next_at = self.now + 15 * PAUSE;
                }
                if self.has(Bug::SilentTurnsOnRetries) {
                    call.told["retry"] = true.into();
                }
                return;
            }
            _ if retries => {
                lock.was_busy = true;
                if !self.has(Bug::RetriesWithoutPause) {
                    lock.next_at = self.now + PAUSE;
                }
                return;
            }
            Reply::TimedOut { .. } => return self.fail(call, "timed_out"),
            _ => return self.fail(call, "busy"),
        };
        lock.token = reply.grant().map(|(_, token)| token);
        lock.is_claimed = matches!(reply, Reply::Claimed { .. });
        lock.until = from + lease;
        lock.next_at = from + lease / 3 * if self.has(Bug::RenewsLate) { 2 } else { 1 };
        if call.locks.iter().any(|lock| lock.token.is_none()) {
            return;
        }
        call.is_granted = true;
        let mut details = call.remaining(self.now);
        details["slot"] = self.slot().into();
        for lock in &call.locks {
            details["token"] = lock.token.unwrap().to_string().into();
            details["tokens"][lock.key.as_str()] = details["token"].clone();
        }
        self.say(&call.name, "granted", details);
        if self.has(Bug::WithdrawsAfterTicket) {
            self.withdraw(&call.locks[index]);
        }
        if call.told["renew"] == true {
            self.watches.insert(call.name.clone(), Watch::default());
        }
    }

    fn renewed(&mut self, call: &mut Call, index: usize, sent: Sent, reply: &Reply) {
        let lease = call.lease();
        let lock = &mut call.locks[index];
        lock.next_at = sent.at + lease / 3;
        let outcome = match *reply {
            Reply::Renewed { lease_ms, .. } if !call.has_ended || self.has(Bug::Revives) => {
                let granted = Duration::from_millis(lease_ms.into());
                lock.until = lock.until.max(match self.bug {
                    Some(Bug::RenewalCountsFromReply) => self.now + granted,
                    Some(Bug::IgnoresShortLease) => sent.at + lease,
                    _ => sent.at + granted,
                });
                if granted < lease && self.has(Bug::SpinsOnShortLease) {
                    lock.next_at = self.now;
                }
                "renewed"
            }
            _ => {
                if !self.has(Bug::IgnoresRefusal) {
                    self.lose(call);
                }
                "not_renewed"
            }
        };
        if std::mem::take(&mut call.is_renewing) {
            self.say(&call.name, outcome, call.remaining(self.now));
        }
    }
}
