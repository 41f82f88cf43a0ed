//! The sessions, as the coordinator knows them.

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
    /// Requests may come.
    Open,
    /// The client closed its side.
    Closed,
    /// The framing is lost; this is said last.
    Malformed(Reason),
}

/// One session's requests that are not answered, and what was promised to it.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) requester: Arc<Requester>,
    pub(super) input: Input,
    /// `M`, `E no_leader` or `E not_active` was sent: every later request is refused as well.
    pub(super) refused: bool,
    /// Its acquires that are not answered.
    pub(super) waiters: BTreeSet<WaiterId>,
    /// How many of `waiters` are counted as waiters, not as in flight.
    pub(super) queued: usize,
    /// How many of `waiters` are proposed.
    pub(super) waiters_proposed: usize,
    /// Its requests in the release lane that are not answered.
    pub(super) releases: usize,
    /// Its requests to name a run that are not answered.
    pub(super) namings: usize,
    /// Its watches that are not answered.
    pub(super) watches: BTreeSet<WatchId>,
    /// It was given a long list of holders, and has not written it yet.
    pub(super) writes_list: bool,
    /// It has sent a hello, so it is told of each level.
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

    /// Returns true if an acquire of it was proposed, and so may be granted without this process.
    pub(super) fn is_proposed(&self) -> bool {
        self.waiters_proposed > 0
    }

    /// Returns the number of requests that are not answered.
    pub(super) fn unanswered(&self) -> usize {
        self.waiters.len() + self.releases + self.namings + self.watches.len()
    }

    /// Returns true if it can be told of a grant. No client waits for one at a closed input, and
    /// one after a refusal would break what the refusal promised.
    pub(super) fn takes_grants(&self) -> bool {
        self.input != Input::Closed && !self.refused
    }

    /// Forgets every request: none of them will be answered any more.
    pub(super) fn forget_requests(&mut self) {
        self.waiters.clear();
        self.queued = 0;
        self.waiters_proposed = 0;
        self.releases = 0;
        self.namings = 0;
        self.watches.clear();
    }

    /// Returns its last effect, if its input is over and all is decided.
    pub(super) fn finish(&self, id: SessionId) -> Option<Effect> {
        let last = match self.input {
            Input::Open => return None,
            Input::Closed => None,
            Input::Malformed(reason) => Some(Reply::Error(reason)),
        };
        (self.unanswered() == 0).then_some(Effect::Finish(id, last))
    }
}

/// All sessions that are open, or are not told to finish yet. Ordered, because some events go
/// through all of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions(BTreeMap<SessionId, Session>);

impl Sessions {
    /// A connection came through its handshake.
    pub(super) fn open(&mut self, id: SessionId, requester: Arc<Requester>) {
        self.0.entry(id).or_insert_with(|| Session::new(requester));
    }

    /// The session is gone; what it was.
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

    /// The session, if it may ask.
    pub(super) fn asking(&mut self, id: SessionId) -> Option<&mut Session> {
        self.0
            .get_mut(&id)
            .filter(|session| session.input == Input::Open)
    }

    /// Goes through all sessions in order and forgets those for which `keep` is false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(SessionId, &mut Session) -> bool) {
        self.0.retain(|id, session| keep(*id, session));
    }

    /// Those that may ask, in order.
    pub(super) fn open_ids(&self) -> impl Iterator<Item = SessionId> {
        self.0
            .iter()
            .filter(|(_, session)| session.input == Input::Open)
            .map(|(id, _)| *id)
    }

    /// How many there are.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
