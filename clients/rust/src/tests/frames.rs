//! Connections that are cut inside a frame, replies in pieces, and what must not be said.

use super::network::client as clients;
use super::*;

/// The bytes of the frame that asks for `k`.
const FRAME_BYTES: usize = 1 + 10 + 1 + 1;

/// Returns the outcome of a call whose server cuts the connection after it has taken `taken` bytes
/// of the frame.
async fn cut_after(taken: usize) -> (Result<Ticket, Error>, Server) {
    let network = Network::default();
    // Room for the digest, and from then on for exactly what is taken.
    let mut server = network.narrow_server("a:1", taken.max(1));
    let client = server.client();
    let connection = server.negotiated().await;
    if taken == 0 {
        drop(connection);
        // The session ends before the call is made, or with it on its way.
        return (outcome(ask(&client, "k", 2000)).await, server);
    }
    let call = ask(&client, "k", 2000);
    // All that fits is written; nothing of it is read.
    tokio::time::sleep(ms(1)).await;
    drop(connection);
    (outcome(call).await, server)
}

#[tokio::test(start_paused = true)]
async fn a_frame_of_which_a_byte_was_taken_leaves_the_outcome_open() {
    for taken in 1..=FRAME_BYTES {
        let (result, _server) = cut_after(taken).await;
        assert_error!(result.unwrap_err(), Error::Indeterminate, taken);
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_of_which_no_byte_was_taken_goes_to_the_next_connection() {
    let network = Network::default();
    let mut server = network.narrow_server("a:1", FRAME_BYTES);
    let client = server.client();
    let mut peer = server.accept().await;
    // The first fills the connection; both are in the client's buffer.
    let (first, second) = (ask(&client, "k", 5000), ask(&client, "k", 5000));
    tokio::time::sleep(ms(1)).await;
    let taken = peer.acquire().await;
    drop(peer);
    assert_error!(failure(first).await, Error::Indeterminate);
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    assert_eq!(acquire.owner.0, taken.owner.0 + 1);
    peer.grant(1, &acquire).await;
    assert_eq!(outcome(second).await.unwrap().token(), Token::new(1));
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_byte_sent_survives_the_cut() {
    let (result, _server) = cut_after(0).await;
    assert_error!(
        result.unwrap_err(),
        Error::NotConnected,
        "nothing was sent, and the server is gone"
    );
}

#[tokio::test(start_paused = true)]
async fn replies_may_come_in_any_pieces() {
    let (_server, client, mut peer) = connected().await;
    let length = 1 + 16 + 1 + 1;
    for at in 1..length {
        let token = 10 + at as u64;
        let call = ask(&client, "k", 5000);
        let acquire = peer.acquire().await;
        let bytes = bytes_of(&granted(token, &acquire));
        assert_eq!(bytes.len(), length);
        peer.raw(&bytes[..at]).await;
        tokio::time::sleep(ms(10)).await;
        assert!(!call.is_finished(), "split at {at}");
        peer.raw(&bytes[at..]).await;
        let ticket = outcome(call).await.unwrap();
        assert_eq!(ticket.token(), Token::new(token));
        let (released, ()) = tokio::join!(ticket.release(), peer.expect_release(token));
        assert_eq!(released.unwrap(), crate::ReleaseOutcome::Released);
    }
}

#[tokio::test(start_paused = true)]
async fn many_replies_may_come_at_once_with_keep_alives_between_them() {
    let (_server, client, mut peer) = connected().await;
    let calls: Vec<_> = (0..100).map(|_| ask(&client, "k", 5000)).collect();
    let mut bytes = Vec::new();
    for token in 1..=100 {
        bytes.extend(bytes_of(&granted(token, &peer.acquire().await)));
        bytes.push(b'\n');
    }
    peer.raw(&bytes).await;
    for call in calls {
        assert!(outcome(call).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_server_must_not_say_ends_the_session_and_leaves_the_outcome_open() {
    let oversized = [b"L", &[b'x'; 200] as &[u8]].concat();
    for bytes in [
        b"Ebad_key\n" as &[u8],
        b"Ebad_op\n",
        b"Ebad_lease\n",
        b"Ebad_request\n",
        b"Eline_too_long\n",
        b"E\n",
        b"Ewhat\r\n",
        b"X",
        b"\r\n",
        b"T\0\0\0\0\0\0\0\x63nobody\n",
        b"B\0\0\0\0\0\0\0\x63nobody\n",
        b"R\0\0\0\0\0\0\0\x63nobody\n",
        b"N\0\0\0\0\0\0\0\0probe\n",
        b"A\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01no key\n",
        &oversized,
    ] {
        let (mut server, client, mut peer) = connected().await;
        let call = ask(&client, "k", 5000);
        peer.acquire().await;
        peer.raw(bytes).await;
        peer.closed().await;
        assert_error!(failure(call).await, Error::Indeterminate, bytes);
        assert_serves(&client, &mut server.accept().await, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_after_a_frame_that_took_too_long_waits_for_the_next_connection() {
    let (mut server, client, mut peer) = connected().await;
    peer.raw(b"Ebad_request\n").await;
    peer.closed().await;
    let call = ask(&client, "k", 5000);
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    peer.grant(1, &acquire).await;
    assert!(outcome(call).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_reason_that_is_not_known_ends_the_session_and_leaves_the_outcome_open() {
    let (mut server, client, mut peer) = connected().await;
    let call = ask(&client, "k", 5000);
    peer.acquire().await;
    peer.raw(b"Enot today\n").await;
    peer.closed().await;
    let error = failure(call).await;
    assert!(!error.is_definitive());
    assert!(error.to_string().contains("not today"), "{error}");
    assert_error!(error, Error::UnknownReason { sent: true, .. });

    let mut peer = server.accept().await;
    let asked_again = ask_with(&client, "k", 1000, |acquire| acquire.retry());
    peer.acquire().await;
    peer.raw(b"Enot today\n").await;
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    peer.grant(8, &acquire).await;
    let ticket = outcome(asked_again).await.unwrap();

    let (released, ()) = tokio::join!(ticket.release(), async {
        peer.release().await;
        peer.raw(b"Enot today\n").await;
        let mut peer = server.accept().await;
        let release = peer.release().await;
        peer.not_current(&release).await;
    });
    let outcome = released.unwrap();
    assert_eq!(
        outcome,
        crate::ReleaseOutcome::Over,
        "either may have ended it"
    );
}

#[tokio::test(start_paused = true)]
async fn an_answer_to_a_request_that_was_not_sent_yet_breaks_the_protocol() {
    // Owners are counted from 1, so this one is the call's.
    let ([mut silent, mut other], client) = clients::<2>();
    let mut peer = silent.accept().await;
    let mut second = other.accept().await;
    peer.raw(b"T\0\0\0\0\0\0\0\x01k\n").await;
    peer.closed().await;
    second.say(Reply::Leader(other.address.clone())).await;
    assert_serves(&client, &mut second, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_for_a_request_that_was_not_sent_yet_is_released_and_the_request_goes_on() {
    let network = Network::default();
    // Less than a frame at a time.
    let mut server = network.narrow_server("a:1", 4);
    let client = server.client();
    let mut peer = server.accept().await;
    let first = ask(&client, "k", 5000);
    tokio::time::sleep(ms(1)).await;
    let second = ask(&client, "q", 5000);
    tokio::time::sleep(ms(1)).await;
    // The first one's frame is still being taken. Owners are counted from 1.
    peer.raw(b"A\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x02q\n").await;
    let acquire = peer.acquire().await;
    peer.grant(10, &acquire).await;
    assert_eq!(outcome(first).await.unwrap().detach(), Token::new(10));
    let acquire = peer.acquire().await;
    peer.expect_release(9).await;
    peer.grant(11, &acquire).await;
    assert_eq!(outcome(second).await.unwrap().detach(), Token::new(11));
}

#[tokio::test(start_paused = true)]
async fn a_read_that_ends_inside_a_reply_leaves_the_outcome_open() {
    let (mut server, client, mut peer) = connected().await;
    let call = ask(&client, "k", 5000);
    let acquire = peer.acquire().await;
    let bytes = bytes_of(&granted(1, &acquire));
    peer.raw(&bytes[..bytes.len() - 1]).await;
    drop(peer);
    assert_error!(failure(call).await, Error::Indeterminate);
    let mut peer = server.accept().await;
    let sent = tokio::time::timeout(ms(100), peer.next()).await;
    assert!(sent.is_err(), "nothing is unanswered: {sent:?}");
}
