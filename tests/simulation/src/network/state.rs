//! All hosts and connections, and what happens to them at which time.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use fastrand::Rng;
use storage::SimulatedDisk;
use support::machine::Promise;

use super::connection::{Connection, End, Packet};
use crate::context::{HostId, now_ms};

/// The pause before a packet is sent again that did not get through, in milliseconds. It doubles
/// from one to the other.
const RETRY_MS: Range<u64> = 200..1600;

/// The same after the process has closed its end. Nothing waits for these packets, so they can
/// arrive long after an outage, and behind what the process has sent on its next connection.
const CLOSED_RETRY_MS: Range<u64> = 200..6400;

/// How long a host may delay an acknowledgement, as Linux does, in milliseconds.
const DELAYED_ACK_MS: u64 = 40;

/// The pause before the first packet of a connection is sent again.
const DIAL_RETRY_MS: Range<u64> = 1000..4000;

/// Time between two looks for connections whose other host is silent, in milliseconds.
const PROBE_MS: u64 = 1000;

/// For how long it may be silent unless the process sets a limit, in milliseconds.
const SILENT_MS_MAX: u64 = 10_000;

/// The first port that a host dials from.
const FIRST_OWN_PORT: u16 = 30_000;

/// How long packets and disks take.
#[derive(Clone, Debug)]
pub(crate) struct Latency {
    /// The time that most packets take, in milliseconds; at least 1.
    pub(crate) usual_ms: Range<u64>,
    /// The time that the others take.
    pub(crate) late_ms: Range<u64>,
    /// How many of a thousand are late.
    pub(crate) late_permille: u32,
    /// The time that a disk takes for one write, in milliseconds.
    pub(crate) disk_ms: Range<u64>,
    /// How many of a thousand writes are taken in part, and so arrive in pieces.
    pub(crate) split_permille: u32,
    /// How many of a thousand dials arrive twice. The second connection is closed unused.
    pub(crate) duplicate_permille: u32,
}

/// Something that is to happen.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The first packet of this end is due.
    Packet { connection: u64, from: usize },
    /// The first packet of a new connection arrives.
    Dial(u64),
    /// The answer to it arrives.
    Dialled(u64),
    /// The host closes a connection that no process has asked for.
    Disown(u64),
    /// The kernels look for silent hosts.
    Probe,
}

/// A connection that is being made.
#[derive(Debug)]
struct Dial {
    host: HostId,
    from: SocketAddr,
    to: SocketAddr,
    retry_ms: u64,
    /// The answer, which may still be on its way.
    answer: Option<Result<u64, io::ErrorKind>>,
    has_arrived: bool,
    waker: Option<Waker>,
}

/// A port with the connections that no process has accepted yet.
#[derive(Debug, Default)]
struct Port {
    waiting: VecDeque<u64>,
    waker: Option<Waker>,
}

/// A host's kernel.
#[derive(Debug)]
pub(super) struct Kernel {
    is_on: bool,
    pub(super) disk_stalled_until: u64,
    /// The port of a thread that blocks until its process ends. Nothing is accepted or read there.
    pub(super) blocked_port: Option<u16>,
    next_port: u16,
}

/// The state as the network and all sockets share it.
#[derive(Clone)]
pub(super) struct SharedState(Arc<Mutex<NetworkState>>);

impl SharedState {
    pub(super) fn new(seed: u64, hosts: usize, latency: Latency) -> Self {
        let state = NetworkState::new(seed, hosts, latency);
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct NetworkState {
    random: Rng,
    latency: Latency,
    /// The time that a fault adds to each packet.
    pub(super) delay_ms: u64,
    pub(super) kernels: Vec<Kernel>,
    /// The directions in which new connections are refused.
    pub(super) refused: Vec<(HostId, HostId)>,
    /// The host that one reaches under the address of another, where that has moved.
    pub(super) routes: BTreeMap<(HostId, HostId), HostId>,
    /// When bytes arrived last in a direction.
    pub(super) heard_at: BTreeMap<(HostId, HostId), u64>,
    /// How many faults let nothing through in a direction.
    pub(super) cuts: BTreeMap<(HostId, HostId), u32>,
    /// The disk of each node's process.
    pub(super) disks: BTreeMap<HostId, SimulatedDisk>,
    /// The promises that the running process has sent in this step.
    pub(super) promises: Vec<Promise>,
    ports: BTreeMap<SocketAddr, Port>,
    connections: BTreeMap<u64, Connection>,
    dials: BTreeMap<u64, Dial>,
    /// By time and number.
    events: BTreeMap<(u64, u64), Event>,
    next_number: u64,
    pub(super) fingerprint: u64,
}

/// Returns the address of a port of a host.
pub(crate) fn address_of(host: HostId, port: u16) -> SocketAddr {
    let number = u8::try_from(host.0 + 1).expect("hosts are few");
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, number)), port)
}

