//! The evidence that a client could be served: the [`Probe`]s of the witness in its process.
//!
//! A probe needs all that the client needs: its process, the network, a leader and a quorum's
//! disks. A starved machine makes probes rare, so a bound that is counted in probes holds on any
//! machine, and needs no quiet time.

use crate::history::{History, MS, Probe};

/// The most time that one probe vouches for, in nanoseconds: twice the pause of a witness.
const PROBE_NS_MAX: u64 = 200 * MS;

/// Returns the probes that vouch for `client` and were answered from `from` to `to`, in order.
pub(super) fn probes(
    history: &History,
    client: u32,
    (from, to): (u64, u64),
) -> impl Iterator<Item = &(u64, Probe)> {
    let first = history.probes.partition_point(|(at, _)| *at < from);
    let during = history.probes[first..].iter();
    during
        .take_while(move |(at, _)| *at <= to)
        .filter(move |(_, probe)| probe.clients.contains(&client))
}

/// Returns for how much of `time` a node was seen to serve the process of `client`, in nanoseconds.
pub(super) fn served_ns(history: &History, client: u32, node: &str, time: (u64, u64)) -> u64 {
    let at_node = probes(history, client, time).filter(|(_, probe)| probe.node == node);
    let answers: Vec<u64> = at_node.map(|(at, _)| *at).collect();
    let gaps = answers.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.map(|gap| gap.min(PROBE_NS_MAX)).sum()
}
