//! Plays one case to a server, and checks each grant and each end of a wait.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wire::{
    Acquire, AuthToken, Key, Lease, Owner, Reason, Release, Reply, Request, Token, Wait,
    encode_request,
};

use super::case::Step;
use super::connection::{ANSWER_TIMEOUT, Connection};
use super::nodes::Nodes;
use crate::clock::at_least;
use crate::result::Verdict;

/// The time by which the answer that a wait is over comes before the end of the wait.
const EARLY_ANSWER: Duration = Duration::from_millis(100);

/// One acquire and what followed it.
struct Call {
    on: usize,
    request: Acquire,
    sent_at: Instant,
    grant: Option<Grant>,
}

#[derive(Clone, Copy)]
struct Grant {
    token: Token,
    is_released: bool,
}

/// A case that is being played.
pub(super) struct Player<'a> {
    nodes: &'a Nodes,
    auth_token: &'a AuthToken,
    /// Stands before each key, so that a run meets no locks of another one.
    prefix: &'a str,
    /// The address for the next connections.
    address: &'a str,
    connections: BTreeMap<usize, Connection>,
    calls: BTreeMap<&'static str, Call>,
    /// The bytes that are to be sent together, for each connection.
    collected: Option<BTreeMap<usize, Vec<u8>>>,
    /// True if a connection ended or was refused, as happens when the leader changes.
    pub(super) was_refused: bool,
    started: Instant,
    pub(super) seen: Vec<String>,
}

impl<'a> Player<'a> {
    pub(super) fn new(nodes: &'a Nodes, auth_token: &'a AuthToken, prefix: &'a str) -> Self {
        Self {
            nodes,
            auth_token,
            prefix,
            address: &nodes.leader,
            connections: BTreeMap::new(),
            calls: BTreeMap::new(),
            collected: None,
            was_refused: false,
            started: Instant::now(),
            seen: Vec::new(),
        }
    }

    /// Does all steps.
    pub(super) async fn play(&mut self, steps: &[Step]) -> Verdict {
        for step in steps {
            if let Step::Follower = step {
                let Some(follower) = &self.nodes.follower else {
                    return Verdict::NotRun("no address of a node that follows was given");
                };
                self.address = follower;
            } else if let Err(why) = self.step(step).await {
                return Verdict::Failed(format!("{why}, at {step:?}"));
            }
        }
        Verdict::Passed
    }

    async fn step(&mut self, step: &Step) -> Result<(), String> {
        match *step {
            Step::Acquire {
                call,
                on,
                key,
                wait_s,
                lease_s,
            } => {
                let request = Acquire {
                    wait: Wait(wait_s),
                    lease: Lease::from_seconds(lease_s).expect("the leases of cases are valid"),
                    // Its bytes are newlines, which must not end the frame.
                    owner: Owner(0x0a0a_0a0a_0a0a_0a00 + self.calls.len() as u64),
                    key: self.key(key),
                };
                let sent = Call {
                    on,
                    request: request.clone(),
                    sent_at: Instant::now(),
                    grant: None,
                };
                self.calls.insert(call, sent);
                self.send(on, &Request::Acquire(request)).await
            }
            Step::Release { call, on } => {
                let (token, key) = self.granted(call);
                self.send(on, &Request::Release(Release { token, key }))
                    .await
            }
            Step::Granted(call) => self.await_grant(call).await,
            Step::WaitOver(call) => self.await_end_of_wait(call).await,
            Step::Released { call, on } => {
                let (token, key) = self.granted(call);
                self.await_answer(on, &Reply::Released { token, key })
                    .await?;
                if let Some(grant) = self.calls.get_mut(call).and_then(|c| c.grant.as_mut()) {
                    grant.is_released = true;
                }
                Ok(())
            }
            Step::NotCurrent { call, on } => {
                let (token, key) = self.granted(call);
                self.await_answer(on, &Reply::NotCurrent { token, key })
                    .await
            }
            Step::Collect => {
                self.collected = Some(BTreeMap::new());
                Ok(())
            }
            Step::Flush => self.flush(false).await,
            Step::FlushInPieces => self.flush(true).await,
            Step::Raw { on, bytes } => {
                self.saw(format_args!("{on} < {}", bytes.escape_ascii()));
                self.write(on, bytes.to_vec()).await
            }
            Step::WrongProof { on } => {
                let wrong = AuthToken::new("surely not the auth token of this server");
                let connection = Connection::open(self.address, &wrong).await?;
                self.connections.insert(on, connection);
                Ok(())
            }
            Step::EndInput { on } => self.connection(on).await?.end_input().await,
            Step::Refused { on, reason } => {
                let reason = Reason::from_bytes(reason.as_bytes()).expect("cases name known ones");
                self.await_answer(on, &Reply::Error(reason)).await?;
                match self.next(on, ANSWER_TIMEOUT).await? {
                    None => Ok(()),
                    Some(more) => Err(format!("{more:?} came after the last word")),
                }
            }
            Step::HangUp { on } => {
                self.connections.remove(&on);
                Ok(())
            }
            Step::Moved { on } => {
                let leader = self.nodes.leader.clone();
                self.await_answer(on, &Reply::Moved(leader)).await
            }
            Step::Follower => Ok(()),
        }
    }

