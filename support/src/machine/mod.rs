//! The machine that a process runs on: either the operating system, or a simulated one.
//!
//! A simulation runs all nodes of a cluster in one thread, with a time, a network and disks of its
//! own, so that a run can be repeated step by step. Most of a node takes part in that as it is.
//! What would not wait for that thread goes through here: connections ([`net`](crate::net)), work
//! that blocks, and threads. A thread of a simulation has a `SimulatedMachine`. Every other one
//! has the operating system.
//!
//! The hooks need the feature `simulation`, which only `tests/simulation` turns on. Without it
//! [`is_simulated`] is always false, and everything else here goes straight to tokio.

mod promise;
#[cfg(feature = "simulation")]
mod simulation;

use tokio::task::JoinHandle;

use crate::task::boxed;

pub use promise::Promise;
#[cfg(feature = "simulation")]
pub(crate) use simulation::simulated;
#[cfg(feature = "simulation")]
pub use simulation::{Connecting, SimulatedListener, SimulatedMachine, SimulatedStream, simulate};

/// Returns true in a thread of a simulation. It has no other threads, and no work may block it.
#[inline]
pub fn is_simulated() -> bool {
    #[cfg(feature = "simulation")]
    if simulated().is_some() {
        return true;
    }
    false
}

/// Reports a promise before it is sent, so that a simulation can compare it with the disk. Frames
/// are encrypted, so its network cannot read them. Does nothing on a real machine.
#[inline]
#[cfg_attr(not(feature = "simulation"), expect(unused_variables))]
pub fn promise(promise: Promise) {
    #[cfg(feature = "simulation")]
    if let Some(machine) = simulated() {
        machine.promise(promise);
    }
}

/// Spawns a task of the thread that serves clients. A simulation has one thread for everything, so
/// it stops this task to simulate that thread in a call that never returns.
pub fn spawn_server_task(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let task = boxed(task);
    #[cfg(feature = "simulation")]
    if let Some(machine) = simulated() {
        return tokio::spawn(simulation::unless_blocked(machine, task));
    }
    tokio::spawn(task)
}

/// Runs `work`, which waits for the disk, where it does not hold up the runtime.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "simulation")]
    if let Some(machine) = simulated() {
        return tokio::spawn(boxed(async move {
            tokio::time::sleep(machine.disk_time()).await;
            work()
        }));
    }
    tokio::task::spawn_blocking(work)
}
