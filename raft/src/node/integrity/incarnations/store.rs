//! The incarnations of all nodes and the newest membership, as far as this node knows them.

use std::sync::{Arc, Mutex, PoisonError};

use openraft::ServerState;
use openraft::type_config::alias::StoredMembershipOf;
use storage::Storage;
use support::codec::Format;

use crate::incarnation::{EXCLUDED, KnownIncarnations};
use crate::node::error::Error;
use crate::node::peers::contact::RaftMetrics;
use crate::node::peers::control::{IncarnationNews, LogEnd};
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::transport::{Identity, PeerCredentials};
use crate::type_config::TypeConfig;

/// The name under which the incarnations are stored.
const STORED_AS: &str = "incarnations";
const FORMAT: Format = Format {
    what: "the list of incarnations",
};

pub(crate) type Membership = StoredMembershipOf<TypeConfig>;

/// Reads what this node knows, and makes its identity of it. An error if its data directory was
/// found to be an old copy before.
pub(crate) fn load_identity(
    values: &DurableValues,
    id: u64,
    cluster_id: Option<u128>,
    credentials: PeerCredentials,
) -> Result<Identity, Error> {
    let known_incarnations = decode(id, values.get(STORED_AS)?)?;
    if known_incarnations.is_old_copy() {
        return Err(Error::OldCopy { id });
    }
    Ok(Identity::with_credentials(id, cluster_id, credentials)
        .writing(values.written_version().clone())
        .starting(known_incarnations))
}

fn decode(id: u64, stored: Option<Vec<u8>>) -> Result<KnownIncarnations, Error> {
    let Some(bytes) = stored else {
        return Ok(KnownIncarnations::new(id));
    };
    let decoded = FORMAT.decode(&bytes);
    decoded.map_err(|error| Error::StorageFailed(error.to_string()))
}

/// Reads the incarnations that a stopped node knows.
pub(crate) fn read(storage: &Storage) -> Result<KnownIncarnations, Error> {
    decode(storage.node_id(), storage.get(STORED_AS)?)
}

/// Stores the incarnations durably. Blocks on the disk.
pub(crate) fn write(storage: &Storage, known: &KnownIncarnations) -> Result<(), Error> {
    let bytes = FORMAT.encode(storage.written_version().get(), known);
    Ok(storage.put(STORED_AS, &bytes)?)
}

/// See the module's documentation.
pub(crate) struct IncarnationStore {
    context: Arc<NodeContext>,
    /// The newest membership that this node has heard of.
    members: Mutex<Membership>,
}

impl IncarnationStore {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            context,
            members: Mutex::default(),
        }
    }

    /// Returns all that this node knows.
    pub(crate) fn news(&self) -> IncarnationNews {
        IncarnationNews {
            id: self.context.id,
            known: self.context.identity.incarnations().by_node().clone(),
            members: self.newest_members(),
            log: None,
        }
    }

    /// Returns the answer to node `from`, which has begun a round with `news`.
    pub(crate) fn answer(&self, from: u64, news: &IncarnationNews) -> IncarnationNews {
        let mut answer = self.news();
        let lacks_entries = |log| {
            self.context
                .read_metrics(|metrics| lacks_acknowledged(metrics, from, log))
        };
        if news.log.is_some_and(lacks_entries) {
            // Only said, not remembered: the node may have taken part meanwhile, and doesn't read
            // this.
            answer.known.insert(from, EXCLUDED);
        }
        answer
    }

    /// Returns the newest membership that this node has ever heard of.
    pub(crate) fn newest_members(&self) -> Membership {
        self.hear_of(self.context.read_metrics(newest))
    }

    fn hear_of(&self, members: Membership) -> Membership {
        let mut newest = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        if members.log_id() > newest.log_id() {
            *newest = members;
        }
        newest.clone()
    }

    /// Stores what node `from` knows, where that is newer.
    pub(crate) async fn learn(&self, from: u64, news: &IncarnationNews) -> Result<(), Error> {
        let members = self.hear_of(news.members.clone());
        let members = members.nodes().map(|(id, _)| *id).collect();
        let known = news.known.clone();
        let learn = move |known_incarnations: &mut KnownIncarnations| {
            known_incarnations.learn(from, &known, &members)
        };
        self.change(learn).await.map(|_| ())
    }

    /// Begins this node's next incarnation.
    pub(crate) async fn begin_next(&self) -> Result<(), Error> {
        let random_id = getrandom::u64()
            .map_err(|error| Error::System(format!("no randomness from the system: {error}")))?;
        let begin = move |known_incarnations: &mut KnownIncarnations| {
            known_incarnations.begin_next(random_id)
        };
        self.change(begin).await.map(|_| ())
    }

    /// Changes what this node knows: durably first, then for all to see. False if there was nothing
    /// to change.
    pub(crate) async fn change(
        &self,
        change: impl FnOnce(&mut KnownIncarnations) + Send + 'static,
    ) -> Result<bool, Error> {
        let identity = Arc::clone(&self.context.identity);
        let store = move |storage: &Storage| {
            let before = identity.incarnations();
            let mut known_incarnations = KnownIncarnations::clone(&before);
            change(&mut known_incarnations);
            if known_incarnations == *before {
                return Ok(false);
            }
            write(storage, &known_incarnations)?;
            identity.set_incarnations(known_incarnations);
            Ok(true)
        };
        self.context.values.write(store).await
    }
}

/// Returns the newest membership in this node's log that can be counted on. One that is not joint
/// can, committed or not: its leader had seen that the joint one before it is committed, so every
/// quorum has a majority of its voters.
fn newest(metrics: &RaftMetrics) -> Membership {
    let is_joint = metrics.membership_config.get_joint_config().len() > 1;
    Membership::clone(match is_joint {
        true => &metrics.committed_membership_config,
        false => &metrics.membership_config,
    })
}

/// True if node `id`, which does not take part yet, has acknowledged entries to this leader that
/// are not in its log. In a greater term another leader may have had it replace them.
fn lacks_acknowledged(leader: &RaftMetrics, id: u64, log: LogEnd) -> bool {
    let acknowledged = leader
        .replication
        .as_ref()
        .and_then(|all| Some(all.get(&id)?.as_ref()?.index));
    leader.state == ServerState::Leader
        && log.term <= leader.current_term
        && acknowledged > log.last_index
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::LogId;

    use super::*;

    #[test]
    fn a_leader_misses_what_a_starting_follower_acknowledged_to_it() {
        let mut leader = RaftMetrics::new_initial(1);
        leader.current_term = 3;
        leader.state = ServerState::Leader;
        let matched = BTreeMap::from([(2, Some(LogId::new_term_index(3, 10))), (3, None)]);
        leader.replication = Some(matched);
        let lacks = |id, term, last_index| {
            let log = LogEnd { term, last_index };
            lacks_acknowledged(&leader, id, log)
        };
        assert!(lacks(2, 3, Some(9)));
        assert!(lacks(2, 2, None));
        assert!(!lacks(2, 3, Some(10)));
        assert!(!lacks(2, 4, Some(9)), "a newer leader replaced them");
        assert!(!lacks(3, 3, None), "it never acknowledged anything");
        assert!(!lacks(4, 3, None), "it is no follower");
        leader.state = ServerState::Follower;
        assert!(!lacks_acknowledged(
            &leader,
            2,
            LogEnd {
                term: 3,
                last_index: None
            }
        ));
    }
}
