//! A tower middleware that limits the calls of a service across all processes that use it.
//!
//! Start a local cluster (`ticketing dev`), then `cargo run -p ticketing-client --example tower`.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ticketing_client::{Acquire, ClientBuilder, Error};
use tokio::task::JoinSet;
use tower::{Service, ServiceBuilder, ServiceExt as _};

/// Calls `inner` while it holds what `acquire` asks for.
#[derive(Clone)]
pub(crate) struct Locked<S> {
    pub(crate) inner: S,
    pub(crate) acquire: Acquire,
}

impl<S, R> Service<R> for Locked<S>
where
    S: Service<R, Response: Send, Error: From<Error> + Send, Future: Send> + Clone + Send + 'static,
    R: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    /// Is always ready: a call that waits for the lock reserves nothing of the inner service.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> Self::Future {
        let Self { inner, acquire } = self.clone();
        Box::pin(async move {
            // A caller that hangs up or times out drops this future. That would release the lock
            // while a thread of the inner service continues. A task of its own keeps the lock until
            // the service has ended, so a timeout that is to cancel the work belongs in `inner`.
            let call = tokio::spawn(acquire.run(async |_| inner.oneshot(request).await));
            call.await.expect("the inner service does not panic")?
        })
    }
}

async fn export(number: u32) -> Result<(), Error> {
    println!("export {number} begins");
    tokio::time::sleep(Duration::from_millis(500)).await;
    println!("export {number} ends");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = ClientBuilder::from_env()?.build()?;
    let service = ServiceBuilder::new()
        .layer_fn(|inner| Locked {
            inner,
            acquire: client
                .lock("exports", Duration::from_secs(5))
                .permits(2)
                .wait(Duration::from_secs(60))
                .retry(),
        })
        .service_fn(export);
    let calls: JoinSet<_> = (1..=6)
        .map(|number| service.clone().oneshot(number))
        .collect();
    let outcomes = calls.join_all().await;
    client.close().await;
    outcomes.into_iter().collect()
}
