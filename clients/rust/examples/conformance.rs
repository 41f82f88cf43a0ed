//! The adapter that lets `ticketing conformance client` check this client.
//! docs/reference/CONFORMANCE.md describes the instructions that it reads and the outcomes that it
//! writes.
//!
//! `ticketing conformance client -- target/debug/examples/conformance`

use std::collections::BTreeMap;
use std::io::{self, BufRead as _};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use ticketing_client::{
    Acquire, Client, ClientBuilder, DEFAULT_LEASE, Error, FOREVER, Holder, Once, OnceOutcome,
    ReleaseOutcome, Ticket,
};
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::task::JoinSet;

/// The later instructions for one call: the values of `do`.
type Orders = UnboundedReceiver<Value>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = ClientBuilder::from_env()?.build()?;
    let (sender, mut instructions) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            let instruction: Value = serde_json::from_str(&line).expect("an instruction is JSON");
            let _ = sender.send(instruction);
        }
    });
    let mut calls = BTreeMap::new();
    while let Some(instruction) = instructions.recv().await {
        let call = instruction["call"].as_str().expect("its name").to_owned();
        let (sender, orders) = mpsc::unbounded_channel();
        let (client, name) = (client.clone(), call.clone());
        match instruction["do"].as_str().expect("a verb") {
            "acquire" => tokio::spawn(acquire(client, name, instruction, orders)),
            "acquire_all" => tokio::spawn(acquire_all(client, name, instruction, orders)),
            "watch" => tokio::spawn(watch(client, name, instruction, orders)),
            "release_token" => tokio::spawn(release_token(client, name, instruction)),
            "acquire_sticky" | "renew_sticky" | "release_sticky" => {
                tokio::spawn(sticky(client, name, instruction, orders))
            }
            "once" => tokio::spawn(once(client, name, instruction, orders)),
            "block" => tokio::spawn(block(client, name, instruction, orders)),
            "elect" => tokio::spawn(elect(client, name, instruction, orders)),
            "close" => {
                tokio::spawn(async move { client.close().await });
                continue;
            }
            _ => {
                // A call that has ended by itself needs no more instructions.
                let send = |call: &mpsc::UnboundedSender<_>| call.send(instruction["do"].clone());
                let _ = calls.get(&call).map(send);
                continue;
            }
        };
        calls.insert(call, sender);
    }
    client.close().await;
    Ok(())
}

/// Sets the options that an instruction names.
fn configure<Held>(mut request: Acquire<Held>, instruction: &Value) -> Acquire<Held> {
    let seconds = |name: &str| instruction[name].as_u64().map(Duration::from_secs);
    request = request.lease(seconds("lease_s").expect("a lease"));
    request = match seconds("wait_s") {
        Some(wait) => request.wait(wait),
        None => request.wait_forever(),
    };
    if instruction["await_answer"] == true {
        request = request.await_answer();
    }
    if instruction["retry"] == true {
        request = request.retry();
    }
    if instruction["renew"] == true {
        request = request.renew();
    }
    if let Some(max_hold) = seconds("max_hold_s") {
        request = request.max_hold(max_hold);
    }
    let request = request.label(instruction["label"].as_str().unwrap_or_default());
    request.permits(instruction["limit"].as_u64().unwrap_or(1) as usize)
}

/// Acquires a lock and follows the instructions for it until it is told to release it.
async fn acquire(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let key = instruction["key"].as_str().expect("a key");
    let request = configure(client.lock(key, Duration::ZERO), &instruction);
    let acquired = tokio::select! {
        _ = orders.recv() => return report(&call, "cancelled", json!({})),
        acquired = request.detailed() => acquired,
    };
    let ticket = match acquired {
        Ok(ticket) => Arc::new(ticket),
        Err(failure) => {
            eprintln!("{failure}");
            return report_error(&client, &call, &failure.error);
        }
    };
    report_ticket(&call, &ticket);
    let (mut renewals, mut is_lost) = (JoinSet::new(), false);
    loop {
        tokio::select! {
            biased;
            _ = ticket.lost(), if !is_lost => {
                is_lost = true;
                report(&call, "lost", json!({}));
            }
            order = orders.recv() => match order.as_ref().and_then(Value::as_str) {
                Some("remaining") => report(&call, "remaining", remaining(ticket.remaining())),
                Some("renew") => drop(renewals.spawn(renew(call.clone(), ticket.clone()))),
                Some("release") => break,
                Some(_) if !is_lost => break,
                _ => return,
            }
        }
    }
    renewals.shutdown().await;
    let ticket = Arc::into_inner(ticket).expect("the renewals have ended");
    report_release(&client, &call, ticket.release().await);
}

