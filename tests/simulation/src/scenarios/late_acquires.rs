//! Checks that a call which begins during an outage of its host leaves no grant behind.
//!
//! The acquire is written to a silent connection, which is then closed. If the kernel still
//! delivered it after the outage, its grant would be abandoned. That takes a retransmission at the
//! right moment, so one seed plays many lengths. Any three seeds in a row play every [`Ending`].

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use client::Client;
use fastrand::Rng;
use tokio::time::sleep;

use super::outages::isolate;
use super::world::{BUDGET, Observed, PATIENCE_MS, World};
use crate::settings::Settings;

const KEY: &str = "late";

/// Long enough that an abandoned grant does not expire before it is noticed.
const LEASE: Duration = Duration::from_secs(250);

/// One length of an outage is drawn from each step of this range.
const LENGTHS_MS: Range<u64> = 4_000..17_000;
const LENGTH_STEP_MS: u64 = 650;

/// The time from a client's start to its outage, and from there to its call.
const LEAD_IN_MS: u64 = 200;

/// The time after an outage in which every closed connection retransmits.
const SETTLE_MS: u64 = 7_000;

/// How long a new client may need to connect, and to acquire and release a free key.
const FREE_KEY_MS_MAX: u64 = 1_000;

/// The end of the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// It gets the lock after the outage, and releases it.
    Released,
    /// Its wait ends during the outage.
    Withdrawn,
    /// Its process is killed during the outage.
    Killed,
}

/// Returns the longest time that the next client needed for the key.
pub(super) fn sweep(seed: u64) -> Result<u64, String> {
    let ending = [Ending::Released, Ending::Withdrawn, Ending::Killed][(seed % 3) as usize];
    let mut world = World::new(&Settings::undisturbed(seed, 3));
    use_key(&mut world, PATIENCE_MS)?;
    let (mut random, mut longest) = (Rng::with_seed(seed), 0);
    for shortest in LENGTHS_MS.step_by(LENGTH_STEP_MS as usize) {
        let length_ms = shortest + random.u64(..LENGTH_STEP_MS);
        let took = play(&mut world, ending, length_ms);
        let in_context = |error| format!("{ending:?}, after an outage of {length_ms} ms: {error}");
        longest = longest.max(took.map_err(in_context)?);
    }
    Ok(longest)
}

fn play(world: &mut World, ending: Ending, length_ms: u64) -> Result<u64, String> {
    let (host, holders) = ([world.client_host.0], world.holders());
    match ending {
        Ending::Withdrawn => world.start_client(give_up_in_outage),
        Ending::Released | Ending::Killed => world.start_client(wait_out_outage),
    }
    world.pass(LEAD_IN_MS);
    isolate(world, &host, true);
    world.pass(length_ms / 2);
    if ending == Ending::Killed {
        world.clients.clear();
    }
    world.pass(length_ms / 2);
    isolate(world, &host, false);
    world.pass(SETTLE_MS);
    if ending == Ending::Released && world.holders() == holders {
        return Err("the call did not get its lock".to_owned());
    }
    use_key(world, FREE_KEY_MS_MAX)
}

/// Returns the time in which a new client acquires and releases the key. Then all clients end.
fn use_key(world: &mut World, ms_max: u64) -> Result<u64, String> {
    let holders = world.holders();
    world.start_client(acquire_and_release);
    let what = "a grant of the key that no client holds";
    let took = world.until(what, ms_max, |world| world.holders() > holders);
    world.clients.clear();
    took
}

async fn acquire_and_release(client: Client, observed: Arc<Observed>) {
    let ticket = client.lock(KEY, BUDGET).lease(LEASE).wait_forever().await;
    let released = ticket.expect("it waits for good").release().await;
    let _ = released.expect("the network works");
    observed.holders.fetch_add(1, Relaxed);
    pending().await
}

async fn wait_out_outage(client: Client, observed: Arc<Observed>) {
    sleep(Duration::from_millis(2 * LEAD_IN_MS)).await;
    acquire_and_release(client, observed).await;
}

async fn give_up_in_outage(client: Client, _: Arc<Observed>) {
    sleep(Duration::from_millis(2 * LEAD_IN_MS)).await;
    let acquire = client.lock(KEY, BUDGET).lease(LEASE).retry();
    let ended = acquire.wait(Duration::from_secs(2)).await;
    assert!(ended.is_err(), "no packet gets through");
    // The client stays open, for its withdrawal.
    pending().await
}
