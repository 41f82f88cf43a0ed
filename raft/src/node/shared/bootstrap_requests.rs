//! Carries an operator's request for a bootstrap to the task that joins a cluster.
//!
//! Handles: *a permission that outlives its purpose,* and forms a new cluster after a later loss of
//! the volumes. A request permits the one round that answers it. It is never stored, and it lapses
//! if its sender stops waiting before that round begins.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};

/// Most requests that wait for a round.
const WAITING_MAX: usize = 16;

/// The answer to an operator's request for a bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapOutcome {
    /// The nodes have formed a new cluster. Its first election is still to come.
    Formed,
    /// This node or one of its peers belongs to a cluster already.
    Exists,
    /// Only the node with this client address can bootstrap the cluster.
    NotInitiator(String),
    /// An obstacle that may pass by itself, such as a member that is missing.
    Waiting(String),
    /// An obstacle that an operator has to remove.
    Refused(String),
}

/// The place for the answer to one request.
pub(crate) type Requester = oneshot::Sender<BootstrapOutcome>;

/// The requests that wait for the next round.
#[derive(Default)]
pub(crate) struct BootstrapRequests {
    waiting: Mutex<Vec<Requester>>,
    arrived: Notify,
}

impl BootstrapRequests {
    /// Adds a request. Returns `None` if too many are waiting.
    pub(crate) fn add(&self) -> Option<oneshot::Receiver<BootstrapOutcome>> {
        let mut waiting = self.still_waiting();
        (waiting.len() < WAITING_MAX).then(|| {
            let (requester, answer) = oneshot::channel();
            waiting.push(requester);
            self.arrived.notify_one();
            answer
        })
    }

    /// Takes the requests for one round.
    pub(crate) fn take(&self) -> Vec<Requester> {
        std::mem::take(&mut self.still_waiting())
    }

    /// Waits for a new request.
    pub(crate) async fn arrival(&self) {
        self.arrived.notified().await;
    }

    fn still_waiting(&self) -> MutexGuard<'_, Vec<Requester>> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.retain(|requester| !requester.is_closed());
        waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_permits_one_round_and_none_after_its_sender_has_left() {
        let requests = BootstrapRequests::default();
        let mut answers = Vec::from_iter(std::iter::from_fn(|| requests.add()));
        assert_eq!(answers.len(), WAITING_MAX);
        answers.truncate(1);
        assert_eq!(requests.take().len(), 1);
        assert!(requests.take().is_empty());
    }
}
