//! The rotation of the auth token.

use std::path::PathBuf;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;
use wire::{AuthToken, DIGEST_BYTES, Nonce, Reason, verify};

use super::level4::*;
use super::*;
use crate::clock::Clock;
use crate::connection::dial::Transport;
use crate::{Loss, Obstacle};

/// A client whose token comes from a file, which first holds the one that [`accept`] expects.
struct Rotation {
    server: Server,
    client: Client,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Rotation {
    fn new() -> Self {
        let (network, folder) = (Network::default(), tempfile::tempdir().unwrap());
        let (server, file) = (network.server("a:1"), folder.path().join("token"));
        std::fs::write(&file, "secret\n").unwrap();
        let builder = Client::builder().addresses(["a:1"]).token_file(&file);
        let transport = Transport::Memory(std::sync::Arc::new(network));
        let client = builder.start(transport, Clock::Paused(Instant::now()), || u32::MAX);
        Self {
            server,
            client: client.unwrap(),
            file,
            _folder: folder,
        }
    }

    /// Expects a connection with this token, and refuses it.
    async fn refuse(&mut self, token: &str) {
        let (mut stream, nonce) = (self.server.connection().await, Nonce::from_random([0; 6]));
        stream.write_all(&nonce.challenge()).await.unwrap();
        let mut digest = [0; DIGEST_BYTES];
        stream.read_exact(&mut digest).await.unwrap();
        assert!(verify(&digest, &nonce, &[AuthToken::new(token)]), "{token}");
        stream.write_all(b"Eauth_failed\n").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }

    /// Refuses the old token for this long.
    async fn refuse_for(&mut self, millis: u64) {
        let until = Instant::now() + ms(millis);
        while Instant::now() < until {
            self.refuse("secret").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_file_is_reread_after_a_refusal_and_an_unusable_one_keeps_the_old_token() {
    let mut rotation = Rotation::new();
    rotation.refuse("secret").await;
    std::fs::write(&rotation.file, "\n").unwrap();
    rotation.refuse("secret").await;
    std::fs::remove_file(&rotation.file).unwrap();
    rotation.refuse("secret").await;
    std::fs::write(&rotation.file, "next").unwrap();
    rotation.refuse("next").await;
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_only_on_a_token_that_has_not_been_replaced() {
    let mut rotation = Rotation::new();
    let call = ask(&rotation.client, "k", 5000);
    std::fs::write(&rotation.file, "next").unwrap();
    rotation.refuse("secret").await;
    sleep(ms(50)).await;
    assert!(!call.is_finished());
    rotation.refuse("next").await;
    assert_error!(failure(call).await, Error::Auth);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_a_lasting_wait_and_a_watch_outlast_the_refusals() {
    let mut rotation = Rotation::new();
    let (client, mut peer) = (rotation.client.clone(), accept(&mut rotation.server).await);
    let (ticket, _) = hold(&client, &mut peer, |request| request.lease(ms(250_000))).await;
    let waiting = ask_with(&client, "other", 0, Acquire::wait_forever);
    peer.attempt().await;
    let mut watch = client.watch("k");
    let watching = tokio::spawn(async move { watch.next().await });
    peer.poll().await;
    peer.say(Reply::Error(Reason::AuthFailed)).await;
    rotation.refuse_for(1000).await;
    let (renewed, ()) = tokio::join!(ticket.renew(), rotation.refuse_for(6000));
    assert_error!(renewed.unwrap_err(), Error::Auth);
    let renewing = tokio::spawn(async move { ticket.renew().await.map(|_| ticket.detach()) });
    rotation.refuse_for(2000).await;
    assert!(!renewing.is_finished());
    // Longer than the wait of a frame.
    rotation.refuse_for(300_000).await;
    assert!(!waiting.is_finished() && !watching.is_finished());
    let mut peer = accept(&mut rotation.server).await;
    let requests = [peer.any_request().await, peer.any_request().await];
    assert!(
        requests
            .iter()
            .any(|request| matches!(request, Request::Claim(_)))
    );
    assert!(
        requests
            .iter()
            .any(|request| matches!(request, Request::Watch(_)))
    );
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_lasts_is_named_as_the_cause() {
    let mut rotation = Rotation::new();
    let (client, mut peer) = (rotation.client.clone(), accept(&mut rotation.server).await);
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew).await;
    drop(peer);
    sleep(ms(1)).await;
    let (started, request) = (Instant::now(), client.lock("other", ms(0)).retry());
    let waiting = async { (request.detailed().await.unwrap_err(), started.elapsed()) };
    let ((failure, after), ()) = tokio::join!(waiting, rotation.refuse_for(30_000));
    assert_error!(failure.error, Error::Auth);
    assert_eq!(failure.obstacle, Some(Obstacle::Auth));
    assert!((10_000..10_010).contains(&after.as_millis()), "{after:?}");
    assert_eq!(
        (ticket.loss(), client.obstacle()),
        (Some(Loss::Expired), Some(Obstacle::Auth))
    );
}

#[tokio::test(start_paused = true)]
async fn a_token_that_never_worked_ends_even_a_lasting_wait() {
    let mut rotation = Rotation::new();
    let call = ask_with(&rotation.client, "k", 0, Acquire::wait_forever);
    rotation.refuse("secret").await;
    assert_error!(failure(call).await, Error::Auth);
}
