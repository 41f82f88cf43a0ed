//! Time limits hold for a client that sends faster than the server reads.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{Chain, Join, ReadBuf, ReadHalf, WriteHalf, join, repeat, split};
use tokio::sync::oneshot;
use tokio::time::advance;

use super::limits::crowded;
use super::log::leader;
use super::*;

const STEP: Duration = Duration::from_millis(250);

/// Endless keep-alives. As on a full socket, a read waits only when its task must yield.
struct KeepAlives {
    _open: oneshot::Receiver<()>,
}

impl AsyncRead for KeepAlives {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut repeat(b'\n')).poll_read(cx, buf)
    }
}

type FloodedSocket = Join<Chain<ReadHalf<DuplexStream>, KeepAlives>, WriteHalf<DuplexStream>>;

impl crate::sessions::Socket for FloodedSocket {}

/// A client that reads nothing after its handshake.
struct Flooder {
    client: TestClient<DuplexStream>,
    /// Closed when the server drops its socket.
    socket: oneshot::Sender<()>,
}

impl Flooder {
    async fn connect(server: &TestServer, token: &str) -> Self {
        let (client, pipe) = duplex(SMALL_PIPE);
        let (input, output) = split(pipe);
        let (socket, open) = oneshot::channel();
        let flooded = join(input.chain(KeepAlives { _open: open }), output);
        let address = ([127, 0, 0, 1], 1).into();
        admit(flooded, address, &server.context, &server.inbox);
        let mut client = TestClient(client);
        client.authenticate(token).await;
        Self { client, socket }
    }

    /// Floods, and expects the server to drop the socket after `seconds`.
    async fn expect_close_after(mut self, seconds: u64) {
        run_until_idle().await;
        // The keep-alives follow the end of the pipe.
        self.client.finish().await;
        let due = Instant::now() + Duration::from_secs(seconds);
        while !self.socket.is_closed() {
            assert!(Instant::now() < due + 3 * STEP, "it is still connected");
            // The paused clock does not move by itself while a task is busy.
            advance(STEP).await;
            tokio::task::yield_now().await;
        }
        assert!(Instant::now() >= due, "it was closed early");
    }
}

#[tokio::test(start_paused = true)]
async fn input_after_a_wrong_token_is_discarded_for_one_second() {
    let server = TestServer::single();
    let flooder = Flooder::connect(&server, "wrong").await;
    flooder.expect_close_after(1).await;
}

#[tokio::test(start_paused = true)]
async fn input_after_the_end_of_a_session_is_discarded_for_one_second() {
    let server = TestServer::single();
    let mut flooder = Flooder::connect(&server, TOKEN).await;
    flooder.client.send("X").await;
    flooder.expect_close_after(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_keep_a_spare_slot() {
    let (server, _, _clients) = crowded().await;
    let flooder = Flooder::connect(&server, TOKEN).await;
    flooder.expect_close_after(1 + 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_prolong_the_last_flush() {
    let (server, mut log) = leader();
    let mut flooder = Flooder::connect(&server, TOKEN).await;
    let too_long_for_pipe = "k".repeat(SMALL_PIPE);
    flooder.client.send(release(&too_long_for_pipe, 1)).await;
    log.apply_next().await;
    // The coordinator ends a session whose acquire has an unknown outcome.
    flooder.client.send(acquire("job", 5, 30, 1)).await;
    let _lost = log.next().await;
    log.revoke(1);
    flooder.expect_close_after(5 + 1).await;
}
