//! The plan of a run: the faults and the clients of one cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

use super::args::{RunArgs, Tls};
use crate::cluster::election_ms;
use crate::nemesis::Fault;
use callers::Workload;
use checker::history::RunInfo;

/// The plan of one run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The description of the run in its history.
    pub(super) info: RunInfo,
    pub(super) time: Duration,
    pub(super) faults: Vec<Fault>,
    pub(super) workloads: Vec<Workload>,
    /// True if others slow the machine down: time limits on answers say nothing then.
    pub(super) is_machine_shared: bool,
    /// The binary under test.
    pub(super) server: PathBuf,
}

impl Plan {
    /// Makes the plan of a run with one cluster, of arguments in which nothing is left open.
    pub(super) fn new(args: &RunArgs) -> Self {
        let faults = args.faults.clone().map_or_else(Vec::new, |faults| faults.0);
        let settings = args.settings.clone().unwrap_or_default().0;
        let workloads = match args.workload {
            Some(workload) => vec![workload],
            None => Workload::value_variants().to_vec(),
        };
        Self {
            info: RunInfo {
                seed: args.seed.unwrap_or_default(),
                nodes: args.nodes.unwrap_or(3),
                tls: args.tls == Some(Tls::On),
                election_ms: election_ms(&settings),
                settings,
                faults: faults.iter().map(|fault| fault.name()).collect(),
                workloads: workloads.iter().map(|workload| workload.name()).collect(),
                repeat: args.repeat(),
            },
            time: Duration::from_secs(60 * args.minutes),
            faults,
            workloads,
            is_machine_shared: args.shared_machine,
            server: args.server.clone().unwrap_or_default(),
        }
    }
}
