//! Faults with clients of their own: hosts that vanish or freeze, and crowds.

use std::ops::Range;

use callers::{Visit, Waiters};
use futures_util::future::join;

use super::fault::Fault;
use crate::context::{HostId, now_ms};
use crate::node::CONNECTIONS_MAX;
use crate::process::Process;

/// The time from the start of a host's clients to its end, in milliseconds.
const LIFE_MS: Range<u64> = 700..4_000;

/// The shortest time for which it stays away, in milliseconds: until its waiters must be gone.
const AWAY_MS_MIN: u64 = 4_000;

/// Switches a host off whose clients hold a key and wait for it.
pub(super) async fn vanish(mut fault: Fault) {
    let kinds = [
        Waiters::Level1,
        Waiters::Level2,
        Waiters::Http,
        Waiters::Official,
    ];
    let waiters = kinds[fault.random.usize(..kinds.len())];
    lose_host(fault, waiters, true).await;
}

/// Stops such clients for good, while their kernel still answers.
pub(super) async fn freeze(fault: Fault) {
    lose_host(fault, Waiters::Official, false).await;
}

async fn lose_host(mut fault: Fault, waiters: Waiters, loses_power: bool) {
    // There is only one such host.
    if std::mem::replace(&mut fault.cluster().has_doomed_host, true) {
        return;
    }
    fault.hit(&[]);
    tracing::info!(?waiters, "wait on a host that is to be lost");
    let (visit, setup) = (fault.visit(), fault.clients.clone());
    let host = HostId(fault.network.hosts() - 2);
    let mut doomed = Process::start(host, visit.clone().queue(setup.clone(), waiters));
    let mut survivor = Process::start(client_host(&fault), visit.clone().wait_behind(setup));
    let end = now_ms() + fault.random.u64(LIFE_MS);
    while now_ms() < end {
        doomed.step();
        survivor.step();
        fault.sleep(1).await;
    }
    if loses_power {
        fault.network.switch_off(host);
    }
    visit.record_vanishing(&fault.cluster().recorder);
    join(finish(&fault, survivor), fault.sleep(AWAY_MS_MIN)).await;
    drop(doomed);
    fault.network.switch_on(host);
    fault.cluster().has_doomed_host = false;
}

/// Brings more HTTP waiters and watchers than a node has connections, and a holder for them.
pub(super) async fn crowd(mut fault: Fault) {
    fault.hit_all();
    let main = Visit::crowd(fault.visit(), fault.clients.clone(), 2 * CONNECTIONS_MAX);
    finish(&fault, Process::start(client_host(&fault), main)).await;
}

fn client_host(fault: &Fault) -> HostId {
    HostId(fault.cluster().nodes.len())
}

async fn finish<T: Send + 'static>(fault: &Fault, mut process: Process<T>) {
    while !process.has_ended() {
        process.step();
        fault.sleep(1).await;
    }
}
