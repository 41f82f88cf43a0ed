//! The attributes of the model server.

use wire::{Attributes, Cause, Envelope, Level, Reply, Request, name};

use super::model::{Bug, Session, Table, refusal};
use crate::frames::owner_of;

impl Table {
    /// Handles a request, and prepares the attributes of its reply.
    pub(super) fn receive(&mut self, request: Envelope<Request>, session: &Session) {
        let is_asked = !request.attributes.is_empty() || self.has(Bug::SendsAttributesUnasked);
        let unknown = request.attributes.iter().find(|it| it.0 != name::DETAILS);
        let none = Attributes::default();
        match (&request.message, unknown) {
            (Request::Claim(acquire), Some((unknown, _))) if !self.has(Bug::IgnoresAttribute) => {
                let cause = none.with(name::CAUSE, "unknown_attribute");
                self.asked
                    .push((acquire.owner, cause.with(name::MESSAGE, unknown)));
                let _ = session.send(refusal(acquire.clone(), Cause::Forbidden));
                return;
            }
            (Request::Claim(acquire), _) if is_asked => self.asked.push((acquire.owner, none)),
            (Request::Stick(stick), _) if is_asked => self.asked.push((stick.owner, none)),
            _ => {}
        }
        self.request(request.message, session);
    }

    /// Adds the attributes to a reply.
    pub(super) fn wrap(&self, reply: Reply) -> Envelope<Reply> {
        let asked = self.asked.iter().find(|it| Some(it.0) == owner_of(&reply));
        let attributes = match (&reply, asked.map(|it| it.1.clone())) {
            (Reply::Level(wire::Level::Three), _) => {
                return Envelope::from(Reply::Level(Level::Four));
            }
            (Reply::Claimed { token, .. } | Reply::Sticky { token, .. }, Some(attributes)) => {
                let grant = self.grants.iter().find(|grant| grant.token == *token);
                attributes.with(name::SLOT, grant.unwrap().slot)
            }
            (_, attributes) => attributes.unwrap_or_default(),
        };
        Envelope::new(reply, attributes)
    }
}
