//! Callers in another runtime than the client's, in none, and after the client's has ended.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::ReleaseOutcome;

/// Wakes a thread that is parked.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Polls a future to its end in a thread that belongs to no runtime.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        thread::park();
    }
}

/// A runtime whose tasks run all the time.
fn running() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
}

/// A runtime whose tasks run only during its `block_on`.
fn standing() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

/// Builds and connects a client in `home`. Returns it with a ticket and the server's end.
fn connected_in(home: &Runtime) -> (Client, Ticket, Peer) {
    home.block_on(async {
        let (_server, client, mut peer) = connected().await;
        let ticket = ticket(&client, &mut peer, 1).await;
        (client, ticket, peer)
    })
}

/// Builds a client in `home` that has no server.
fn unconnected(home: &Runtime) -> Client {
    let _home = home.enter();
    Network::default().start(Client::builder().addresses(["nowhere:1"]))
}

/// Asks in another thread and runtime.
fn ask_elsewhere(client: &Client) -> thread::JoinHandle<Error> {
    let client = client.clone();
    thread::spawn(move || {
        running().block_on(async {
            let asked = client.lock("k", ms(0)).wait(ms(200_000)).into_future();
            soon("the end of the call", asked).await.unwrap_err()
        })
    })
}

#[test]
fn calls_that_are_under_way_end_with_the_client_s_runtime() {
    for home in [running(), standing()] {
        let (client, _held, mut peer) = connected_in(&home);
        let unconnected = unconnected(&home);
        let sent = ask_elsewhere(&client);
        home.block_on(peer.acquire());
        let unsent = ask_elsewhere(&unconnected);
        drop(home);
        assert_error!(sent.join().unwrap(), Error::Indeterminate);
        assert_error!(unsent.join().unwrap(), Error::RuntimeEnded);
    }
}

#[test]
fn calls_end_at_once_when_the_client_s_runtime_has_ended() {
    for home in [running(), standing()] {
        let (client, held, _peer) = connected_in(&home);
        drop(home);
        let calls = async {
            assert_error!(failure(ask(&client, "k", 9000)).await, Error::RuntimeEnded);
            assert_error!(held.release().await.unwrap_err(), Error::RuntimeEnded);
            let released = client.release("k", Token::new(1)).await;
            assert_error!(released.unwrap_err(), Error::RuntimeEnded);
            assert_error!(
                client.wait_ready(ms(9000)).await.unwrap_err(),
                Error::RuntimeEnded
            );
            client.close().await;
            assert!(!client.is_connected());
        };
        running().block_on(soon("the end of all calls", calls));
    }
}

#[test]
fn a_client_that_was_closed_does_not_blame_the_end_of_its_runtime() {
    let home = running();
    let client = unconnected(&home);
    home.block_on(client.close());
    drop(home);
    assert_error!(ask_elsewhere(&client).join().unwrap(), Error::Closed);
}

#[tokio::test(start_paused = true)]
async fn calls_end_when_nothing_runs_the_client_s_runtime() {
    // Whatever else this test does, it must not end a runtime in asynchronous code.
    let (home, (client, held, _peer)) = thread::spawn(|| {
        let home = standing();
        let connected = connected_in(&home);
        (home, connected)
    })
    .join()
    .unwrap();
    let started = Instant::now();
    assert_error!(failure(ask(&client, "k", 9000)).await, Error::Indeterminate);
    assert_eq!(started.elapsed(), ms(11_000), "2 s late");
    assert_error!(held.release().await.unwrap_err(), Error::Indeterminate);
    soon("the end", client.close()).await;
    home.shutdown_background();
}

#[test]
fn calls_can_be_awaited_outside_of_any_runtime() {
    let home = running();
    let (client, held, mut peer) = connected_in(&home);
    let serving = home.spawn(async move {
        peer.expect_release(1).await;
        let acquire = peer.acquire().await;
        peer.grant(2, &acquire).await;
        peer.expect_release(2).await;
        peer.closed().await;
    });
    assert_eq!(block_on(held.release()).unwrap(), ReleaseOutcome::Released);
    block_on(client.wait_ready(ms(9000))).unwrap();
    let asked = client.lock("k", ms(0));
    let work = asked.run(async |ticket| ticket.token());
    assert_eq!(block_on(work).unwrap(), Token::new(2));
    block_on(client.close());
    home.block_on(serving).unwrap();
}

#[test]
fn time_limits_hold_outside_of_any_runtime() {
    let home = running();
    let client = unconnected(&home);
    let unready = block_on(client.wait_ready(ms(10)));
    assert_error!(unready.unwrap_err(), Error::NotConnected);
    let (_client, held, _peer) = connected_in(&home);
    let over = held.lost();
    drop(home);
    block_on(over);
}
