//! Reports a quarantine to operators. The [lock table](engine::lock_table) enforces it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::node::shared::context::NodeContext;
use crate::node::shared::notices::Topic;

/// Time between two looks.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Keeps the notice true. Returns when Raft has stopped.
pub(crate) async fn watch(context: Arc<NodeContext>) {
    loop {
        let Some(left) = context.quarantine_left().await else {
            return;
        };
        let text = (!left.is_zero()).then(|| {
            format!(
                "acquires are answered \"busy\" for {:.0} s more, until the leases of the earlier \
                 cluster expire",
                left.as_secs_f64().ceil()
            )
        });
        context.notices.set(Topic::Quarantine, text);
        sleep(LOOK_PERIOD).await;
    }
}
