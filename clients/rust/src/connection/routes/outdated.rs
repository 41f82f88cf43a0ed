//! Finds the connections whose node still names a former leader, so that the routes avoid them.
//!
//! Handles: *a silent leader, when the client lists aliases.* An *alias* is a listed address of a
//! node that the cluster announces under another address, such as `10.0.0.1:5225` for
//! `node-1:5225`. The client cannot tell which alias an announcement means, but it can compare
//! announcements. When one connection changes from naming X to naming Y, all that still name X are
//! *outdated*: they are not chosen, their announcements do not count, and their calls move. That
//! includes the new leader's own connection until that node announces itself. An earlier request
//! would be refused, which would end the connection. A change between two listed addresses needs
//! none of this.
//!
//! Handles: *a stale announcement.* A lagging node can greet a new connection with a former leader,
//! so the first announcement on a connection outdates nothing. A change can be late too, when
//! leadership has already returned to X. So a connection stops being outdated when:
//!
//! - its node announces any leader;
//! - another node announces X, and no connection that is up to date disagrees;
//! - or calls have found no leader for `LEADER_TIMEOUT`, and its turn comes.
//!
//! A connection stays outdated when the one that announced Y ends, as a follower's does when it
//! refuses a request. The rule is safe because it only chooses among open connections, and moves
//! only the calls that any change of leader moves.

use tokio::time::Instant;

use super::{KnownNode, NodeConnection, Routes, SessionMessage};

impl Routes {
    /// Compares an announcement of `address` by the node at `from` with the earlier ones, and
    /// updates which connections are outdated.
    pub(super) fn compare_announcement(&mut self, from: usize, address: &str, now: Instant) {
        let NodeConnection::Up(source) = &mut self.nodes[from].connection else {
            return;
        };
        source.is_outdated = false;
        let former = source.named.replace(address.to_owned());
        // A change between two listed addresses needs no comparison: the routes find that leader.
        let is_news = |former: &String| {
            former != address && !(self.is_listed(former) && self.is_listed(address))
        };
        if let Some(former) = former.filter(is_news) {
            self.outdate(&former, now);
        }
        // If every connection that is up to date names `address`, leadership has returned there,
        // and the connections that still named it were right.
        let disagrees = |node: &KnownNode| {
            !node.is_outdated() && node.named().is_some_and(|named| named != address)
        };
        if !self.nodes.iter().any(disagrees) {
            for node in &mut self.nodes {
                if node.named() == Some(address) {
                    node.set_outdated(false);
                }
            }
        }
    }

    /// Returns whether the connection to the node at `index` is outdated.
    pub(crate) fn is_outdated(&self, index: usize) -> bool {
        self.nodes[index].is_outdated()
    }

    /// Marks all connections that name the `former` leader as outdated, and moves their calls.
    fn outdate(&mut self, former: &str, now: Instant) {
        for node in &mut self.nodes {
            if node.named() == Some(former) && !node.is_outdated() {
                node.set_outdated(true);
                node.send(SessionMessage::Superseded);
                node.send(SessionMessage::Outdated);
            }
        }
        let nodes = &self.nodes;
        self.leader
            .take_if(|leader| nodes[*leader].is_outdated() || nodes[*leader].address == former);
        self.served.take_if(|served| nodes[*served].is_outdated());
        self.searching_since = None;
        self.update_leaderless(now);
    }

    fn is_listed(&self, address: &str) -> bool {
        self.index_of(address)
            .is_some_and(|index| index < self.configured)
    }
}

impl KnownNode {
    pub(super) fn is_outdated(&self) -> bool {
        matches!(&self.connection, NodeConnection::Up(connected) if connected.is_outdated)
    }

    pub(super) fn set_outdated(&mut self, is_outdated: bool) {
        if let NodeConnection::Up(connected) = &mut self.connection {
            connected.is_outdated = is_outdated;
        }
    }

    /// Returns the address in the node's last announcement on its current connection.
    fn named(&self) -> Option<&str> {
        match &self.connection {
            NodeConnection::Up(connected) => connected.named.as_deref(),
            _ => None,
        }
    }
}
