//! One node's own part in a bootstrap: its stored promises, its cluster id, and its log.

use std::sync::Arc;

use storage::Storage;
use support::codec::Format;

use super::agreement::Acceptor;
use crate::node::error::Error;
use crate::node::shared::context::NodeContext;
use crate::type_config::Peer;

/// The name under which the [`Acceptor`] is stored.
const STORED_AS: &str = "pledge";
const FORMAT: Format = Format {
    what: "the list of promises",
};

/// Reads what this node has promised and confirmed.
pub(crate) fn acceptor(context: &NodeContext) -> Result<Acceptor, Error> {
    decode(context.values.get(STORED_AS)?)
}

fn decode(bytes: Option<Vec<u8>>) -> Result<Acceptor, Error> {
    let Some(bytes) = bytes else {
        return Ok(Acceptor::default());
    };
    let decoded = FORMAT.decode(&bytes);
    decoded.map_err(|error| Error::StorageFailed(error.to_string()))
}

/// Changes the promises durably. `None` if this node belongs to a cluster: it has no say any more.
pub(crate) async fn change_acceptor<T: Send + 'static>(
    context: &NodeContext,
    change: impl FnOnce(&mut Acceptor) -> T + Send + 'static,
) -> Result<Option<T>, Error> {
    let write = move |storage: &Storage| {
        if storage.cluster_id().is_some() {
            return Ok(None);
        }
        let before = decode(storage.get(STORED_AS)?)?;
        let mut acceptor = before.clone();
        let result = change(&mut acceptor);
        if acceptor != before {
            let bytes = FORMAT.encode(storage.written_version().get(), &acceptor);
            storage.put(STORED_AS, &bytes)?;
        }
        Ok(Some(result))
    };
    context.values.write(write).await
}

/// Makes `cluster` this node's cluster, durably. An error if it belongs to another one. `peer` is
/// the node that named the cluster.
pub(crate) async fn take_cluster_id(
    context: &NodeContext,
    peer: &Peer,
    cluster: u128,
) -> Result<(), Error> {
    if context.identity.cluster_id() == Some(cluster) {
        return Ok(());
    }
    let identity = Arc::clone(&context.identity);
    let peer = peer.client.clone();
    let write = move |storage: &Storage| {
        let own = storage.cluster_id().unwrap_or(cluster);
        if own != cluster {
            return Err(Error::Clusters {
                peer,
                own,
                other: cluster,
            });
        }
        storage.set_cluster_id(cluster)?;
        // Within the same turn, so that the two never differ for the next one.
        identity
            .set_cluster_id(cluster)
            .map_err(|differs| Error::Clusters {
                peer,
                own: differs.current,
                other: cluster,
            })
    };
    context.values.write(write).await
}

/// Begins this node's log, if it has the cluster's id and is one of the initial members. The log
/// has the same first entry on all of them. Returns true if it begins now.
pub(crate) async fn begin_log(context: &NodeContext) -> Result<bool, Error> {
    let cluster = acceptor(context)?.confirmed;
    let own = context.identity.cluster_id();
    let Some(cluster) = cluster.filter(|cluster| Some(cluster.id) == own) else {
        return Ok(false);
    };
    // Raft stands for election at once, and its votes count only when this node takes part.
    context.identity.taking_part().await;
    let begun = context.raft.initialize(cluster.members).await;
    if let Err(error) = &begun {
        tracing::debug!(%error, "the log is already initialised");
    }
    Ok(begun.is_ok())
}

/// True if this node's log has begun. Without one it is no voter of any membership that it knows.
pub(crate) fn has_log(context: &NodeContext) -> bool {
    context.read_metrics(|metrics| metrics.last_log_index.is_some())
}
