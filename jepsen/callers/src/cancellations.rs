//! Callers that give up beside callers that wait on, all on one official client.
//!
//! The client withdraws a request whose future was dropped. At level 1 the request stays in the
//! server's queue, and the client has to release its grant. No other caller may notice either.

use std::ops::Range;
use std::time::Duration;

use checker::Error;
use client::Client;

use super::official;
use super::worker::{Clients, Worker};

const KEYS: u8 = 2;

/// The wait and the lease of every acquire, in seconds.
const TIMES: (u8, u8) = (6, 4);

/// For each caller, the milliseconds after which it gives up. The shortest meet the grant of a free
/// key on its way; the longest are beyond the wait.
const PATIENCE_MS: [Range<u64>; 6] = [0..20, 0..20, 20..2_000, NEVER, NEVER, NEVER];
const NEVER: Range<u64> = 60_000..60_001;

pub(super) fn start(clients: &mut Clients) -> Result<(), Error> {
    let official_client = clients.setup.official_client()?;
    for patience_ms in PATIENCE_MS {
        clients.spawn(|worker| call(worker, official_client.clone(), patience_ms));
    }
    Ok(())
}

async fn call(mut worker: Worker, official_client: Client, patience_ms: Range<u64>) {
    while worker.goes_on() {
        let key = format!("cancelled-{}", worker.random.u8(..KEYS));
        let patience = Duration::from_millis(worker.random.u64(patience_ms.clone()));
        let (recorder, id) = (&worker.setup.connector.recorder, worker.id);
        let asked =
            official::acquire_or_cancel(recorder, id, &official_client, &key, TIMES, patience);
        if let Some(ticket) = asked.await {
            worker.pause_for(0..3_000).await;
            worker.release(ticket).await;
        }
        worker.pause_for(10..500).await;
    }
}
