//! A raw client that acquires under claims. Besides what a library would send, it plays the
//! hazards: the same attempt twice, a stale attempt on another connection, renewals and withdrawals
//! with the wrong claim or token, the late release of a replaced grant, and renewals after the end.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use checker::history::{Answer, Outcome, Refusal, Terms};
use tokio::time::Instant;

use super::habits::{Draw, Habits};
use crate::raw_client::Session;
use crate::worker::Worker;

/// The pause before a request is retried, in milliseconds.
const RETRY_MS: Range<u64> = 20..400;

/// The maximum number of attempts after which a call that loses its connections is withdrawn.
const ATTEMPTS_MAX: u8 = 4;

/// The maximum number of tries of a renewal or withdrawal. They outlast the restore of a cluster.
const TRIES_MAX: u32 = 300;

/// The number of its past grants that a client remembers.
const PAST_GRANTS_MAX: usize = 4;

struct Claimant {
    worker: Worker,
    habits: Habits,
    /// The connection for the call itself, and one for the requests that could be delayed.
    slots: [Option<Session>; 2],
    /// The current call, with its highest attempt.
    draw: Draw,
    /// True if an attempt may have a grant other than the one in use.
    needs_withdrawal: bool,
    /// The token and claim of its newest grants, which have ended.
    past: VecDeque<(u64, u32)>,
}

pub(super) async fn run(mut worker: Worker, habits: Habits) {
    let mut claimant = Claimant {
        draw: habits.draw(&mut worker),
        worker,
        habits,
        slots: [None, None],
        needs_withdrawal: false,
        past: VecDeque::new(),
    };
    while claimant.worker.goes_on() {
        if let Some(token) = claimant.acquire().await {
            claimant.hold(token).await;
            claimant.past.truncate(PAST_GRANTS_MAX - 1);
            claimant.past.push_front((token, claimant.draw.terms.claim));
        }
        if std::mem::take(&mut claimant.needs_withdrawal) {
            claimant.withdraw(0).await;
        }
        claimant
            .worker
            .pause_for(claimant.habits.rest_ms.clone())
            .await;
        claimant.draw = claimant.habits.draw(&mut claimant.worker);
    }
}

impl Claimant {
    /// Returns a session. On a new one it first renews its past grants, which a cluster that was
    /// restored meanwhile may have again.
    async fn session(&mut self, slot: usize) -> Option<Session> {
        let is_new = self.slots[slot].as_ref().is_none_or(Session::is_over);
        let session = self
            .worker
            .negotiated_session(&mut self.slots[slot])
            .await?;
        for (token, claim) in self.past.iter().filter(|_| is_new) {
            let (key, lease_s) = (&self.habits.key, self.habits.lease_s.start);
            if !matches!(
                session.renew(key, *token, *claim, lease_s).await,
                Outcome::Ok(_)
            ) {
                break;
            }
        }
        Some(session)
    }

    /// Returns the token of a grant. A lost attempt is mostly followed by a higher one.
    async fn acquire(&mut self) -> Option<u64> {
        while self.draw.terms.attempt < ATTEMPTS_MAX {
            let outcome = self.queue().await?;
            let is_lost = matches!(outcome, Outcome::Info(_));
            let is_unserved = matches!(
                outcome,
                Outcome::Fail(Refusal::Moved | Refusal::NoLeader | Refusal::NotActive)
            );
            self.needs_withdrawal |= is_lost;
            if !(is_lost || is_unserved) || self.worker.chance(20) {
                return outcome.token();
            }
            self.worker.pause_for(RETRY_MS).await;
        }
        None
    }

    /// Sends the next attempt. While that waits, it may be repeated, superseded or withdrawn.
    /// Returns the outcome of the highest attempt.
    async fn queue(&mut self) -> Option<Outcome> {
        let session = self.session(0).await?;
        let key = self.habits.key.clone();
        self.draw.terms.attempt += 1;
        let Draw {
            wait_s,
            lease_s,
            terms,
        } = self.draw;
        let sent = session.send_claim(&key, (wait_s, lease_s), terms).await;
        if wait_s > 0 {
            session.prove_arrival(&key, sent.op).await;
        }
        let hazard = self.worker.random.u8(..10);
        if hazard < 4 {
            self.worker.pause_for(0..150).await;
        }
        match hazard {
            0 => self.repeat(terms.attempt).await,
            1 => {
                session.withdraw(&key, terms.claim, 0).await;
                session.outcome(sent).await;
                self.needs_withdrawal = true;
                return None;
            }
            2 | 3 => {
                self.draw.terms.attempt += 1;
                let next = session
                    .send_claim(&key, (wait_s, lease_s), self.draw.terms)
                    .await;
                let first = session.outcome(sent).await;
                let next = session.outcome(next).await;
                self.needs_withdrawal |= first.token().is_some() && next.token().is_none();
                return Some(next);
            }
            _ => {}
        }
        Some(session.outcome(sent).await)
    }

