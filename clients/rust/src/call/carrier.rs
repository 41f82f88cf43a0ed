//! The services that a call needs from the connections. The dispatcher provides them, and this
//! trait keeps `call` from depending on `connection`.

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

    /// Returns a random number for the jitter of a pause.
    fn random(&self) -> u32;

    /// Returns a new owner id, by which a reply is matched to its request. Returns `None` once all
    /// ids are used up.
    fn next_owner(&self) -> Option<Owner>;

    /// Passes a call to the leader's session, or queues it until there is one.
    fn submit(&self, call: Call);

    /// Awaits the result of a submitted call that ends at `deadline`. If the client's tasks do not
    /// deliver one, the outcome is [`Error::Indeterminate`].
    async fn receive<T>(
        &self,
        answer: impl Future<Output = Result<Result<T, Error>, RecvError>>,
        deadline: Instant,
    ) -> Result<T, Error>;

    /// Cancels an acquire whose caller is gone.
    fn cancel_acquire(&self, owner: Owner);

    /// Returns at `moment`, or as soon as the client is being closed.
    async fn pause_until(&self, moment: Instant);

    /// Returns true once closing has begun, so that no new acquire is accepted.
    fn is_closing(&self) -> bool;

    /// Returns why calls do not reach the leader, if that is known.
    fn obstacle(&self) -> Option<Obstacle>;
}
