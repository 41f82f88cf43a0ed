//! The handshake: which clients are let in, and its time limit.

use tokio::time::sleep;

use super::*;
use crate::identities::Identities;

#[tokio::test]
async fn the_right_digest_gets_no_reply_and_then_frames_follow() {
    let server = serve().await;
    let mut client = TestClient::connect(&server).await;
    let nonce = client.challenge().await;
    client.send(format!("{}\n", digest(TOKEN, &nonce))).await;
    client.settle().await;
    assert_eq!(server.view().metrics().sessions.get(), 1);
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

#[tokio::test]
async fn each_connection_has_its_own_nonce() {
    let server = serve().await;
    let first = TestClient::connect(&server).await.challenge().await;
    let second = TestClient::connect(&server).await.challenge().await;
    assert_ne!(first, second);
}

#[tokio::test]
async fn other_digests_are_refused() {
    let server = serve().await;
    let stale = TestClient::connect(&server).await.challenge().await;
    for line in [
        digest(TOKEN, &stale),
        String::new(),
        "x".repeat(43),
        "x".repeat(256),
    ] {
        let mut client = TestClient::connect(&server).await;
        client.challenge().await;
        client.send(format!("{line}\n")).await;
        client.expect_last("Eauth_failed\n").await;
    }
    let mut client = TestClient::connect(&server).await;
    let nonce = client.challenge().await;
    client.send(format!("{}\r\n", digest(TOKEN, &nonce))).await;
    client.expect_last("Eauth_failed\n").await;
    assert_eq!(server.view().metrics().failed_auth.get(), 5);
    assert_eq!(server.view().metrics().sessions.get(), 0);
}

#[tokio::test]
async fn a_long_line_is_refused_before_its_end() {
    let server = serve().await;
    let mut client = TestClient::connect(&server).await;
    client.challenge().await;
    client.send("x".repeat(257)).await;
    client.expect_last("Eline_too_long\n").await;
    assert_eq!(server.view().metrics().failed_line.get(), 1);
}

#[tokio::test]
async fn either_of_two_tokens_is_accepted() {
    let identities = Identities::unnamed(["old", "new"].map(AuthToken::new)).into();
    let server = TestServer::single_with(ServerConfig {
        identities,
        ..config(9, None)
    });
    for token in ["old", "new"] {
        let mut client = server.connect(LARGE_PIPE);
        client.authenticate(token).await;
        client.settle().await;
    }
    let mut client = server.connect(LARGE_PIPE);
    client.authenticate("").await;
    client.expect_last("Eauth_failed\n").await;
}

#[tokio::test]
async fn without_a_token_the_empty_one_is_asked_for() {
    let identities = Identities::unnamed([AuthToken::default()]).into();
    let server = TestServer::single_with(ServerConfig {
        identities,
        ..config(9, None)
    });
    let mut client = server.connect(LARGE_PIPE);
    client.authenticate("").await;
    client.settle().await;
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
