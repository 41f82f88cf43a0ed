//! Faults that need the clients of the run: a host that vanishes with its waiters, and a crowd.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use callers::{ClientSetup, Visit, Waiters};
use checker::Error;
use tokio::time::sleep;

use crate::client_process::ClientProcess;
use crate::dial::TcpDialer;
use crate::network::{Host, Impairment, Link, VISITORS_IP};

/// The time from the start of a host's clients to its end, in milliseconds.
const LIFE_MS: Range<u64> = 1_000..3_500;

/// The shortest time for which it stays away: until its waiters must be gone.
const AWAY_MIN: Duration = Duration::from_secs(4);

/// `MAX_CONNECTIONS` in a run with crowds: enough for the other clients, and those of their
/// connections that a node has not yet found dead.
pub(crate) const CROWDED_CONNECTIONS: usize = 512;

/// The clients of a run, as faults use them.
pub(crate) struct ClientSide {
    pub(crate) setup: ClientSetup,
    pub(crate) dialer: TcpDialer,
    /// The client that can be stopped.
    pub(crate) process: Arc<ClientProcess>,
}

impl ClientSide {
    /// Has clients at an address of their own hold a key and wait for it, and then drops all
    /// packets of that address until a live waiter has its answer. Returns how many were dropped.
    pub(super) async fn vanish(
        &self,
        number: u64,
        random: &mut fastrand::Rng,
    ) -> Result<u64, Error> {
        let visit = Visit::new(number, random.u64(..));
        // The official client cannot choose its own address.
        let waiters = [Waiters::Level1, Waiters::Level2, Waiters::Http][random.usize(..3)];
        let mut setup = self.setup.clone();
        setup.connector = setup.connector.with_dialer(Arc::new(TcpDialer {
            from: VISITORS_IP,
            ..self.dialer.clone()
        }));
        let doomed = tokio::spawn(visit.clone().queue(setup, waiters));
        let survivor = tokio::spawn(visit.clone().wait_behind(self.setup.clone()));
        sleep(Duration::from_millis(random.u64(LIFE_MS))).await;
        let nodes = (0..self.setup.nodes.len()).map(Host::Node);
        let links: Vec<Link> = nodes
            .flat_map(|node| Link::both(node, Host::Visitors))
            .collect();
        let dropping = Impairment::Drop.apply(number, &links).await?;
        doomed.abort();
        visit.record_vanishing(&self.setup.connector.recorder);
        sleep(AWAY_MIN).await;
        let survived = survivor.await;
        survived.map_err(|error| Error::of("waiting behind a host that vanished", error))?;
        dropping.remove().await
    }

    /// Brings more HTTP waiters and watchers than a node has connections, and a holder for them.
    /// Returns how many requests they sent.
    pub(super) async fn crowd(&self, number: u64, random: &mut fastrand::Rng) -> u64 {
        let visit = Visit::new(number, random.u64(..));
        let size = CROWDED_CONNECTIONS * 3 / 2;
        visit.crowd(self.setup.clone(), size).await
    }
}
