//! The choice of the node that is asked, the pauses between dials, and handshakes that fail.

use tokio::io::AsyncWriteExt as _;
use wire::Nonce;

use super::network::client as clients;
use super::*;

#[tokio::test(start_paused = true)]
async fn requests_go_to_the_node_of_the_newest_announcement() {
    let (mut servers, client) = clients::<3>();
    let mut peers = Vec::new();
    for server in &mut servers {
        let mut peer = server.accept().await;
        peer.say(Reply::Leader("a:1".into())).await;
        peers.push(peer);
    }
    tokio::time::sleep(ms(1)).await;
    peers[0]
        .say(Reply::Leader(servers[1].address.clone()))
        .await;
    assert_serves(&client, &mut peers[1], 1).await;
    // The leader dies; a follower knows the next one, and the open connection is used at once.
    drop(peers.remove(1));
    let _noticed = servers[1].connection().await;
    let started = Instant::now();
    peers[0]
        .say(Reply::Leader(servers[2].address.clone()))
        .await;
    assert_serves(&client, &mut peers[1], 2).await;
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_moved_call_goes_on_at_the_leader_with_the_same_owner() {
    let ([mut follower, mut leader], client) = clients();
    let mut peer = follower.accept().await;
    let challenged_late = leader.connection().await;
    let call = ask(&client, "k", 5000);
    let refused = peer.acquire().await;
    peer.say(Reply::Moved(leader.address.clone())).await;
    peer.closed().await;
    let mut peer = Peer::handshake(challenged_late).await;
    let acquire = peer.acquire().await;
    assert_eq!(acquire.owner, refused.owner);
    peer.say(Reply::Leader(leader.address.clone())).await;
    peer.grant(3, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(3));
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_not_configured_is_not_dialled() {
    let network = Network::default();
    let (mut known, mut other) = (network.server("known:1"), network.server("other:1"));
    let client = known.client();
    let mut peer = known.accept().await;
    peer.say(Reply::Leader(other.address.clone())).await;
    let call = ask(&client, "k", 5000);
    peer.acquire().await;
    peer.say(Reply::Moved(other.address.clone())).await;
    peer.closed().await;
    let mut peer = known.accept().await;
    let acquire = peer.acquire().await;
    peer.grant(1, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(1));
    tokio::time::sleep(ms(10_000)).await;
    assert!(!other.is_dialled());
}

#[tokio::test(start_paused = true)]
async fn a_refused_auth_token_ends_calls_at_once() {
    let mut server = Server::alone();
    let client = server.client();
    let call = ask(&client, "k", 5000);
    let started = Instant::now();
    let (mut stream, _) = server.challenge(0).await;
    stream.write_all(b"Eauth_failed\n").await.unwrap();
    assert_error!(failure(call).await, Error::Auth);
    let ready = client.wait_ready(ms(5000)).await;
    assert_error!(ready.unwrap_err(), Error::Auth);
    assert_eq!(started.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn something_else_than_a_server_is_noticed_at_once() {
    for greeting in [
        "SSH-2.0-OpenSSH\n",
        "SHA-256 AAAAAAAA\nLtoo:1\n",
        &"x".repeat(300),
    ] {
        let mut server = Server::alone();
        let client = server.client();
        let call = ask(&client, "k", 5000);
        let started = Instant::now();
        let mut stream = server.connection().await;
        stream.write_all(greeting.as_bytes()).await.unwrap();
        assert_error!(failure(call).await, Error::Protocol, greeting);
        assert_eq!(started.elapsed(), ms(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_right_behind_its_challenge_is_dialled_again() {
    let mut server = Server::alone();
    let client = server.client();
    let call = ask(&client, "k", 5000);
    let challenge = Nonce::from_random([0; 6]).challenge();
    // Both lines come in one piece, before the client could answer the first one.
    let lines = [&challenge[..], b"Enot_active\n"].concat();
    let mut stream = server.connection().await;
    stream.write_all(&lines).await.unwrap();
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    peer.grant(1, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(1));
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_ends_for_a_reason_that_is_not_known_is_tried_again_and_told_in_the_end() {
    let challenge = Nonce::from_random([0; 6]).challenge();
    for before in [b"" as &[u8], &challenge] {
        let mut server = Server::alone();
        let client = server.client();
        let started = Instant::now();
        let refusing = async {
            loop {
                let mut stream = server.connection().await;
                let lines = [before, b"Enot_today\n"].concat();
                stream.write_all(&lines).await.unwrap();
            }
        };
        let error = tokio::select! {
            error = failure(ask(&client, "k", 5000)) => error,
            () = refusing => unreachable!(),
        };
        assert!((5000..5010).contains(&started.elapsed().as_millis()));
        assert!(error.is_definitive(), "nothing was sent");
        assert_error!(&error, Error::UnknownReason { sent: false, .. });
        assert!(error.to_string().contains("not_today"), "{error}");
        assert_serves(&client, &mut server.accept().await, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_is_ready_when_a_request_could_be_sent() {
    let (mut servers, client) = clients::<2>();
    let ready = client.wait_ready(ms(1000)).await;
    assert_error!(ready.unwrap_err(), Error::NotConnected);
    let mut peer = servers[0].accept().await;
    peer.say(Reply::Leader(servers[1].address.clone())).await;
    let ready = client.wait_ready(ms(1000)).await;
    assert_error!(ready.unwrap_err(), Error::NoLeader);
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.wait_ready(Duration::MAX).await }
    });
    let _leader = servers[1].accept().await;
    assert!(soon("the connection", waiting).await.unwrap().is_ok());
    assert!(client.is_connected());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_gone_is_dialled_with_growing_pauses() {
    let network = Network::default();
    let mut server = network.server("a:1");
    let _client = server.client();
    let mut last = Instant::now();
    let mut pauses = Vec::new();
    for _ in 0..9 {
        drop(server.connection().await);
        pauses.push(last.elapsed().as_millis());
        last = Instant::now();
    }
    // With the longest random part.
    assert_eq!(pauses, [0, 100, 100, 200, 400, 800, 1600, 3200, 3200]);
}

#[tokio::test(start_paused = true)]
async fn news_that_a_node_leads_ends_its_pause() {
    let (mut servers, client) = clients::<2>();
    let mut peer = servers[0].accept().await;
    for _ in 0..6 {
        drop(servers[1].connection().await);
    }
    let started = Instant::now();
    peer.say(Reply::Leader(servers[1].address.clone())).await;
    let mut leader = servers[1].accept().await;
    assert_eq!(started.elapsed(), ms(0));
    leader.say(Reply::Leader(servers[1].address.clone())).await;
    assert_serves(&client, &mut leader, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_first_addresses_are_silent_leads_to_the_one_that_is_not() {
    let network = Network::default();
    let (mut silent, mut gone) = (network.server("a:1"), network.server("b:1"));
    let mut server = network.server("c:1");
    network.name("name:1", &[&silent, &gone, &server], ms(0));
    let client = network.start(Client::builder().addresses(["name:1"]));
    let started = Instant::now();
    let _never_challenged = silent.connection().await;
    drop(gone.connection().await);
    let mut peer = server.accept().await;
    // The second one had 250 ms to wait, and the third one none.
    assert_eq!(started.elapsed(), ms(250));
    assert_serves(&client, &mut peer, 1).await;
    tokio::time::sleep(ms(10_000)).await;
    assert!(!silent.is_dialled() && !gone.is_dialled());
}

#[tokio::test(start_paused = true)]
async fn a_name_that_takes_long_to_resolve_leaves_time_to_connect() {
    let network = Network::default();
    let mut server = network.server("a:1");
    network.name("name:1", &[&server], ms(6000));
    let client = network.start(Client::builder().addresses(["name:1"]));
    let mut peer = server.accept().await;
    assert_serves(&client, &mut peer, 1).await;
}

#[tokio::test(start_paused = true)]
async fn addresses_are_checked() {
    let many: Vec<_> = (1..=17).map(|port| format!("h:{port}")).collect();
    let many = many.iter().map(String::as_str).collect();
    for addresses in [
        vec![],
        vec!["host"],
        vec![":1:"],
        vec!["h:0"],
        vec!["h:65536"],
        many,
    ] {
        let built = Client::builder().addresses(addresses.clone()).build();
        assert_error!(built.unwrap_err(), Error::InvalidInput(_), addresses);
    }
}
