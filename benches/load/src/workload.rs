//! The workload: acquire, read a counter, yield, write it, release with an acknowledgement.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, LocalSet, yield_now};

use crate::services::{LockService, Result};

const SHARED_KEYS: usize = 32;

/// A run ends after this many operations, or after this time.
const OPERATIONS: usize = 40_000;
const TIME_MAX: Duration = Duration::from_secs(1);

/// The keys, their counters, and the list from which all tasks draw.
pub struct Workload {
    pub tasks: usize,
    /// False if each task has a key of its own.
    is_shared: bool,
    counters: Vec<(String, Cell<usize>)>,
    list: Vec<usize>,
    drawn: Cell<usize>,
}

impl Workload {
    pub fn new(tasks: usize, is_shared: bool) -> Self {
        let mut list: Vec<_> = (0..OPERATIONS).map(|number| number % SHARED_KEYS).collect();
        fastrand::Rng::with_seed(1).shuffle(&mut list);
        let keys = if is_shared { SHARED_KEYS } else { tasks };
        let counters = (0..keys).map(|key| (format!("/bench-{key:02}"), Cell::new(0)));
        Self {
            tasks,
            is_shared,
            counters: counters.collect(),
            list,
            drawn: Cell::new(0),
        }
    }

    pub fn keys(&self) -> Vec<&str> {
        self.counters.iter().map(|(key, _)| key.as_str()).collect()
    }

    /// Runs a task for each client, and returns the figures as JSON. Fails if a count was lost.
    pub async fn run(self, clients: Vec<impl LockService>) -> Result<String> {
        let (workload, thread, mut tasks) = (Rc::new(self), LocalSet::new(), JoinSet::new());
        let started = Instant::now();
        for (task, client) in clients.into_iter().enumerate() {
            tasks.spawn_local_on(Rc::clone(&workload).work(task, client, started), &thread);
        }
        let results = thread.run_until(tasks.join_all()).await;
        let seconds = started.elapsed().as_secs_f64();
        let mut acquires = results.into_iter().collect::<Result<Vec<_>>>()?.concat();
        let operations = acquires.len();
        let counted: usize = workload.counters.iter().map(|(_, count)| count.get()).sum();
        if counted != operations {
            return Err(format!("the counters have {counted} of {operations} operations").into());
        }
        acquires.sort_unstable();
        let [p50, p99] = [50, 99].map(|part| acquires[operations * part / 100].as_micros());
        Ok(format!(
            r#"{{"operations": {operations}, "seconds": {seconds}, "p50": {p50}, "p99": {p99}}}"#
        ))
    }

    /// Returns the time that each acquire of one task took.
    async fn work(
        self: Rc<Self>,
        task: usize,
        mut client: impl LockService,
        started: Instant,
    ) -> Result<Vec<Duration>> {
        let mut acquires = Vec::new();
        while let Some(&drawn) = self.list.get(self.drawn.replace(self.drawn.get() + 1)) {
            let asked = Instant::now();
            if asked - started > TIME_MAX {
                break;
            }
            let (key, counter) = &self.counters[if self.is_shared { drawn } else { task }];
            let grant = client.acquire(key).await?;
            acquires.push(asked.elapsed());
            let count = counter.get();
            yield_now().await;
            counter.set(count + 1);
            client.release(key, grant).await?;
        }
        Ok(acquires)
    }
}
