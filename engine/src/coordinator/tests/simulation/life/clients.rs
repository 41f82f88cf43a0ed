//! The clients' part of a life: opens and closes sessions, and sends their requests.

use wire::{Envelope, Key, Level, Owner, Reason, Request};

use super::super::replies::Asked;
use super::{LEADER, Life, callers, consistency, is_busy};
use crate::coordinator::sessions::Input;
use crate::coordinator::tests::requests::parse;
use crate::coordinator::tests::world::{bounded, opened};
use crate::coordinator::{Event, SessionId};
use crate::lock_table::Lock;
use crate::testscripts::{claim_number, time};

impl Life {
    /// Picks one of the newest sessions, and selects its node.
    pub(super) fn session(&mut self, back: usize) -> Option<SessionId> {
        let is_known = |id| !self.setup.recovers || self.observer.is_usable(id);
        let mut known = self.sessions.iter().filter(|(id, _)| is_known(*id));
        let Some(&(id, node)) = known.nth_back(back) else {
            return self.setup.recovers.then(|| self.at(LEADER).open());
        };
        self.at(node);
        Some(id)
    }

    pub(super) fn open(&mut self) -> SessionId {
        self.sessions_opened += 1;
        let (id, node) = (SessionId(self.sessions_opened), self.world.here);
        self.sessions.push((id, node));
        self.observer.opened(node, id);
        self.handle(opened(id));
        if let hold @ Some(_) = self.setup.hold_seconds_max {
            self.handle(Event::IdentityChanged(id, bounded(hold)));
        }
        if self.setup.level > Level::One {
            self.world.record(|| format!("hello s{}", id.0));
            self.deliver(id, 0, Request::Hello.into(), 0);
        }
        id
    }

    pub(super) fn close(&mut self, id: SessionId) {
        self.handle(Event::Tick);
        self.observer.closed(id);
        self.handle(Event::Closed(id));
    }

    pub(super) fn undelivered(&mut self, back: usize) {
        let told = self.observer.told.iter().rev().nth(back);
        let Some((token, node)) = told.map(|(token, node)| (*token, *node)) else {
            return;
        };
        self.observer.told.remove(&token);
        let key = self.observer.granted[&token].key.clone();
        self.at(node).handle(Event::Undelivered { key, token });
    }

    pub(super) fn end_input(&mut self, session: usize, last: Option<Reason>) {
        if let Some(session) = self.session(session) {
            self.handle(Event::Tick);
            let input = last.map_or(Input::Closed, Input::Malformed);
            self.observer.input_ended(session, input);
            self.handle(Event::InputEnded { session, last });
        }
    }

    /// Plays a [`Step::Request`](super::Step::Request), unless it refers to nothing.
    pub(super) fn request(&mut self, at: usize, text: &str, back: usize, late: u64) -> Option<()> {
        let session = self.session(at)?;
        let grants = self.observer.granted.iter();
        let mut grants = grants.filter(|(_, grant)| grant.key.as_str() != callers::KEY);
        // Another node may have applied the grant before this one. A client could only guess the
        // token, and the gates have no rule for the place of an acquire behind such a release.
        let newest = self.world.node().table().tokens_granted();
        let grant = grants.nth_back(back);
        let grant =
            grant.filter(|(token, _)| self.setup.level > Level::One || token.get() <= newest);
        let call = self.calls.iter().nth_back(back);
        let mut command = String::new();
        let has_attributes = self.world.node().coordinator.level() == Level::Four;
        let words = text
            .split(' ')
            .take_while(|it| has_attributes || *it != "+");
        for word in words.filter(|it| *it != "+") {
            let (plain, variable) = word.split_once('$').unwrap_or((word, ""));
            let value = match variable {
                "grant" if self.observer.granted.len() <= back => "a token=0".to_owned(),
                "grant" => format!("{} token={}", grant?.1.key, grant?.0),
                "claim" => grant?.1.claim.map_or(1, claim_number).to_string(),
                "call" => format!("{} claim={}", call?.key, claim_number(call?.claim)),
                "limit" => call?.limit.get().to_string(),
                "attempt" => call?.attempt.to_string(),
                "owner" => (self.owners + 1).to_string(),
                _ => String::new(),
            };
            command.extend([plain, &value, " "]);
        }
        let asked = self.send(session, command.trim_end(), late.min(self.world.now));
        let asked = asked.claimed()?;
        match self.calls.iter_mut().find(|call| call.claim == asked.claim) {
            Some(call) => call.attempt = call.attempt.max(asked.attempt),
            None => self.calls.push(asked.clone()),
        }
        Some(())
    }

