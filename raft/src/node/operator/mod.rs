//! The operator's view of a node, and the requests that an operator can make.
//!
//! | module | has |
//! |---|---|
//! | [`requests`] | transfer leadership, admit a host, promote a learner, remove a member |
//! | [`relay`] | how an operator's request gets to the leader |
//! | [`overview`] | the node and its cluster at one moment |
//! | [`metrics`] | the metrics of a node |
//! | [`quarantine`] | the notice during a quarantine |

pub(crate) mod metrics;
pub(crate) mod overview;
pub(crate) mod quarantine;
pub(crate) mod relay;
pub(crate) mod requests;

use std::sync::Arc;

use super::shared::context::NodeContext;
use super::shared::tasks::Tasks;

/// Starts the watch on the quarantine. Everything else here runs on request.
pub(crate) fn spawn(tasks: &mut Tasks, context: &Arc<NodeContext>) {
    let watch = quarantine::watch(Arc::clone(context));
    tasks.spawn("watch on the quarantine", watch);
}
