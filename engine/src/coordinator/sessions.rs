//! The coordinator's state for each session: its unanswered requests, and whether it may send more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Reason, Reply};

use super::event::{Effect, SessionId};
use super::waiters::WaiterId;
use crate::identity::Requester;

/// One watch of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchId(pub(super) u64);

/// The state of a session's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// More requests may arrive.
    Open,
    /// The client closed its side.
    Closed,
    /// The input was malformed, or the session's auth token was withdrawn. This error is sent as
    /// the last reply.
    Malformed(Reason),
}

/// The state of one session.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) requester: Arc<Requester>,
    pub(super) input: Input,
    /// True once the session has been told that this node does not serve it: by a redirect to the
    /// leader, or by the error `no_leader` or `not_active`.
    ///
    /// That refusal promises the client that none of its unanswered acquires will be granted, so
    /// that it can safely retry elsewhere. The client may have sent more requests before it read
    /// the refusal. So every later request is refused as well.
    pub(super) refused: bool,
    /// Its acquires that are not answered.
    pub(super) waiters: BTreeSet<WaiterId>,
    /// How many of `waiters` have to wait for their key. One of the next batches will answer the
    /// others.
    pub(super) queued: usize,
    /// How many of `waiters` are proposed.
    pub(super) waiters_proposed: usize,
    /// The number of its unanswered requests in the lane: releases, renewals and others.
    pub(super) releases: usize,
    /// The number of its unanswered requests to compute a run's id from a schedule.
    pub(super) namings: usize,
    /// Its watches that are not answered.
    pub(super) watches: BTreeSet<WatchId>,
    /// True while it is writing a long list of holders, the reply to a watch. Its other watches
    /// wait until it has finished.
    pub(super) writes_list: bool,
    /// True once it has sent a *hello*, which asks for the server's protocol level. It may then use
    /// levels above 1, and is notified of each new level.
    pub(super) greeted: bool,
}

impl Session {
    fn new(requester: Arc<Requester>) -> Self {
        Self {
            requester,
            input: Input::Open,
            refused: false,
            waiters: BTreeSet::new(),
            queued: 0,
            waiters_proposed: 0,
            releases: 0,
            namings: 0,
            watches: BTreeSet::new(),
            writes_list: false,
            greeted: false,
        }
    }

    /// Returns true if one of its acquires is proposed. Such an acquire may still be granted even
    /// if this process stops leading.
    pub(super) fn is_proposed(&self) -> bool {
        self.waiters_proposed > 0
    }

    /// Returns the number of requests that are not answered.
    pub(super) fn unanswered(&self) -> usize {
        self.waiters.len() + self.releases + self.namings + self.watches.len()
    }

    /// Returns true if a grant may be sent to it. A client that has closed its side waits for none,
    /// and a grant after a refusal would break the refusal's promise.
    pub(super) fn takes_grants(&self) -> bool {
        self.input != Input::Closed && !self.refused
    }

    /// Forgets all its requests, at the end of an epoch.
    pub(super) fn forget_requests(&mut self) {
        self.waiters.clear();
        self.queued = 0;
        self.waiters_proposed = 0;
        self.releases = 0;
        self.namings = 0;
        self.watches.clear();
    }

    /// Returns the effect that writes the session's remaining replies and closes it. `None` until
    /// its input has ended and every request is answered.
    pub(super) fn finish(&self, id: SessionId) -> Option<Effect> {
        let last = match self.input {
            Input::Open => return None,
            Input::Closed => None,
            Input::Malformed(reason) => Some(Reply::Error(reason)),
        };
        (self.unanswered() == 0).then_some(Effect::Finish(id, last))
    }
}

/// All sessions that the coordinator has not closed or finished. The map is ordered, so that events
/// that affect every session have a deterministic result.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions(BTreeMap<SessionId, Session>);

impl Sessions {
    /// Adds a session that has completed its handshake.
    pub(super) fn open(&mut self, id: SessionId, requester: Arc<Requester>) {
        self.0.entry(id).or_insert_with(|| Session::new(requester));
    }

    /// Removes and returns a session.
    pub(super) fn remove(&mut self, id: SessionId) -> Option<Session> {
        self.0.remove(&id)
    }

    /// The session, if the coordinator has not forgotten it.
    pub(super) fn get(&self, id: SessionId) -> Option<&Session> {
        self.0.get(&id)
    }

    /// The session, if the coordinator has not forgotten it.
    pub(super) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.0.get_mut(&id)
    }

    /// Returns the session if its input is still open.
    pub(super) fn asking(&mut self, id: SessionId) -> Option<&mut Session> {
        self.0
            .get_mut(&id)
            .filter(|session| session.input == Input::Open)
    }

    /// Visits all sessions in order, and removes those for which `keep` returns false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(SessionId, &mut Session) -> bool) {
        self.0.retain(|id, session| keep(*id, session));
    }

    /// Returns the ids of the sessions whose input is still open, in order.
    pub(super) fn open_ids(&self) -> impl Iterator<Item = SessionId> {
        self.0
            .iter()
            .filter(|(_, session)| session.input == Input::Open)
            .map(|(id, _)| *id)
    }

    /// Returns the number of sessions.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
