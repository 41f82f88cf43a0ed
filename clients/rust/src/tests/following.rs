//! Leaders whose addresses the client was not built with.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_refused_request_goes_to_an_unlisted_leader_only_if_the_client_follows() {
    for follow in [false, true] {
        let network = Network::default();
        let (mut listed, mut unlisted) = (network.server("a:1"), network.server("b:1"));
        let client = listed.client_with(|builder| builder.follow_leader(follow));
        let mut follower = listed.accept().await;
        let call = ask(&client, "k", 2000);
        follower.acquire().await;
        follower.say(Reply::Moved("b:1".into())).await;
        if follow {
            let mut leader = unlisted.accept().await;
            leader.say(Reply::Leader("b:1".into())).await;
            let acquire = leader.acquire().await;
            leader.grant(1, &acquire).await;
            assert_eq!(outcome(call).await.unwrap().token(), Token::new(1));
            assert_eq!(client.unlisted_leader(), None);
        } else {
            assert!(failure(call).await.is_definitive());
            assert!(!unlisted.is_dialled());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_own_name_is_unreachable_serves_at_the_configured_one() {
    let (_server, client, mut peer) = connected_with(|builder| builder.follow_leader(true)).await;
    peer.say(Reply::Leader("internal:1".into())).await;
    tokio::time::sleep(ms(100)).await;
    let started = Instant::now();
    assert_serves(&client, &mut peer, 1).await;
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_ninth_address_is_followed_only_in_place_of_one_that_is_gone() {
    let network = Network::default();
    let mut listed = network.server("a:1");
    let client = listed.client_with(|builder| builder.follow_leader(true));
    let mut follower = listed.accept().await;
    let mut followed = Vec::new();
    for port in 1..=8 {
        let mut server = network.server(&format!("b:{port}"));
        follower.say(Reply::Leader(server.address.clone())).await;
        followed.push((server.accept().await, server));
    }
    let mut ninth = network.server("b:9");
    follower.say(Reply::Leader("b:9".into())).await;
    tokio::time::sleep(ms(1000)).await;
    assert!(!ninth.is_dialled());

    drop(followed.remove(3));
    tokio::time::sleep(ms(1000)).await;
    follower.say(Reply::Leader("b:9".into())).await;
    let mut leader = ninth.accept().await;
    leader.say(Reply::Leader("b:9".into())).await;
    tokio::time::sleep(ms(1)).await;
    assert_serves(&client, &mut leader, 1).await;
}