    /// Sends the frames that the callers have ready. Returns false if there were none.
    pub(super) fn send_for_callers(&mut self) -> bool {
        let before = self.owners;
        while let Some((frame, is_sent)) = self.observer.callers.next_frame(self.owners + 1) {
            match self.session(0).filter(|_| is_sent) {
                Some(session) => drop(self.send(session, &frame, 0)),
                None => self.owners += 1,
            }
        }
        self.owners > before
    }

    pub(super) fn arrive(&mut self, back: usize) {
        if let Some(at) = self.observer.callers.stalled.len().checked_sub(back + 1)
            && let Some(session) = self.session(back)
        {
            let frame = self.observer.callers.stalled.remove(at);
            self.observer.count("late frame");
            self.send(session, &frame, 0);
        }
    }

    /// Checks that each waiting watch has seen `held`, by sending a new watch.
    pub(super) fn check_watches(&mut self, held: &[Lock]) {
        for asked in self.observer.asked.clone().into_values() {
            if let Request::Watch(watch) = asked.request
                && self.observer.is_usable(asked.session)
            {
                self.observer.holders.remove(&watch.key);
                self.send(asked.session, &format!("watch {}", watch.key), 0);
                let holders = &self.observer.holders[&watch.key];
                assert_eq!(holders.version(), watch.after, "a change was not reported");
                let held = held.iter().filter(|lock| lock.key == watch.key);
                let slots = held.clone().filter_map(|lock| lock.slot);
                assert_eq!(holders.slots(), Vec::from_iter(slots));
                let tokens = held.map(|lock| lock.grant.token);
                assert!(tokens.eq(holders.iter().map(|(token, _)| token)));
            }
        }
    }

    /// Sends a command of a script under the next owner.
    fn send(&mut self, session: SessionId, command: &str, late: u64) -> Asked {
        self.owners += 1;
        let (name, rest) = command.split_once(' ').expect("it has a key");
        let mut rest = format!("{rest} owner={}", self.owners);
        let (key, args) = rest.split_once(' ').expect("it has an owner");
        let key: Key = key.parse().expect("a key");
        let seen = self.observer.holders.get(&key).map(|seen| seen.version());
        let args = args.split(' ').filter_map(|word| word.split_once('='));
        let request = parse(name, key, &mut args.collect(), seen.unwrap_or_default());
        if let Ok(Request::Watch(watch)) = request.as_ref().map(|it| &it.message) {
            rest += &format!(" after={}", watch.after.0);
        }
        // Before the request is handled, end the waits that have expired.
        self.handle(Event::Tick);
        self.world
            .record(|| format!("{name} s{} {rest} late={}", session.0, time(late)));
        self.deliver(session, self.owners, request.expect(command), late)
    }

    fn deliver(
        &mut self,
        session: SessionId,
        owner: u64,
        request: Envelope<Request>,
        late: u64,
    ) -> Asked {
        let asked = Asked {
            session,
            request: request.message.clone(),
            attributes: request.attributes.clone(),
            sent: self.world.now - late,
            place: self.observer.witness.place(),
            led: self.world.is_served_by_leader(),
            is_bounded: self.setup.hold_seconds_max.is_some(),
            took_effect: None,
        };
        let (node, is_over) = (self.world.here, asked.is_over(self.world.now));
        let gated = asked.acquire().filter(|_| self.setup.level == Level::One);
        let place = gated
            .and_then(|(key, ..)| self.gates[node].judge(&self.world, &self.keys, key, is_over))
            .filter(|_| !self.world.is_disk_low());
        let effects = self.world.feed(Event::Request {
            session,
            arrived: self.world.clock() - late,
            request,
        });
        self.observer
            .requested(&self.world, owner, asked.clone(), &effects);
        let is_busy = effects.iter().any(is_busy);
        if gated.is_some() && (is_busy || self.is_unanswered(owner)) {
            assert_eq!(place.is_none(), is_busy, "{asked:?}");
        }
        if let Some(waits) = place {
            self.gates[node].enter(owner, waits);
        }
        self.settle(&effects);
        asked
    }

    fn is_unanswered(&self, owner: u64) -> bool {
        let serving = self.world.node().coordinator.serving.iter();
        let mut acquires = serving.flat_map(|serving| consistency::unanswered(serving, &self.keys));
        acquires.any(|waiter| waiter.owner == Owner(owner))
    }
}
