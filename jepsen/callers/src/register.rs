//! Fencing as users do it: take the lock, read a register, think, write one more than was read.
//! Thinking sometimes takes longer than the lease. The idea is Kleppmann's:
//! <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>.
//!
//! Two registers, each behind a lock of its own, with the same clients' habits. One refuses tokens
//! less than one that it has seen, and must lose no update. The other takes everything, and must
//! lose some.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::worker::Clients;
use checker::Error;
use checker::history::{EventKind, Recorder, RegisterAccess};

/// Clients of each register.
const CLIENTS: u32 = 3;

/// How often of a hundred times thinking outlives the lease.
const OVERLONG_PERCENT: u8 = 12;

/// The lease under which clients think, in seconds.
const LEASE_S: u8 = 1;

/// A register in this process's memory.
#[derive(Default)]
struct Register {
    value: u64,
    /// The greatest token seen.
    token: u64,
}

/// All registers; used under one lock, so that the history has the order in which they were used.
struct Store {
    registers: Mutex<BTreeMap<String, Register>>,
    recorder: Arc<Recorder>,
}

impl Store {
    /// Reads, or writes `value`, under a token. Returns what is there then, if the register took
    /// the token.
    fn access(&self, name: &str, fenced: bool, token: u64, value: Option<u64>) -> Option<u64> {
        let mut registers = self
            .registers
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let register = registers.entry(name.to_owned()).or_default();
        let accepted = !fenced || token >= register.token;
        if accepted {
            register.token = register.token.max(token);
            register.value = value.unwrap_or(register.value);
        }
        self.recorder.write(EventKind::Store(RegisterAccess {
            fenced,
            name: name.to_owned(),
            write: value.is_some(),
            token,
            value: value.unwrap_or(register.value),
            accepted,
        }));
        accepted.then_some(register.value)
    }
}

pub(super) fn start(clients: &mut Clients) -> Result<(), Error> {
    let official_client = clients.setup.official_client()?;
    let store = Arc::new(Store {
        registers: Mutex::default(),
        recorder: Arc::clone(&clients.setup.connector.recorder),
    });
    for (name, fenced) in [("fenced", true), ("bare", false)] {
        for _ in 0..CLIENTS {
            let (official_client, store) = (official_client.clone(), Arc::clone(&store));
            clients.spawn(|mut worker| async move {
                let key = format!("register-{name}");
                while worker.goes_on() {
                    if let (_, Some(ticket)) =
                        worker.acquire(&official_client, &key, 6, LEASE_S).await
                    {
                        let token = ticket.token().get();
                        if let Some(read) = store.access(name, fenced, token, None) {
                            let is_overlong = worker.random.u8(0..100) < OVERLONG_PERCENT;
                            let thinking_ms = if is_overlong { 1_200..2_500 } else { 1..60 };
                            worker.pause_for(thinking_ms).await;
                            store.access(name, fenced, token, Some(read + 1));
                        }
                        worker.release(ticket).await;
                    }
                    worker.pause_for(5..60).await;
                }
            });
        }
    }
    Ok(())
}
