//! The Rust client, as benches/callers/README.md describes.

use std::time::{Duration, Instant};

use ticketing_client::{Client, ClientBuilder, Error, ReleaseOutcome};
use tokio::task::{JoinSet, spawn_blocking};

const RUN: Duration = Duration::from_millis(1500);
const WAIT: Duration = Duration::from_secs(30);

async fn work(client: Client, key: String, is_block: bool) -> Result<Vec<u128>, Error> {
    let (mut acquires, began) = (Vec::new(), Instant::now());
    while began.elapsed() < RUN {
        let asked = Instant::now();
        let request = client.lock(&key, Duration::ZERO).wait(WAIT);
        if is_block {
            acquires.push(
                request
                    .run(async move |_| asked.elapsed().as_micros())
                    .await?,
            );
            continue;
        }
        let ticket = request.await?;
        acquires.push(asked.elapsed().as_micros());
        assert_eq!(ticket.release().await?, ReleaseOutcome::Released);
    }
    Ok(acquires)
}

async fn rate(client: &Client, tasks: usize, is_block: bool) -> Result<String, Error> {
    let began = Instant::now();
    let tasks = (0..tasks).map(|task| work(client.clone(), format!("rate-{task}"), is_block));
    let results = tasks.collect::<JoinSet<_>>().join_all().await;
    let acquires = results.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    let seconds = began.elapsed().as_secs_f64();
    Ok(format!(
        r#"{{"acquires_us": {acquires:?}, "seconds": {seconds}}}"#
    ))
}

async fn hold(client: &Client, prefix: &str) -> Result<String, Error> {
    let mut tickets = Vec::new();
    for number in 0..8 {
        let key = format!("{prefix}-{number}");
        let acquire = client.lock(&key, Duration::ZERO).wait(WAIT);
        tickets.push(acquire.lease(Duration::from_secs(3)).renew().await?);
        tokio::time::sleep(Duration::from_millis(125)).await;
    }
    println!();
    let _ = spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await;
    let mut lost = 0;
    for ticket in tickets {
        lost += usize::from(!matches!(
            ticket.release().await,
            Ok(ReleaseOutcome::Released)
        ));
    }
    Ok(format!(r#"{{"lost": {lost}}}"#))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [mode, argument] = &arguments[..] else {
        return Err("usage: caller rate TASKS | block TASKS | hold PREFIX".into());
    };
    let client = ClientBuilder::from_env()?.build()?;
    if mode == "hold" {
        println!("{}", hold(&client, argument).await?);
    } else {
        rate(&client, argument.parse()?, mode == "block").await?;
        println!(
            "{}",
            rate(&client, argument.parse()?, mode == "block").await?
        );
    }
    Ok(())
}
