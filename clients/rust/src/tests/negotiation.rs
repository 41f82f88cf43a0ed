//! The hello, and calls to nodes that lack level 4.

use wire::Reason;

use super::level4::*;
use super::*;

const NEED_LEVEL_4: [fn(Acquire) -> Acquire; 5] = [
    Acquire::renew,
    Acquire::shared,
    Acquire::urgent,
    |request| request.permits(2),
    |request| request.max_hold(ms(5000)),
];

const OLD_LEVELS: [Level; 3] = [Level::One, Level::Two, Level::Three];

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
    for offer in [None].into_iter().chain(OLD_LEVELS.map(Some)) {
        let mut server = Server::alone();
        let client = server.client();
        let mut peer = Peer::authenticate(server.connection().await).await;
        peer.expect_hello().await;
        let call = ask_with(&client, "k", 0, |request| request.label("dropped"));
        peer.expect_silence(500).await;
        match offer {
            Some(level) => peer.say(Reply::Level(level)).await,
            None => decline_hello(&mut peer).await,
        }
        // Not even a ping comes before it.
        let Request::Acquire(acquire) = peer.next_at(Level::One).await.unwrap().message else {
            panic!("expected an acquire of level 1");
        };
        peer.grant(1, &acquire).await;
        let ticket = outcome(call).await.unwrap();
        assert_eq!((ticket.claim(), ticket.slot()), (None, None));
        let first = ask_with(&client, "k", 0, Acquire::renew);
        if offer.is_some() {
            peer.expect_probe().await;
        }
        let mut errors = vec![
            failure(first).await,
            ticket.renew().await.unwrap_err(),
            client.lock_all(["a", "b"], ms(0)).await.unwrap_err(),
            client.holders("k").await.unwrap_err(),
            client.watch("k").next().await.unwrap_err(),
            client.acquire_sticky("k", "me", ms(1)).await.unwrap_err(),
            client.renew_sticky("k", "me", None).await.unwrap_err(),
            client.release_sticky("k", "me", None).await.unwrap_err(),
        ];
        for set in NEED_LEVEL_4 {
            errors.push(failure(ask_with(&client, "k", 0, set)).await);
        }
        for once in [by_id(), Once::schedule("@daily", "UTC")] {
            errors.push(client.once("k", once, async |_| Ok(())).await.unwrap_err());
        }
        for error in errors {
            assert_error!(error, Error::Unsupported, offer);
        }
        peer.expect_silence(1000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leaders_level_decides() {
    for level in OLD_LEVELS {
        let ([mut lagging, mut leader], client) = network::client();
        let mut old = accept_at(&mut lagging, level).await;
        let mut new = accept(&mut leader).await;
        new.say(Reply::Leader(leader.address.clone())).await;
        let (ticket, _) = hold(&client, &mut new, |request| request).await;
        old.say(Reply::Leader(lagging.address.clone())).await;
        old.expect_silence(1).await;
        let _call = ask_with(&client, "k", 0, Acquire::renew);
        let _release = tokio::spawn(ticket.release());
        assert_eq!(old.release().await.token, Token::new(0));
        old.say(Reply::Moved(leader.address.clone())).await;
        new.attempt().await;
        new.expect_claimed_release(7).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_level_that_rises_is_used_on_the_same_connection() {
    for level in OLD_LEVELS {
        let (_server, client, mut peer) = connected_at(level).await;
        let call = ask_with(&client, "k", 0, Acquire::shared);
        peer.expect_probe().await;
        assert_error!(failure(call).await, Error::Unsupported);
        let earlier = ask(&client, "earlier", 5000);
        let acquire = peer.acquire().await;
        peer.say(Reply::Level(Level::Four)).await;
        // The request of level 1 still needs probes for the start of its lease.
        peer.expect_probe().await;
        peer.grant(7, &acquire).await;
        let ticket = outcome(earlier).await.unwrap();
        assert_error!(ticket.renew().await, Err(Error::Unsupported));
        let (released, ()) = tokio::join!(ticket.release(), peer.expect_release(7));
        assert_eq!(released.unwrap(), crate::ReleaseOutcome::Released);
        let _call = ask_with(&client, "k", 0, Acquire::shared);
        assert_eq!(peer.attempt().await.limit.get(), 1024);
    }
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
