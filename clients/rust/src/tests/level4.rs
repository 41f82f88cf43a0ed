//! A scripted server's side of protocol level 4.

use std::sync::Arc;

pub(super) use wire::{
    Cause, ClaimedAcquire as Attempt, Holders, Level, Renew, Request, Version, Watch as Poll,
    Withdraw,
};
use wire::{Key, Owner};

use super::*;

/// Accepts a connection and offers `level`.
pub(super) async fn accept_at(server: &mut Server, level: Level) -> Peer {
    let mut peer = Peer::authenticate(server.connection().await).await;
    peer.offer(level).await;
    peer
}

pub(super) async fn accept(server: &mut Server) -> Peer {
    accept_at(server, Level::Four).await
}

/// Makes a server at `level`, a client with its address, and the server's end of their connection.
pub(super) async fn connected_at(level: Level) -> (Server, Client, Peer) {
    let mut server = Server::alone();
    let client = server.client();
    let peer = accept_at(&mut server, level).await;
    (server, client, peer)
}

pub(super) async fn connected4() -> (Server, Client, Peer) {
    connected_at(Level::Four).await
}

/// Makes two nodes at level 4, of which the first leads.
pub(super) async fn two_nodes() -> ([Server; 2], Client, [Peer; 2]) {
    let (mut servers, client) = network::client::<2>();
    let mut peers = [accept(&mut servers[0]).await, accept(&mut servers[1]).await];
    peers[0].say(Reply::Leader("a:1".into())).await;
    (servers, client, peers)
}

/// Acquires `k` under token 7 with a lease of 30 s and no budget, as `set` makes of the request.
pub(super) async fn hold(
    client: &Client,
    peer: &mut Peer,
    set: fn(Acquire) -> Acquire,
) -> (Ticket, Attempt) {
    let call = ask_with(client, "k", 0, set);
    let attempt = peer.attempt().await;
    peer.grant_attempt(7, &attempt).await;
    (outcome(call).await.unwrap(), attempt)
}

impl Peer {
    /// Returns the next request, however long it takes.
    pub(super) async fn any_request(&mut self) -> Request {
        let request = tokio::time::timeout(Duration::from_secs(400), self.next()).await;
        request.expect("a request").expect("an open connection")
    }

    pub(super) async fn attempt(&mut self) -> Attempt {
        match self.any_request().await {
            Request::Claim(attempt) => attempt,
            other => panic!("expected an acquire under a claim, got {other:?}"),
        }
    }

    pub(super) async fn poll(&mut self) -> Poll {
        match self.any_request().await {
            Request::Watch(poll) => poll,
            other => panic!("expected a watch, got {other:?}"),
        }
    }

    /// Returns the next renewal, and refuses the watches before it.
    pub(super) async fn renewal(&mut self) -> Renew {
        loop {
            match self.any_request().await {
                Request::Renew(renew) => return renew,
                Request::Watch(poll) => self.refuse(poll.owner, &poll.key, Cause::Forbidden).await,
                other => panic!("expected a renewal, got {other:?}"),
            }
        }
    }

    /// Expects the withdrawal of the claim of `attempt`, and answers it.
    pub(super) async fn expect_withdrawal(&mut self, attempt: &Attempt) {
        let Request::Withdraw(withdraw) = self.request().await else {
            panic!("expected a withdrawal");
        };
        let (owner, key) = (withdraw.owner, withdraw.key);
        assert_eq!(
            (&key, withdraw.claim, withdraw.token),
            (&attempt.key, attempt.claim, None)
        );
        self.say(Reply::Withdrawn {
            owner,
            released: false,
            key,
        })
        .await;
    }

    /// Returns the next request, which must release this token under a claim.
    pub(super) async fn claimed_release(&mut self, token: u64) -> Withdraw {
        match self.request().await {
            Request::Withdraw(release) if release.token == Some(Token::new(token)) => release,
            other => panic!("expected a release of {token} with its claim, got {other:?}"),
        }
    }

    pub(super) async fn withdrawn(&mut self, withdraw: Withdraw, released: bool) {
        let (owner, key) = (withdraw.owner, withdraw.key);
        self.say(Reply::Withdrawn {
            owner,
            released,
            key,
        })
        .await;
    }

    /// Expects a release of this token under a claim, and confirms it.
    pub(super) async fn expect_claimed_release(&mut self, token: u64) {
        let release = self.claimed_release(token).await;
        self.withdrawn(release, true).await;
    }

    /// Expects that the connection stays open and silent for this long.
    pub(super) async fn expect_silence(&mut self, millis: u64) {
        let request = tokio::time::timeout(ms(millis), self.next()).await;
        assert!(request.is_err(), "{request:?}");
    }

    pub(super) async fn grant_attempt(&mut self, token: u64, attempt: &Attempt) {
        self.grant_after(token, attempt, 0).await;
    }

    pub(super) async fn grant_after(&mut self, token: u64, attempt: &Attempt, waited_ms: u32) {
        let (token, owner, key) = (Token::new(token), attempt.owner, attempt.key.clone());
        self.say(Reply::Claimed {
            token,
            owner,
            waited_ms,
            key,
        })
        .await;
    }

    pub(super) async fn time_out_attempt(&mut self, attempt: &Attempt) {
        let (owner, key) = (attempt.owner, attempt.key.clone());
        self.say(Reply::TimedOut { owner, key }).await;
    }

    pub(super) async fn refuse(&mut self, owner: Owner, key: &Key, cause: Cause) {
        let key = key.clone();
        self.say(Reply::Refused { owner, cause, key }).await;
    }

    pub(super) async fn renewed(&mut self, renew: &Renew) {
        self.renewed_for(renew, u32::from(renew.lease.seconds()) * 1000)
            .await;
    }

    pub(super) async fn renewed_for(&mut self, renew: &Renew, lease_ms: u32) {
        let (owner, key) = (renew.owner, renew.key.clone());
        self.say(Reply::Renewed {
            owner,
            lease_ms,
            key,
        })
        .await;
    }

    /// Answers a poll with holders of these tokens, whose labels are as long as possible.
    pub(super) async fn held_by(&mut self, poll: &Poll, version: u64, tokens: &[u64]) {
        let labels = Vec::from_iter(tokens.iter().map(|token| format!("{token:128}")));
        let tokens = tokens.iter().copied().map(Token::new);
        let holders = tokens.zip(labels.iter().map(String::as_str));
        let holders = Arc::new(Holders::new(Version(version), holders));
        let (owner, key) = (poll.owner, poll.key.clone());
        self.say(Reply::Holders {
            owner,
            holders,
            key,
        })
        .await;
    }
}
