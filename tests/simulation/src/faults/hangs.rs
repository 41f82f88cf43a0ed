//! A disk or a log that hangs for good, while the rest of the process runs. The other nodes have to
//! serve without this one, and no node may look ready while they don't.

use std::pin::pin;

use futures_util::future::select;
use storage::Crash;

use super::fault::Fault;
use super::sessions::flood;
use crate::context::{HostId, now_ms};
use crate::node::CLIENT_PORT;

/// After so many milliseconds an operator resets the machine. It is longer than the checkers let
/// clients go unserved.
const HANG_MS_MAX: u64 = 25_000;

/// How long releases pile up behind a disk that hangs, in milliseconds.
const FLOOD_MS: u64 = 1_000;

/// Has no write of a node return. In half of the cases its log soon has no room for more.
pub(super) async fn hang_disk(mut fault: Fault) {
    let node = fault.aim();
    fault.network.stall_disk(HostId(node), 2 * HANG_MS_MAX);
    if fault.random.bool() {
        select(pin!(flood(&fault, node)), pin!(fault.sleep(FLOOD_MS))).await;
    }
    reset_machine(&fault, node).await;
    fault.network.resume_disk(HostId(node));
}

/// Blocks the thread that serves clients, as a line for a log that is not read would. Raft's thread
/// continues.
pub(super) async fn hang_log(mut fault: Fault) {
    let node = fault.aim();
    fault.network.block_server(HostId(node), CLIENT_PORT);
    reset_machine(&fault, node).await;
}

/// Cuts the power of a node once another one has granted in its place, or after a long time.
async fn reset_machine(fault: &Fault, node: usize) {
    let end = now_ms() + HANG_MS_MAX;
    fault.last().await;
    let before = fault.cluster().greatest_token();
    fault
        .until(|cluster| {
            let is_replaced = cluster.leader.is_some_and(|leader| leader.0 != node);
            now_ms() >= end || (is_replaced && cluster.greatest_token() > before)
        })
        .await;
    fault.node(node).crash(Crash::PowerCut);
}
