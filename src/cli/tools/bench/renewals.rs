//! `ticketing bench --renew`: holds every key, lets the client renew them, and counts.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use client::{Acquire, Error, ReleaseOutcome};
use serde::Serialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The figures of a run.
#[derive(Serialize)]
pub(super) struct RenewalReport {
    locks: usize,
    seconds: f64,
    renewals: u64,
    renewals_per_second: f64,
    /// Locks that were lost before their release.
    pub(super) lost: usize,
}

struct Shared {
    /// Limits the acquires and releases in flight.
    turns: Semaphore,
    renewals: AtomicU64,
}

/// Acquires all `requests`, `tasks` at a time, and holds them for `warm_up` and then `time`.
pub(super) async fn run(
    requests: impl Iterator<Item = Acquire>,
    tasks: usize,
    warm_up: Duration,
    time: Duration,
) -> Result<RenewalReport, Error> {
    let shared = Arc::new(Shared {
        turns: Semaphore::new(tasks),
        renewals: AtomicU64::new(0),
    });
    let (acquired, mut outcomes) = mpsc::channel(tasks);
    let (stop, stopped) = watch::channel(());
    let mut holders = JoinSet::new();
    for request in requests {
        holders.spawn(hold(
            request,
            shared.clone(),
            acquired.clone(),
            stopped.clone(),
        ));
    }
    let locks = holders.len();
    for _ in 0..locks {
        outcomes.recv().await.ok_or(Error::Closed)??;
    }
    complain!("holding {locks} locks");
    sleep(warm_up).await;
    let (started, before) = (Instant::now(), shared.renewals.load(Relaxed));
    sleep(time).await;
    let (seconds, renewals) = (
        started.elapsed().as_secs_f64(),
        shared.renewals.load(Relaxed) - before,
    );
    drop(stop);
    Ok(RenewalReport {
        locks,
        seconds,
        renewals,
        renewals_per_second: renewals as f64 / seconds,
        lost: holders
            .join_all()
            .await
            .into_iter()
            .filter(|kept| !kept)
            .count(),
    })
}

/// Holds one lock until it is told to stop. Returns whether the lock was kept until then.
async fn hold(
    request: Acquire,
    shared: Arc<Shared>,
    acquired: mpsc::Sender<Result<(), Error>>,
    mut stopped: watch::Receiver<()>,
) -> bool {
    let turn = shared.turns.acquire().await;
    let (ticket, outcome) = match request.renew().await {
        Ok(ticket) => (Some(ticket), Ok(())),
        Err(error) => (None, Err(error)),
    };
    // The run has ended if no one listens.
    let _ = acquired.send(outcome).await;
    drop(turn);
    let Some(ticket) = ticket else { return false };
    loop {
        tokio::select! {
            biased;
            () = ticket.renewed() => shared.renewals.fetch_add(1, Relaxed),
            _ = stopped.changed() => break,
        };
    }
    let _turn = shared.turns.acquire().await;
    // Boxed, so that a task stays small while it holds its lock.
    ticket.loss().is_none()
        && !matches!(
            Box::pin(ticket.release()).await,
            Ok(ReleaseOutcome::NotCurrent)
        )
}

impl RenewalReport {
    pub(super) fn print(&self) {
        say!(
            "{} locks, {:.2} s: {} renewals, {:.0} renewals/s, {} locks lost",
            self.locks,
            self.seconds,
            self.renewals,
            self.renewals_per_second,
            self.lost
        );
    }
}
