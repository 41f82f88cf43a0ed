//! A web service whose instances handle one request for an order at a time.
//!
//! Start a local cluster (`ticketing dev`), then `cargo run -p ticketing-client --example axum`,
//! then several of `curl -X POST 127.0.0.1:3000/orders/1/pay` at once.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use ticketing_client::{Client, ClientBuilder, Error, Token};
use tokio::task::spawn_blocking;

/// The longest time that a payment's write takes.
const BUDGET: Duration = Duration::from_secs(5);

/// Stands for a write through a blocking driver. The database must check the token, because no
/// thread stops when its lock is lost.
fn write(order: u64, token: Token) {
    println!("order {order}: a write begins under token {token}");
    std::thread::sleep(Duration::from_secs(1));
    println!("order {order}: the write ends");
}

async fn pay(State(locks): State<Client>, Path(order): Path<u64>) -> (StatusCode, String) {
    let request = locks
        .lock(format!("orders/{order}"), BUDGET)
        .wait(Duration::from_secs(2))
        .retry();
    // axum drops a handler whose caller hangs up. That would release the lock while the write
    // continues in its thread. A task of its own keeps the lock until the write has ended.
    let paid = tokio::spawn(request.run(async move |ticket| {
        let token = ticket.token();
        let written = spawn_blocking(move || write(order, token)).await;
        written.expect("the write does not panic");
        token
    }));
    match paid.await.expect("the payment does not panic") {
        Ok(token) => (StatusCode::OK, format!("paid under token {token}\n")),
        Err(Error::Timeout) => (StatusCode::CONFLICT, "the order is in use\n".into()),
        // The work began, so the HTTP client must not simply repeat it.
        Err(error @ (Error::LeaseOver | Error::LockLost)) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n"))
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

pub(crate) fn routes(locks: Client) -> Router {
    Router::new()
        .route("/orders/{order}/pay", post(pay))
        .with_state(locks)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = ClientBuilder::from_env()?.build()?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    Ok(axum::serve(listener, routes(locks)).await?)
}
