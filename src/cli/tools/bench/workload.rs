//! The operations of `bench`: acquire, check exclusion, hold, release with an acknowledgement.
//!
//! Each key protects a counter that is read before the hold and written after it, so that an
//! exclusion that failed loses a count; tokens of a key must grow. All tasks draw from one shuffled
//! list, so they meet at a key by chance and no task has a key to itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use client::{Acquire, Client, Error, ReleaseOutcome, Token};

use crate::cli::exit::error_code;

/// The wait of an operation.
const WAIT: Duration = Duration::from_secs(30);

/// Lease that must be left beyond the hold.
const BUDGET_BEYOND_HOLD: Duration = Duration::from_secs(1);

/// The longest list of operations. A longer run goes through it again.
const LIST_MAX: u32 = 1 << 18;

/// The keys and the operations that all tasks share.
pub(super) struct Workload {
    keys: Vec<Guarded>,
    list: Vec<Operation>,
    hold: Duration,
    lease: Duration,
    label: String,
    /// The number of operations that were drawn since the start of the phase.
    drawn: AtomicU32,
}

struct Operation {
    key: usize,
    is_try: bool,
}

/// The data that one key protects.
#[derive(Default)]
struct Guarded {
    name: String,
    held: AtomicBool,
    /// Read before the hold, written after it.
    count: AtomicU64,
    /// The value of `count` if nothing was lost.
    expected: AtomicU64,
    token: AtomicU64,
    /// Grants that came while the key was held, or with a token that did not grow.
    overlaps: AtomicU64,
}

/// The results of one task's operations.
#[derive(Default)]
pub(super) struct TaskResults {
    pub(super) acquire_micros: Vec<u32>,
    pub(super) operation_micros: Vec<u32>,
    /// The longest acquire, whether it was granted or not.
    pub(super) longest_acquire_micros: u32,
    /// Tries that found the key held.
    pub(super) refused_tries: u64,
    /// Releases that found nothing to release: after a lost connection an earlier try did it.
    pub(super) not_current: u64,
    /// By exit code and message.
    pub(super) failures: BTreeMap<(u8, String), u64>,
}

impl Workload {
    pub(super) fn new(keys: u32, operations: u32, tries_percent: u32, hold: Duration) -> Self {
        let length = operations.min(LIST_MAX);
        let operation = |number| Operation {
            key: (number % keys) as usize,
            is_try: number * 100 < length * tries_percent,
        };
        let mut list: Vec<_> = (0..length).map(operation).collect();
        // Every run has the same list, so that runs can be compared.
        fastrand::Rng::with_seed(1).shuffle(&mut list);
        // The names are new, so that locks which an interrupted run left held are not met.
        let run = fastrand::u32(..);
        let guarded = |key| Guarded {
            name: format!("bench-{run:08x}-{key}"),
            ..Guarded::default()
        };
        Self {
            keys: (0..keys).map(guarded).collect(),
            list,
            hold,
            lease: client::DEFAULT_LEASE,
            label: String::new(),
            drawn: AtomicU32::new(0),
        }
    }

    /// Sets the lease of each lock, and the length of its label.
    pub(super) fn with_terms(self, lease: Duration, label_bytes: usize) -> Self {
        let label = "x".repeat(label_bytes);
        Self {
            lease,
            label,
            ..self
        }
    }

    /// Returns a request for the key with this number. It retries, so a failover strands no grant.
    pub(super) fn request(&self, client: &Client, key: usize, budget: Duration) -> Acquire {
        let request = client.lock(&self.keys[key].name, budget).wait(WAIT);
        request.lease(self.lease).label(&self.label).retry()
    }

    /// Takes and releases a lock, so that the client has found the leader before it is measured.
    pub(super) async fn connect(&self, client: &Client) -> Result<(), Error> {
        let ticket = client
            .lock(&self.keys[0].name, Duration::ZERO)
            .wait(WAIT)
            .await?;
        ticket.release().await.map(drop)
    }

