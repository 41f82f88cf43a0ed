//! Requests that only ask for the name of a run, given its schedule and a time.
//!
//! Evaluating a schedule is slow and reads time zone files, so the coordinator leaves it to the
//! server's driver. The reply depends on no lock, so it needs no commit. The request returns its
//! place in the lane at once, so that a queue of slow schedules cannot hold up renewals.

use std::sync::Arc;

use wire::{Attributes, Cause, Envelope, Label, Reply, Run};

use super::event::{Effect, Naming, SessionId};
use super::lane::{is_allowed, refuse};
use super::options::{AttributeRefusal, ScheduledCall};
use super::serving::Serving;
use super::step::Step;
use crate::identity::Right;

impl Naming {
    /// Returns the reply with the run's attributes, or the refusal.
    pub fn reply(&self, answer: Result<Attributes, AttributeRefusal>) -> Envelope<Reply> {
        let named = Reply::Run {
            owner: self.owner,
            recorded: false,
            durable: self.durable,
            key: self.key.clone(),
            label: Label::default(),
        };
        match answer {
            Ok(attributes) => Envelope::new(named, attributes),
            Err(refusal) => refusal.reply(self.owner, &self.key),
        }
    }

    /// Returns the reply that too many such requests are waiting.
    pub fn busy(&self) -> Envelope<Reply> {
        let (owner, cause, key) = (self.owner, Cause::Limit, self.key.clone());
        Reply::Refused { owner, cause, key }.into()
    }
}

impl Serving {
    /// Handles a step of a run that carries a schedule, and so only asks for the run's name.
    pub(super) fn name_run(&self, id: SessionId, run: &Run, call: ScheduledCall, step: &mut Step) {
        let (owner, key) = (run.owner, run.key.job().clone());
        if !is_allowed(id, Right::Acquire, &key, step) {
            return refuse(id, owner, Cause::Forbidden, key, step);
        }
        let session = step.sessions.get_mut(id).expect("the session may ask");
        session.namings += 1;
        step.effects.push(Effect::Name(Box::new(Naming {
            session: id,
            identity: Arc::clone(&session.requester.identity.name),
            call,
            owner,
            key,
            durable: self.durable,
        })));
        step.effects.push(Effect::ReleaseSettled);
    }
}

impl Step<'_> {
    /// Sends the reply to a [`Naming`], unless the request was refused when its epoch ended. A
    /// refused session is never served again, so a count above 0 cannot be from a later request.
    pub(super) fn named(&mut self, id: SessionId, reply: Envelope<Reply>) {
        if let Some(session) = self.sessions.get_mut(id).filter(|it| it.namings > 0) {
            session.namings -= 1;
            self.reply(id, reply);
            self.finish_if_done(id);
        }
    }
}
