//! A lock's holder that writes too late, and a store that refuses the write.
//!
//! Start a local cluster (`ticketing dev`), then `cargo run -p ticketing-client --example fencing`.

use std::time::Duration;

use ticketing_client::{ClientBuilder, Error, Token};

/// The store that the lock protects: a value, and the greatest token that ever wrote it.
struct Store {
    value: String,
    fence: Token,
}

impl Store {
    /// Checks the token and writes in one step, as a database does in a transaction.
    fn write(&mut self, token: Token, value: &str) -> bool {
        if token < self.fence {
            return false;
        }
        self.fence = token;
        self.value = value.to_owned();
        true
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = ClientBuilder::from_env()?.build()?;
    client.wait_ready(Duration::from_secs(5)).await?;
    let mut store = Store {
        value: "empty".into(),
        fence: Token::new(0),
    };

    let lease = Duration::from_secs(2);
    let asked = client
        .lock("fencing-example", Duration::from_secs(1))
        .lease(lease);
    let late = asked.clone().await?;
    println!(
        "the first holder has token {}, and falls asleep",
        late.token()
    );
    late.lost().await;

    let next = asked.await?;
    println!(
        "its lease is over, the next holder has token {}",
        next.token()
    );
    assert!(store.write(next.token(), "written by the next holder"));

    let written = store.write(late.token(), "written too late");
    println!(
        "the first holder wakes and writes: {}",
        if written { "done" } else { "refused" }
    );
    println!("the store says: {}", store.value);
    assert!(!written);

    // The write is done, so a release that fails must not fail the program.
    let outcome = next.release().await;
    println!("the next holder releases: {outcome:?}");
    client.close().await;
    Ok(())
}