    fn saw(&mut self, what: impl std::fmt::Display) {
        let seconds = self.started.elapsed().as_secs_f64();
        self.seen.push(format!("{seconds:8.3} s  {what}"));
    }

    fn key(&self, name: &str) -> Key {
        let key = format!("{}{name}", self.prefix);
        key.parse().expect("the keys of cases are valid")
    }

    fn granted(&self, call: &str) -> (Token, Key) {
        let call = &self.calls[call];
        let grant = call.grant.expect("a case awaits a grant first");
        (grant.token, call.request.key.clone())
    }

    /// Returns a connection, and makes it if this is its first use.
    async fn connection(&mut self, on: usize) -> Result<&mut Connection, String> {
        if !self.connections.contains_key(&on) {
            let new = Connection::open(self.address, self.auth_token).await?;
            let mut others = self.connections.values();
            if others.any(|other| other.nonce == new.nonce) {
                return Err("two connections have the same challenge".into());
            }
            self.connections.insert(on, new);
        }
        Ok(self.connections.get_mut(&on).expect("it is there now"))
    }

    async fn send(&mut self, on: usize, request: &Request) -> Result<(), String> {
        self.saw(format_args!("{on} < {request:?}"));
        let mut bytes = Vec::new();
        encode_request(request, &mut bytes);
        self.write(on, bytes).await
    }

    /// Writes bytes, or collects them.
    async fn write(&mut self, on: usize, bytes: Vec<u8>) -> Result<(), String> {
        if let Some(collected) = &mut self.collected {
            collected.entry(on).or_default().extend(bytes);
            return Ok(());
        }
        self.connection(on).await?.write(&bytes, false).await
    }

    async fn flush(&mut self, in_pieces: bool) -> Result<(), String> {
        for (on, bytes) in self.collected.take().unwrap_or_default() {
            self.connection(on).await?.write(&bytes, in_pieces).await?;
        }
        Ok(())
    }

    async fn next(&mut self, on: usize, within: Duration) -> Result<Option<Reply>, String> {
        let answer = self.connection(on).await?.answer(within).await?;
        self.was_refused |= matches!(
            answer,
            None | Some(Reply::Moved(_) | Reply::Error(Reason::NoLeader | Reason::NotActive))
        );
        match &answer {
            Some(answer) => self.saw(format_args!("{on} > {answer:?}")),
            None => self.saw(format_args!("{on} > end of the connection")),
        }
        Ok(answer)
    }

    async fn await_answer(&mut self, on: usize, expected: &Reply) -> Result<(), String> {
        match self.next(on, ANSWER_TIMEOUT).await? {
            Some(answer) if answer == *expected => Ok(()),
            answer => Err(format!("the answer was {answer:?} and not {expected:?}")),
        }
    }

    async fn await_grant(&mut self, name: &'static str) -> Result<(), String> {
        let call = &self.calls[name];
        let (on, request) = (call.on, call.request.clone());
        // It may have to wait for the end of a lease.
        let within = ANSWER_TIMEOUT + Duration::from_nanos(request.wait.nanos());
        let token = match self.next(on, within).await? {
            Some(Reply::Granted { token, owner, key })
                if owner == request.owner && key == request.key =>
            {
                token
            }
            answer => return Err(format!("the answer was {answer:?} and not the grant")),
        };
        for other in self.calls.values() {
            let Some(grant) = other.grant else { continue };
            if grant.token >= token {
                return Err(format!("its token is not greater than {}", grant.token));
            }
            let lease = at_least(Duration::from_nanos(other.request.lease.nanos()));
            let is_over = grant.is_released || other.sent_at.elapsed() >= lease;
            if other.request.key == request.key && !is_over {
                return Err("the lease of the holder before is not over".into());
            }
        }
        let grant = Grant {
            token,
            is_released: false,
        };
        self.calls.get_mut(name).expect("it was just used").grant = Some(grant);
        Ok(())
    }

    async fn await_end_of_wait(&mut self, name: &str) -> Result<(), String> {
        let call = &self.calls[name];
        let (on, sent_at) = (call.on, call.sent_at);
        let wait = Duration::from_nanos(call.request.wait.nanos());
        let expected = Reply::TimedOut {
            owner: call.request.owner,
            key: call.request.key.clone(),
        };
        self.await_answer(on, &expected).await?;
        if sent_at.elapsed() < at_least(wait.saturating_sub(EARLY_ANSWER)) {
            return Err("the wait was not over".into());
        }
        Ok(())
    }
}
