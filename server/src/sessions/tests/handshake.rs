//! The handshake: its counters, and its time limit.

use tokio::time::sleep;

use super::*;

#[tokio::test]
async fn each_outcome_of_a_handshake_is_counted() {
    let server = serve().await;
    for (line, reason) in [
        (format!("{}\n", "x".repeat(43)), "auth_failed"),
        ("\n".to_owned(), "auth_failed"),
        ("x".repeat(257), "line_too_long"),
    ] {
        let mut client = TestClient::connect(&server).await;
        client.challenge().await;
        client.send(line).await;
        client.expect_last(format!("E{reason}\n")).await;
    }
    let view = server.view();
    let metrics = view.metrics();
    assert_eq!(metrics.failed_auth.get(), 2);
    assert_eq!(metrics.failed_line.get(), 1);
    assert_eq!(metrics.sessions.get(), 0);

    let mut client = TestClient::authenticated(&server).await;
    client.settle().await;
    assert_eq!(metrics.sessions.get(), 1);
}

#[tokio::test]
async fn frames_may_come_right_behind_the_digest() {
    let server = serve().await;
    let mut client = TestClient::connect(&server).await;
    let nonce = client.challenge().await;
    let line = format!("{}\n", digest(TOKEN, &nonce));
    client
        .send([line.as_bytes(), &release("job", 1), b"R"].concat())
        .await;
    client.expect(numbered(b'N', 1, "job")).await;
    client.send(&release("job", 2)[1..]).await;
    client.expect(numbered(b'N', 2, "job")).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_ends_after_ten_seconds() {
    let server = TestServer::single();
    let start = Instant::now();
    let mut client = server.connect(LARGE_PIPE);
    client.challenge().await;
    client.expect_last("").await;
    assert_eq!(start.elapsed(), Duration::from_secs(10));
    assert_eq!(server.metrics().failed_deadline.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_comes_byte_by_byte_ends_after_ten_seconds_as_well() {
    let server = TestServer::single();
    let start = Instant::now();
    let mut client = server.connect(LARGE_PIPE);
    client.challenge().await;
    for _ in 0..3 {
        sleep(Duration::from_secs(3)).await;
        client.send("x").await;
    }
    client.expect_last("").await;
    assert_eq!(start.elapsed(), Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_take_the_challenge_ends_after_ten_seconds() {
    let server = TestServer::single();
    let start = Instant::now();
    let mut client = server.connect(4);
    sleep(Duration::from_millis(9_999)).await;
    assert_eq!(server.metrics().failed_deadline.get(), 0);
    sleep(Duration::from_millis(2)).await;
    assert_eq!(server.metrics().failed_deadline.get(), 1);
    client.rest().await;
    assert!(start.elapsed() < Duration::from_secs(12));
}
