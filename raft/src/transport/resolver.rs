//! Resolves the names of peers, and remembers their last good addresses.
//!
//! The resolver copes with these faults:
//!
//! - *An address that changes.* Every use of a name starts a lookup, and uses the result if it
//!   arrives quickly. A later result serves the next use.
//! - *A slow or silent name server.* The system's resolver waits 5 s before it tries the next
//!   server, which is longer than a dial or an election may take. So a lookup runs in a task of its
//!   own, and callers use the last good addresses while it runs, and also if it fails.
//! - *Lookups that pile up.* Each blocks a thread of the pool that also writes snapshots, and
//!   cannot be cancelled. So a name has one lookup at a time.
//!
//! An outdated address is safe to use: the handshake proves which node is there.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use support::task::boxed;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Maximum time that a caller waits for a name without known addresses. glibc's resolver gives up
/// on three silent servers after this time.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of addresses of one name that are used.
const ADDRESSES_MAX: usize = 8;

/// Maximum number of names that are remembered. The least recently used one is dropped first.
const NAMES_MAX: usize = 256;

/// Looks up `host:port`.
type LookUp = Box<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

/// The names that a node has used.
pub(super) struct Resolver {
    look_up: LookUp,
    names: Mutex<BTreeMap<String, Name>>,
}

struct Name {
    /// When the name was last used, for choosing which one to drop.
    used: Instant,
    /// Shared between the task that looks up the name and the callers that wait for it.
    state: watch::Sender<NameState>,
}

#[derive(Default)]
struct NameState {
    /// The result of the newest lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// The error of the newest lookup, if it failed.
    error: Option<String>,
    /// The start of the lookup in flight.
    in_flight_since: Option<Instant>,
    /// The number of lookups that have finished.
    finished: u64,
}

impl Default for Resolver {
    fn default() -> Self {
        let look_up = |address| async { Ok(tokio::net::lookup_host(address).await?.collect()) };
        Self::new(Box::new(move |address| look_up(address).boxed()))
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    fn new(look_up: LookUp) -> Self {
        let names = Mutex::default();
        Self { look_up, names }
    }

    /// Returns at least one socket address for `address` (`host:port`). Starts a lookup, unless one
    /// is in flight.
    ///
    /// If the name has known addresses, this waits only until the lookup is `fresh_within` old. If
    /// the lookup has not succeeded by then, it returns the known addresses. So when a name server
    /// hangs, only the first callers are delayed. For a name without known addresses, it waits for
    /// up to [`FIRST_LOOKUP_TIMEOUT`].
    pub(super) async fn resolve(
        &self,
        address: &str,
        fresh_within: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        // An IP address needs no lookup.
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let name = self.name(address);
        let (mut started, mut finished) = (Instant::now(), 0);
        // Join the lookup in flight, or start one. `send_if_modified` serves as the lock for that.
        // The closure notes when the lookup `started`, and how many had `finished` before it. It
        // returns false so as to wake no subscribers, which wait only for the end of a lookup.
        name.send_if_modified(|state| {
            finished = state.finished;
            started = *state.in_flight_since.get_or_insert_with(|| {
                self.start_lookup(address, name.clone());
                started
            });
            false
        });
        let deadline = match name.borrow().addresses.is_empty() {
            true => Instant::now() + FIRST_LOOKUP_TIMEOUT,
            false => started + fresh_within,
        };
        let mut changes = name.subscribe();
        let lookup = changes.wait_for(|state| state.finished > finished);
        let is_late = timeout_at(deadline, lookup).await.is_err();
        let state = name.borrow();
        match &state.error {
            // Old addresses are better than none, even after a failed lookup.
            _ if !state.addresses.is_empty() => Ok(state.addresses.clone()),
            // After a timeout, the stored error belongs to an earlier lookup, so it is not
            // reported.
            Some(error) if !is_late => Err(io::Error::other(error.clone())),
            _ => Err(io::Error::other("the name lookup timed out")),
        }
    }

    /// Returns the state of a name, which is empty at its first use.
    fn name(&self, address: &str) -> watch::Sender<NameState> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(address) {
            let oldest = names.iter().min_by_key(|(_, name)| name.used);
            if let Some(oldest) = oldest.map(|(address, _)| address.clone()) {
                names.remove(&oldest);
            }
        }
        let used = Instant::now();
        let name = names.entry(address.to_owned()).or_insert_with(|| Name {
            used,
            state: watch::Sender::default(),
        });
        name.used = used;
        name.state.clone()
    }

