//! A single server among several addresses.

use super::level4::*;
use super::*;

fn assert_refused(error: &Error) {
    let expected = "a:1 is a single server, which shares no locks with the other addresses";
    let is_named = matches!(error, Error::InvalidInput(text) if text.starts_with(expected));
    assert!(is_named, "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn its_grant_is_given_back_on_the_same_connection_and_not_retried() {
    for level in [Level::One, Level::Four] {
        let ([mut first, mut second], client) = network::client();
        let mut peer = accept_at(&mut first, level).await;
        let mut other = accept_at(&mut second, level).await;
        let call = ask_with(&client, "k", 0, Acquire::wait_forever);
        match peer.request().await {
            Request::Acquire(acquire) => peer.grant(7, &acquire).await,
            Request::Claim(attempt) => peer.grant_attempt(7, &attempt).await,
            other => panic!("expected an acquire, got {other:?}"),
        }
        assert_refused(&failure(call).await);
        let release = peer.release().await;
        assert_eq!(release.token, Token::new(7));
        // Closing waits for the answer.
        tokio::join!(client.close(), async {
            other.expect_silence(1000).await;
            peer.released(&release).await;
        });
        assert_eq!([peer.next().await, other.next().await], [None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn its_timeout_is_refused_too_and_a_release_still_works() {
    let ([mut first, _unreachable], client) = network::client();
    let mut peer = accept(&mut first).await;
    let call = ask(&client, "k", 0);
    let attempt = peer.attempt().await;
    peer.time_out_attempt(&attempt).await;
    assert_refused(&failure(call).await);
    let (released, ()) = tokio::join!(client.release("k", Token::new(7)), peer.expect_release(7));
    assert_eq!(released.unwrap(), crate::ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_announces_itself_only_before_its_grant_is_no_single_server() {
    let ([mut first, _unreachable], client) = network::client();
    let mut peer = accept(&mut first).await;
    let call = ask(&client, "k", 5000);
    let attempt = peer.attempt().await;
    peer.say(Reply::Leader("alias:1".into())).await;
    peer.grant_attempt(7, &attempt).await;
    outcome(call).await.unwrap().detach();
    peer.expect_silence(1000).await;
}

#[tokio::test(start_paused = true)]
async fn the_default_list_and_a_repeated_address_may_have_one() {
    let default = ["127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"];
    for addresses in [default, ["a:1"; 3]] {
        let network = Network::default();
        let mut server = network.server(addresses[0]);
        let client = network.start(Client::builder().addresses(addresses));
        assert_serves(&client, &mut server.accept().await, 1).await;
    }
}
