//! The services that a call needs from the connections. The dispatcher provides them.

use tokio::runtime::Handle;
use tokio::sync::oneshot::error::RecvError;
use tokio::time::Instant;
use wire::Owner;

use super::claim::BackgroundWithdrawal;
use super::limits::CallLimits;
use super::request::Call;
use crate::{Error, Obstacle};

pub(crate) trait Carrier: BackgroundWithdrawal + 'static {
    fn limits(&self) -> &CallLimits;

    /// Returns the runtime of the client's tasks.
    fn runtime(&self) -> &Handle;

    fn random(&self) -> u32;

    /// Returns an owner that was not used before; always `None` once all are used up.
    fn next_owner(&self) -> Option<Owner>;

    /// Gives a call to a connection, or queues it.
    fn submit(&self, call: Call);

    /// Awaits the answer to a call that ends at `deadline`.
    async fn receive<T>(
        &self,
        answer: impl Future<Output = Result<Result<T, Error>, RecvError>>,
        deadline: Instant,
    ) -> Result<T, Error>;

    /// Cancels an acquire whose caller is gone.
    fn cancel_acquire(&self, owner: Owner);

    /// Returns at `moment`, or as soon as the client is being closed.
    async fn pause_until(&self, moment: Instant);

    /// Returns whether no acquire is accepted any more.
    fn is_closing(&self) -> bool;

    /// Returns why calls do not reach the leader, if that is known.
    fn obstacle(&self) -> Option<Obstacle>;
}
