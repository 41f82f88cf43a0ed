//! Warns operators of an upgrade that was started but not finished.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use support::format_version::VERSION_MAX;
use tokio::time::{Instant, sleep};

use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;
use crate::type_config::Peer;

/// Time between two questions to the members.
const ASK_PERIOD: Duration = Duration::from_secs(10);

/// Returns the version of this program, as nodes compare it.
pub(crate) fn own() -> String {
    format!("{} (format {VERSION_MAX})", env!("CARGO_PKG_VERSION"))
}

/// Gives notice when members have answered with another version for the time `tolerated`.
pub(crate) async fn watch(context: Arc<NodeContext>, tolerated: Duration) {
    let mut since = None;
    loop {
        sleep(ASK_PERIOD).await;
        let others = differing(&context).await;
        since = (!others.is_empty()).then(|| since.unwrap_or_else(Instant::now));
        let lasted = since.map(|since| since.elapsed());
        let text = lasted.filter(|lasted| *lasted >= tolerated).map(|lasted| {
            format!(
                "versions have differed for {} min: {} runs {}, {}. Finish the upgrade, or roll it \
                 back",
                lasted.as_secs() / 60,
                context.own.client,
                own(),
                others.join(", ")
            )
        });
        context.notices.set(Topic::Versions, text);
    }
}

/// Describes the members that run another version than this node.
async fn differing(context: &NodeContext) -> Vec<String> {
    let others: Vec<Peer> = context.read_metrics(|metrics| {
        let members = metrics.membership_config.nodes().map(|(_, peer)| peer);
        members
            .filter(|peer| **peer != context.own)
            .cloned()
            .collect()
    });
    let answers = join_all(others.iter().map(|peer| context.identity_at(&peer.raft))).await;
    let differing = answers
        .into_iter()
        .flatten()
        .filter(|other| other.version != own());
    differing
        .map(|other| format!("{} runs {}", other.client, other.version.escape_debug()))
        .collect()
}
