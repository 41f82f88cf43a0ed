//! The blocking client.

use std::cell::Cell;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use ticketing_client::{Client, Error, ReleaseOutcome, blocking};
use tokio::net::TcpStream;
use tokio::runtime::{self, Runtime};
use wire::Token;

use crate::listener;
use crate::peer::Peer;

#[test]
fn calls_block_and_releases_go_on_in_the_background() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (listener, address) = runtime.block_on(listener());
    let server = runtime.spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut peer = Peer::handshake(stream).await;
        for token in [1, 2] {
            let acquire = peer.acquire().await;
            assert_eq!(acquire.wait.0, if token == 1 { 5 } else { 0 });
            peer.grant(token, &acquire).await;
            peer.expect_release(token).await;
        }
        peer.expect_release(3).await;
        peer.closed().await;
    });
    let builder = Client::builder().addresses([address]).token("secret");
    let client = builder.build_blocking().unwrap();
    client.wait_ready(Duration::from_secs(5)).unwrap();
    let asked = client
        .lock("k", Duration::from_secs(1))
        .wait(Duration::from_secs(5));
    let ticket = asked.acquire().unwrap();
    assert_eq!(ticket.token(), Token::new(1));
    assert!(ticket.remaining() > Duration::from_secs(20));
    assert_eq!(ticket.release().unwrap(), ReleaseOutcome::Released);
    drop(client.try_lock("k", Duration::ZERO).acquire().unwrap());
    assert_eq!(
        client.release("k", Token::new(3)).unwrap(),
        ReleaseOutcome::Released
    );
    client.close().unwrap();
    runtime.block_on(server).unwrap();
}

#[test]
fn work_that_ended_in_time_survives_a_reply_that_comes_after_its_lease() {
    const LEASE: Duration = Duration::from_secs(3);
    let runtime = Runtime::new().unwrap();
    let (listener, address) = runtime.block_on(listener());
    let server = runtime.spawn(async move {
        let mut peer = Peer::handshake(listener.accept().await.unwrap().0).await;
        let acquire = peer.acquire().await;
        peer.grant(1, &acquire).await;
        let release = peer.release().await;
        tokio::time::sleep(LEASE).await;
        peer.not_current(&release).await;
        peer
    });
    let builder = Client::builder().addresses([address]).token("secret");
    let client = builder.probing(false).build_blocking().unwrap();
    let request = client.lock("k", Duration::ZERO).lease(LEASE);
    assert_eq!(request.run(|_| 7).unwrap(), 7);
    runtime.block_on(server).unwrap();
}

#[test]
fn work_under_a_lock_blocks_too() {
    let runtime = Runtime::new().unwrap();
    let (listener, address) = runtime.block_on(listener());
    let server = runtime.spawn(async move {
        let mut peer = Peer::handshake(listener.accept().await.unwrap().0).await;
        for token in [1, 2] {
            let acquire = peer.acquire().await;
            peer.grant(token, &acquire).await;
            let release = peer.release().await;
            match token {
                2 => peer.not_current(&release).await,
                _ => peer.released(&release).await,
            }
        }
        peer
    });
    let builder = Client::builder().addresses([address]).token("secret");
    let client = builder.probing(false).build_blocking().unwrap();
    let budget = Duration::ZERO;
    let token = client.with_lock("k", budget, |ticket| ticket.token());
    assert_eq!(token.unwrap(), Token::new(1));
    let lost = client.lock("k", budget).run(|_| ());
    assert!(matches!(lost, Err(Error::LockLost)), "{lost:?}");
    runtime.block_on(server).unwrap();
}

/// Returns the error of a call that reaches no server. It shows whether the call was refused.
fn call(client: &blocking::Client) -> Error {
    client.wait_ready(Duration::ZERO).unwrap_err()
}

fn client() -> blocking::Client {
    let builder = Client::builder().addresses(["127.0.0.1:1"]);
    builder.build_blocking().unwrap()
}

fn runtimes() -> [Runtime; 2] {
    let mut single = runtime::Builder::new_current_thread();
    [single.build().unwrap(), Runtime::new().unwrap()]
}

#[test]
fn asynchronous_code_is_refused_and_can_go_on() {
    for runtime in runtimes() {
        let refused = |error| assert!(matches!(error, Error::InvalidInput(_)), "{error:?}");
        runtime.block_on(async {
            refused(call(&client()));
            let task = tokio::spawn(async {
                let error = call(&client());
                tokio::task::yield_now().await;
                error
            });
            refused(task.await.unwrap());
        });
    }
}

#[test]
fn threads_that_may_wait_can_call_though_they_belong_to_a_runtime() {
    let served = |error| assert!(matches!(error, Error::NotConnected), "{error:?}");
    for runtime in runtimes() {
        let _inside = runtime.enter();
        served(call(&client()));
        let blocking = tokio::task::spawn_blocking(|| call(&client()));
        served(runtime.block_on(blocking).unwrap());
    }
    let runtime = Runtime::new().unwrap();
    let task = runtime.spawn(async { tokio::task::block_in_place(|| call(&client())) });
    served(runtime.block_on(task).unwrap());
}

/// Holds a lock through a blocking client, and returns the server's end of the connection.
fn holder(runtime: &Runtime) -> (blocking::Ticket, Peer<TcpStream>) {
    let (listener, address) = runtime.block_on(listener());
    let server = runtime.spawn(async move {
        let mut peer = Peer::handshake(listener.accept().await.unwrap().0).await;
        let acquire = peer.acquire().await;
        peer.grant(1, &acquire).await;
        peer
    });
    let builder = Client::builder().addresses([address]).token("secret");
    let client = builder.probing(false).build_blocking().unwrap();
    let ticket = client.lock("k", Duration::ZERO).acquire().unwrap();
    (ticket, runtime.block_on(server).unwrap())
}

#[test]
fn the_last_drop_waits_for_the_release_even_in_a_thread_local() {
    thread_local!(static HELD: Cell<Option<blocking::Ticket>> = const { Cell::new(None) });
    let runtime = Runtime::new().unwrap();
    let ends: [fn(blocking::Ticket); 2] = [drop, |ticket| HELD.set(Some(ticket))];
    for end in ends {
        let (ticket, mut peer) = holder(&runtime);
        let (reported, report) = mpsc::channel();
        runtime.spawn(async move {
            let release = peer.release().await;
            reported.send(()).unwrap();
            peer.released(&release).await;
            peer.closed().await;
        });
        thread::spawn(move || end(ticket)).join().unwrap();
        assert!(report.try_recv().is_ok(), "the server has the release");
    }
}

#[test]
fn the_last_drop_inside_a_runtime_does_not_wait_and_still_releases() {
    let runtime = Runtime::new().unwrap();
    let (ticket, mut peer) = holder(&runtime);
    runtime.block_on(async {
        let started = Instant::now();
        drop(ticket);
        // The server has not answered, so a wait would have taken 5 s.
        assert!(started.elapsed() < Duration::from_secs(4));
        peer.expect_release(1).await;
        peer.closed().await;
    });
}

#[tokio::test]
async fn invalid_settings_are_an_error_in_asynchronous_code_too() {
    let built = Client::builder().build_blocking();
    assert!(matches!(built, Err(Error::InvalidInput(_))));
}