fn host_of(address: SocketAddr) -> HostId {
    match address.ip() {
        IpAddr::V4(ip) => HostId(usize::from(ip.octets()[3]) - 1),
        IpAddr::V6(_) => panic!("no host has such an address"),
    }
}

impl NetworkState {
    fn new(seed: u64, hosts: usize, latency: Latency) -> Self {
        let kernels = (0..hosts).map(|_| Kernel {
            is_on: true,
            disk_stalled_until: 0,
            blocked_port: None,
            next_port: FIRST_OWN_PORT,
        });
        let mut state = Self {
            random: Rng::with_seed(seed),
            latency,
            kernels: kernels.collect(),
            cuts: BTreeMap::new(),
            disks: BTreeMap::new(),
            promises: Vec::new(),
            ports: BTreeMap::new(),
            connections: BTreeMap::new(),
            dials: BTreeMap::new(),
            events: BTreeMap::new(),
            next_number: 0,
            fingerprint: 0,
            delay_ms: 0,
            refused: Vec::new(),
            routes: BTreeMap::new(),
            heard_at: BTreeMap::new(),
        };
        state.plan(PROBE_MS, Event::Probe);
        state
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn plan(&mut self, at: u64, event: Event) {
        let number = self.number();
        self.events.insert((at, number), event);
    }

    fn packet_ms(&mut self) -> u64 {
        let is_late = self.random.u32(0..1000) < self.latency.late_permille;
        let range = match is_late {
            true => &self.latency.late_ms,
            false => &self.latency.usual_ms,
        };
        self.random.u64(range.clone()).max(1) + self.delay_ms
    }

    pub(super) fn disk_ms(&mut self) -> u64 {
        self.random.u64(self.latency.disk_ms.clone())
    }

    /// Returns true if packets get from one host to the other.
    fn is_open(&self, from: HostId, to: HostId) -> bool {
        let is_on = |host: HostId| self.kernels[host.0].is_on;
        let cuts = self.cuts.get(&(from, to));
        is_on(from) && is_on(to) && cuts.is_none_or(|cuts| *cuts == 0)
    }

    fn note(&mut self, what: [u64; 3]) {
        let mut hasher = std::hash::DefaultHasher::new();
        hasher.write_u64(self.fingerprint);
        hasher.write_u64(now_ms());
        what.iter().for_each(|part| hasher.write_u64(*part));
        self.fingerprint = hasher.finish();
    }

    /// Brings about everything that is due.
    pub(super) fn deliver(&mut self) {
        while let Some(first) = self.events.first_entry()
            && first.key().0 <= now_ms()
        {
            match first.remove() {
                Event::Packet { connection, from } => self.deliver_packets(connection, from),
                Event::Dial(dial) => self.deliver_dial(dial),
                Event::Dialled(dial) => self.deliver_answer(dial),
                Event::Disown(dial) => self.stop_dialling(dial),
                Event::Probe => self.probe(),
            }
        }
    }

    // Connections.

    /// Sends a packet behind those that were sent before.
    fn send(&mut self, id: u64, from: usize, packet: Packet) {
        let due = now_ms() + self.packet_ms();
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let sent = &mut connection.ends[from].sent;
        let due = sent.back().map_or(due, |(before, _)| due.max(*before));
        sent.push_back((due, packet));
        if sent.len() == 1 {
            self.plan(
                due,
                Event::Packet {
                    connection: id,
                    from,
                },
            );
        }
    }

    /// Delivers the packets of one direction that are due, and plans the next.
    fn deliver_packets(&mut self, id: u64, from: usize) {
        loop {
            let Some(connection) = self.connections.get(&id) else {
                return;
            };
            let (sender, receiver) = (&connection.ends[from], &connection.ends[1 - from]);
            let is_open = !connection.is_silent && self.is_open(sender.host, receiver.host);
            let Some(connection) = self.connections.get_mut(&id) else {
                return;
            };
            let (sender, receiver) = connection.split(from);
            let Some((due, _)) = sender.sent.front_mut() else {
                break;
            };
            if *due <= now_ms() && !is_open {
                let pauses = if sender.is_open {
                    RETRY_MS
                } else {
                    CLOSED_RETRY_MS
                };
                sender.retry_ms = (sender.retry_ms * 2).clamp(pauses.start, pauses.end);
                *due = now_ms() + sender.retry_ms;
            }
            if *due > now_ms() {
                let due = *due;
                self.plan(
                    due,
                    Event::Packet {
                        connection: id,
                        from,
                    },
                );
                return;
            }
            let was_retransmitted = std::mem::take(&mut sender.retry_ms) > 0;
            let Some((_, packet)) = sender.sent.pop_front() else {
                return;
            };
            // TCP retransmits one segment, and sends the rest once that is acknowledged. So the
            // receiver can act on late bytes before it learns that their sender has closed.
            if was_retransmitted
                && !sender.is_open
                && let Some((due, _)) = sender.sent.front_mut()
            {
                *due = (now_ms() + DELAYED_ACK_MS).max(*due);
            }
            let mut length = 0;
            match packet {
                Packet::Reset => receiver.fail(io::ErrorKind::ConnectionReset),
                Packet::Bytes(_) if !receiver.is_open => {
                    sender.sent.clear();
                    receiver.sent.clear();
                    self.send(id, 1 - from, Packet::Reset);
                }
                Packet::Bytes(bytes) => {
                    length = bytes.len() as u64;
                    self.heard_at.insert((sender.host, receiver.host), now_ms());
                    receiver.received.extend(bytes);
                    receiver.wake_reader();
                }
                Packet::End => {
                    receiver.is_over = true;
                    receiver.wake_reader();
                }
            }
            self.note([id, from as u64, length]);
        }
        self.remove_if_gone(id);
    }

    fn remove_if_gone(&mut self, id: u64) {
        if self.connections.get(&id).is_some_and(Connection::is_gone) {
            self.connections.remove(&id);
        }
    }

    pub(super) fn addresses(&self, id: u64, end: usize) -> (SocketAddr, SocketAddr) {
        let ends = &self.connections[&id].ends;
        (ends[end].address, ends[1 - end].address)
    }

    pub(super) fn read(
        &mut self,
        id: u64,
        end: usize,
        buffer: &mut [u8],
        cx: Option<&Context<'_>>,
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let (own, other) = connection.split(end);
        if self.kernels[own.host.0].blocked_port == Some(own.address.port()) {
            return Poll::Pending;
        }
        if !own.received.is_empty() && !buffer.is_empty() {
            let was_full = other.is_full(own);
            let count = buffer.len().min(own.received.len());
            for (place, byte) in buffer.iter_mut().zip(own.received.drain(..count)) {
                *place = byte;
            }
            if was_full {
                other.wake_writer();
            }
            return Poll::Ready(Ok(count));
        }
        if let Some(error) = own.error {
            return Poll::Ready(Err(error.into()));
        }
        if own.is_over || buffer.is_empty() {
            return Poll::Ready(Ok(0));
        }
        if let Some(cx) = cx {
            own.wait_to_read(cx);
        }
        Poll::Pending
    }

    pub(super) fn write(
        &mut self,
        id: u64,
        end: usize,
        bytes: &[u8],
        cx: &Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let (own, other) = connection.split(end);
        if let Some(error) = own.error {
            return Poll::Ready(Err(error.into()));
        }
        if own.has_shut_down {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if own.is_full(other) {
            own.wait_to_write(cx);
            return Poll::Pending;
        }
        let disk = self.disks.get(&own.host);
        if disk.is_some_and(SimulatedDisk::has_crashed) {
            // The process is dead, and only the simulation does not know it yet.
            return Poll::Ready(Ok(bytes.len()));
        }
        let is_split = bytes.len() > 1 && self.random.u32(..1000) < self.latency.split_permille;
        let bytes = if is_split {
            &bytes[..self.random.usize(1..bytes.len())]
        } else {
            bytes
        };
        self.send(id, end, Packet::Bytes(bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    pub(super) fn set_dead_peer_timeout(&mut self, id: u64, end: usize, limit: Option<Duration>) {
        if let Some(connection) = self.connections.get_mut(&id) {
            // The first probe finds a silence up to one period after it began.
            let ms = limit.map(|limit| (limit.as_millis() as u64).saturating_sub(PROBE_MS));
            connection.ends[end].silent_ms_max = ms;
        }
    }

    pub(super) fn set_reset_on_close(&mut self, id: u64, end: usize, resets: bool) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.ends[end].resets_on_close = resets;
        }
    }

    pub(super) fn shut_down(&mut self, id: u64, end: usize) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let own = &mut connection.ends[end];
        if !own.has_shut_down && own.error.is_none() {
            own.has_shut_down = true;
            self.send(id, end, Packet::End);
        }
    }

    /// The process lets go of its end.
    pub(super) fn close(&mut self, id: u64, end: usize) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let own = &mut connection.ends[end];
        let was_open = std::mem::replace(&mut own.is_open, false);
        if was_open && own.error.is_none() {
            if own.received.is_empty() && !own.resets_on_close {
                self.shut_down(id, end);
            } else {
                // What was sent and not delivered is lost, as with TCP.
                own.sent.clear();
                self.send(id, end, Packet::Reset);
            }
        }
        self.remove_if_gone(id);
    }

    // New connections.

    pub(super) fn dial(&mut self, host: HostId, to: SocketAddr) -> u64 {
        if self.random.u32(..1000) < self.latency.duplicate_permille {
            let duplicate = self.dial_once(host, to);
            self.plan(
                now_ms() + self.latency.late_ms.end,
                Event::Disown(duplicate),
            );
        }
        self.dial_once(host, to)
    }

    fn dial_once(&mut self, host: HostId, to: SocketAddr) -> u64 {
        let moved = self.routes.get(&(host, host_of(to)));
        let to = moved.map_or(to, |reached| address_of(*reached, to.port()));
        let kernel = &mut self.kernels[host.0];
        let from = address_of(host, kernel.next_port);
        kernel.next_port = kernel.next_port.checked_add(1).unwrap_or(FIRST_OWN_PORT);
        let id = self.number();
        let dial = Dial {
            host,
            from,
            to,
            retry_ms: 0,
            answer: None,
            has_arrived: false,
            waker: None,
        };
        self.dials.insert(id, dial);
        let due = now_ms() + self.packet_ms();
        self.plan(due, Event::Dial(id));
        id
    }

    fn deliver_dial(&mut self, id: u64) {
        let Some(dial) = self.dials.get(&id) else {
            return;
        };
        let (host, to) = (dial.host, host_of(dial.to));
        let is_open = self.is_open(host, to) && self.is_open(to, host);
        let refuses = self.refused.contains(&(host, to));
        let Some(dial) = self.dials.get_mut(&id) else {
            return;
        };
        if !is_open {
            dial.retry_ms = (dial.retry_ms * 2).clamp(DIAL_RETRY_MS.start, DIAL_RETRY_MS.end);
            let due = now_ms() + dial.retry_ms;
            self.plan(due, Event::Dial(id));
            return;
        }
        let port = self.ports.get_mut(&dial.to).filter(|_| !refuses);
        dial.answer = Some(match port {
            Some(port) => {
                let ends = [End::new(host, dial.from), End::new(to, dial.to)];
                self.connections.insert(
                    id,
                    Connection {
                        ends,
                        is_silent: false,
                    },
                );
                port.waiting.push_back(id);
                if let Some(waker) = port.waker.take() {
                    waker.wake();
                }
                Ok(id)
            }
            None => Err(io::ErrorKind::ConnectionRefused),
        });
        self.note([id, 2, 0]);
        let due = now_ms() + self.packet_ms();
        self.plan(due, Event::Dialled(id));
    }

    fn deliver_answer(&mut self, id: u64) {
        if let Some(dial) = self.dials.get_mut(&id) {
            dial.has_arrived = true;
            if let Some(waker) = dial.waker.take() {
                waker.wake();
            }
        }
    }

    pub(super) fn dialled(&mut self, id: u64, cx: &Context<'_>) -> Poll<io::Result<u64>> {
        let Some(dial) = self.dials.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        };
        match dial.answer {
            Some(answer) if dial.has_arrived => {
                self.dials.remove(&id);
                Poll::Ready(answer.map_err(io::Error::from))
            }
            _ => {
                dial.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Gives up a connection that is not made yet.
    pub(super) fn stop_dialling(&mut self, id: u64) {
        if let Some(dial) = self.dials.remove(&id)
            && let Some(Ok(connection)) = dial.answer
        {
            self.close(connection, 0);
        }
    }

    pub(super) fn listen(&mut self, address: SocketAddr) {
        let before = self.ports.insert(address, Port::default());
        assert!(before.is_none(), "{address} is taken");
    }

    pub(super) fn accept(&mut self, address: SocketAddr, cx: &Context<'_>) -> Poll<u64> {
        let is_blocked = self.kernels[host_of(address).0].blocked_port == Some(address.port());
        let Some(port) = self.ports.get_mut(&address).filter(|_| !is_blocked) else {
            return Poll::Pending;
        };
        match port.waiting.pop_front() {
            Some(connection) => Poll::Ready(connection),
            None => {
                port.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    pub(super) fn stop_listening(&mut self, address: SocketAddr) {
        let port = self.ports.remove(&address);
        for connection in port.into_iter().flat_map(|port| port.waiting) {
            self.close(connection, 1);
        }
    }

    // Faults.

    pub(super) fn silence_connections(&mut self, host: HostId, is_silent: bool) {
        for connection in self.connections.values_mut() {
            if connection.ends.iter().any(|end| end.host == host) {
                connection.is_silent = is_silent;
            }
        }
    }

    /// Returns the connections to an address that both processes still have, the oldest first.
    pub(super) fn connections_to(&self, address: SocketAddr) -> Vec<u64> {
        let connections = self.connections.iter().filter(|(_, connection)| {
            let mut ends = connection.ends.iter();
            connection.ends[1].address == address && ends.all(|end| end.is_open)
        });
        connections.map(|(id, _)| *id).collect()
    }

    pub(super) fn drop_connection(&mut self, id: u64, unnoticed_ms: u64) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.is_silent = true;
            connection.ends[0].silent_ms_max = Some(unnoticed_ms);
        }
    }

    pub(super) fn reset_connections(&mut self, links: &[(HostId, HostId)]) {
        for connection in self.connections.values_mut() {
            if links.contains(&(connection.ends[0].host, connection.ends[1].host)) {
                for end in &mut connection.ends {
                    end.fail(io::ErrorKind::ConnectionReset);
                }
            }
        }
    }

    pub(super) fn switch_off(&mut self, host: HostId) {
        self.kernels[host.0].is_on = false;
        self.ports.retain(|address, _| host_of(*address) != host);
        // A canary outlives its host, and must not get a connection that the kernel has forgotten.
        let dials = self.dials.extract_if(.., |_, dial| dial.host == host);
        dials
            .filter_map(|(_, dial)| dial.waker)
            .for_each(Waker::wake);
        for connection in self.connections.values_mut() {
            for end in &mut connection.ends {
                if end.host == host {
                    end.is_open = false;
                    end.sent.clear();
                    end.received.clear();
                }
            }
        }
    }

    pub(super) fn switch_on(&mut self, host: HostId) {
        self.kernels[host.0].is_on = true;
        self.kernels[host.0].blocked_port = None;
    }

    /// Breaks connections whose other host has been silent for long, or has forgotten them.
    fn probe(&mut self) {
        let mut broken = Vec::new();
        for (id, connection) in &self.connections {
            for (number, end) in connection.ends.iter().enumerate() {
                let other = &connection.ends[1 - number];
                if !end.is_open || end.error.is_some() {
                    continue;
                }
                let answers = !connection.is_silent
                    && self.is_open(end.host, other.host)
                    && self.is_open(other.host, end.host);
                let is_forgotten = answers && !other.is_open && other.sent.is_empty();
                broken.push((*id, number, answers, is_forgotten && !end.is_over));
            }
        }
        for (id, number, answers, is_forgotten) in broken {
            let Some(connection) = self.connections.get_mut(&id) else {
                continue;
            };
            let end = &mut connection.ends[number];
            if is_forgotten {
                end.fail(io::ErrorKind::ConnectionReset);
            } else if answers {
                end.silent_since = None;
            } else if now_ms() - *end.silent_since.get_or_insert(now_ms())
                >= end.silent_ms_max.unwrap_or(SILENT_MS_MAX)
            {
                end.fail(io::ErrorKind::TimedOut);
            }
        }
        self.plan(now_ms() + PROBE_MS, Event::Probe);
    }
}
