//! The official client at level 2: limits, retries, cancelled calls, and tickets that are renewed
//! by hand or renew themselves.
//!
//! The history gets what the client does in the background as far as a caller can see it: each lost
//! attempt that it reports, and each extension of a ticket.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use checker::history::{Answer, Call, ClientKind, Name, OpId, Outcome, Recorder, UnknownReason};
use client::{Client, Loss, Ticket};
use tokio::time::timeout;

use super::habits::{Draw, Habits};
use crate::official;
use crate::worker::Worker;

tokio::task_local! {
    /// The acquire that this task awaits. The client reports a retry to a plain function.
    static ACQUIRE: (Arc<Recorder>, OpId);
}

pub(super) async fn run(mut worker: Worker, client: Client, habits: Habits) {
    while worker.goes_on() {
        let mut draw = habits.draw(&mut worker);
        let is_automatic = worker.chance(70);
        if !is_automatic && draw.terms.limit == 1 {
            // This call also works at level 1, where it has no claim and no label.
            draw.terms.claim = 0;
        }
        if let Some(ticket) = acquire(&mut worker, &client, &habits.key, draw, is_automatic).await {
            let hold_ms = worker.random.u64(habits.hold_ms.clone());
            if is_automatic {
                follow_renewals(&worker, &ticket, draw, hold_ms).await;
            } else if ticket.claim().is_some() {
                renew_by_hand(&worker, &ticket, draw, hold_ms).await;
            }
            if worker.chance(habits.expiry_percent) {
                ticket.detach();
            } else {
                worker.release(ticket).await;
            }
        }
        worker.pause_for(habits.rest_ms.clone()).await;
    }
}

async fn acquire(
    worker: &mut Worker,
    client: &Client,
    key: &str,
    draw: Draw,
    is_automatic: bool,
) -> Option<Ticket> {
    let Draw {
        wait_s,
        lease_s,
        terms,
    } = draw;
    let mut request = client
        .lock(key, Duration::ZERO)
        .wait(Duration::from_secs(wait_s.into()))
        .lease(Duration::from_secs(lease_s.into()))
        .permits(terms.limit.into());
    if terms.claim != 0 {
        request = request.label(terms.claim.to_string());
    }
    if is_automatic {
        request = request.renew();
    }
    if terms.urgent {
        request = request.urgent();
    }
    if worker.random.bool() {
        request = request.on_retry(|failure| {
            if !failure.error.is_definitive() {
                ACQUIRE.with(|(recorder, op)| recorder.lose_attempt(*op));
            }
        });
    }
    let patience = match terms.claim != 0 && worker.chance(20) {
        true => Duration::from_millis(worker.random.u64(..40)),
        false => Duration::MAX,
    };
    let recorder = &worker.setup.connector.recorder;
    let op = recorder.invoke(
        worker.id,
        official::acquire_call_with(key, (wait_s, lease_s), terms),
    );
    let asked = ACQUIRE.scope((Arc::clone(recorder), op), request.into_future());
    let Ok(result) = timeout(patience, asked).await else {
        recorder.finish(op, Outcome::Info(UnknownReason::Cancelled));
        return None;
    };
    recorder.finish(op, official::acquired(&result, || recorder.now()));
    let ticket = result.ok()?;
    if terms.limit > 1 {
        recorder.slot(key, ticket.token().get(), ticket.slot());
    }
    Some(ticket)
}

/// Records the extensions of a ticket until it is lost or `hold_ms` have passed.
async fn follow_renewals(worker: &Worker, ticket: &Ticket, draw: Draw, hold_ms: u64) {
    let recorder = &worker.setup.connector.recorder;
    let mut hold = pin!(worker.pause(hold_ms));
    loop {
        let op = recorder.invoke(worker.id, renew_call(ticket, draw, true));
        let outcome = tokio::select! {
            biased;
            loss = ticket.lost() => lost(loss),
            () = ticket.renewed() => renewed(ticket, recorder),
            // A renewal may be in flight.
            () = &mut hold => Outcome::Info(UnknownReason::Cancelled),
        };
        recorder.finish(op, outcome);
        if !matches!(outcome, Outcome::Ok(Answer::Renewed { .. })) {
            return;
        }
    }
}

/// Renews a ticket at half of its lease and at the end of `hold_ms`, until it is lost.
async fn renew_by_hand(worker: &Worker, ticket: &Ticket, draw: Draw, mut hold_ms: u64) {
    let recorder = &worker.setup.connector.recorder;
    while hold_ms > 0 && worker.goes_on() {
        let pause_ms = hold_ms.min(u64::from(draw.lease_s) * 500);
        worker.pause(pause_ms).await;
        hold_ms -= pause_ms;
        if ticket.loss().is_some() {
            return;
        }
        let op = recorder.invoke(worker.id, renew_call(ticket, draw, false));
        let outcome = match (ticket.renew().await, ticket.loss()) {
            (Ok(_), _) => renewed(ticket, recorder),
            (Err(client::Error::LockLost), Some(loss)) => lost(loss),
            (Err(error), _) => official::unknown(&error),
        };
        recorder.finish(op, outcome);
    }
}

fn renew_call(ticket: &Ticket, draw: Draw, automatic: bool) -> Call {
    Call::Renew {
        key: ticket.key().as_str().into(),
        token: ticket.token().get(),
        lease_s: draw.lease_s,
        claim: draw.terms.claim,
        by: ClientKind::Official,
        automatic,
        node: Name::default(),
    }
}

fn renewed(ticket: &Ticket, recorder: &Recorder) -> Outcome {
    match official::valid_until(ticket, recorder.now()) {
        Some(valid_until) => Outcome::Ok(Answer::Renewed { valid_until }),
        None => Outcome::Info(UnknownReason::Expired),
    }
}

fn lost(loss: Loss) -> Outcome {
    match loss {
        Loss::Refused => Outcome::Ok(Answer::NotCurrent),
        Loss::Expired => Outcome::Info(UnknownReason::Expired),
        // No workload sets a maximum hold.
        _ => Outcome::Info(UnknownReason::Unexpected),
    }
}
