//! The probes of a connection on which a request waits, and its replacement when it is dead.

use tokio::time::timeout;

use super::level4::*;
use super::*;

/// Returns the request that comes within 20 s, even if it is a probe. It skips pings.
async fn next_frame(peer: &mut Peer) -> Option<Request> {
    loop {
        let next = timeout(ms(20_000), peer.next_at(Level::Four)).await;
        let request = next.ok()?.expect("an open connection").message;
        if request != Request::Ping {
            return Some(request);
        }
    }
}

/// Expects a probe, and returns the time since `since`.
async fn probe(peer: &mut Peer, since: Instant) -> Duration {
    assert_eq!(next_frame(peer).await, Some(Request::Hello));
    since.elapsed()
}

#[tokio::test(start_paused = true)]
async fn one_probe_serves_all_waiters_and_an_idle_connection_sends_none() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, |acquire| acquire).await;
    let _ = ticket.detach();
    assert_eq!(next_frame(&mut peer).await, None);
    let started = Instant::now();
    let calls = [ask(&client, "a", 60_000), ask(&client, "b", 60_000)];
    let attempts = [peer.attempt().await, peer.attempt().await];
    for due_ms in [1000, 4000, 7000, 10_000] {
        assert_eq!(probe(&mut peer, started).await, ms(due_ms));
        peer.say(Reply::Level(Level::Four)).await;
    }
    for (call, attempt) in calls.into_iter().zip(&attempts) {
        peer.grant_attempt(7, attempt).await;
        let _ = outcome(call).await.unwrap().detach();
    }
    assert_eq!(next_frame(&mut peer).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_standby_replaces_its_dead_connections_and_logs_one_line() {
    #[cfg(feature = "tracing")]
    let log = capture_log();
    let network = Network::default();
    let [mut leader, mut follower] = ["dead:1", "dead:2"].map(|address| network.server(address));
    let client = network.start(Client::builder().addresses(["dead:1", "dead:2"]));
    let mut dead = [accept(&mut leader).await, accept(&mut follower).await];
    dead[0].say(Reply::Leader("dead:1".into())).await;
    let started = Instant::now();
    let call = ask_with(&client, "k", 0, Acquire::wait_forever);
    let first = dead[0].attempt().await;
    // Meanwhile the other node has taken over, and neither connection carried the news.
    let mut peer = accept(&mut follower).await;
    peer.say(Reply::Leader("dead:2".into())).await;
    let second = peer.attempt().await;
    assert_eq!((second.claim, second.attempt), (first.claim, 2));
    assert_eq!(started.elapsed(), ms(6100));
    peer.grant_attempt(7, &second).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(7));
    #[cfg(feature = "tracing")]
    {
        let mut lines = log("dead:");
        lines.retain(|line| line.contains("WARN"));
        assert!(matches!(&lines[..], [line] if line.contains("no reply to a probe")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_moves_to_a_new_connection() {
    let (mut server, client, mut dead) = connected4().await;
    let mut watch = client.watch("k");
    let (holders, _peer) = tokio::join!(watch.next(), async {
        dead.poll().await;
        let mut peer = accept(&mut server).await;
        let poll = peer.poll().await;
        peer.held_by(&poll, 1, &[7]).await;
        peer
    });
    assert_eq!(holders.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_retry_the_error_names_it() {
    let (_server, client, _dead) = connected4().await;
    let started = Instant::now();
    let request = client.lock("k", ms(1000)).wait(ms(60_000));
    let failure = request.detailed().await.unwrap_err();
    assert_eq!(started.elapsed(), ms(6000));
    assert!(failure.to_string().contains("`.retry()`"), "{failure}");
    assert_error!(failure.error, Error::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn with_retry_the_error_does_not_advise_it() {
    let (_server, client, _dead) = connected4().await;
    let request = client.lock("k", ms(1000)).wait(ms(60_000)).retry();
    let failure = request.detailed().await.unwrap_err();
    assert!(!failure.to_string().contains("`.retry()`"), "{failure}");
    assert_error!(failure.error, Error::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn neither_a_pause_of_the_client_nor_a_backlog_of_the_server_is_a_dead_connection() {
    let (_server, client, mut peer) = connected4().await;
    let call = ask(&client, "k", 200_000);
    let attempt = peer.attempt().await;
    probe(&mut peer, Instant::now()).await;
    tokio::time::advance(ms(60_000)).await;
    tokio::time::sleep(ms(4000)).await;
    // The answer to the probe is stuck behind other output.
    for _ in 0..10 {
        peer.raw(b"\n").await;
        tokio::time::sleep(ms(7000)).await;
    }
    peer.grant_after(7, &attempt, 134_000).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(7));
}
