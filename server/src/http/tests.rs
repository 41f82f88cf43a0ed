//! Time limits hold for a caller that sends faster than the server reads.

use std::io::Cursor;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, Chain, DuplexStream, Join, Repeat, duplex, join, repeat};
use tokio::time::{Instant, advance};

use super::access::Admission;
use super::connection::REQUEST_TIMEOUT;
use super::*;
use crate::sessions::tests::{TOKEN, serve};

const STEP: Duration = Duration::from_millis(500);

impl crate::sessions::Socket for Join<Chain<Cursor<String>, Repeat>, DuplexStream> {}

#[tokio::test(start_paused = true)]
async fn an_endless_chunk_size_outlasts_neither_the_time_for_a_request_nor_a_stop() {
    for (stops, limit, status) in [(false, REQUEST_TIMEOUT, "HTTP/1.1 408"), (true, STEP, "")] {
        let (server, (running, stop)) = (serve().await, watch::channel(()));
        let gateway = Gateway::new(server.local_sessions(), None, Arc::default(), stop.clone());
        let shared = Shared::new(server.view(), Vec::new(), gateway, Arc::default(), stop);
        let head = format!(
            "POST /v1/acquire HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {TOKEN}\r\n\
             transfer-encoding: chunked\r\n\r\n"
        );
        let (mut caller, output) = duplex(4096);
        let socket = Box::new(join(Cursor::new(head).chain(repeat(b'0')), output));
        let (began, client) = (Instant::now(), SocketAddr::from(([127, 0, 0, 1], 1)));
        let slots = server.view().slots().clone();
        let admission = Admission::new(client, slots.admit(client.ip(), false).unwrap().0);
        let task = tokio::spawn(async move {
            connection::serve(socket, admission, began + REQUEST_TIMEOUT, shared, &slots).await;
        });
        let _running = (!stops).then_some(running);
        let response = tokio::spawn(async move {
            let mut text = String::new();
            caller.read_to_string(&mut text).await.map(|_| text)
        });
        while !response.is_finished() {
            assert!(began.elapsed() < limit + 3 * STEP, "it is still connected");
            // The paused clock does not move by itself while a task is busy.
            advance(STEP).await;
            tokio::task::yield_now().await;
        }
        assert!(began.elapsed() >= limit, "it was closed early");
        assert!(response.await.unwrap().unwrap().starts_with(status));
        task.abort();
    }
}