fn report_ticket(call: &str, ticket: &Ticket) {
    let mut granted = remaining(ticket.remaining());
    granted["token"] = ticket.token().to_string().into();
    granted["slot"] = ticket.slot().into();
    report(call, "granted", granted);
}

/// Stays in the scoped form until it is told to leave, or the lock is lost.
async fn block(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let seconds = |name: &str| instruction[name].as_u64().map(Duration::from_secs);
    let lease = seconds("lease_s");
    let budget = seconds("work_budget_s").unwrap_or(lease.unwrap_or(DEFAULT_LEASE) / 3);
    let request = client.lock(instruction["key"].as_str().expect("a key"), budget);
    let mut request = request.wait(seconds("wait_s").expect("a wait"));
    if let Some(lease) = lease {
        request = request.lease(lease);
    }
    if instruction["renew"] == true {
        request = request.renew();
    }
    let work = async |ticket: &Ticket| {
        report_ticket(&call, ticket);
        orders.recv().await;
    };
    match request.run(work).await {
        Ok(()) => report(&call, "released", json!({})),
        Err(error) => report_error(&client, &call, &error),
    }
}

/// Leads until it is told to resign. Its work, in another task, waits for the lost signal.
async fn elect(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let key = instruction["key"].as_str().expect("a key");
    let lease = Duration::from_secs(instruction["lease_s"].as_u64().expect("a lease"));
    let leadership = match client.elect(key, "adapter").lease(lease).await {
        Ok(leadership) => leadership,
        Err(error) => return report_error(&client, &call, &error),
    };
    let mut granted = remaining(leadership.remaining());
    granted["token"] = leadership.token().to_string().into();
    report(&call, "granted", granted);
    let (lost, name) = (leadership.lost(), call.clone());
    tokio::spawn(async move {
        lost.await;
        report(&name, "lost", json!({}));
    });
    if orders.recv().await.is_some() {
        report_release(&client, &call, leadership.resign().await);
    }
}

async fn renew(call: String, ticket: Arc<Ticket>) {
    match ticket.renew().await {
        Ok(left) => report(&call, "renewed", remaining(left)),
        Err(_) => report(&call, "not_renewed", json!({})),
    }
}

async fn acquire_all(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let keys = instruction["keys"].as_array().expect("a list");
    let keys = keys.iter().map(|key| key.as_str().expect("a key"));
    let request = configure(client.lock_all(keys, Duration::ZERO), &instruction);
    let acquired = tokio::select! {
        _ = orders.recv() => return report(&call, "cancelled", json!({})),
        acquired = request => acquired,
    };
    let tickets = match acquired {
        Ok(tickets) => tickets,
        Err(error) => return report_error(&client, &call, &error),
    };
    let mut granted = remaining(tickets.remaining());
    for ticket in &tickets {
        granted["tokens"][ticket.key().as_str()] = ticket.token().to_string().into();
    }
    report(&call, "granted", granted);
    tokio::select! {
        _ = tickets.lost() => report(&call, "lost", json!({})),
        Some(_) = orders.recv() => report_release(&client, &call, tickets.release().await),
    }
}

async fn watch(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let watch = client.watch(instruction["key"].as_str().expect("a key"));
    let mut watch = watch.on_contact(|has_contact| {
        if !has_contact {
            eprintln!("a watch has lost contact");
        }
    });
    loop {
        let holders = tokio::select! {
            _ = orders.recv() => return report(&call, "cancelled", json!({})),
            holders = watch.next() => holders,
        };
        match holders.map(|holders| Value::from_iter(holders.into_iter().map(describe))) {
            Ok(holders) => report(&call, "holders", json!({ "holders": holders })),
            Err(error) => return report_error(&client, &call, &error),
        }
    }
}

fn describe(holder: Holder) -> Value {
    json!({ "token": holder.token.to_string(), "label": holder.label.as_str() })
}

fn remaining(remaining: Duration) -> Value {
    json!({ "remaining_ms": remaining.as_millis() as u64 })
}

async fn release_token(client: Client, call: String, instruction: Value) {
    let text = |name: &str| instruction[name].as_str().expect("a string");
    let token = text("token").parse().expect("a token");
    report_release(&client, &call, client.release(text("key"), token).await);
}

