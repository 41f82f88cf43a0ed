//! Reports when a command is waiting for a server, not for the lock's holder.
//!
//! Handles: a command that waits in silence for hours because its address is wrong, or the cluster
//! has no quorum. A queued acquire gets no reply until it is granted, so it cannot tell. A look-up
//! of the key's holders can: a leader replies at once, if only to refuse it, and logs no denial.
//! Nothing here ends or changes the wait.

use std::convert::Infallible;
use std::time::Duration;

use client::{BusyCause, Client, Error, Key};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::output::is_watched;

/// Longer than a failover or a restart, for which cron should send no mail.
const REPORT_AFTER: Duration = Duration::from_secs(30);

/// The same on a terminal, where a person is waiting.
const REPORT_WATCHED_AFTER: Duration = Duration::from_secs(5);

/// Longer than the pause between two retries at a busy server, so that each check sees one.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Longer than an election.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns how long an outage lasts before it is reported.
pub(super) fn patience() -> Duration {
    if is_watched() {
        REPORT_WATCHED_AFTER
    } else {
        REPORT_AFTER
    }
}

/// Prints one line for each long outage. `busy` gets the cause of each busy reply to the acquire.
pub(super) async fn report(
    connect: &ConnectArgs,
    client: &Client,
    key: &Key,
    mut busy: watch::Receiver<Option<BusyCause>>,
) -> Infallible {
    let patience = patience();
    // `None` once the current outage has been reported.
    let mut served = Some(Instant::now());
    loop {
        busy.mark_unchanged();
        sleep(CHECK_INTERVAL).await;
        let failure = check_leader(client, key).await.err();
        let cause = busy
            .borrow()
            .filter(|_| busy.has_changed().unwrap_or(false));
        let is_due = served.is_some_and(|served| served.elapsed() >= patience);
        let reason = match (failure, cause) {
            (None, None) => {
                served = Some(Instant::now());
                continue;
            }
            _ if !is_due => continue,
            (Some(error), _) => diagnose(connect, client, &error).await.to_string(),
            (None, Some(cause)) => format!("{}: {cause}", Error::Busy),
        };
        complain!("still waiting for a server: {reason}");
        served = None;
    }
}

async fn check_leader(client: &Client, key: &Key) -> Result<(), Error> {
    match timeout(CHECK_TIMEOUT, client.holders(key)).await {
        // Only a leader gives these refusals.
        Ok(Ok(_) | Err(Error::Forbidden | Error::Unsupported | Error::Busy)) => Ok(()),
        Ok(Err(error)) => Err(error),
        // The client knows whether it has reached any node at all.
        Err(_) => client
            .wait_ready(Duration::ZERO)
            .await
            .and(Err(Error::NoLeader)),
    }
}
