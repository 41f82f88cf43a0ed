//! The scripted nodes: their roles, their connections, and the requests that they refuse.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wire::envelope::{decode_request, encode_reply};
use wire::{
    Attributes, AuthToken, Decode, Envelope, Level, Nonce, Owner, Reason, Reply, Request,
    decode_line, name, verify,
};

use super::case::{Role, Server, UNLISTED_LEADER};
use super::event::{Action, Output, SessionId};
use crate::frames::{attributes, owner_of, shown};

/// The auth token of every case. Not all of its characters are ASCII.
pub(super) const AUTH_TOKEN: &str = "tøken of the conformance kit";

/// The number of bytes of the challenge that are sent before a pause.
const CHALLENGE_PIECE: usize = 5;

/// The number of bytes of a long reply that are sent before each pause. A prime, so that the cuts
/// fall into every field.
const REPLY_PIECE: usize = 1021;

/// All nodes of a case, and the connections to them.
pub(super) struct Nodes {
    nodes: Vec<Node>,
    sessions: BTreeMap<SessionId, Session>,
    /// The unanswered requests that had attributes.
    pub(super) attributed: Vec<(SessionId, Owner)>,
    /// The attributes of the replies to them, in place of the usual ones.
    pub(super) attached: Attributes,
}

struct Node {
    address: String,
    role: Role,
    server: Server,
}

