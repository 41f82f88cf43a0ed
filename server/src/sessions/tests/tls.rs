//! The whole stream as TLS.

use rustls_pki_types::ServerName;
use testkit::certificates::{Authority, VALID};
use testkit::wait::until;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;

/// A server's acceptor, and a connector that trusts it.
fn pair() -> (rustls::ServerConfig, TlsConnector) {
    let authority = Authority::new();
    let acceptor = authority.sign(&["localhost"], VALID).into_server();
    (acceptor, authority.client().into())
}

async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
    connector: &TlsConnector,
    client: TestClient<S>,
) -> TestClient<TlsStream<S>> {
    let name = ServerName::try_from("localhost").unwrap();
    let connected = timeout(TEST_TIMEOUT, connector.connect(name, client.0)).await;
    TestClient(connected.expect("the server shakes hands").unwrap())
}

#[tokio::test]
async fn plaintext_is_disconnected() {
    let (acceptor, _) = pair();
    let server = serve_with(config(9, Some(acceptor))).await;
    let mut client = TestClient::connect(&server).await;
    client.send(format!("{}\n", "x".repeat(43))).await;
    let rest = client.rest().await;
    assert!(!rest.starts_with(b"SHA-256"), "{}", rest.escape_ascii());
    assert_eq!(server.view().metrics().failed_tls.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_tcp_probe_is_no_failure_of_tls() {
    let server = TestServer::single_with(config(9, Some(pair().0)));
    drop(server.connect(LARGE_PIPE));
    sleep(Duration::from_secs(1)).await;
    let metrics = server.metrics();
    assert_eq!(
        (metrics.failed_lost.get(), metrics.failed_tls.get()),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn the_ten_seconds_include_the_tls_handshake() {
    let (acceptor, connector) = pair();
    let server = TestServer::single_with(config(9, Some(acceptor)));
    let start = Instant::now();
    let mut silent = server.connect(LARGE_PIPE);
    silent.expect_last("").await;
    assert_eq!(start.elapsed(), Duration::from_secs(10));

    let start = Instant::now();
    let late = server.connect(LARGE_PIPE);
    sleep(Duration::from_secs(9)).await;
    let mut late = secure(&connector, late).await;
    late.challenge().await;
    late.expect_last("").await;
    assert_eq!(start.elapsed(), Duration::from_secs(10));
    assert_eq!(server.metrics().failed_deadline.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn grants_in_a_record_that_was_not_taken_whole_are_released() {
    let (acceptor, connector) = pair();
    let server = TestServer::single_with(config(9, Some(acceptor)));
    let mut stuck = secure(&connector, server.connect(SMALL_PIPE)).await;
    stuck.authenticate(TOKEN).await;
    let frames: Vec<u8> = (0..300)
        .flat_map(|number| acquire(&format!("key-{number:03}"), 0, 250, 1))
        .collect();
    stuck.send(frames).await;
    let is_cut = || (server.metrics().slow.get() > 0).then_some(());
    until("the client is cut", Duration::from_millis(1_500), is_cut).await;
    // The pipe took less than one record, so the client has got nothing.
    let mut other = secure(&connector, server.connect(LARGE_PIPE)).await;
    other.authenticate(TOKEN).await;
    other.settle().await;
    for number in 0..300 {
        other.acquire(&format!("key-{number:03}")).await;
    }
}
