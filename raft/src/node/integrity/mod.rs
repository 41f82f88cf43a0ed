//! Keeps a node whose state can't be trusted from voting or granting locks.
//!
//! | module | has |
//! |---|---|
//! | [`incarnations`] | how an old copy of a data directory is kept out |
//! | [`divergence`] | how a node finds that its lock table differs from the majority's |
//! | [`rivals`] | why a restored node grants nothing beside another cluster |
//! | [`verdict`] | the stored findings that keep a node from starting |

pub(crate) mod divergence;
pub(crate) mod incarnations;
pub(crate) mod rivals;
pub(crate) mod verdict;

use std::sync::Arc;

use incarnations::rounds::Incarnations;
use rivals::PendingCheck;

use super::error::Error;
use super::peers::survey;
use super::shared::context::NodeContext;
use super::shared::tasks::Tasks;
use crate::transport::{PeerCredentials, PeerNetwork};

/// Starts the checks, and returns the part that answers peers about incarnations. Call it before
/// the leadership monitor starts: a restored node must be held back before it can begin an epoch.
pub(crate) fn spawn(
    tasks: &mut Tasks,
    context: &Arc<NodeContext>,
    network: &PeerNetwork,
    credentials: PeerCredentials,
) -> Result<Arc<Incarnations>, Error> {
    if let Some(check) = PendingCheck::load(&context.values)? {
        context.leadership.hold(true);
        let anonymous = survey::anonymous(None, credentials);
        let watch = rivals::watch(Arc::clone(context), anonymous, check);
        tasks.spawn_fallible("check for other clusters", watch);
    }
    let comparison = divergence::watch(Arc::clone(context));
    tasks.spawn_fallible("comparison of lock tables", comparison);

    let incarnations = Arc::new(Incarnations::new(Arc::clone(context)));
    let starting = Arc::clone(&incarnations);
    tasks.spawn_fallible("start of an incarnation", async move {
        Some(starting.run().await)
    });
    let watching = Arc::clone(&incarnations);
    let forgetful = network.followers_with_lost_entries();
    tasks.spawn_fallible("watch on old copies", async move {
        Some(watching.shut_out(forgetful).await)
    });
    Ok(incarnations)
}
