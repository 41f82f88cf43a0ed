//! Processes and hosts that end or stand still.

use storage::Crash;

use super::fault::Fault;

/// Most operations on the disk before the one at which a node crashes.
const OPERATIONS_MAX: u64 = 60;

pub(super) async fn kill(mut fault: Fault) {
    let node = fault.aim();
    crash(&fault, &[node], Crash::Kill).await;
}

pub(super) async fn cut_power_of_one(mut fault: Fault) {
    let node = fault.aim();
    crash(&fault, &[node], Crash::PowerCut).await;
}

pub(super) async fn cut_power_of_all(fault: Fault) {
    crash(&fault, &fault.hit_all(), Crash::PowerCut).await;
}

async fn crash(fault: &Fault, nodes: &[usize], by: Crash) {
    nodes.iter().for_each(|node| fault.node(*node).crash(by));
    fault.keep_down(nodes, fault.last()).await;
}

/// Has a node crash in the middle of an operation on its disk.
pub(super) async fn crash_at_write(mut fault: Fault) {
    let node = fault.aim();
    let operations = fault.random.u64(..OPERATIONS_MAX);
    let by = [Crash::Kill, Crash::PowerCut][fault.random.usize(..2)];
    fault.node(node).disk.crash_after(operations, by);
    fault.keep_down(&[node], fault.last()).await;
    fault.node(node).disk.call_off_faults();
}

/// Stops a process while its clock goes on.
pub(super) async fn pause(mut fault: Fault) {
    let node = fault.aim();
    fault.node(node).paused += 1;
    fault.last().await;
    fault.node(node).paused -= 1;
}

/// Stops a process together with its clock.
pub(super) async fn suspend(mut fault: Fault) {
    let node = fault.aim();
    fault.node(node).suspended += 1;
    fault.last().await;
    fault.node(node).suspended -= 1;
}

pub(super) async fn terminate(mut fault: Fault) {
    let node = fault.aim();
    stop(&fault, node).await;
    fault.keep_down(&[node], fault.last()).await;
}

/// Restarts node after node, without waiting for any to be ready.
pub(super) async fn restart_in_turn(mut fault: Fault) {
    restart_each(&mut fault, |_, _| ()).await;
}

/// The same, with a `change` of each node while it is stopped.
pub(super) async fn restart_each(fault: &mut Fault, change: fn(&mut Fault, usize)) {
    for node in fault.hit_all() {
        stop(fault, node).await;
        change(fault, node);
        fault.sleep(fault.duration_ms / fault.size as u64).await;
    }
}

/// Stops a node in order, and waits for its end.
pub(super) async fn stop(fault: &Fault, node: usize) {
    fault.node(node).terminate();
    let stopped = fault.until(|cluster| !cluster.nodes[node].is_running());
    fault.keep_down(&[node], stopped).await;
}