    /// Runs one task for each of `clients` until `operations` are drawn or `time` is over.
    pub(super) async fn run(
        self: &Arc<Self>,
        clients: impl Iterator<Item = &Client>,
        operations: u32,
        time: Duration,
    ) -> Vec<TaskResults> {
        self.drawn.store(0, SeqCst);
        let started = Instant::now();
        let mut tasks = tokio::task::JoinSet::new();
        for client in clients {
            let (workload, client) = (Arc::clone(self), client.clone());
            tasks.spawn(async move {
                let mut results = TaskResults::default();
                while started.elapsed() < time
                    && let Some(operation) = workload.draw(operations)
                {
                    match workload.operate(&client, operation, &mut results).await {
                        Ok(()) => {}
                        Err(Error::Timeout) if operation.is_try => results.refused_tries += 1,
                        Err(error) => {
                            let failure = (error_code(&error), error.to_string());
                            *results.failures.entry(failure).or_default() += 1;
                        }
                    }
                }
                results
            });
        }
        tasks.join_all().await
    }

    fn draw(&self, operations: u32) -> Option<&Operation> {
        let number = self.drawn.fetch_add(1, SeqCst);
        (number < operations).then(|| &self.list[number as usize % self.list.len()])
    }

    async fn operate(
        &self,
        client: &Client,
        operation: &Operation,
        results: &mut TaskResults,
    ) -> Result<(), Error> {
        let key = &self.keys[operation.key];
        let wait = if operation.is_try {
            Duration::ZERO
        } else {
            WAIT
        };
        let started = Instant::now();
        let micros = || u32::try_from(started.elapsed().as_micros()).unwrap_or(u32::MAX);
        let request = self.request(client, operation.key, self.hold + BUDGET_BEYOND_HOLD);
        let (acquired, took) = (request.wait(wait).await, micros());
        results.longest_acquire_micros = results.longest_acquire_micros.max(took);
        let ticket = acquired?;
        results.acquire_micros.push(took);
        key.count_up(ticket.token(), self.hold).await;
        results.not_current += u64::from(ticket.release().await? != ReleaseOutcome::Released);
        results.operation_micros.push(micros());
        Ok(())
    }

    /// Returns one line for each key at which exclusion failed.
    pub(super) fn violations(&self) -> Vec<String> {
        self.keys.iter().filter_map(Guarded::violation).collect()
    }
}

impl Guarded {
    async fn count_up(&self, token: Token, hold: Duration) {
        let was_held = self.held.swap(true, SeqCst);
        let is_late = self.token.swap(token.get(), SeqCst) >= token.get();
        self.overlaps
            .fetch_add(u64::from(was_held || is_late), SeqCst);
        let count = self.count.load(SeqCst);
        if hold.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(hold).await;
        }
        self.count.store(count + 1, SeqCst);
        self.expected.fetch_add(1, SeqCst);
        self.held.store(false, SeqCst);
    }

    fn violation(&self) -> Option<String> {
        let [count, expected, overlaps] =
            [&self.count, &self.expected, &self.overlaps].map(|number| number.load(SeqCst));
        let name = &self.name;
        (count != expected || overlaps > 0)
            .then(|| format!("{name}: the counter is {count} of {expected}, {overlaps} overlaps"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_shuffled_and_has_equal_shares_of_keys_and_the_share_of_tries() {
        let list = Workload::new(4, 400, 25, Duration::ZERO).list;
        for key in 0..4 {
            let of_key = list.iter().filter(|operation| operation.key == key);
            assert_eq!(of_key.clone().count(), 100);
            assert_eq!(of_key.filter(|operation| operation.is_try).count(), 25);
        }
        assert!(list.windows(2).any(|pair| pair[0].key == pair[1].key));
    }

    #[tokio::test]
    async fn two_holders_and_a_token_that_does_not_grow_are_found() {
        let key = Guarded::default();
        let hold = |token| key.count_up(Token::new(token), Duration::ZERO);
        hold(1).await;
        assert_eq!(key.violation(), None);
        hold(1).await;
        assert!(key.violation().unwrap().ends_with("2 of 2, 1 overlaps"));
        tokio::join!(hold(2), hold(3));
        assert!(key.violation().unwrap().ends_with("3 of 4, 2 overlaps"));
    }
}
