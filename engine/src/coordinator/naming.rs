//! Requests that only ask for the id of a run, which is called *naming* the run. The client sends a
//! cron schedule and a time, and gets back the id of the run that the time belongs to, such as
//! `2027-03-28T23:30Z`.
//!
//! Evaluating a schedule is slow and reads time zone files. So the coordinator leaves it to the
//! *driver*, the part of the server that runs the coordinator. It emits [`Effect::Name`], and the
//! driver answers with an event. The reply depends on no lock, so it needs no commit.
//!
//! The request has the form of a run's begin, so its session has taken one of the lane's limited
//! *places* for it. The coordinator returns that place at once. Otherwise a queue of slow schedules
//! could fill the lane, and hold up renewals.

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
        // The reply has the form of a reply to a begin. No record was looked up, so `recorded` and
        // `label` are placeholders. The answer is in the attributes.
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
    /// Handles a begin that carries a schedule, and so only asks for the run's id.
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
        // Return the request's place in the lane now, not with the reply.
        step.effects.push(Effect::ReleaseSettled);
    }
}

impl Step<'_> {
    /// Sends the reply that the driver has computed for a [`Naming`].
    ///
    /// The epoch may have ended meanwhile. The request was then refused, and the session's count
    /// `namings` was reset to 0, so this second reply is dropped. A later request cannot have
    /// raised the count again, because a refused session is never served again.
    pub(super) fn named(&mut self, id: SessionId, reply: Envelope<Reply>) {
        if let Some(session) = self.sessions.get_mut(id).filter(|it| it.namings > 0) {
            session.namings -= 1;
            self.reply(id, reply);
            self.finish_if_done(id);
        }
    }
}
