//! The processes of clients. Some are killed and come back as others, some stand still for a while.

use std::ops::Range;

use callers::{ClientSetup, Clients, Workload};
use checker::history::{EventKind, FaultBegan, FaultEnded};
use fastrand::Rng;

use crate::clients;
use crate::context::{HostId, enter, now_ms};
use crate::process::Process;
use crate::settings::Settings;

/// How many numbers the clients of one process have.
const CLIENTS_PER_PROCESS: u32 = 1000;

/// The number of the first pause. The faults of nodes have smaller ones.
const FIRST_PAUSE: u64 = 1 << 32;

/// The fault that checkers know a pause by.
const PAUSE: &str = "client-paused";

/// How long a process stands still, in milliseconds.
const PAUSE_MS: Range<u64> = 10..8_000;

/// All processes of clients.
pub(crate) struct ClientHosts {
    setup: ClientSetup,
    hosts: Vec<ClientHost>,
    workloads: Vec<Workload>,
    periods: Option<u64>,
    random: Rng,
    pause_ms: Range<u64>,
    next_at: u64,
    next_client: u32,
    next_pause: u64,
}

struct ClientHost {
    id: HostId,
    process: Option<Process<()>>,
    /// The pause that it is in, and its end.
    paused: Option<(u64, u64)>,
}

impl ClientHosts {
    /// Starts clients on all hosts.
    pub(crate) fn start(settings: &Settings, setup: ClientSetup) -> Self {
        let host = |client| ClientHost {
            id: HostId(settings.node_hosts() + client),
            process: None,
            paused: None,
        };
        let mut hosts = Self {
            setup,
            hosts: (0..settings.client_hosts()).map(host).collect(),
            random: Rng::with_seed(settings.seed ^ 0xC11E),
            pause_ms: settings.client_pause_ms.clone(),
            workloads: settings.workloads.clone(),
            periods: settings.periods,
            next_at: 0,
            next_client: 1,
            next_pause: FIRST_PAUSE,
        };
        (0..settings.client_hosts()).for_each(|host| hosts.start_process(host));
        hosts.next_at = hosts.random.u64(hosts.pause_ms.clone());
        hosts
    }

    fn start_process(&mut self, host: usize) {
        enter(self.hosts[host].id);
        let workload = self.workloads[self.random.usize(..self.workloads.len())];
        let clients = Clients::new(self.setup.clone(), self.random.u64(..), self.next_client);
        self.next_client += CLIENTS_PER_PROCESS;
        let id = self.hosts[host].id;
        self.hosts[host].process = Some(match self.periods {
            Some(periods) => Process::start(id, clients::run_jobs(clients, host, periods)),
            None => Process::start(id, clients::run(clients, workload)),
        });
    }

    /// Has something happen to a process, if it is time.
    pub(crate) fn disturb(&mut self) {
        if now_ms() < self.next_at {
            return;
        }
        self.next_at = now_ms() + self.random.u64(self.pause_ms.clone());
        let host = self.random.usize(0..self.hosts.len());
        if self.hosts[host].paused.is_some() {
            return;
        }
        // A new process begins at its current period. So one lives on, and sees every period.
        let must_live = self.periods.is_some() && host == 0;
        if self.random.bool() && !must_live {
            tracing::info!(
                host,
                "a process of clients is killed, and another one starts"
            );
            self.hosts[host].process = None;
            self.start_process(host);
        } else {
            let pause = self.next_pause;
            self.next_pause += 1;
            let until = now_ms() + self.random.u64(PAUSE_MS);
            self.hosts[host].paused = Some((pause, until));
            self.setup
                .connector
                .recorder
                .write(EventKind::Began(FaultBegan {
                    fault: pause,
                    kind: PAUSE.to_owned(),
                    aim: String::new(),
                    targets: Vec::new(),
                    leader: None,
                }));
        }
    }

    /// Lets all clients run for a millisecond.
    pub(crate) fn step(&mut self) {
        for host in &mut self.hosts {
            if let Some((pause, until)) = host.paused {
                if now_ms() < until {
                    continue;
                }
                host.paused = None;
                self.setup
                    .connector
                    .recorder
                    .write(EventKind::Ended(FaultEnded {
                        fault: pause,
                        evidence: 1,
                        counted: String::new(),
                    }));
            }
            if let Some(process) = &mut host.process {
                process.step();
            }
        }
    }

    /// Returns true if all clients have come to their end.
    pub(crate) fn have_ended(&self) -> bool {
        let mut processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        processes.all(Process::has_ended)
    }

    /// Ends all clients, and starts the last one.
    pub(crate) fn start_last(&mut self) {
        for host in &mut self.hosts {
            host.process = None;
        }
        let id = self.hosts[0].id;
        enter(id);
        let main = clients::run_last(self.setup.clone());
        self.hosts[0].process = Some(Process::start(id, main));
    }
}