    fn start_lookup(&self, address: &str, name: watch::Sender<NameState>) {
        let address = address.to_owned();
        let lookup = (self.look_up)(address.clone());
        tokio::spawn(boxed(async move {
            let result = lookup.await;
            name.send_modify(|state| state.finish_lookup(&address, result));
        }));
    }
}

impl NameState {
    /// Stores the result of a lookup. A failure keeps the last good addresses.
    fn finish_lookup(&mut self, address: &str, result: io::Result<Vec<SocketAddr>>) {
        self.in_flight_since = None;
        self.finished += 1;
        let error = match result {
            Ok(mut addresses) if !addresses.is_empty() => {
                addresses.truncate(ADDRESSES_MAX);
                (self.addresses, self.error) = (addresses, None);
                return;
            }
            Ok(_) => "the name has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        // Log only the first of a series of failures. Without known addresses there is no need,
        // because the caller then gets the error.
        if self.error.is_none() && !self.addresses.is_empty() {
            tracing::info!(
                address,
                error,
                "a peer's name does not resolve: using its last addresses"
            );
        }
        self.error = Some(error);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const NAME: &str = "peer:7";
    const FRESH: Duration = Duration::from_millis(20);
    const SLOW: Duration = Duration::from_secs(5);

    /// A name server that answers as the test says.
    struct NameServer {
        delay: Duration,
        host: Option<u8>,
        lookups: usize,
    }

    fn at(host: u8) -> Vec<SocketAddr> {
        vec![([10, 0, 0, host], 7).into()]
    }

    fn resolver(delay: Duration, host: Option<u8>) -> (Resolver, Arc<Mutex<NameServer>>) {
        let server = Arc::new(Mutex::new(NameServer {
            delay,
            host,
            lookups: 0,
        }));
        let shared = Arc::clone(&server);
        let look_up = move |_| {
            let mut server = shared.lock().unwrap();
            server.lookups += 1;
            let (delay, host) = (server.delay, server.host);
            let found = host.map(at).ok_or(io::Error::other("no such name"));
            sleep(delay).map(|()| found).boxed()
        };
        (Resolver::new(Box::new(look_up)), server)
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_one_lookup_which_outlives_them() {
        let (resolver, server) = resolver(SLOW, Some(1));
        let impatient = tokio::time::timeout(SLOW / 5, resolver.resolve(NAME, FRESH));
        assert!(impatient.await.is_err());
        for found in join_all((0..50).map(|_| resolver.resolve(NAME, FRESH))).await {
            assert_eq!(found.unwrap(), at(1));
        }
        assert_eq!(server.lock().unwrap().lookups, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_address_is_used_at_once_if_the_lookup_is_quick_and_else_by_a_later_call() {
        let (resolver, server) = resolver(FRESH / 2, Some(1));
        assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(1));
        server.lock().unwrap().host = Some(2);
        assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(2));

        *server.lock().unwrap() = NameServer {
            delay: SLOW,
            host: Some(3),
            lookups: 0,
        };
        let began = Instant::now();
        for _ in 0..10 {
            assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(2));
        }
        assert_eq!(began.elapsed(), FRESH, "only the first call waits");
        assert_eq!(server.lock().unwrap().lookups, 1);
        sleep(SLOW).await;
        assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_lookup_is_an_error_only_without_earlier_addresses() {
        let (resolver, server) = resolver(Duration::ZERO, None);
        let error = resolver.resolve(NAME, FRESH).await.unwrap_err();
        assert_eq!(error.to_string(), "no such name");
        for host in [Some(1), None, None] {
            server.lock().unwrap().host = host;
            assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_never_ends_fails_its_callers() {
        let (resolver, _) = resolver(FIRST_LOOKUP_TIMEOUT * 100, Some(1));
        let error = resolver.resolve(NAME, FRESH).await.unwrap_err();
        assert_eq!(error.to_string(), "the name lookup timed out");
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_in_use_outlasts_any_number_of_others() {
        let (resolver, server) = resolver(FRESH / 2, Some(1));
        resolver.resolve(NAME, FRESH).await.unwrap();
        server.lock().unwrap().host = None;
        for other in 0..2 * NAMES_MAX {
            let other = format!("other-{other}:7");
            resolver.resolve(&other, FRESH).await.unwrap_err();
            assert_eq!(resolver.resolve(NAME, FRESH).await.unwrap(), at(1));
        }
        assert_eq!(resolver.names.lock().unwrap().len(), NAMES_MAX);
    }
}
