//! Plays one case to a server, and checks each grant and each end of a wait.

mod claims;
mod sticky;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wire::envelope::encode_request;
use wire::{
    Acquire, Attributes, AuthToken, Cause, Envelope, Holders, Key, Lease, Level, Owner, Reason,
    Release, Reply, Request, SILENCE_MAX, Wait, Watch, name,
};

use super::calls::{Call, Calls};
use super::case::{Case, Step};
use super::connection::{ANSWER_TIMEOUT, Connection};
use super::nodes::Nodes;
use crate::clock::at_least;
use crate::frames::{attributes, check_attributes, owner_of, shown};
use crate::result::Verdict;

/// The time by which the answer that a wait is over comes before the end of the wait.
const EARLY_ANSWER: Duration = Duration::from_millis(100);

/// A case that is being played.
pub(super) struct Player<'a> {
    nodes: &'a Nodes,
    auth_token: &'a AuthToken,
    /// Stands before each key, so that a run meets no locks of another one.
    prefix: &'a str,
    /// The address for the next connections.
    address: &'a str,
    connections: BTreeMap<usize, Connection>,
    /// The level of the case.
    level: Level,
    calls: Calls,
    /// The owner of the newest request.
    last_owner: u64,
    /// Answers that came before a step awaited them, by connection and owner.
    early: BTreeMap<(usize, u64), Reply>,
    /// The attributes of the next request.
    attached: Attributes,
    /// The owners of the requests that had attributes, each with those of its answer.
    attributed: BTreeMap<u64, Attributes>,
    /// The attributes of the answer that was awaited last.
    carried: Attributes,
    /// The newest watch, its connection, and the time at which it was sent.
    watch: Option<(Watch, usize, Instant)>,
    /// The state in the newest `h`.
    holders: Option<Holders>,
    /// The bytes that are to be sent together, for each connection.
    collected: Option<BTreeMap<usize, Vec<u8>>>,
    /// True if a connection ended or was refused, as happens when the leader changes, or if a
    /// short lease may have expired while the machine stood still.
    pub(super) was_disturbed: bool,
    /// The time of the newest `p`. A stall of the machine can delay the next one.
    pinged_at: Option<Instant>,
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
            level: Level::One,
            calls: Calls::default(),
            // Its bytes are newlines, which must not end the frame.
            last_owner: 0x0a0a_0a0a_0a0a_0a00,
            early: BTreeMap::new(),
            attached: Attributes::default(),
            attributed: BTreeMap::new(),
            carried: Attributes::default(),
            watch: None,
            holders: None,
            collected: None,
            was_disturbed: false,
            pinged_at: None,
            started: Instant::now(),
            seen: Vec::new(),
        }
    }

    /// Does all steps.
    pub(super) async fn play(&mut self, case: &Case) -> Verdict {
        self.level = case.level();
        if self.level > self.nodes.level {
            return Verdict::NotRun(match self.level {
                Level::Four => "the server does not offer level 4",
                Level::Three => "the server does not offer level 3",
                _ => "the server does not offer level 2",
            });
        }
        for step in case.steps {
            if let Step::Follower = step {
                let Some(follower) = &self.nodes.follower else {
                    return Verdict::NotRun("no address of a node that follows was given");
                };
                self.address = follower;
            } else if let Err(why) = self.step(step).await {
                return Verdict::Failed(format!("{why}, at {step:?}"));
            }
        }
        match self.early.values().next() {
            Some(answer) => Verdict::Failed(format!("it also sent {answer:?}")),
            None => Verdict::Passed,
        }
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
                let request = self.acquire(key, wait_s, lease_s);
                self.calls.add(call, Call::new(on, request.clone(), None));
                self.send(on, &Request::Acquire(request)).await
            }
            Step::Release { call, on } => {
                let (token, key) = self.calls.grant(call);
                self.send(on, &Request::Release(Release { token, key }))
                    .await
            }
            Step::Granted(call) => self.await_grant(call).await,
            Step::WaitOver(call) => self.await_end_of_wait(call).await,
            Step::Released { call, on } => {
                let (token, key) = self.calls.grant(call);
                self.await_answer(on, &Reply::Released { token, key })
                    .await?;
                self.calls.ended(call);
                Ok(())
            }
            Step::NotCurrent { call, on } => {
                let (token, key) = self.calls.grant(call);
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
            Step::Refused { on, reason } => self.await_refusal(on, reason).await,
            Step::HangUp { on } => {
                self.connections.remove(&on);
                Ok(())
            }
            Step::Moved { on } => {
                let leader = self.nodes.leader.clone();
                self.await_answer(on, &Reply::Moved(leader)).await
            }
            Step::Follower => Ok(()),
            Step::Ungreeted { on } => self.open(on).await,
            Step::Hello { on } => {
                let level = self.level;
                greet(self.connection(on).await?, level).await
            }
            Step::Claim(call, ask) => self.claim(call, &ask).await,
            Step::Queued(call) => self.await_queued(call).await,
            Step::Denied(call, cause) => self.await_denial(call, cause).await,
            Step::Ping { on } => {
                let last = self.pinged_at.replace(Instant::now());
                self.was_disturbed |= last.is_some_and(|at| at.elapsed() > at_least(SILENCE_MAX));
                self.send(on, &Request::Ping).await
            }
            Step::Silenced(call) => {
                self.await_denial(call, Cause::Silent).await?;
                match self.calls.get(call).sent_at.elapsed() {
                    early if early < at_least(SILENCE_MAX) => {
                        Err(format!("it dropped a waiter after only {early:.1?}"))
                    }
                    _ => Ok(()),
                }
            }
            Step::Waited { call, ms_min } => self.calls.check_waited(call, ms_min),
            Step::Renew {
                call,
                claim_of,
                lease_s,
                is_current,
            } => self.renew(call, claim_of, lease_s, is_current).await,
            Step::Withdraw {
                call,
                token_of,
                released,
            } => self.withdraw(call, token_of, released).await,
            Step::ClaimAndWithdraw(call, ask) => self.claim_and_withdraw(call, &ask).await,
            Step::Watch { on, wait_s } => self.send_watch(on, Wait(wait_s)).await,
            Step::Holders(calls) => self.await_holders(calls).await,
            Step::Malformed(parts, reason) => {
                let (on, bytes) = (self.connections.len() + 1, parts.concat());
                self.saw(format_args!("{on} < {}", bytes.escape_ascii()));
                self.write(on, bytes).await?;
                self.await_refusal(on, reason).await
            }
            Step::Stick(ask, holds) => self.stick(&ask, holds).await,
            Step::Unstick {
                holder,
                token_of,
                ends,
            } => self.unstick(holder, token_of, ends).await,
            Step::Run(call, step, record) => self.run(call, step, record).await,
            Step::With(pairs) => {
                self.attached = attributes(pairs);
                Ok(())
            }
            Step::Carried(pairs) => check_attributes(&self.carried, pairs),
            Step::Message(words) => match self.carried.get(name::MESSAGE) {
                Some(message) if message.contains(words) => Ok(()),
                message => Err(format!("the message was {message:?}")),
            },
            Step::Pause { ms } => {
                tokio::time::sleep(Duration::from_millis(ms)).await;
                Ok(())
            }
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

    fn owner(&mut self) -> Owner {
        self.last_owner += 1;
        Owner(self.last_owner)
    }

    fn acquire(&mut self, key: &str, wait_s: u8, lease_s: u8) -> Acquire {
        Acquire {
            wait: Wait(wait_s),
            lease: Lease::from_seconds(lease_s).expect("the leases of cases are valid"),
            owner: self.owner(),
            key: self.key(key),
        }
    }

    /// Returns a connection, and makes it if this is its first use.
    async fn connection(&mut self, on: usize) -> Result<&mut Connection, String> {
        if !self.connections.contains_key(&on) {
            self.open(on).await?;
            if self.level >= Level::Two {
                greet(
                    self.connections.get_mut(&on).expect("it is open"),
                    self.level,
                )
                .await?;
            }
        }
        Ok(self.connections.get_mut(&on).expect("it is there now"))
    }

    async fn open(&mut self, on: usize) -> Result<(), String> {
        let new = Connection::open(self.address, self.auth_token).await?;
        let mut others = self.connections.values();
        if others.any(|other| other.nonce == new.nonce) {
            return Err("two connections have the same challenge".into());
        }
        self.connections.insert(on, new);
        Ok(())
    }

    async fn await_refusal(&mut self, on: usize, reason: &str) -> Result<(), String> {
        let reason = Reason::from_bytes(reason.as_bytes()).expect("cases name known ones");
        self.await_answer(on, &Reply::Error(reason)).await?;
        match self.next(on, ANSWER_TIMEOUT).await? {
            None => Ok(()),
            Some(more) => Err(format!("{more:?} came after the last word")),
        }
    }

    async fn send(&mut self, on: usize, request: &Request) -> Result<(), String> {
        let attributes = std::mem::take(&mut self.attached);
        self.saw(format_args!("{on} < {}{request:?}", shown(&attributes)));
        if !attributes.is_empty() {
            self.attributed
                .insert(self.last_owner, Attributes::default());
        }
        let mut bytes = Vec::new();
        encode_request(&Envelope::new(request.clone(), attributes), &mut bytes);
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
        let (answer, attributes) = answer.map(|it| (it.message, it.attributes)).unzip();
        let attributes = attributes.unwrap_or_default();
        self.was_disturbed |= matches!(
            answer,
            None | Some(Reply::Moved(_) | Reply::Error(Reason::NoLeader | Reason::NotActive))
        );
        match &answer {
            Some(answer) => self.saw(format_args!("{on} > {}{answer:?}", shown(&attributes))),
            None => self.saw(format_args!("{on} > end of the connection")),
        }
        if let Some(owner) = answer.as_ref().and_then(owner_of)
            && !attributes.is_empty()
        {
            let asked = self.attributed.get_mut(&owner.0);
            *asked.ok_or("it sent attributes to a request without any")? = attributes;
        }
        Ok(answer)
    }

    async fn await_answer(&mut self, on: usize, expected: &Reply) -> Result<(), String> {
        match self.next(on, ANSWER_TIMEOUT).await? {
            Some(answer) if answer == *expected => Ok(()),
            answer => Err(format!("the answer was {answer:?} and not {expected:?}")),
        }
    }

    /// Returns the answer with this owner. At level 2 answers to other requests may come before it.
    async fn answer_to(&mut self, on: usize, owner: Owner, wait: Wait) -> Result<Reply, String> {
        let within = ANSWER_TIMEOUT + Duration::from_nanos(wait.nanos());
        loop {
            if let Some(answer) = self.early.remove(&(on, owner.0)) {
                self.carried = self.attributed.remove(&owner.0).unwrap_or_default();
                return Ok(answer);
            }
            let answer = self.next(on, within).await?;
            let found = answer.as_ref().and_then(owner_of);
            let found = found.filter(|found| *found == owner || self.level >= Level::Two);
            let (Some(found), Some(answer)) = (found, answer.clone()) else {
                return Err(format!("the answer was {answer:?}, and not for {owner:?}"));
            };
            if self.early.insert((on, found.0), answer).is_some() {
                return Err("a request got two answers".into());
            }
        }
    }

    /// Returns the answer to the call's acquire.
    async fn answer_of(&mut self, name: &str) -> Result<Reply, String> {
        let call = self.calls.get(name);
        self.answer_to(call.on, call.request.owner, call.request.wait)
            .await
    }

    async fn await_denial(&mut self, name: &str, cause: Cause) -> Result<(), String> {
        let Acquire { owner, key, .. } = self.calls.get(name).request.clone();
        let answer = self.answer_of(name).await?;
        expect(&answer, &Reply::Refused { owner, cause, key })
    }

    async fn await_grant(&mut self, name: &str) -> Result<(), String> {
        let answer = self.answer_of(name).await?;
        self.calls.granted(name, &answer, Instant::now())
    }

    async fn await_end_of_wait(&mut self, name: &str) -> Result<(), String> {
        let call = self.calls.get(name);
        let (
            sent_at,
            Acquire {
                wait, owner, key, ..
            },
        ) = (call.sent_at, call.request.clone());
        expect(
            &self.answer_of(name).await?,
            &Reply::TimedOut { owner, key },
        )?;
        check_wait(sent_at, wait)
    }
}

/// Sends a hello, and awaits `level`. A follower may apply the switch later than its leader.
async fn greet(connection: &mut Connection, level: Level) -> Result<(), String> {
    let mut answer = connection.ask(&Request::Hello).await?;
    let offered = |answer: &Option<Envelope<Reply>>| match answer.as_ref()?.message {
        Reply::Level(offered) => Some(offered),
        _ => None,
    };
    if offered(&answer).is_some_and(|offered| offered < level) {
        answer = connection.answer(ANSWER_TIMEOUT).await?;
    }
    match answer {
        _ if offered(&answer) >= Some(level) => Ok(()),
        answer => Err(format!("the answer to a hello was {answer:?}")),
    }
}

fn expect(answer: &Reply, expected: &Reply) -> Result<(), String> {
    match answer == expected {
        true => Ok(()),
        false => Err(format!("the answer was {answer:?} and not {expected:?}")),
    }
}

/// Checks that a wait has expired.
fn check_wait(sent_at: Instant, wait: Wait) -> Result<(), String> {
    let wait = Duration::from_nanos(wait.nanos());
    if sent_at.elapsed() < at_least(wait.saturating_sub(EARLY_ANSWER)) {
        return Err("the wait was not over".into());
    }
    Ok(())
}
