//! How soon a client is back at a leader after a silence or an outage.

use tokio::time::sleep;

use super::level4::*;
use super::*;

#[tokio::test(start_paused = true)]
async fn calls_leave_a_silent_node_that_served_under_another_name() {
    let (mut servers, client) = network::client::<2>();
    let (mut old, mut new) = (accept(&mut servers[0]).await, accept(&mut servers[1]).await);
    old.say(Reply::Leader("alias:1".into())).await;
    let (ticket, _) = hold(&client, &mut old, |request| request.shared().renew()).await;
    let _waiting = ask_with(&client, "other", 0, Acquire::wait_forever);
    old.attempt().await;
    old.renewal().await;
    let started = Instant::now();
    new.say(Reply::Leader("b:1".into())).await;
    assert_eq!(new.renewal().await.token, ticket.token());
    assert_eq!(new.attempt().await.attempt, 2);
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_stale_announcement_of_a_silent_node_does_not_cost_the_lock() {
    let (_servers, client, [mut leader, mut silent]) = two_nodes().await;
    let (ticket, _) = hold(&client, &mut leader, |request| request.shared().renew()).await;
    silent.say(Reply::Leader("b:1".into())).await;
    silent.renewal().await;
    let renew = leader.renewal().await;
    tokio::join!(ticket.renewed(), leader.renewed(&renew));
    assert_eq!(ticket.loss(), None);
}

#[tokio::test(start_paused = true)]
async fn a_dead_connection_is_replaced_before_the_early_lost_signal() {
    let (mut server, client, mut dead) = connected4().await;
    let (ticket, _) = hold(&client, &mut dead, |request| {
        request.renew().notice(ms(15_000))
    })
    .await;
    dead.renewal().await;
    let mut peer = accept(&mut server).await;
    let renew = peer.renewal().await;
    peer.renewed(&renew).await;
    sleep(ms(1)).await;
    assert_eq!(ticket.loss(), None);
}

#[tokio::test(start_paused = true)]
async fn a_holder_and_a_waiter_find_a_restarted_server_within_200_ms() {
    for holds in [true, false] {
        let network = Network::default();
        let mut server = network.server("a:1");
        let client = server.client();
        let mut peer = accept(&mut server).await;
        let _ticket = match holds {
            true => Some(hold(&client, &mut peer, |request| request).await),
            false => None,
        };
        drop((server, peer));
        let _waiting = (!holds).then(|| ask(&client, "k", 60_000));
        sleep(ms(7010)).await;
        let started = Instant::now();
        network.server("a:1").connection().await;
        assert!(started.elapsed() <= ms(200), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_hurries_to_a_dead_node_only_without_a_majority() {
    let network = Network::default();
    let (mut first, mut second) = (network.server("a:1"), network.server("b:1"));
    let client = network.start(Client::builder().addresses(["a:1", "b:1", "c:1"]));
    let (mut leader, follower) = (accept(&mut first).await, accept(&mut second).await);
    leader.say(Reply::Leader("a:1".into())).await;
    let _ticket = hold(&client, &mut leader, |request| request).await;
    sleep(ms(7010)).await;
    let mut third = network.server("c:1");
    sleep(ms(1000)).await;
    assert!(!third.is_dialled(), "two nodes can announce a new leader");
    drop((second, follower));
    let started = Instant::now();
    third.connection().await;
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_holder_hurries_to_its_leader_although_it_has_a_majority() {
    let network = Network::default();
    let [mut first, mut second, mut third] = ["a:1", "b:1", "c:1"].map(|name| network.server(name));
    let client = network.start(Client::builder().addresses(["a:1", "b:1", "c:1"]));
    let mut leader = accept(&mut first).await;
    let mut followers = [accept(&mut second).await, accept(&mut third).await];
    followers[0].say(Reply::Leader("a:1".into())).await;
    leader.say(Reply::Leader("a:1".into())).await;
    let _ticket = hold(&client, &mut leader, |request| request).await;
    drop((first, leader));
    sleep(ms(7010)).await;
    let started = Instant::now();
    network.server("a:1").connection().await;
    assert!(started.elapsed() <= ms(200), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_new_call_ends_the_long_pause_of_an_idle_client() {
    let network = Network::default();
    let client = network.server("a:1").client();
    sleep(ms(7010)).await;
    let mut server = network.server("a:1");
    sleep(ms(1000)).await;
    assert!(!server.is_dialled(), "an idle client is in no hurry");
    let (started, _call) = (Instant::now(), ask(&client, "k", 5000));
    server.connection().await;
    assert_eq!(started.elapsed(), ms(0));
}
