//! The clients of a run: they carry out what workloads decide, and record what they see. A
//! [`Dialer`] gives them their network, so `jepsen` and the simulation have the same clients.
//!
//! Most workloads are plain data in the crate [`workload`]; `drive` carries their steps out.
//! Those that are about connections are here, one file each, and those of later protocol levels in
//! `level2` and `level3`. Either way clients work until they are told to stop, and then come to the
//! end of what they are doing.
//!
//! A new workload is a function there or a file here, and a variant of [`Workload`].

mod cancellations;
mod dial;
mod drive;
mod idle_session;
mod jobs;
mod last_client;
mod level2;
mod level3;
pub mod official;
mod queues;
mod raw_client;
mod reconnects;
mod register;
mod witness;
mod worker;

use clap::ValueEnum;

use checker::Error;

pub use dial::{ByteStream, Connecting, Connection, Dialer, HTTP_PORT, answer_challenge};
pub use idle_session::IdleSession;
pub use last_client::acquire_every_key;
pub use level2::{Visit, Waiters};
pub use level3::once;
pub use raw_client::{Connector, SentCall, Session};
pub use worker::{ClientSetup, Clients, Worker};

/// A workload by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Few keys, many clients of both kinds
    Mutex,
    /// Many keys, each with one client that tries
    Uncontended,
    /// Holds that outlive their lease
    Expiry,
    /// Queues in which clients vanish
    Queues,
    /// Storms of immediate tries
    TryLock,
    /// Releases with stale and foreign tokens
    StaleTokens,
    /// Connections that come and go
    Reconnects,
    /// Callers that drop their futures, beside others on the same client
    Cancellations,
    /// A register behind a lock, with and without a check of tokens
    Register,
    /// Hundreds of clients on few connections, thousands of keys
    Crowd,
    /// Holders that renew, by hand or automatically, and watchers
    Renewals,
    /// Acquires that are repeated, replaced, withdrawn or delayed
    Claims,
    /// Readers, writers and holders of permits on the same keys
    Shared,
    /// Callers of the HTTP API on any node, beside other clients
    Http,
    /// Holders that keep their locks for long, and a witness of when they could renew
    Holders,
    /// Sticky locks under names that race and cancel, beside ordinary lockers
    Sticky,
    /// Hosts with different wall clocks that run two jobs once in every period
    Once,
    /// Urgent waiters among ordinary ones, for a lock and for a pool of permits
    Pools,
    /// Runners whose runs fail, are cancelled or missed, and come late, twice or from wrong clocks
    Jobs,
    /// Jobs that are nearly always at work, beside holds that outlive their lease
    Finishes,
}

impl Workload {
    /// Returns its name on the command line and in histories.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no workload is hidden");
        value.get_name().to_owned()
    }

    /// Starts its clients.
    pub fn start(self, clients: &mut Clients) -> Result<(), Error> {
        match self {
            Self::Mutex => drive::start(clients, workload::mutex),
            Self::Uncontended => drive::start(clients, workload::uncontended),
            Self::Expiry => drive::start(clients, workload::expiry),
            Self::Queues => queues::start(clients),
            Self::TryLock => drive::start(clients, workload::try_lock),
            Self::StaleTokens => drive::start(clients, workload::stale_tokens),
            Self::Reconnects => reconnects::start(clients),
            Self::Cancellations => cancellations::start(clients),
            Self::Register => register::start(clients),
            Self::Crowd => drive::start(clients, workload::crowd),
            Self::Renewals => level2::renewals(clients),
            Self::Claims => level2::claims(clients),
            Self::Shared => level2::shared(clients),
            Self::Http => level2::http(clients),
            Self::Holders => level2::holders(clients),
            Self::Sticky => level3::sticky::start(clients),
            Self::Once => once::start(clients),
            Self::Pools => level2::pools(clients),
            Self::Jobs => jobs::start(clients),
            Self::Finishes => {
                once::start_finishes(clients)?;
                drive::start(clients, workload::expiry)
            }
        }
    }
}
