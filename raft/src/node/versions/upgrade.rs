//! Decides when the cluster switches to a newer format version, and detects that it has switched
//! without this node. [`format_version`](crate::format_version) explains why that is safe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::format_version::{MemberVersion, Upgrade};
use crate::node::error::Error;
use crate::node::leadership::proposals::Proposals;
use crate::node::peers::contact::{check_quorum, last_contact};
use crate::node::shared::context::NodeContext;

/// Time between two looks at the members.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Time limit for a switch to be applied here. After it another one is proposed.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);

/// While this node leads: has the cluster write in a newer version when it is time. Runs as long as
/// the node.
pub(crate) async fn decide(
    context: Arc<NodeContext>,
    proposals: Proposals,
    downgrade_period: Duration,
) {
    let mut upgrade = Upgrade::new(downgrade_period);
    loop {
        sleep(LOOK_EVERY).await;
        if look(&context, &mut upgrade).is_none() {
            continue;
        }
        // No member is added until the switch is applied here: from then on a node that does not
        // read the new version is refused. The members may just have changed, hence a second look.
        let Ok(_no_change) = context.membership_change.try_lock() else {
            continue;
        };
        if let Some(version) = look(&context, &mut upgrade) {
            proposals.format_version(version);
            // An error means that the proposal was lost. It is made again.
            let _ = timeout(SWITCH_TIMEOUT, written(&context, version)).await;
        }
    }
}

/// Returns the version to go on to now, if there is one.
fn look(context: &NodeContext, upgrade: &mut Upgrade) -> Option<u8> {
    let recent = context.election_timeout;
    let members: Option<Vec<MemberVersion>> = context.read_metrics(|metrics| {
        check_quorum(metrics, recent)?;
        let member = |id: u64| MemberVersion {
            reads: context.identity.version_read_by(id),
            is_there: id == context.id || last_contact(metrics, id).is_some_and(|age| age < recent),
        };
        let members = metrics.membership_config.nodes();
        Some(members.map(|(id, _)| member(*id)).collect())
    });
    match members {
        Some(members) => {
            let written = context.identity.versions().writes;
            upgrade.look(Instant::now(), written, &members)
        }
        None => {
            upgrade.forget();
            None
        }
    }
}

/// Waits until this node writes in `version`.
async fn written(context: &NodeContext, version: u8) {
    while context.identity.versions().writes < version {
        sleep(LOOK_EVERY / 10).await;
    }
}

/// Waits until most nodes of `CLUSTER_PEERS` refuse this one because its build is too old. A single
/// one may be mistaken.
pub(crate) async fn outdated(context: Arc<NodeContext>) -> Option<Error> {
    let is_peer = |address: &String| context.peers.iter().any(|peer| peer.raft == *address);
    let most_refuse = |refusing: &BTreeMap<String, u8>| {
        let refusing = refusing.keys().filter(|address| is_peer(address));
        2 * refusing.count() > context.peers.len()
    };
    let mut refusing = context.identity.outdated();
    // An error means that the identity is gone, with this node.
    let refusing = refusing.wait_for(most_refuse).await.ok()?;
    let written = refusing.values().copied().max()?;
    Some(Error::Outdated { written })
}
