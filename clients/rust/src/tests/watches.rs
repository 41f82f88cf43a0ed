//! The holders of a key: once, and as they change.

use tokio::time::timeout;

use super::level4::*;
use super::*;

fn tokens(holders: Result<Vec<crate::Holder>, Error>) -> Vec<u64> {
    holders
        .unwrap()
        .iter()
        .map(|holder| holder.token.get())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_longest_list_of_holders_arrives_whole() {
    let (_server, client, mut peer) = connected4().await;
    let all: Vec<u64> = (1..=1024).collect();
    let (holders, ()) = tokio::join!(client.holders("k"), async {
        let poll = peer.poll().await;
        assert_eq!((poll.after, poll.wait.0), (Version::NONE, 0));
        peer.held_by(&poll, 1, &all).await;
    });
    assert_eq!(tokens(holders), all);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_only_changes_and_survives_a_limit_and_a_failover() {
    let (_servers, client, [mut old, mut new]) = two_nodes().await;
    let mut watch = client.watch("k");
    let (holders, ()) = tokio::join!(watch.next(), async {
        let poll = old.poll().await;
        old.held_by(&poll, 5, &[7]).await;
    });
    assert_eq!(tokens(holders), [7]);
    let (holders, ()) = tokio::join!(watch.next(), async {
        let poll = old.poll().await;
        old.held_by(&poll, 5, &[7]).await;
        let poll = old.poll().await;
        old.refuse(poll.owner, &poll.key, Cause::Limit).await;
        old.poll().await;
        drop(old);
        new.say(Reply::Leader("b:1".into())).await;
        let poll = new.poll().await;
        assert_eq!((poll.after, poll.wait.0), (Version(5), 30));
        new.held_by(&poll, 3, &[]).await;
    });
    assert_eq!(tokens(holders), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_wait_leaves_its_poll_to_the_next_one() {
    let (_server, client, mut peer) = connected4().await;
    let mut leaders = client.leaders("k");
    for _ in 0..10 {
        assert!(timeout(ms(10), leaders.next()).await.is_err());
    }
    let poll = peer.poll().await;
    peer.expect_silence(1000).await;
    peer.held_by(&poll, 1, &[7]).await;
    assert_eq!(leaders.next().await.unwrap().unwrap().token, Token::new(7));
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_without_the_right_and_does_not_delay_closing() {
    let (_server, client, mut peer) = connected4().await;
    let mut watch = client.watch("k");
    let (refused, ()) = tokio::join!(watch.next(), async {
        let poll = peer.poll().await;
        peer.refuse(poll.owner, &poll.key, Cause::Forbidden).await;
    });
    assert_error!(refused.unwrap_err(), Error::Forbidden);
    let started = Instant::now();
    let (closed, ()) = tokio::join!(watch.next(), async {
        peer.poll().await;
        client.close().await;
    });
    assert_error!(closed.unwrap_err(), Error::Closed);
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn an_observer_that_lists_an_alias_keeps_contact_with_one_more_poll_for_each_leader() {
    let (mut server, client, mut peer) = connected4().await;
    let mut leaders = client.leaders("k").on_contact(|_| panic!("a false alarm"));
    let observer = tokio::spawn(async move {
        leaders.next().await.unwrap();
        leaders.next().await.unwrap()
    });
    for leader in ["x:1", "y:1", "z:1"] {
        peer.say(Reply::Leader(leader.into())).await;
        let poll = peer.poll().await;
        assert_eq!(poll.after, Version::NONE);
        peer.held_by(&poll, 5, &[7]).await;
        assert_eq!(peer.poll().await.after, Version(5));
        peer.expect_silence(4000).await;
        drop(peer);
        peer = accept(&mut server).await;
    }
    let poll = peer.poll().await;
    peer.held_by(&poll, 6, &[8]).await;
    assert_eq!(observer.await.unwrap().unwrap().token, Token::new(8));
}

#[tokio::test(start_paused = true)]
async fn a_watch_does_not_spin_at_an_alias_of_a_leader_whose_own_name_is_unreachable() {
    let (mut servers, client) = network::client::<2>();
    let mut alias = accept(&mut servers[0]).await;
    let mut watch = client.watch("k");
    tokio::spawn(async move { while watch.next().await.is_ok() {} });
    for _ in 0..2 {
        // From the second time on, the client knows no leader although the alias answers.
        alias.say(Reply::Leader("b:1".into())).await;
        let poll = alias.poll().await;
        alias.held_by(&poll, 5, &[7]).await;
        assert_eq!(alias.poll().await.after, Version(5));
    }
}
