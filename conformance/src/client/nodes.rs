//! The scripted nodes: their roles, their connections, and what they answer by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use wire::{
    AuthToken, Decode, Nonce, Reason, Reply, Request, decode_line, decode_request, encode_reply,
    verify,
};

use super::case::{Role, UNLISTED_LEADER};
use super::event::{Action, Output, SessionId};

/// The auth token of every case. Not all of its characters are ASCII.
pub(super) const AUTH_TOKEN: &str = "tøken of the conformance kit";

/// The number of bytes of the challenge that are sent before a pause.
const CHALLENGE_PIECE: usize = 5;

/// All nodes of a case, and the connections to them.
pub(super) struct Nodes {
    nodes: Vec<Node>,
    sessions: BTreeMap<SessionId, Session>,
    /// True while the answers to releases are kept back.
    pub(super) holding: bool,
}

struct Node {
    address: String,
    role: Role,
}

/// One connection, from its begin until the client closes it.
struct Session {
    node: usize,
    stage: Stage,
    input: Vec<u8>,
    /// True once a request on it was refused: so are all later ones.
    refused: bool,
    /// Answers to releases that are kept back, with the time at which each release came.
    held: Vec<(Duration, Reply)>,
    /// The time at which the newest release came that is answered.
    answered: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Nothing was sent.
    New,
    Challenged(Nonce),
    Open,
    /// The node closed it in its handshake.
    Rejected,
    /// The node closed it after that.
    Closed,
}

impl Nodes {
    /// Makes nodes with these roles. There are as many addresses as roles.
    pub(super) fn new(roles: &[Role], addresses: &[String]) -> Self {
        let nodes = roles.iter().zip(addresses).map(|(role, address)| Node {
            address: address.clone(),
            role: *role,
        });
        Self {
            nodes: nodes.collect(),
            sessions: BTreeMap::new(),
            holding: false,
        }
    }

    fn role(&self, node: usize) -> Role {
        self.nodes[node - 1].role
    }

    /// Returns the role of the node that a connection leads to.
    fn role_behind(&self, session: SessionId) -> Role {
        let session = self.sessions.get(&session);
        session.map_or(Role::Dead, |session| self.role(session.node))
    }

    /// Returns the numbers of the nodes that are alive.
    pub(super) fn alive(&self) -> Vec<usize> {
        let numbers = 1..=self.nodes.len();
        numbers
            .filter(|node| self.role(*node) != Role::Dead)
            .collect()
    }

    pub(super) fn connected(&mut self, session: SessionId, node: usize, out: &mut Output) {
        out.saw(format_args!("node {node} < connection {session}"));
        let new = Session {
            node,
            stage: Stage::New,
            input: Vec::new(),
            refused: false,
            held: Vec::new(),
            answered: None,
        };
        self.sessions.insert(session, new);
        self.greet(session, out);
    }

    pub(super) fn disconnected(&mut self, session: SessionId, out: &mut Output) {
        if let Some(ended) = self.sessions.remove(&session) {
            let node = ended.node;
            out.saw(format_args!("node {node} < end of connection {session}"));
        }
    }

    /// Returns whether answers on this connection reach the client.
    pub(super) fn is_open(&self, session: SessionId) -> bool {
        let session = self.sessions.get(&session);
        session.is_some_and(|session| session.stage == Stage::Open)
    }

    /// Returns whether the client has a connection that this node closed.
    pub(super) fn is_closing(&self, node: usize) -> bool {
        let mut sessions = self.sessions.values();
        sessions.any(|session| session.node == node && session.stage == Stage::Closed)
    }

    /// Returns the node that a connection leads to, or 0 if the client has closed it.
    pub(super) fn node_of(&self, session: SessionId) -> usize {
        self.sessions.get(&session).map_or(0, |found| found.node)
    }

    /// Returns the time at which the newest release came that is answered on this connection.
    pub(super) fn answered(&self, session: SessionId) -> Option<Duration> {
        self.sessions.get(&session)?.answered
    }

    /// Sends the challenge, unless the node's role is another one.
    fn greet(&mut self, id: SessionId, out: &mut Output) {
        let role = self.role_behind(id);
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if session.stage != Stage::New || role == Role::Silent {
            return;
        }
        if role == Role::Dead {
            session.stage = Stage::Rejected;
            return out.actions.push(Action::Close(id));
        }
        let [.., a, b, c, d, e, f] = id.to_be_bytes();
        let nonce = Nonce::from_random([a, b, c, d, e, f]);
        session.stage = Stage::Challenged(nonce);
        let mut first = nonce.challenge();
        let mut second = first.split_off(CHALLENGE_PIECE);
        if role == Role::Stopping {
            second.extend_from_slice(b"Enot_active\n");
        }
        out.actions.push(Action::Write {
            session: id,
            pieces: vec![first, second],
        });
        if role == Role::Stopping {
            session.stage = Stage::Rejected;
            out.actions.push(Action::Close(id));
        }
    }