async fn sticky(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let text = |name: &str| instruction[name].as_str();
    let seconds = |name: &str| instruction[name].as_u64().map(Duration::from_secs);
    let (key, holder) = (text("key").expect("a key"), text("holder").expect("a name"));
    let granted = match text("do") {
        Some("release_sticky") => {
            let token = text("token").map(|token| token.parse().expect("a token"));
            return report_release(
                &client,
                &call,
                client.release_sticky(key, holder, token).await,
            );
        }
        Some("renew_sticky") => client.renew_sticky(key, holder, seconds("lease_s")).await,
        _ => {
            let mut request =
                client.acquire_sticky(key, holder, seconds("lease_s").unwrap_or(FOREVER));
            if let Some(label) = text("label") {
                request = request.label(label);
            }
            tokio::select! {
                _ = orders.recv() => return report(&call, "cancelled", json!({})),
                granted = request.wait(seconds("wait_s").unwrap_or(Duration::MAX)) => granted,
            }
        }
    };
    match granted {
        Ok(grant) => {
            let left = grant.remaining.map(|left| left.as_millis() as u64);
            let token = grant.token.to_string();
            let granted = json!({ "token": token, "remaining_ms": left, "slot": grant.slot });
            report(&call, "granted", granted);
        }
        Err(error) => report_error(&client, &call, &error),
    }
}

/// Returns the run that an instruction describes.
fn describe_run(instruction: &Value) -> Once {
    let text = |name: &str| instruction[name].as_str().expect("a string");
    let seconds = |value: &Value| value.as_u64().map_or(Duration::MAX, Duration::from_secs);
    let period = instruction.get("per_s").map(seconds);
    let mut once = period.map_or_else(|| Once::id(text("id")), Once::per);
    for (name, value) in instruction.as_object().expect("an object") {
        once = match name.as_str() {
            "label" => once.label(text(name)),
            "at_ms" => once.at(UNIX_EPOCH + Duration::from_millis(value.as_u64().expect("a time"))),
            "remember_s" => once.remember(seconds(value)),
            "wait_s" => once.wait(seconds(value)),
            "lease_s" => once.lease(seconds(value)),
            "work_budget_s" => once.work_budget(seconds(value)),
            "max_hold_s" => once.max_hold(seconds(value)),
            "at_most_once" if *value == true => once.at_most_once(),
            "retry_failed" if *value == true => once.retry_failed(),
            _ => once,
        };
    }
    once
}

async fn once(client: Client, call: String, instruction: Value, mut orders: Orders) {
    let key = instruction["key"].as_str().expect("a key");
    // The work's own error is `None`.
    let work = async |ticket: &Ticket| {
        report(&call, "working", json!({}));
        if instruction["until_stopped"] == true {
            ticket.lost().await;
        }
        if let Some(seconds) = instruction["work_s"].as_u64() {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
        (instruction["fail"] != true).then_some(()).ok_or(None)
    };
    let ended = tokio::select! {
        _ = orders.recv() => return report(&call, "cancelled", json!({})),
        ended = client.once(key, describe_run(&instruction), work) => ended,
    };
    match ended {
        Ok(OnceOutcome::Ran(())) => report(&call, "ran", json!({})),
        Ok(OnceOutcome::Skipped(by)) => report(&call, "skipped", json!({ "label": by.as_str() })),
        Err(None) => report(&call, "failed", json!({})),
        Err(Some(error)) => report_error(&client, &call, &error),
    }
}

fn report_release(client: &Client, call: &str, outcome: Result<ReleaseOutcome, Error>) {
    match outcome {
        Ok(ReleaseOutcome::Released) => report(call, "released", json!({})),
        Ok(ReleaseOutcome::NotCurrent) => report(call, "not_current", json!({})),
        // It is unknown whether the lock was held until now.
        Ok(ReleaseOutcome::Over) => report(call, "indeterminate", json!({})),
        Err(error) => report_error(client, call, &error),
    }
}

fn report_error(client: &Client, call: &str, error: &Error) {
    let outcome = match error {
        Error::Timeout => "timed_out",
        Error::Busy | Error::StickyLimit => "busy",
        Error::NotRecorded(_) => "not_recorded",
        error if error.is_lock_lost() => "lost",
        Error::Forbidden => "forbidden",
        Error::Unsupported => "old_server",
        error if error.is_definitive() => "refused",
        _ => "indeterminate",
    };
    let reason = match client.unlisted_leader() {
        Some(leader) => format!("{error}: the leader is at {leader}"),
        None => error.to_string(),
    };
    report(call, outcome, json!({ "reason": reason }));
}

fn report(call: &str, outcome: &str, mut details: Value) {
    details["call"] = call.into();
    details["outcome"] = outcome.into();
    println!("{details}");
}