/// One connection, from its begin until the client closes it.
struct Session {
    node: usize,
    stage: Stage,
    input: Vec<u8>,
    /// True once a request on it was refused: so are all later ones.
    refused: bool,
    /// The level in the newest `H`, if one was sent.
    offered: Option<Level>,
    /// True once a `p` has come on it.
    pinged: bool,
    /// True if the node no longer reads or answers on it.
    frozen: bool,
    /// The time at which the newest release came that is answered.
    answered: Option<Duration>,
    /// The leaders that the node has announced on it.
    announced: BTreeSet<String>,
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
    pub(super) fn new(roles: &[Role], server: Server, addresses: &[String]) -> Self {
        let nodes = roles.iter().zip(addresses).map(|(role, address)| Node {
            address: address.clone(),
            role: *role,
            server,
        });
        Self {
            nodes: nodes.collect(),
            sessions: BTreeMap::new(),
            attributed: Vec::new(),
            attached: Attributes::default(),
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

    pub(super) fn address(&self, node: usize) -> &str {
        &self.nodes[node - 1].address
    }

    pub(super) fn server(&self, node: usize) -> Server {
        self.nodes[node - 1].server
    }

    /// Changes the kind of a node's server, and pushes its level to the sessions that asked for it.
    pub(super) fn set_server(&mut self, node: usize, server: Server, out: &mut Output) {
        out.saw(format_args!("node {node}: {server:?}"));
        self.nodes[node - 1].server = server;
        let sessions = self.sessions.iter();
        let greeted = sessions.filter(|(_, found)| found.node == node && found.offered.is_some());
        for id in greeted.map(|(id, _)| *id).collect::<Vec<_>>() {
            if self.is_open(id) {
                self.send(id, out.now, &self.offer(node), out);
            }
        }
    }

    /// Returns the level that a node offers.
    pub(super) fn level(&self, node: usize) -> Level {
        match self.server(node) {
            Server::Old | Server::Upgrading => Level::One,
            Server::Level2 => Level::Two,
            Server::Level3 => Level::Three,
            Server::Level4 | Server::Future => Level::Four,
        }
    }

    /// Returns a node's `H`.
    pub(super) fn offer(&self, node: usize) -> Reply {
        Reply::Level(self.level(node))
    }

    /// Adds the attributes to a reply, if its request had any.
    pub(super) fn wrap(&mut self, id: SessionId, reply: Reply) -> Envelope<Reply> {
        let owner = owner_of(&reply);
        let asked = self
            .attributed
            .extract_if(.., |it| (it.0, Some(it.1)) == (id, owner));
        let attributes = asked.last().map(|_| match self.attached.is_empty() {
            true => usual_attributes(&reply),
            false => self.attached.clone(),
        });
        Envelope::new(reply, attributes.unwrap_or_default())
    }

    /// Makes the node ignore its open connections from now on.
    pub(super) fn freeze(&mut self, node: usize, out: &mut Output) {
        for (id, session) in &mut self.sessions {
            if session.node == node && session.stage == Stage::Open {
                session.frozen = true;
                out.saw(format_args!("node {node}: ignores connection {id}"));
            }
        }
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
            offered: None,
            pinged: false,
            frozen: false,
            answered: None,
            announced: BTreeSet::new(),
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
        session.is_some_and(|session| session.stage == Stage::Open && !session.frozen)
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
    ) -> Result<Vec<Envelope<Request>>, String> {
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
                send(id, session.node, Reply::Error(Reason::AuthFailed), out);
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
    fn requests(&mut self, id: SessionId) -> Result<Vec<Envelope<Request>>, String> {
        let mut requests = Vec::new();
        let Some(session) = self.sessions.get_mut(&id) else {
            return Ok(requests);
        };
        let level = session.offered.unwrap_or_default();
        while session.stage == Stage::Open {
            // What came together with a hello was sent before its answer, so the level stays.
            match decode_request(&session.input, level) {
                wire::Decode::Complete(request, consumed) => {
                    session.input.drain(..consumed);
                    session.pinged |= request.message == Request::Ping;
                    requests.push(request);
                }
                wire::Decode::Incomplete(_) => break,
                wire::Decode::Refused(reason) => {
                    let bytes = session.input.escape_ascii();
                    return Err(format!(
                        "it sent a malformed frame ({reason} at level {}): {bytes}",
                        level as u8
                    ));
                }
            }
        }
        Ok(requests)
    }

    /// Returns true if a connection was offered level 3, and no `p` has come on it.
    pub(super) fn lacks_ping(&self, session: SessionId) -> bool {
        let session = self.sessions.get(&session);
        session.is_some_and(|session| session.offered >= Some(Level::Three) && !session.pinged)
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
        send(id, session.node, refusal, out);
        true
    }

    /// Says on a connection who leads, if its node knows.
    fn announce(&mut self, id: SessionId, out: &mut Output) {
        let node = self.node_of(id);
        let leader = match self.role_behind(id) {
            Role::Leads => &self.nodes[node - 1].address,
            Role::Follows(leader) => &self.nodes[leader - 1].address,
            Role::FollowsUnlisted => UNLISTED_LEADER,
            _ => return,
        };
        if let Some(session) = self.sessions.get_mut(&id) {
            session.announced.insert(leader.to_owned());
        }
        send(id, node, Reply::Leader(leader.to_owned()), out);
    }

    /// Returns true if another connection was told of two leaders. The client may not have read the
    /// first of them yet.
    pub(super) fn may_mislead(&self, session: SessionId) -> bool {
        let mut all = self.sessions.iter();
        all.any(|(id, other)| *id != session && other.announced.len() > 1)
    }

    /// Sends the reply to a request that came at `came_at`.
    pub(super) fn send(
        &mut self,
        id: SessionId,
        came_at: Duration,
        reply: &Reply,
        out: &mut Output,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let node = session.node;
        match reply {
            Reply::Released { .. } | Reply::NotCurrent { .. } => {
                session.answered = session.answered.max(Some(came_at));
            }
            Reply::Level(level) => {
                session.offered = Some(*level);
                if self.nodes[node - 1].server == Server::Future {
                    out.saw(format_args!("node {node} > {id}: level 5"));
                    return out.write(id, vec![b'H', 5, b'\n']);
                }
            }
            _ => {}
        }
        send(id, node, self.wrap(id, reply.clone()), out);
    }

    /// Changes the role of a node. `unanswered` are the connections to it with a request that has
    /// no answer, once for each. Returns whether these requests were refused.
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
                send(id, node, Reply::Error(Reason::NotActive), out);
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

/// Returns the attributes that a server gives a reply of this kind.
fn usual_attributes(reply: &Reply) -> Attributes {
    attributes(match reply {
        Reply::Claimed { .. } | Reply::Sticky { .. } => &[(name::SLOT, "0")],
        // As the label of every record says.
        Reply::Run { recorded: true, .. } => &[(name::OUTCOME, "failed")],
        Reply::Run { .. } => &[(name::ATTEMPT, "1")],
        _ => &[],
    })
}

fn send(session: SessionId, node: usize, reply: impl Into<Envelope<Reply>>, out: &mut Output) {
    let reply = reply.into();
    let (attributes, frame) = (shown(&reply.attributes), &reply.message);
    out.saw(format_args!(
        "node {node} > {session}: {attributes}{frame:?}"
    ));
    let mut bytes = Vec::new();
    encode_reply(&reply, &mut bytes);
    let pieces = bytes.chunks(REPLY_PIECE).map(<[u8]>::to_vec).collect();
    out.actions.push(Action::Write { session, pieces });
}