    /// Takes bytes that came on a connection, and returns the requests in them.
    ///
    /// # Errors
    ///
    /// The client's fault, if it broke the protocol.
    pub(super) fn received(
        &mut self,
        id: SessionId,
        bytes: &[u8],
        out: &mut Output,
    ) -> Result<Vec<Request>, String> {
        let role = self.role_behind(id);
        let Some(session) = self.sessions.get_mut(&id) else {
            return Ok(Vec::new());
        };
        session.input.extend_from_slice(bytes);
        if let Stage::Challenged(nonce) = session.stage {
            let (line, consumed) = match decode_line(&session.input) {
                Decode::Complete(line, consumed) => (line, consumed),
                Decode::Incomplete(_) => return Ok(Vec::new()),
                Decode::Refused(_) => return Err("the line of its handshake is too long".into()),
            };
            if role == Role::OtherToken {
                session.stage = Stage::Rejected;
                send(id, session.node, &Reply::Error(Reason::AuthFailed), out);
                out.actions.push(Action::Close(id));
                return Ok(Vec::new());
            }
            if !verify(line, &nonce, &[AuthToken::new(AUTH_TOKEN)]) {
                let line = String::from_utf8_lossy(line);
                return Err(format!("{line:?} does not prove the auth token"));
            }
            session.input.drain(..consumed);
            session.stage = Stage::Open;
            self.announce(id, out);
        }
        self.requests(id)
    }

    /// Decodes the requests that have come on an open connection.
    fn requests(&mut self, id: SessionId) -> Result<Vec<Request>, String> {
        let mut requests = Vec::new();
        let Some(session) = self.sessions.get_mut(&id) else {
            return Ok(requests);
        };
        while session.stage == Stage::Open {
            match decode_request(&session.input) {
                Decode::Complete(request, consumed) => {
                    session.input.drain(..consumed);
                    requests.push(request);
                }
                Decode::Incomplete(_) => break,
                Decode::Refused(reason) => {
                    let bytes = session.input.escape_ascii();
                    return Err(format!("it sent a malformed frame ({reason}): {bytes}"));
                }
            }
        }
        Ok(requests)
    }

    /// Returns whether a request on this connection was refused before.
    pub(super) fn is_refused(&self, session: SessionId) -> bool {
        let session = self.sessions.get(&session);
        session.is_some_and(|session| session.refused)
    }

    /// Refuses one request, unless this connection is served. Returns whether it did.
    pub(super) fn refuse(&mut self, id: SessionId, out: &mut Output) -> bool {
        let role = self.role_behind(id);
        let Some(session) = self.sessions.get_mut(&id) else {
            return false;
        };
        let refusal = match role {
            Role::Follows(leader) => Reply::Moved(self.nodes[leader - 1].address.clone()),
            Role::FollowsUnlisted => Reply::Moved(UNLISTED_LEADER.to_owned()),
            Role::Leaderless => Reply::Error(Reason::NoLeader),
            _ if role.serves() && !session.refused => return false,
            _ => Reply::Error(Reason::NotActive),
        };
        session.refused = true;
        send(id, session.node, &refusal, out);
        true
    }

    /// Says on a connection who leads, if its node knows.
    fn announce(&self, id: SessionId, out: &mut Output) {
        let node = self.node_of(id);
        let leader = match self.role_behind(id) {
            Role::Leads => &self.nodes[node - 1].address,
            Role::Follows(leader) => &self.nodes[leader - 1].address,
            Role::FollowsUnlisted => UNLISTED_LEADER,
            _ => return,
        };
        send(id, node, &Reply::Leader(leader.to_owned()), out);
    }

    /// Answers a release that came now, or keeps the answer back.
    pub(super) fn answer_release(&mut self, id: SessionId, answer: Reply, out: &mut Output) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.held.push((out.now, answer));
        }
        if !self.holding {
            self.answer_held(out);
        }
    }

    /// Sends all answers that were kept back.
    pub(super) fn answer_held(&mut self, out: &mut Output) {
        for (id, session) in &mut self.sessions {
            for (came_at, answer) in std::mem::take(&mut session.held) {
                if session.stage == Stage::Open {
                    session.answered = Some(came_at);
                    send(*id, session.node, &answer, out);
                }
            }
        }
    }

    /// Changes the role of a node. `unanswered` are the connections to it with an acquire that has
    /// no answer, once for each. Returns whether these acquires were refused.
    pub(super) fn set_role(
        &mut self,
        node: usize,
        role: Role,
        unanswered: &[SessionId],
        out: &mut Output,
    ) -> bool {
        out.saw(format_args!("node {node}: {role:?}"));
        self.nodes[node - 1].role = role;
        let refuses = !role.serves() && !matches!(role, Role::Dead | Role::Silent);
        if refuses {
            for session in unanswered {
                self.refuse(*session, out);
            }
        }
        let sessions = self.sessions.iter();
        let of_node = sessions.filter(|(_, session)| session.node == node);
        let ids: Vec<_> = of_node.map(|(id, _)| *id).collect();
        for id in ids {
            self.greet(id, out);
            if !self.is_open(id) {
                continue;
            }
            self.announce(id, out);
            if role == Role::Stopping {
                send(id, node, &Reply::Error(Reason::NotActive), out);
            }
            if matches!(role, Role::Stopping | Role::Dead) {
                self.close(id, out);
            }
        }
        refuses
    }

    /// Closes the node's side of a connection.
    pub(super) fn close(&mut self, id: SessionId, out: &mut Output) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.stage = Stage::Closed;
            out.saw(format_args!("node {} > end of {id}", session.node));
            out.actions.push(Action::Close(id));
        }
    }
}

fn send(session: SessionId, node: usize, reply: &Reply, out: &mut Output) {
    out.saw(format_args!("node {node} > {session}: {reply:?}"));
    let mut bytes = Vec::new();
    encode_reply(reply, &mut bytes);
    out.write(session, bytes);
}
