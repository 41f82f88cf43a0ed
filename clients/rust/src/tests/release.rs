//! Releases: tried until answered, never believed without an answer.

use tokio::io::AsyncWriteExt as _;
use wire::Reason;

use super::network::client as clients;
use super::*;
use crate::ReleaseOutcome;

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_not_current_any_more_is_told() {
    let (_server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        let release = peer.release().await;
        peer.not_current(&release).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::NotCurrent);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_future_costs_no_release_its_answer() {
    let (_server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let dropped = ask(&client, "l", 20_000);
    peer.acquire().await;
    dropped.abort();
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        let release = peer.release().await;
        // Longer than the dropped acquire alone would keep the connection.
        tokio::time::sleep(ms(2000)).await;
        peer.released(&release).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn a_release_goes_on_after_a_lost_connection_and_a_refusal() {
    let (mut server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        assert_eq!(peer.release().await.token, Token::new(1));
        drop(peer);
        let mut peer = server.accept().await;
        assert_eq!(peer.release().await.token, Token::new(1));
        peer.say(Reply::Error(Reason::NoLeader)).await;
        peer.closed().await;
        server.accept().await.expect_release(1).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_over_at_the_second_try_may_have_been_ended_by_the_first() {
    let (mut server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        peer.release().await;
        drop(peer);
        let mut peer = server.accept().await;
        let release = peer.release().await;
        peer.not_current(&release).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::Over);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_leaves_a_release_undone_unless_its_node_led() {
    for had_led in [false, true] {
        let ([mut first, mut leader], client) = clients();
        let mut peer = first.accept().await;
        if had_led {
            peer.say(Reply::Leader(first.address.clone())).await;
        }
        let (outcome, ()) = tokio::join!(client.release("k", Token::new(1)), async {
            peer.release().await;
            peer.say(Reply::Moved(leader.address.clone())).await;
            let mut peer = leader.accept().await;
            let release = peer.release().await;
            peer.not_current(&release).await;
        });
        let expected = match had_led {
            false => ReleaseOutcome::NotCurrent,
            true => ReleaseOutcome::Over,
        };
        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_an_answer_is_no_success_and_ends_the_connection_later() {
    let (_server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let started = Instant::now();
    let (outcome, _) = tokio::join!(ticket.release(), peer.release());
    assert_error!(outcome.unwrap_err(), Error::Indeterminate);
    assert_eq!(started.elapsed(), ms(5000));
    peer.closed().await;
    assert_eq!(started.elapsed(), ms(6500));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_could_not_be_sent_says_so() {
    let (mut server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    drop(peer);
    let _never_challenged = server.connection().await;
    let outcome = soon("the end of the release", ticket.release()).await;
    assert_error!(outcome.unwrap_err(), Error::NotConnected);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_was_sent_once_stays_unknown_however_it_goes_on() {
    let (mut server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let (outcome, _connection) = tokio::join!(ticket.release(), async {
        peer.release().await;
        drop(peer);
        server.connection().await
    });
    assert_error!(outcome.unwrap_err(), Error::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_ticket_and_a_dropped_release_still_release() {
    let (mut server, client, mut peer) = connected().await;
    drop(ticket(&client, &mut peer, 1).await);
    peer.expect_release(1).await;

    let ticket = ticket(&client, &mut peer, 2).await;
    let release = tokio::spawn(ticket.release());
    let asked = peer.release().await;
    release.abort();
    drop(peer);
    let mut peer = server.accept().await;
    assert_eq!(peer.release().await, asked);
    peer.released(&asked).await;
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_release_follows_the_leader() {
    let ([mut former, mut next], client) = clients();
    let mut old = former.accept().await;
    let mut new = next.accept().await;
    old.say(Reply::Leader(former.address.clone())).await;
    let ticket = ticket(&client, &mut old, 1).await;
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        assert_eq!(old.release().await.token, Token::new(1));
        new.say(Reply::Leader(next.address.clone())).await;
        new.expect_release(1).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn the_first_answer_to_a_release_counts_from_either_leader() {
    for is_former_first in [true, false] {
        let ([mut former, mut next], client) = clients();
        let mut old = former.accept().await;
        let mut new = next.accept().await;
        old.say(Reply::Leader(former.address.clone())).await;
        let ticket = ticket(&client, &mut old, 1).await;
        let (outcome, ()) = tokio::join!(ticket.release(), async {
            let release = old.release().await;
            new.say(Reply::Leader(next.address.clone())).await;
            let again = new.release().await;
            assert_eq!(again, release);
            if is_former_first {
                old.released(&release).await;
                tokio::time::sleep(ms(10)).await;
                new.not_current(&again).await;
            } else {
                new.released(&again).await;
                tokio::time::sleep(ms(10)).await;
                old.not_current(&release).await;
            }
        });
        assert_eq!(outcome.unwrap(), ReleaseOutcome::Released);
        assert_serves(&client, &mut new, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_left_held_can_be_released_by_its_token() {
    let (_server, client, mut peer) = connected().await;
    let token = ticket(&client, &mut peer, 7).await.detach();
    assert!(
        tokio::time::timeout(ms(500), peer.next()).await.is_err(),
        "nothing is released"
    );
    let (outcome, ()) = tokio::join!(client.release("k", token), async {
        let release = peer.release().await;
        assert_eq!((release.token, release.key.as_str()), (Token::new(7), "k"));
        peer.released(&release).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_was_sent_with_a_refused_auth_token_surely_did_nothing() {
    let mut server = Server::alone();
    let client = server.client();
    let (outcome, ()) = tokio::join!(client.release("k", Token::new(1)), async {
        let (mut stream, frame) = server.challenge(11).await;
        assert_eq!(frame[0], b'R');
        stream.write_all(b"Eauth_failed\n").await.unwrap();
    });
    assert_error!(outcome.unwrap_err(), Error::Auth);
}
