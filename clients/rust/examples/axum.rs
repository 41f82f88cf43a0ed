//! A web service whose instances handle one request for an order at a time.
//!
//! Start a local cluster (`ticketing dev`), then `cargo run -p ticketing-client --example axum`,
//! then several of `curl -X POST 127.0.0.1:3000/orders/1/pay` at once.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use ticketing_client::{Client, Error};

/// The time that a payment needs to stop if its lock is lost.
const BUDGET: Duration = Duration::from_secs(5);

/// axum drops this future if the HTTP client goes away. That releases the lock.
async fn pay(State(locks): State<Client>, Path(order): Path<u64>) -> (StatusCode, String) {
    let paid = locks
        .lock(format!("orders/{order}"), BUDGET)
        .wait(Duration::from_secs(2))
        .run(async |ticket| {
            // Stands for a write that carries the token.
            tokio::time::sleep(Duration::from_secs(1)).await;
            ticket.token()
        });
    match paid.await {
        Ok(token) => (StatusCode::OK, format!("paid under token {token}\n")),
        Err(Error::Timeout) => (StatusCode::CONFLICT, "the order is in use\n".into()),
        // The work began, so the HTTP client must not simply repeat it.
        Err(error @ (Error::LeaseOver | Error::LockLost)) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n"))
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let addresses = ["127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"];
    let locks = Client::builder().addresses(addresses).build()?;
    let routes = Router::new().route("/orders/{order}/pay", post(pay));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    Ok(axum::serve(listener, routes.with_state(locks)).await?)
}
