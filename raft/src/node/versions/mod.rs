//! How a cluster gets through a rolling upgrade.
//!
//! | module | has |
//! |---|---|
//! | [`upgrade`] | when the cluster switches to a newer format version |
//! | [`mixed_versions`] | the notice about an unfinished upgrade |

pub(crate) mod mixed_versions;
pub(crate) mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use super::leadership::proposals::Proposals;
use super::shared::context::NodeContext;
use super::shared::tasks::Tasks;

/// Starts the tasks that follow the versions of the members.
pub(crate) fn spawn(
    tasks: &mut Tasks,
    context: &Arc<NodeContext>,
    proposals: Proposals,
    downgrade_period: Duration,
) {
    let upgrade = upgrade::decide(Arc::clone(context), proposals, downgrade_period);
    tasks.spawn("look at the format versions", upgrade);
    let mixed = mixed_versions::watch(Arc::clone(context), downgrade_period);
    tasks.spawn("watch on the versions", mixed);
    let outdated = upgrade::outdated(Arc::clone(context));
    tasks.spawn_fallible("watch for a newer format version", outdated);
}
