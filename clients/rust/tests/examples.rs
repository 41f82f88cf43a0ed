//! The examples `axum` and `tower`, with work in a thread and a caller that hangs up meanwhile.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Mutex;
use std::time::Duration;

use ticketing_client::Error;
use ticketing_client::testing::Server;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tower::ServiceExt as _;

static PRINTED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Takes the place of the standard macro in the examples.
macro_rules! println {
    ($($text:tt)*) => {
        crate::PRINTED.lock().unwrap().push(format!($($text)*))
    };
}

#[allow(dead_code, reason = "its `main` is not called")]
#[path = "../examples/axum.rs"]
mod axum_example;
#[allow(dead_code, reason = "its `main` is not called")]
#[path = "../examples/tower.rs"]
mod tower_example;

/// Two writes, one after the other.
const IN_TURN: [&str; 4] = ["begins", "ends", "begins", "ends"];

/// Waits until `count` lines with this prefix are printed, and returns what each has reported.
async fn printed(prefix: &str, count: usize) -> Vec<&'static str> {
    let step = |line: &String| IN_TURN.into_iter().find(|step| line.contains(step));
    for _ in 0..6000 {
        let mut lines = PRINTED.lock().unwrap().clone();
        lines.retain(|line| line.starts_with(prefix));
        if lines.len() >= count {
            return lines.iter().filter_map(step).collect();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{prefix:?} has not printed {count} lines");
}

#[tokio::test]
async fn two_payments_do_not_overlap_when_the_first_caller_hangs_up() {
    let routes = axum_example::routes(Server::new().client().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes).into_future());
    let pay = async || {
        let mut caller = TcpStream::connect(address).await.unwrap();
        let request = b"POST /orders/1/pay HTTP/1.1\r\nHost: shop\r\n\r\n";
        caller.write_all(request).await.unwrap();
        caller
    };
    let first = pay().await;
    printed("order", 1).await;
    drop(first);
    // On a busy machine, the first write can outlast the second caller's wait.
    let mut status = *b"HTTP/1.1 409";
    while status.ends_with(b"409") {
        pay().await.read_exact(&mut status).await.unwrap();
    }
    assert_eq!(&status, b"HTTP/1.1 200");
    assert_eq!(printed("order", 4).await, IN_TURN);
}

#[tokio::test]
async fn two_calls_do_not_overlap_when_the_first_is_dropped() {
    let write = || {
        println!("thread begins");
        std::thread::sleep(Duration::from_secs(1));
        println!("thread ends");
        Ok::<_, Error>(())
    };
    let client = Server::new().client().unwrap();
    let service = tower_example::Locked {
        inner: tower::service_fn(move |()| async move { spawn_blocking(write).await.unwrap() }),
        acquire: client.lock("k", Duration::ZERO).wait_forever(),
    };
    tokio::select! {
        biased;
        _ = printed("thread", 1) => {}
        _ = service.clone().oneshot(()) => {}
    }
    service.oneshot(()).await.unwrap();
    assert_eq!(printed("thread", 4).await, IN_TURN);
}