    /// Sends the highest attempt again, or an older one, as if it were duplicated or delayed.
    async fn repeat(&mut self, attempt: u8) {
        let terms = Terms {
            attempt,
            ..self.draw.terms
        };
        if let Some(session) = self.session(1).await {
            let sent = session
                .send_claim(&self.habits.key, (0, self.draw.lease_s), terms)
                .await;
            self.needs_withdrawal |= !matches!(session.outcome(sent).await, Outcome::Fail(_));
        }
    }

    /// Holds a grant, renews it, and ends it in one of the ways that there are.
    async fn hold(&mut self, mut token: u64) {
        let hold = Duration::from_millis(self.worker.random.u64(self.habits.hold_ms.clone()));
        let until = Instant::now() + hold;
        while Instant::now() < until && self.worker.goes_on() {
            let left = (until - Instant::now()).as_millis() as u64;
            self.worker.pause_for(1..left.min(900) + 2).await;
            match self.play_hazard(token).await {
                Some(current) if self.renew(current).await => token = current,
                _ => return,
            }
        }
        if self.worker.chance(self.habits.expiry_percent) {
            let lease_ms = u64::from(self.habits.lease_s.end) * 1000;
            self.worker.pause_for(lease_ms..lease_ms + 1_500).await;
        } else if self.worker.chance(30) {
            let named = if self.worker.random.bool() { token } else { 0 };
            self.withdraw(named).await;
        } else if let Some(session) = self.session(0).await {
            let outcome = session.release(&self.habits.key, token).await;
            self.needs_withdrawal |= !matches!(outcome, Outcome::Ok(_));
        }
        if self.worker.chance(40) && self.renew(token).await {
            self.needs_withdrawal = true;
        }
    }

    /// Sometimes sends a request that must not harm the grant, or replaces the grant. Returns the
    /// token that is current afterwards, if that is known.
    async fn play_hazard(&mut self, token: u64) -> Option<u64> {
        let Draw { lease_s, terms, .. } = self.draw;
        let key = self.habits.key.clone();
        let Some(session) = self.session(0).await else {
            return Some(token);
        };
        // The claim of the call before this one, or of another client.
        let foreign = if terms.claim > 1 {
            terms.claim - 1
        } else {
            u32::MAX
        };
        match self.worker.random.u8(..12) {
            0 => self.repeat(terms.attempt).await,
            1 => self.repeat(terms.attempt - 1).await,
            2 => drop(session.renew(&key, token, foreign, lease_s).await),
            3 => drop(session.withdraw(&key, u32::MAX, token).await),
            4 => drop(session.withdraw(&key, terms.claim, u64::MAX).await),
            5 if terms.attempt < u8::MAX => {
                self.draw.terms.attempt += 1;
                let sent = session
                    .send_claim(&key, (0, lease_s), self.draw.terms)
                    .await;
                let replacement = session.outcome(sent).await.token();
                self.needs_withdrawal |= replacement.is_none();
                session.release(&key, token).await;
                return replacement;
            }
            _ => {}
        }
        Some(token)
    }

    /// Renews with any lease, also a shorter one, until a leader answers. Returns true on success.
    async fn renew(&mut self, token: u64) -> bool {
        let lease_s = self.worker.random.u8(self.habits.lease_s.clone());
        let (key, claim) = (self.habits.key.clone(), self.draw.terms.claim);
        let answer = self.until_answered(|session| {
            let key = key.clone();
            async move { session.renew(&key, token, claim, lease_s).await }
        });
        matches!(answer.await, Some(Answer::Renewed { .. }))
    }

    async fn withdraw(&mut self, token: u64) {
        let (key, claim) = (self.habits.key.clone(), self.draw.terms.claim);
        self.until_answered(|session| {
            let key = key.clone();
            async move { session.withdraw(&key, claim, token).await }
        })
        .await;
    }

    async fn until_answered<F: Future<Output = Outcome>>(
        &mut self,
        call: impl Fn(Session) -> F,
    ) -> Option<Answer> {
        for _ in 0..TRIES_MAX {
            if let Some(session) = self.session(0).await
                && let Outcome::Ok(answer) = call(session).await
            {
                return Some(answer);
            }
            if !self.worker.goes_on() {
                break;
            }
            self.worker.pause_for(RETRY_MS).await;
        }
        None
    }
}
