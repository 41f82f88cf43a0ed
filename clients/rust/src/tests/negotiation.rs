//! The hello, and calls to nodes that lack level 2.

use wire::Reason;

use super::level2::*;
use super::*;

const NEED_LEVEL2: [fn(Acquire) -> Acquire; 4] = [
    Acquire::renew,
    Acquire::shared,
    |request| request.permits(2),
    |request| request.max_hold(ms(5000)),
];

async fn refuse_hello(peer: &mut Peer, refusal: Reply) {
    peer.expect_hello().await;
    peer.say(refusal).await;
}

/// Answers the hello as a release of token 0, like a server that knows only level 1.
async fn decline_hello(peer: &mut Peer) {
    let (token, key) = (Token::new(0), wire::HELLO_KEY.parse().unwrap());
    peer.say(Reply::NotCurrent { token, key }).await;
}

#[tokio::test(start_paused = true)]
async fn an_older_leader_serves_plain_calls_and_is_sent_nothing_else() {
    let mut server = Server::alone();
    let client = server.client();
    let mut peer = Peer::authenticate(server.connection().await).await;
    peer.expect_hello().await;
    let call = ask_with(&client, "k", 0, |request| request.label("dropped"));
    peer.expect_silence(500).await;
    decline_hello(&mut peer).await;
    let acquire = peer.acquire().await;
    peer.grant(1, &acquire).await;
    let ticket = outcome(call).await.unwrap();
    assert_eq!(ticket.claim(), None);
    assert_error!(ticket.renew().await.unwrap_err(), Error::Unsupported);
    for set in NEED_LEVEL2 {
        assert_error!(
            failure(ask_with(&client, "k", 0, set)).await,
            Error::Unsupported
        );
    }
    assert_error!(
        client.lock_all(["a", "b"], ms(0)).await.unwrap_err(),
        Error::Unsupported
    );
    assert_error!(client.holders("k").await.unwrap_err(), Error::Unsupported);
    assert_error!(
        client.watch("k").next().await.unwrap_err(),
        Error::Unsupported
    );
    peer.expect_silence(1000).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_leaders_level_decides() {
    let ([mut lagging, mut leader], client) = network::client();
    let (mut old, mut new) = (lagging.accept().await, accept(&mut leader).await);
    old.say(Reply::Leader(lagging.address.clone())).await;
    let _call = ask_with(&client, "k", 0, Acquire::renew);
    assert_eq!(old.release().await.token, Token::new(0));
    old.say(Reply::Moved(leader.address.clone())).await;
    new.attempt().await;
}

#[tokio::test(start_paused = true)]
async fn a_level_that_rises_is_used_on_the_same_connection() {
    let (_server, client, mut peer) = connected().await;
    let call = ask_with(&client, "k", 0, Acquire::shared);
    peer.expect_probe().await;
    assert_error!(failure(call).await, Error::Unsupported);
    let _earlier = ask(&client, "earlier", 5000);
    peer.acquire().await;
    peer.say(Reply::Level(Level::Two)).await;
    // The request of level 1 still needs probes for the start of its lease.
    peer.expect_probe().await;
    let _call = ask_with(&client, "k", 0, Acquire::shared);
    assert_eq!(peer.attempt().await.limit.get(), 1024);
}

#[tokio::test(start_paused = true)]
async fn an_older_follower_is_greeted_again_only_when_it_leads() {
    for refusal in [Reply::Moved("b:1".into()), Reply::Error(Reason::NoLeader)] {
        let ([mut follower, mut leader], client) = network::client();
        let _leader = leader.accept().await;
        let mut peer = Peer::authenticate(follower.connection().await).await;
        refuse_hello(&mut peer, refusal).await;
        let mut peer = Peer::authenticate(follower.connection().await).await;
        peer.expect_silence(60_000).await;
        peer.say(Reply::Leader(follower.address.clone())).await;
        let _call = ask(&client, "k", 5000);
        peer.expect_hello().await;
        decline_hello(&mut peer).await;
        peer.acquire().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_a_silent_nodes_level_goes_to_the_next_leader() {
    let ([mut silent, mut next], client) = network::client();
    let mut old = Peer::authenticate(silent.connection().await).await;
    let mut new = accept(&mut next).await;
    old.say(Reply::Leader(silent.address.clone())).await;
    let _call = ask(&client, "k", 5000);
    new.expect_silence(100).await;
    new.say(Reply::Leader(next.address.clone())).await;
    assert_eq!(new.attempt().await.attempt, 1);
    old.closed().await;
}
