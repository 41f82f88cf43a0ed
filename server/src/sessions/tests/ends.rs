//! How sessions end, what happens to their waiters and grants, and how a server stops.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use testkit::wait::until;
use tokio::io::ReadBuf;

use super::*;

#[tokio::test]
async fn a_client_that_closes_its_side_leaves_no_waiter_behind() {
    let server = serve().await;
    let mut holder = TestClient::authenticated(&server).await;
    let token = holder.acquire("job").await;
    let mut gone = TestClient::authenticated(&server).await;
    gone.queue("job", 1).await;
    let mut next = TestClient::authenticated(&server).await;
    next.queue("job", 2).await;

    gone.finish().await;
    gone.expect_last("").await;
    holder.send(release("job", token)).await;
    next.expect(granted("job", token + 1, 2)).await;
}

#[tokio::test]
async fn a_connection_that_breaks_leaves_no_waiter_behind() {
    let server = serve().await;
    let mut holder = TestClient::authenticated(&server).await;
    let token = holder.acquire("job").await;
    let mut gone = TestClient::authenticated(&server).await;
    gone.queue("job", 1).await;
    let mut next = TestClient::authenticated(&server).await;
    next.queue("job", 2).await;

    socket2::SockRef::from(&gone.0)
        .set_linger(Some(Duration::ZERO))
        .unwrap();
    drop(gone);
    // Whichever comes first, the reset or the release: in the end the next client holds the key.
    holder.send(release("job", token)).await;
    let reply = next.take(granted("job", 0, 2).len()).await;
    assert_eq!(reply[0], b'A');
}

#[tokio::test]
async fn requests_before_a_malformed_frame_are_answered_and_waiters_are_dropped() {
    let server = serve().await;
    let mut holder = TestClient::authenticated(&server).await;
    let token = holder.acquire("job").await;
    let mut client = TestClient::authenticated(&server).await;
    let frames = [
        release("other", 5),
        acquire("job", 200, 30, 1),
        acquire("free", 0, 30, 2),
        release("other", 6),
        b"X".to_vec(),
        release("other", 7),
    ];
    client.send(frames.concat()).await;
    let rest = client.rest().await;
    let expected = [
        numbered(b'N', 5, "other"),
        granted("free", token + 1, 2),
        numbered(b'N', 6, "other"),
        b"Ebad_op\n".to_vec(),
    ];
    assert_eq!(text(&rest), text(&expected.concat()));

    holder.send(release("job", token)).await;
    holder.expect(numbered(b'R', token, "job")).await;
    assert_eq!(holder.acquire("job").await, token + 2);
}

#[tokio::test(start_paused = true)]
async fn input_after_the_end_is_discarded_and_the_last_reply_arrives() {
    let server = serve().await;
    let mut client = TestClient::authenticated(&server).await;
    client
        .send([b"X".to_vec(), vec![b'k'; 100_000]].concat())
        .await;
    client.expect_last("Ebad_op\n").await;
}

#[tokio::test(start_paused = true)]
async fn grants_that_a_client_does_not_take_are_released() {
    let server = TestServer::single();
    let mut stuck = server.client(SMALL_PIPE).await;
    let keys: Vec<String> = (0..300).map(|number| format!("key-{number:03}")).collect();
    let frames: Vec<u8> = keys
        .iter()
        .flat_map(|key| acquire(key, 0, 250, 1))
        .collect();
    // Its first grants fit into the pipe, the rest does not.
    stuck.send(frames).await;
    let is_cut = || (server.metrics().slow.get() > 0).then_some(());
    until("the client is cut", Duration::from_millis(1_100), is_cut).await;
    let mut other = server.client(LARGE_PIPE).await;
    other.settle().await;
    let mut free = 0;
    for key in &keys {
        other.send(acquire(key, 0, 30, 2)).await;
        free += usize::from(other.take(1).await[0] == b'A');
        other.take(if free > 0 { 24 } else { 16 }).await;
    }
    // What the pipe took whole may have reached the client and is kept.
    let mut taken = Vec::new();
    while let Ok(Ok(1)) = timeout(TEST_TIMEOUT, stuck.0.read(&mut [0])).await {
        taken.push(());
    }
    assert_eq!(300 - free, taken.len() / 25);
    assert!(free >= 290, "{free}");
}

#[tokio::test(start_paused = true)]
async fn a_grant_for_a_broken_connection_is_released() {
    let server = TestServer::single();
    let mut holder = server.client(LARGE_PIPE).await;
    let token = holder.acquire("job").await;
    let mut gone = server.client(SMALL_PIPE).await;
    gone.send(acquire("job", 200, 250, 1)).await;
    // Answers that it does not read keep it from seeing the end of the client's input.
    for probe in 0..300 {
        gone.send(release("x", probe)).await;
        run_until_idle().await;
    }
    drop(gone);
    holder.send(release("job", token)).await;
    holder.expect(numbered(b'R', token, "job")).await;
    holder.send(acquire("job", 100, 30, 2)).await;
    let reply = holder.take(granted("job", 0, 2).len()).await;
    assert_eq!(reply[0], b'A');
}

#[tokio::test]
async fn a_stop_closes_every_connection_and_the_listener() {
    let server = serve().await;
    let address = server.local_addr();
    let mut idle = TestClient::authenticated(&server).await;
    idle.settle().await;
    let mut holder = TestClient::authenticated(&server).await;
    holder.acquire("job").await;
    let mut waiter = TestClient::authenticated(&server).await;
    waiter.queue("job", 1).await;
    let mut early = TestClient::connect(&server).await;
    early.challenge().await;

    server.stop().await;
    // An acquire that it has just sent is surely not granted.
    idle.expect_last("Enot_active\n").await;
    holder.expect_last("Enot_active\n").await;
    waiter.expect_last("Enot_active\n").await;
    // It may have sent requests behind its digest; none is carried out.
    early.expect_last("Enot_active\n").await;
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_cannot_delay_a_stop() {
    let server = TestServer::single();
    let mut stuck = server.client(SMALL_PIPE).await;
    for probe in 0..200 {
        stuck.send(release("job", probe)).await;
    }
    run_until_idle().await;
    let start = Instant::now();
    server.stop().await;
    let taken = start.elapsed();
    assert!(taken < Duration::from_secs(8), "{taken:?}");
}

/// A socket that stands for a defect of the server: reading [`PANIC`] panics.
struct PanickingSocket(DuplexStream);

impl crate::sessions::Socket for PanickingSocket {}

const PANIC: &[u8] = b"panic";

impl AsyncRead for PanickingSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buf);
        assert!(!buf.filled().ends_with(PANIC), "a defect, on purpose");
        read
    }
}

impl AsyncWrite for PanickingSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_panics_leaves_no_waiter_behind_and_disturbs_no_other() {
    let server = TestServer::single();
    let mut holder = server.client(LARGE_PIPE).await;
    let token = holder.acquire("job").await;
    let (client, socket) = duplex(LARGE_PIPE);
    let socket = PanickingSocket(socket);
    let address = ([127, 0, 0, 1], 1).into();
    admit(socket, address, &server.context, &server.inbox);
    let mut faulty = TestClient(client);
    faulty.authenticate(TOKEN).await;
    faulty.queue("job", 1).await;
    let mut next = server.client(LARGE_PIPE).await;
    next.queue("job", 2).await;

    faulty.send(PANIC).await;
    faulty.expect_last("").await;
    run_until_idle().await;
    holder.send(release("job", token)).await;
    holder.expect(numbered(b'R', token, "job")).await;
    next.expect(granted("job", token + 1, 2)).await;
}
