//! The client that takes every key when all faults are over.

use std::sync::Arc;

use checker::Error;
use checker::history::{LAST_CLIENT, Outcome};
use tokio::task::JoinSet;

use crate::official;
use crate::worker::ClientSetup;

/// The wait of the last client, in seconds: more than any lease that is used, plus election and
/// margin.
const LAST_WAIT_S: u8 = 60;

/// How many keys the last client asks for at once.
const LAST_KEYS_MAX: usize = 128;

/// How often it asks for a key, if it does not learn what became of its call. On a starved
/// machine a healthy cluster can lose its leader every few seconds, and each loss costs one try.
const LAST_TRIES_MAX: u32 = 20;

/// The lease of the last client, in seconds.
const LAST_LEASE_S: u8 = 5;

/// Asks for every key that was used as the last client.
pub async fn acquire_every_key(setup: &ClientSetup) -> Result<(), Error> {
    let official_client = setup.official_client()?;
    let mut tasks = JoinSet::new();
    for key in setup.connector.recorder.keys() {
        // One key without a grant fails the run. A dead cluster would cost a whole wait for each
        // further set of keys.
        if tasks.len() >= LAST_KEYS_MAX && matches!(tasks.join_next().await, Some(Ok(false))) {
            break;
        }
        let (official_client, recorder) = (
            official_client.clone(),
            Arc::clone(&setup.connector.recorder),
        );
        tasks.spawn(async move {
            let times = (LAST_WAIT_S, LAST_LEASE_S);
            for _ in 0..LAST_TRIES_MAX {
                let asked =
                    official::acquire(&recorder, LAST_CLIENT, &official_client, &key, times);
                let (outcome, ticket) = asked.await;
                if let Some(ticket) = ticket {
                    official::release(&recorder, LAST_CLIENT, ticket).await;
                }
                if !matches!(outcome, Outcome::Info(_)) {
                    return outcome.token().is_some();
                }
            }
            false
        });
    }
    tasks.join_all().await;
    Ok(())
}
