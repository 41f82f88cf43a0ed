//! A network in memory that treats connections as TCP does.
//!
//! The kernel's side of each host is here: what a process has sent is still delivered after the
//! process is killed, and what comes for it then is answered with a reset. Packets of one direction
//! stay in order. Where no packet gets through they are sent again, after a pause that doubles.
//!
//! | module | |
//! |---|---|
//! | `connection` | one connection: what is on its way and what has arrived |
//! | `state` | all connections and hosts, and what happens to them at which time |
//! | `socket` | the ends that processes have in their hands |

mod connection;
mod socket;
mod state;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use client::{MemoryFuture, MemoryNetwork, MemoryStream};
use storage::SimulatedDisk;
use support::machine::{Connecting, Promise, SimulatedListener, SimulatedMachine, SimulatedStream};

use crate::context::{self, HostId};
use socket::{Dialling, Listener};
use state::SharedState;

pub(crate) use state::{Latency, address_of};

/// The network. Clones share it.
#[derive(Clone)]
pub(crate) struct Network(SharedState);

impl Network {
    /// Makes a network between so many hosts.
    pub(crate) fn new(seed: u64, hosts: usize, latency: Latency) -> Self {
        Self(SharedState::new(seed, hosts, latency))
    }

    /// Listens at `address`, for the process that runs now.
    pub(crate) fn listen(&self, address: SocketAddr) -> Box<dyn SimulatedListener> {
        self.0.lock().listen(address);
        Box::new(Listener::new(self.0.clone(), address))
    }

    /// Connects to `address`, for the process that runs now.
    fn dial(&self, address: SocketAddr) -> Dialling {
        let id = self.0.lock().dial(context::host(), address);
        Dialling::new(self.0.clone(), id)
    }

    /// Delivers what is due.
    pub(crate) fn deliver(&self) {
        self.0.lock().deliver();
    }

    /// Returns the number of hosts.
    pub(crate) fn hosts(&self) -> usize {
        self.0.lock().kernels.len()
    }

    /// Has every packet take so many milliseconds longer than usual.
    pub(crate) fn set_delay(&self, ms: u64) {
        self.0.lock().delay_ms = ms;
    }

    /// Has the address of host `named` lead to `reached`, for new connections of `from`.
    pub(crate) fn route(&self, from: HostId, named: HostId, reached: HostId) {
        self.0.lock().routes.insert((from, named), reached);
    }

    /// Returns for how many milliseconds no bytes have come from one host to the other.
    pub(crate) fn silence_ms(&self, from: HostId, to: HostId) -> u64 {
        context::now_ms() - self.0.lock().heard_at.get(&(from, to)).unwrap_or(&0)
    }

    /// Lets no packet through from one host to the other.
    pub(crate) fn cut(&self, from: HostId, to: HostId) {
        *self.0.lock().cuts.entry((from, to)).or_default() += 1;
    }

    /// Undoes one such cut. There may be others.
    pub(crate) fn mend(&self, from: HostId, to: HostId) {
        let mut state = self.0.lock();
        let cuts = state.cuts.entry((from, to)).or_default();
        *cuts = cuts.saturating_sub(1);
    }

    /// Has new connections in these directions refused, or ends that.
    pub(crate) fn refuse(&self, links: &[(HostId, HostId)], refuses: bool) {
        let refused = &mut self.0.lock().refused;
        refused.retain(|link| !links.contains(link));
        if refuses {
            refused.extend(links);
        }
    }

    /// Resets all connections that were dialled in these directions.
    pub(crate) fn reset_connections(&self, links: &[(HostId, HostId)]) {
        self.0.lock().reset_connections(links);
    }

    /// Has the present connections of a host carry nothing, or ends that.
    pub(crate) fn silence_connections(&self, host: HostId, is_silent: bool) {
        self.0.lock().silence_connections(host, is_silent);
    }

    /// Returns the numbers of the open connections to an address, the oldest first.
    pub(crate) fn connections_to(&self, address: SocketAddr) -> Vec<u64> {
        self.0.lock().connections_to(address)
    }

    /// Has one connection carry nothing from now on, like a firewall that has forgotten it. The
    /// kernel that dialled it notices only after so many milliseconds.
    pub(crate) fn drop_connection(&self, id: u64, unnoticed_ms: u64) {
        self.0.lock().drop_connection(id, unnoticed_ms);
    }

    /// Switches a host off: nothing more comes from it, not even the end of a connection.
    pub(crate) fn switch_off(&self, host: HostId) {
        self.0.lock().switch_off(host);
    }

    /// Switches a host on again. It knows nothing of its connections.
    pub(crate) fn switch_on(&self, host: HostId) {
        self.0.lock().switch_on(host);
    }

    /// Notes the disk of a host's process. After a crash at one of its operations nothing more is
    /// sent.
    pub(crate) fn attach_disk(&self, host: HostId, disk: SimulatedDisk) {
        self.0.lock().disks.insert(host, disk);
    }

    /// Returns how long a disk takes for its next write, in milliseconds.
    pub(crate) fn disk_ms(&self) -> u64 {
        self.0.lock().disk_ms()
    }

    /// Has the disk of a host stand still for so many milliseconds.
    pub(crate) fn stall_disk(&self, host: HostId, ms: u64) {
        let until = &mut self.0.lock().kernels[host.0].disk_stalled_until;
        *until = (context::now_ms() + ms).max(*until);
    }

    /// Ends all stalls of a host's disk.
    pub(crate) fn resume_disk(&self, host: HostId) {
        self.0.lock().kernels[host.0].disk_stalled_until = 0;
    }

    /// Blocks the thread that serves a host's clients at this port, until the server's next start.
    pub(crate) fn block_server(&self, host: HostId, port: u16) {
        self.0.lock().kernels[host.0].blocked_port = Some(port);
    }

    /// Returns for how many more milliseconds the disk of the running process stands still.
    pub(crate) fn disk_stall_ms(&self) -> u64 {
        let until = self.0.lock().kernels[context::host().0].disk_stalled_until;
        until.saturating_sub(context::now_ms())
    }

    /// Returns the promises that were sent since the last call.
    pub(crate) fn take_promises(&self) -> Vec<Promise> {
        std::mem::take(&mut self.0.lock().promises)
    }

    /// Returns a hash of all that was delivered.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.0.lock().fingerprint
    }
}

impl SimulatedMachine for Network {
    fn connect(&self, address: SocketAddr) -> Connecting {
        let dialling = self.dial(address);
        Box::pin(async move {
            let stream: Box<dyn SimulatedStream> = Box::new(dialling.await?);
            Ok(stream)
        })
    }

    fn disk_time(&self) -> Duration {
        Duration::from_millis(self.disk_stall_ms() + self.disk_ms())
    }

    fn is_server_blocked(&self) -> bool {
        self.0.lock().kernels[context::host().0]
            .blocked_port
            .is_some()
    }

    fn promise(&self, promise: Promise) {
        self.0.lock().promises.push(promise);
    }
}

impl MemoryNetwork for Network {
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>> {
        Box::pin(std::future::ready(vec![name.to_owned()]))
    }

    fn connect<'a>(&'a self, to: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>> {
        Box::pin(async move {
            let address: SocketAddr = to.parse().map_err(io::Error::other)?;
            let stream: Box<dyn MemoryStream> = Box::new(self.dial(address).await?);
            Ok(stream)
        })
    }
}
