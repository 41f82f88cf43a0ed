//! Several keys under one call.

use super::level4::*;
use super::*;
use crate::{Loss, ReleaseOutcome, TicketSet};

/// Asks for `b` and `a`, grants `a` under token 1, and returns the request for `b`.
async fn first_of_two(
    client: &Client,
    peer: &mut Peer,
) -> (JoinHandle<Result<TicketSet, Error>>, Attempt) {
    let request = client.lock_all(["b", "a", "b"], ms(1000)).wait(ms(100_000));
    let call = tokio::spawn(request.into_future());
    let first = peer.attempt().await;
    assert_eq!(first.key.as_str(), "a");
    peer.expect_silence(40_000).await;
    peer.grant_after(1, &first, 40_000).await;
    let second = peer.attempt().await;
    assert_eq!(
        (second.key.as_str(), second.wait.0),
        ("b", 60),
        "one deadline"
    );
    (call, second)
}

#[tokio::test(start_paused = true)]
async fn earlier_keys_are_renewed_only_while_a_later_one_is_awaited() {
    let (_server, client, mut peer) = connected4().await;
    let (call, second) = first_of_two(&client, &mut peer).await;
    for _ in 0..4 {
        let renew = peer.renewal().await;
        peer.renewed(&renew).await;
    }
    peer.expect_silence(5000).await;
    peer.grant_after(2, &second, 45_000).await;
    let tickets = call.await.unwrap().unwrap();
    assert_eq!(
        (tickets.token("b"), tickets.remaining()),
        (Some(Token::new(2)), ms(25_000))
    );
    peer.expect_silence(25_000).await;
    assert_eq!(tickets.lost().await, Loss::Expired);
    let (outcome, ()) = tokio::join!(tickets.release(), async {
        let (a, b) = (peer.claimed_release(1).await, peer.claimed_release(2).await);
        peer.withdrawn(a, false).await;
        peer.withdrawn(b, true).await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::NotCurrent);
}

#[tokio::test(start_paused = true)]
async fn earlier_keys_are_released_when_a_later_one_fails() {
    let (_server, client, mut peer) = connected4().await;
    let (call, second) = first_of_two(&client, &mut peer).await;
    peer.time_out_attempt(&second).await;
    assert_error!(call.await.unwrap().unwrap_err(), Error::Timeout);
    peer.expect_claimed_release(1).await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_an_earlier_key_ends_the_call() {
    let (_server, client, mut peer) = connected4().await;
    let (call, second) = first_of_two(&client, &mut peer).await;
    let renew = peer.renewal().await;
    peer.refuse(renew.owner, &renew.key, Cause::Ended).await;
    let error = call.await.unwrap().unwrap_err();
    assert_error!(error, Error::InsufficientLease { granted: true });
    peer.expect_withdrawal(&second).await;
}

#[tokio::test(start_paused = true)]
async fn one_to_sixteen_valid_keys_are_needed() {
    let client = Server::alone().client();
    let many: Vec<_> = (0..17).map(|number| number.to_string()).collect();
    for keys in [vec![], many, vec!["a".into(), "a b".into()]] {
        assert_error!(
            client.lock_all(keys, ms(0)).await.unwrap_err(),
            Error::InvalidInput(_)
        );
    }
}
