//! The end of a client.

use super::*;

/// Closes in a task of its own.
fn close(client: &Client) -> JoinHandle<()> {
    let client = client.clone();
    tokio::spawn(async move { client.close().await })
}

#[tokio::test(start_paused = true)]
async fn the_last_client_finishes_its_releases_before_it_disconnects() {
    let (mut server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    drop((ticket, client));
    peer.expect_release(1).await;
    peer.closed().await;
    tokio::time::sleep(ms(5000)).await;
    assert!(!server.is_dialled());
}

#[tokio::test(start_paused = true)]
async fn closing_finishes_releases_over_new_connections() {
    let (mut server, client, mut peer) = connected().await;
    drop(ticket(&client, &mut peer, 1).await);
    let closing = close(&client);
    assert_eq!(peer.release().await.token, Token::new(1));
    drop(peer);
    let mut peer = server.accept().await;
    peer.expect_release(1).await;
    peer.closed().await;
    soon("the end", closing).await.unwrap();
    assert!(!server.is_dialled());
}

#[tokio::test(start_paused = true)]
async fn closing_ends_acquires_and_releases_what_is_granted_meanwhile() {
    let (mut server, client, mut peer) = connected_with(|builder| builder.acquires_max(2)).await;
    let (granted, refused) = (ask(&client, "k", 9000), ask(&client, "l", 9000));
    let asked = [peer.acquire().await, peer.acquire().await];
    let unsent = ask(&client, "m", 9000);
    tokio::time::sleep(ms(10)).await;
    let closing = close(&client);
    assert_error!(failure(granted).await, Error::Indeterminate);
    assert_error!(failure(refused).await, Error::Indeterminate);
    assert_error!(failure(unsent).await, Error::Closed);
    // The server is told that nothing more will come, and says what became of them.
    peer.closed().await;
    peer.grant(5, &asked[0]).await;
    peer.time_out(&asked[1]).await;
    drop(peer);
    let mut peer = server.accept().await;
    peer.expect_release(5).await;
    peer.closed().await;
    soon("the end", closing).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_that_says_nothing_holds_up_the_end_for_a_moment_only() {
    let (_server, client, mut peer) = connected().await;
    let given_up = ask(&client, "k", 9000);
    peer.acquire().await;
    given_up.abort();
    let started = Instant::now();
    client.close().await;
    assert!(started.elapsed() <= ms(1600), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn closing_takes_at_most_5_s() {
    let (_server, client, mut peer) = connected().await;
    let held = ticket(&client, &mut peer, 1).await;
    let release = tokio::spawn(held.release());
    peer.release().await;
    tokio::time::sleep(ms(500)).await;
    let started = Instant::now();
    client.close().await;
    assert!(
        (4400..=5000).contains(&started.elapsed().as_millis()),
        "{:?}",
        started.elapsed()
    );
    let outcome = soon("the release", release).await.unwrap();
    assert_error!(outcome.unwrap_err(), Error::Indeterminate);
    peer.closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_be_reached_does_not_hold_up_the_end() {
    let network = Network::default();
    let client = network.start(Client::builder().addresses(["nowhere:1"]));
    let waiting = ask(&client, "k", 9000);
    tokio::time::sleep(ms(100)).await;
    let started = Instant::now();
    client.close().await;
    assert!(started.elapsed() < ms(100));
    assert_error!(failure(waiting).await, Error::Closed);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_look_up_does_not_hold_up_the_end() {
    let unreachable = Network::default().start(Client::builder().addresses(["nowhere:1"]));
    let (_server, unanswered, _peer) = level4::connected4().await;
    for client in [unreachable, unanswered] {
        let look_up = tokio::time::timeout(ms(100), client.holders("k"));
        look_up.await.unwrap_err();
        let started = Instant::now();
        client.close().await;
        assert!(started.elapsed() < ms(100), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_end_every_call_is_told_so() {
    let (_server, client, mut peer) = connected().await;
    let held = ticket(&client, &mut peer, 1).await;
    let (clone, ()) = (client.clone(), client.close().await);
    assert_error!(failure(ask(&clone, "k", 9000)).await, Error::Closed);
    assert_error!(held.release().await.unwrap_err(), Error::Closed);
    assert_error!(
        clone.release("k", Token::new(1)).await.unwrap_err(),
        Error::Closed
    );
    assert_error!(clone.wait_ready(ms(10)).await.unwrap_err(), Error::Closed);
    // Once more is as good as once.
    clone.close().await;
}
