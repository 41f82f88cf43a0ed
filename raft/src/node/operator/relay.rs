//! Carries an operator's request from any node to the leader, and the answer back.
//!
//! Nodes reach each other only at their peer ports. The bytes mean nothing here: the owner of the
//! leading node reads them and decides what they may do. A request is sent once.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::node::peers::control::{Answer, RelayedRequest, Request};
use crate::node::shared::context::NodeContext;
use crate::transport::CONTROL_BYTES_MAX;

/// Most requests that wait for the node's owner.
const QUEUE_MAX: usize = 16;

/// Longest answer, in bytes: what a control message has room for.
pub const RELAYED_BYTES_MAX: usize = CONTROL_BYTES_MAX - 64;

/// Time limit for the leader's answer.
const RELAY_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns the requests that other nodes pass on from now on; `None` from the second call on.
pub(crate) fn open(context: &NodeContext) -> Option<mpsc::Receiver<RelayedRequest>> {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    context.relayed.set(sender).ok().map(|()| receiver)
}

/// Sends a request to the leader. An error is a sentence for the operator.
pub(crate) async fn send(context: &NodeContext, bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    let leader = context.read_metrics(|metrics| {
        metrics
            .membership_config
            .get_node(&metrics.current_leader?)
            .cloned()
    });
    let leader = leader.ok_or("no leader is known")?;
    let answer =
        context
            .dialer
            .control(&leader.raft, Request::Relay(bytes).encode(), RELAY_TIMEOUT);
    let why = match answer.await.map(|bytes| Answer::decode(&bytes)) {
        Ok(Some(Answer::Relay(bytes))) => return Ok(bytes),
        Ok(Some(Answer::Refused(why))) => why,
        Ok(_) => "its reply is invalid".to_owned(),
        Err(error) => format!("{error}; the outcome is not known"),
    };
    Err(format!(
        "no answer from the leader {}: {why}",
        leader.client
    ))
}

/// Has the owner of this node answer a request.
pub(crate) async fn answer(context: &NodeContext, bytes: Vec<u8>) -> Answer {
    let refused = |why: &str| Answer::Refused(why.to_owned());
    let Some(queue) = context.relayed.get() else {
        return refused("its admin endpoint is off");
    };
    let (answer, answered) = oneshot::channel();
    if queue.try_send(RelayedRequest { bytes, answer }).is_err() {
        return refused("it has too many requests in flight");
    }
    match answered.await {
        Ok(bytes) if bytes.len() <= RELAYED_BYTES_MAX => Answer::Relay(bytes),
        _ => refused("its reply can't be relayed: use its own admin endpoint"),
    }
}
