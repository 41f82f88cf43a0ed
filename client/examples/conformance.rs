//! The adapter that lets `ticketing conformance client` check this client.
//! docs/reference/CONFORMANCE.md describes the instructions that it reads and the outcomes that it
//! writes.
//!
//! `ticketing conformance client -- target/debug/examples/conformance`

use std::collections::BTreeMap;
use std::io::{self, BufRead as _};
use std::time::Duration;

use serde_json::{Value, json};
use ticketing_client::{Client, Error, ReleaseOutcome, Token};
use tokio::sync::{mpsc, oneshot};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let addresses = std::env::var("TICKETING_ADDRS")?;
    let token = std::env::var("TICKETING_AUTH_TOKEN")?;
    let client = Client::builder()
        .addresses(addresses.split(','))
        .token(token)
        .build()?;
    let (sender, mut instructions) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            let instruction: Value = serde_json::from_str(&line).expect("an instruction is JSON");
            let _ = sender.send(instruction);
        }
    });
    // For each call the sender that ends its waiting or its holding.
    let mut calls = BTreeMap::new();
    while let Some(instruction) = instructions.recv().await {
        let call = instruction["call"].as_str().expect("its name").to_owned();
        if instruction["do"] == "acquire" {
            let (sender, end) = oneshot::channel();
            tokio::spawn(acquire(client.clone(), call.clone(), instruction, end));
            calls.insert(call, sender);
        } else if instruction["do"] == "release_token" {
            tokio::spawn(release_token(client.clone(), call, instruction));
        } else if let Some(end) = calls.remove(&call) {
            // A call that has ended by itself needs no end.
            let _ = end.send(());
        }
    }
    client.close().await;
    Ok(())
}

/// Acquires a lock and holds it until it is told to end that, or until the lease is over.
async fn acquire(client: Client, call: String, instruction: Value, mut end: oneshot::Receiver<()>) {
    let seconds = |name: &str| Duration::from_secs(instruction[name].as_u64().expect("a number"));
    let key = instruction["key"].as_str().expect("a key");
    let mut asked = client
        .lock(key, Duration::ZERO)
        .wait(seconds("wait_s"))
        .lease(seconds("lease_s"));
    if instruction["await_answer"] == true {
        asked = asked.await_answer();
    }
    let acquired = tokio::select! {
        _ = &mut end => return report(&call, "cancelled", json!({})),
        acquired = asked => acquired,
    };
    let ticket = match acquired {
        Ok(ticket) => ticket,
        Err(error) => return report_error(&client, &call, &error),
    };
    report(
        &call,
        "granted",
        json!({
            "token": ticket.token().to_string(),
            "remaining_ms": ticket.remaining().as_millis() as u64,
        }),
    );
    tokio::select! {
        () = ticket.lease_over() => report(&call, "lost", json!({})),
        Ok(()) = end => report_release(&client, &call, ticket.release().await),
    }
}

async fn release_token(client: Client, call: String, instruction: Value) {
    let text = |name: &str| instruction[name].as_str().expect("a string");
    let token = Token::new(text("token").parse().expect("a token"));
    report_release(&client, &call, client.release(text("key"), token).await);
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
        Error::Busy => "busy",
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
