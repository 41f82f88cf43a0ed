//! A program that uses the public API which `client` and `wire` have gained since the last release.
//! Each release keeps a copy of it, and then it starts empty. Add a call here for each new item.

use std::time::Duration;

use client::{Client, Error, FOREVER, Once, OnceOutcome};
use wire::level3::{Limit, StickForm};

/// Runs against the server at `address`, which needs no auth token.
pub(super) fn run(address: &str) {
    let builder = Client::builder().addresses([address]);
    let client = builder.build_blocking().expect("it is valid");
    let request = client.acquire_sticky("staging", "run-1", FOREVER);
    request.clone().shared().acquire().expect("it is free");
    assert!(matches!(request.acquire(), Err(Error::HeldByName)));

    let once = Once::id("1").work_budget(Duration::from_secs(1));
    let once = once.max_hold(Duration::from_secs(600));
    let ran = client.once("bounded", once, |_| Ok::<_, Error>(()));
    assert!(matches!(ran, Ok(OnceOutcome::Ran(()))));

    let form = StickForm::Acquire(Limit::SHARED);
    assert_eq!(StickForm::of(form.short()), form);
}
