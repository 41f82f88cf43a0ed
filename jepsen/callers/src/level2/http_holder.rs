//! A caller of the HTTP API that keeps its lock as a script would: it renews after a third of the
//! lease, on a new connection, and retries until the lease has expired.
//!
//! The history gets each request, and also one automatic renewal from each extension to the next.

use std::time::Duration;

use checker::history::{Answer, MS, Name, Outcome, UnknownReason};
use tokio::time::sleep;

use super::habits::{Draw, Habits};
use super::http_caller::{self, Held};
use crate::worker::Worker;

/// The pause after a renewal that failed, in milliseconds.
const RETRY_MS: u64 = 100;

/// Holds its key until it is to stop, and acquires it again after a loss.
pub(super) async fn run(mut worker: Worker, habits: Habits) {
    let key = Name::from(habits.key.as_str());
    while worker.goes_on() {
        let mut draw = habits.draw(&mut worker);
        draw.terms.attempt = 1;
        if let Some(Ok(held)) = http_caller::acquire(&mut worker, &key, draw).await {
            keep(&mut worker, &key, draw, held.clone()).await;
            http_caller::release(&mut worker, &key, draw, &held).await;
        }
        worker.pause_for(habits.rest_ms.clone()).await;
    }
}

async fn keep(worker: &mut Worker, key: &Name, draw: Draw, mut held: Held) {
    let recorder = worker.setup.connector.recorder.clone();
    loop {
        let call = http_caller::renew_call(key, draw, &held, Name::default(), true);
        let op = recorder.invoke(worker.id, call);
        worker.pause(u64::from(draw.lease_s) * 1000 / 3).await;
        let outcome = extend(worker, key, draw, &held).await;
        recorder.finish(op, outcome);
        match outcome {
            Outcome::Ok(Answer::Renewed { valid_until }) => held.valid_until = valid_until,
            _ => return,
        }
    }
}

/// Sends renewals to the node that leads until one is answered or the lease has expired.
async fn extend(worker: &mut Worker, key: &Name, draw: Draw, held: &Held) -> Outcome {
    while worker.goes_on() {
        let left = held
            .valid_until
            .saturating_sub(worker.setup.connector.recorder.now());
        if left < MS {
            return Outcome::Info(UnknownReason::Expired);
        }
        let mut leader = worker.setup.leader.clone();
        let node = leader.borrow_and_update().clone();
        if let Some(node) = node {
            // In a task, so that a request to a former leader still gets its end in the history.
            let (sender, key, held) = (worker.fork(), key.clone(), held.clone());
            let request =
                async move { http_caller::renew(&sender, &node, &key, draw, &held).await };
            tokio::select! {
                biased;
                sent = tokio::spawn(request) => if let Ok(Some(answer @ Outcome::Ok(_))) = sent {
                    return answer;
                },
                _ = leader.changed() => {}
                () = sleep(Duration::from_nanos(left)) => {}
            }
        }
        worker.pause(RETRY_MS).await;
    }
    Outcome::Info(UnknownReason::Cancelled)
}
