//! The state that all connections of the API share.

use std::sync::Arc;

use tokio::sync::watch;

use super::access::Access;
use super::gateway::Gateway;
use super::held::Lookups;
use super::holder_lists::HolderLists;
use super::metrics::HttpMetrics;
use crate::driver::Queries;
use crate::sessions::ServerView;

/// The parts that all connections share.
pub(super) struct Shared {
    pub(super) access: Access,
    pub(super) gateway: Arc<Gateway>,
    pub(super) queries: Queries,
    pub(super) server: ServerView,
    pub(super) lookups: Lookups,
    pub(super) lists: HolderLists,
    pub(super) metrics: Arc<HttpMetrics>,
    /// Closed when the server stops.
    pub(super) stop: watch::Receiver<()>,
}

impl Shared {
    pub(super) fn new(
        server: &ServerView,
        hosts: Vec<String>,
        gateway: Gateway,
        metrics: Arc<HttpMetrics>,
        stop: watch::Receiver<()>,
    ) -> Arc<Self> {
        Arc::new(Self {
            access: Access::new(server.clone(), hosts),
            gateway: Arc::new(gateway),
            lookups: Lookups::new(server.driver().clone()),
            queries: server.driver().clone(),
            server: server.clone(),
            lists: HolderLists::new(),
            metrics,
            stop,
        })
    }
}
