//! A program that uses the public API which `client` and `wire` have gained since the last release.
//! Each release keeps a copy of it, and then it starts empty. Add a call here for each new item.

/// Runs against the server at `address`, which needs no auth token.
pub(super) fn run(address: &str) {
    let builder = client::Client::builder().addresses([address]);
    let client = builder.build_blocking().expect("it is valid");
    let lock = client.lock("unreleased", std::time::Duration::ZERO);
    drop(lock.acquire().expect("it is free"));
}
