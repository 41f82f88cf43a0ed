//! Waiters that have promised to show that they are alive.

use tokio::time::sleep;

use super::*;

const PING: &str = "p\n";

/// Returns a session at level 3.
async fn greeted(server: &TestServer) -> TestClient<DuplexStream> {
    let mut client = server.client(LARGE_PIPE).await;
    let mut hello = Vec::new();
    wire::encode_request(&wire::Request::Hello, &mut hello);
    client.send(hello).await;
    client.expect(b"H\x04\n").await;
    client
}

#[tokio::test(start_paused = true)]
async fn three_seconds_of_silence_cost_the_places_but_neither_the_session_nor_its_grants() {
    let server = TestServer::single();
    let mut client = greeted(&server).await;
    client.send(PING).await;
    let token = client.acquire("job").await;
    // Without waiters it owes nothing.
    sleep(Duration::from_secs(5)).await;
    client.queue("job", 8).await;
    client.queue("job", 9).await;
    for _ in 0..3 {
        sleep(Duration::from_millis(2900)).await;
        client.send(PING).await;
    }
    let last_byte = Instant::now();
    client.expect(numbered(b'B', 8, "job")).await;
    client.expect(numbered(b'B', 9, "job")).await;
    let silence = last_byte.elapsed().as_millis();
    assert!((3000..3020).contains(&silence), "{silence}");
    client.send(release("job", token)).await;
    client.expect(numbered(b'R', token, "job")).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_never_sent_a_ping_may_be_silent() {
    let server = TestServer::single();
    let mut client = greeted(&server).await;
    let token = client.acquire("job").await;
    client.queue("job", 8).await;
    client.expect(granted("job", token + 1, 8)).await;
}
