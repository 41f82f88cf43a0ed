//! Opens and accepts the [tunnels](Tunnel) on which a follower relays HTTP requests to the leader.

use tokio::sync::mpsc;

use crate::node::shared::context::NodeContext;
use crate::transport::Tunnel;

/// The first format version with tunnels. A node writes it only after the switch, when every member
/// reads it, so an older build is never dialled for one.
const FIRST_VERSION: u8 = support::format_version::CLAIMS;

/// Most accepted tunnels that wait for the node's owner.
const QUEUE_MAX: usize = 16;

/// The reason why no tunnel was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TunnelError {
    /// This node has not applied the switch to a format version with tunnels.
    OldFormat,
    /// The other node is no member, or did not accept the connection.
    Unreachable,
}

/// Returns the tunnels that other nodes open from now on; `None` from the second call on.
pub(crate) fn listen(context: &NodeContext) -> Option<mpsc::Receiver<Tunnel>> {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    context.tunnels.set(sender).ok().map(|()| receiver)
}

/// Passes an accepted tunnel to the node's owner, or closes it.
pub(crate) fn accept(context: &NodeContext, tunnel: Tunnel) {
    if let Some(queue) = context.tunnels.get() {
        let _ = queue.try_send(tunnel);
    }
}

/// Opens a tunnel to the member `id`.
pub(crate) async fn open(context: &NodeContext, id: u64) -> Result<Tunnel, TunnelError> {
    if context.identity.versions().writes < FIRST_VERSION {
        return Err(TunnelError::OldFormat);
    }
    let member = context.read_metrics(|metrics| metrics.membership_config.get_node(&id).cloned());
    let member = member.ok_or(TunnelError::Unreachable)?;
    let opened = context.dialer.tunnel(&member.raft, id).await;
    opened.map_err(|_| TunnelError::Unreachable)
}
