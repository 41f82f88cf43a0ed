//! The connector: one task for each address, which dials, serves the session, and dials again.
//!
//! Handles: many clients that reconnect together to a node which has just restarted or changed its
//! role, and keep it busy. So there is a random pause before each new dial. After a connection that
//! worked, and after the client's very first dial, it is 0 to 100 ms. After the next failure it is
//! 50 to 100 ms, and it doubles with each further one, up to 1.6 to 3.2 s. A connection that ends
//! within 5 s, without a reply from the lock table, counts as a failure too. An announcement that
//! this node leads ends the pause, because the node can serve now.
//!
//! Handles: a lease that expires during such a pause. While the client holds a grant or has a call
//! in flight, no pause is longer than [`PAUSE_IN_DEMAND_MAX`], and a new call ends a longer one.
//! This does not apply while the leader and a majority of the nodes are connected, because those
//! announce any new leader. Thousands of holders would otherwise flood a node that is down.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::connection::handles::TaskGuard;
use crate::connection::session;
use crate::logging;

/// The longest pause after a connection that worked, and after the first dial that failed.
const PAUSE_FIRST: Duration = Duration::from_millis(100);

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(3200);

/// The longest pause of a client that holds a grant or has a call in flight.
const PAUSE_IN_DEMAND_MAX: Duration = Duration::from_millis(200);

/// The time after which a connection counts as one that worked, even if it carried no request.
const WORKING_AFTER: Duration = Duration::from_secs(5);

/// Waits until the routes put an announced leader's address at `index`, and then keeps that address
/// connected.
pub(crate) async fn keep_followed(task: TaskGuard, index: usize) {
    tokio::select! {
        biased;
        () = task.dispatcher().closed() => return,
        () = task.dispatcher().dial_requested(index) => {}
    }
    keep_connected(task, index).await;
}

/// Keeps the address at `index` connected until the client is closed.
pub(crate) async fn keep_connected(task: TaskGuard, index: usize) {
    let dispatcher = task.dispatcher();
    let dialer = &dispatcher.settings.dialer;
    let mut failures = 0;
    // A session begins with a *hello*, which asks for the server's protocol level. A follower of
    // level 1 refuses it, which ends the connection. After that, the next session sends none until
    // a call needs it. Otherwise the client would reconnect in a loop.
    let mut greets = true;
    loop {
        let address = dispatcher.begin_dial(index);
        let (started, generation) = (Instant::now(), dialer.generation());
        let dialled = tokio::select! {
            biased;
            () = dispatcher.closed() => return,
            dialled = dialer.dial(&address) => dialled,
        };
        let reason = match dialled {
            Ok(connection) => {
                logging::debug!(address, "connected");
                let end = session::run(
                    Arc::clone(dispatcher),
                    index,
                    connection,
                    generation,
                    greets,
                )
                .await;
                greets = !end.refused_hello;
                if end.served || started.elapsed() >= WORKING_AFTER {
                    failures = 0;
                }
                end.reason
            }
            Err(reason) => {
                dispatcher.disconnected(index, dialer.reason_to_report(&reason, generation));
                reason
            }
        };
        let random = (dispatcher.settings.random)();
        // Pause until the first of these: the node is named as the leader, the full pause has
        // passed, or the short pause has passed and the client needs the connection.
        tokio::select! {
            biased;
            () = dispatcher.closed() => return,
            () = dispatcher.dial_requested(index) => {}
            () = sleep(pause(failures, random, PAUSE_MAX)) => {}
            () = async {
                sleep(pause(failures, random, PAUSE_IN_DEMAND_MAX)).await;
                dispatcher.until_dial_is_urgent().await;
            } => {}
        }
        if reason.is_about_credentials() {
            // The credentials may have been replaced during the pause.
            dialer.reload();
        }
        failures = failures.saturating_add(1);
    }
}

/// Returns the pause after this many failures. `random` is its random part: 0 for the shortest
/// pause and `u32::MAX` for the longest.
fn pause(failures: u32, random: u32, max: Duration) -> Duration {
    let share = f64::from(random) / f64::from(u32::MAX);
    let Some(doublings) = failures.checked_sub(1) else {
        return PAUSE_FIRST.mul_f64(share);
    };
    let full = PAUSE_FIRST.saturating_mul(1 << doublings.min(16)).min(max);
    full.mul_f64(0.5 + 0.5 * share)
}

/// Returns a random number. If the system has none, clients reconnect at the same time, which is no
/// reason to stop.
pub(crate) fn random() -> u32 {
    getrandom::u32().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_spread_and_grow_to_their_limit() {
        for (failures, least_ms, most_ms) in [
            (0, 0, 100),
            (1, 50, 100),
            (2, 100, 200),
            (6, 1600, 3200),
            (7, 1600, 3200),
            (u32::MAX, 1600, 3200),
        ] {
            let ms = Duration::from_millis;
            assert_eq!(pause(failures, 0, PAUSE_MAX), ms(least_ms), "{failures}");
            assert_eq!(
                pause(failures, u32::MAX, PAUSE_MAX),
                ms(most_ms),
                "{failures}"
            );
        }
        assert_ne!([random(), random()], [random(), random()]);
    }
}
