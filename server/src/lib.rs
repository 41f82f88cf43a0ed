//! A running node: everything between the clients' sockets and the lock engine.
//!
//! The [`engine`] crate decides which client gets a lock, but it does no I/O and reads no clock.
//! This crate gives it connections, time and configuration. It has no command line. [`start`]
//! assembles a node from its parts and stops them in order, so it is a good place to begin reading.
//!
//! # The path of a request
//!
//! ```text
//! client ─► sessions ─┐                                ┌─► raft::Replica       (cluster mode)
//!                     ├─► driver ─► engine::Consensus ─┤
//! curl ───► http ─────┘   (runs the coordinator)       └─► engine::SingleNode  (single mode)
//! ```
//!
//! 1. [`sessions`] accepts a connection and authenticates the client. One task per connection then
//!    decodes requests and sends them to the driver.
//! 2. [`driver`] is the one task that owns the engine's coordinator, which keeps the queues of
//!    waiters. It passes each request to the coordinator, and proposes the resulting commands in
//!    batches.
//! 3. In a cluster, a batch is applied to the lock table once a majority has it on disk. In single
//!    mode it is applied at once, in memory. The driver sees the same interface in both modes.
//! 4. The driver passes the outcomes to the coordinator, and puts its replies into each session's
//!    *outbox*. The session writes them to its socket.
//!
//! [`http`] offers the same locks to callers without a client library. It opens a short-lived
//! session inside the process for each request, so the same queues and limits apply. A follower
//! redirects clients of the binary protocol to the leader, but relays HTTP requests itself.
//!
//! # Rules that hold throughout
//!
//! - **A grant is sent only after its commit.** A leader that has been deposed cannot commit, so it
//!   grants nothing. The [`raft`] crate explains this.
//! - **The driver never waits for a client.** A session stops reading requests while too many of
//!   its replies are unsent, and is closed if its socket stays blocked. Everything that a client
//!   can make the server store has a limit.
//! - **Holders keep working under overload.** Renewals and releases have their own queue, the
//!   *lane*, and spare connections above the limit. So a renewal does not wait behind a crowd of
//!   acquires, and a holder can still connect when waiters have taken every ordinary connection.
//! - **Closing a connection does not release its locks,** because the holder may still be working.
//!   The server drops the session's waiters, and releases only those grants that certainly never
//!   reached the client.
//!
//! Sessions, the HTTP API and the driver share one thread, because waking another thread costs more
//! than handling a request. Raft, the log writer and the admin endpoint have threads of their own,
//! so heartbeats and disk writes do not queue behind a flood of requests.
//!
//! # The other modules
//!
//! | module | purpose |
//! |---|---|
//! | [`config`], [`input`] | the table of settings; parsing of files and values |
//! | [`identities`] | auth tokens, and the rights and quotas of each |
//! | [`reload`] | rereads secrets and certificates while the node runs |
//! | [`admin`] | health, status, locks, jobs, metrics and the web page |
//! | [`history`] | a bounded record of ended grants, which is not replicated and affects no decision |
//! | [`schedule`] | works out which run of a job a call belongs to |
//! | `conditions` | warns of lasting problems, such as a lost quorum |
//! | [`logging`], [`escape`] | a log that never blocks on standard error; escaping of untrusted text |

pub mod admin;
mod conditions;
pub mod config;
pub mod driver;
pub mod escape;
pub mod history;
pub mod http;
pub mod identities;
pub mod input;
pub mod logging;
mod open_files;
pub mod reload;
pub mod schedule;
pub mod sessions;
pub mod start;

/// The version, with the commit and the target of the build.
pub const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("TICKETING_BUILD"),
    ")"
);
