//! The ends of a wait: others hold the lock, no leader served the call, or the outcome is unknown.

use wire::Reason;

use super::network::client as clients;
use super::*;

/// The time before the end of a wait at which a server says that it is over.
const EARLY: Duration = ms(100);

/// Accepts a connection with this round trip.
async fn accept_over(server: &mut Server, round_trip: Duration) -> Peer {
    let connection = server.connection().await;
    tokio::time::sleep(round_trip).await;
    Peer::handshake(connection).await
}

/// Answers that the wait is over at the time at which a server at this distance would. The request
/// arrived just now.
async fn time_out(peer: &mut Peer, acquire: &wire::Acquire, round_trip: Duration) {
    let wait = Duration::from_secs(acquire.wait.0.into());
    tokio::time::sleep(wait - EARLY + round_trip).await;
    peer.time_out(acquire).await;
}

#[tokio::test(start_paused = true)]
async fn the_answer_that_the_wait_is_over_is_taken_however_long_the_round_trip_is() {
    for round_trip in [0, 60, 120, 250, 500].map(ms) {
        let mut server = Server::alone();
        let client = server.client();
        let mut peer = accept_over(&mut server, round_trip).await;
        let call = ask(&client, "k", 1000);
        let acquire = peer.acquire().await;
        time_out(&mut peer, &acquire, round_trip).await;
        assert_error!(failure(call).await, Error::Timeout, round_trip);
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_deadline_a_call_goes_on_for_a_round_trip_at_most_and_takes_no_grant() {
    for (round_trip, more) in [(0, 0), (200, 200), (900, 500)] {
        let mut server = Server::alone();
        let client = server.client();
        let mut peer = accept_over(&mut server, ms(round_trip)).await;
        let started = Instant::now();
        let call = ask(&client, "k", 1000);
        peer.acquire().await;
        assert_error!(failure(call).await, Error::Indeterminate, round_trip);
        assert_eq!(started.elapsed(), ms(1000 + more));
    }
    let mut server = Server::alone();
    let client = server.client();
    let mut peer = accept_over(&mut server, ms(200)).await;
    let call = ask(&client, "k", 1000);
    let acquire = peer.acquire().await;
    let probe = peer.release().await;
    tokio::time::sleep(ms(1)).await;
    peer.grant(7, &acquire).await;
    peer.not_current(&probe).await;
    assert_error!(failure(call).await, Error::Indeterminate, "granted");
    peer.expect_release(7).await;
    assert_serves(&client, &mut peer, 8).await;
}

#[tokio::test(start_paused = true)]
async fn the_answer_at_the_end_of_the_servers_wait_is_awaited_if_asked_for() {
    for round_trip in [0, 60, 120, 250].map(ms) {
        for granted_after in [None, Some(2500), Some(3500)].map(|after| after.map(ms)) {
            let ([mut former, mut next], client) = clients();
            let mut old = accept_over(&mut former, round_trip).await;
            let mut new = accept_over(&mut next, ms(0)).await;
            old.say(Reply::Leader(former.address.clone())).await;
            let call = ask_with(&client, "k", 1000, |acquire| {
                acquire.wait(ms(3000)).await_answer()
            });
            let started = Instant::now();
            old.acquire().await;
            tokio::time::sleep(ms(300)).await;
            old.say(Reply::Moved(next.address.clone())).await;
            let acquire = new.acquire().await;
            assert_eq!(acquire.wait.0, 3, "2.7 s, rounded up");
            new.say(Reply::Leader(next.address.clone())).await;
            let Some(after) = granted_after else {
                time_out(&mut new, &acquire, round_trip).await;
                assert_error!(failure(call).await, Error::Timeout, round_trip);
                continue;
            };
            tokio::time::sleep_until(started + after).await;
            new.grant(7, &acquire).await;
            match outcome(call).await {
                Ok(ticket) => assert_eq!((after, ticket.detach()), (ms(2500), Token::new(7))),
                Err(error) => {
                    assert_eq!(after, ms(3500), "later than the server's wait");
                    assert_error!(error, Error::Indeterminate);
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_awaited_answer_may_be_half_a_second_late_on_a_fast_connection() {
    for (delay, is_in_time) in [(150, true), (590, true), (610, false)] {
        let mut server = Server::alone();
        let client = server.client();
        let mut peer = server.accept().await;
        let call = ask_with(&client, "k", 1000, |acquire| {
            acquire.wait(ms(1000)).await_answer()
        });
        let acquire = peer.acquire().await;
        time_out(&mut peer, &acquire, ms(delay)).await;
        match is_in_time {
            true => assert_error!(failure(call).await, Error::Timeout, delay),
            false => assert_error!(failure(call).await, Error::Indeterminate, delay),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_without_a_leader_is_no_wait_for_others() {
    let ([mut one, mut other], client) = clients();
    let call = ask(&client, "k", 1000);
    assert_error!(failure(call).await, Error::NotConnected);
    let mut peers = [one.accept().await, other.accept().await];
    // Both follow a node that is gone.
    for peer in &mut peers {
        peer.say(Reply::Leader("else:1".into())).await;
    }
    let call = ask(&client, "k", 2000);
    let [first, second] = &mut peers;
    first.acquire().await;
    first.say(Reply::Error(Reason::NoLeader)).await;
    second.acquire().await;
    second.say(Reply::Error(Reason::NoLeader)).await;
    let _silent = (one.accept().await, other.accept().await);
    assert_error!(failure(call).await, Error::NoLeader);
}

#[tokio::test(start_paused = true)]
async fn a_wait_in_a_leaders_queue_was_one_for_others_though_the_leader_stopped() {
    for was_seen_to_lead in [false, true] {
        let ([mut leader, mut follower], client) = clients();
        let (mut peer, _other) = (leader.accept().await, follower.accept().await);
        peer.say(Reply::Leader(leader.address.clone())).await;
        let call = ask(&client, "k", 3000);
        peer.acquire().await;
        let probe = peer.release().await;
        if was_seen_to_lead {
            peer.not_current(&probe).await;
        }
        peer.say(Reply::Error(Reason::NotActive)).await;
        match was_seen_to_lead {
            true => assert_error!(failure(call).await, Error::Timeout),
            false => assert_error!(failure(call).await, Error::NoLeader),
        }
    }
}

/// Asks as [`ask`] does, and again if the connection is lost.
fn retrying(client: &Client, wait_ms: u64) -> JoinHandle<Result<Ticket, Error>> {
    ask_with(client, "k", 1000, move |acquire| {
        acquire.wait(ms(wait_ms)).retry()
    })
}

#[tokio::test(start_paused = true)]
async fn a_call_that_asks_again_survives_its_leader() {
    let ([mut former, mut next], client) = clients();
    let (mut old, mut new) = (former.accept().await, next.accept().await);
    old.say(Reply::Leader(former.address.clone())).await;
    let call = retrying(&client, 5000);
    let lost = old.acquire().await;
    tokio::time::sleep(ms(900)).await;
    drop((old, former));
    new.say(Reply::Leader(next.address.clone())).await;
    let acquire = new.acquire().await;
    assert_ne!(acquire.owner, lost.owner, "another request");
    assert_eq!(acquire.wait.0, 5, "what is left of the same wait");
    new.grant(2, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(2));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_the_lost_request_may_hold_is_not_said_to_be_held_by_others() {
    let mut server = Server::alone();
    let client = server.client();
    let call = retrying(&client, 2000);
    // It is granted, and the leader dies before it says so.
    server.accept().await.acquire().await;
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    peer.time_out(&acquire).await;
    assert_error!(failure(call).await, Error::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_asks_again_ends_with_its_wait_and_forgets_no_lost_request() {
    let mut server = Server::alone();
    let client = server.client();
    let started = Instant::now();
    let call = retrying(&client, 2000);
    for _ in 0..3 {
        server.accept().await.acquire().await;
    }
    let _never_challenged = server.connection().await;
    assert_error!(failure(call).await, Error::Indeterminate);
    assert!((2000..2010).contains(&started.elapsed().as_millis()));
}
