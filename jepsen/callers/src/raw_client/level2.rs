//! The requests of level 2 on a raw session.
//!
//! A claim is known by its number. Its bytes and its label are made from that, so a history can
//! name it, and a watch reveals which call a holder belongs to.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{Call, ClientKind, Outcome, Terms, UnknownReason};
use tokio::sync::oneshot;
use tokio::time::timeout;
use wire::{
    CLAIM_BYTES, Claim, ClaimedAcquire, Holders, Level, Limit, Owner, Renew, Request, Token,
    Version, Wait, Watch, Withdraw,
};

use super::replies::{Expected, PendingCalls};
use super::session::{OPEN_TIMEOUT, SILENCE_TIMEOUT, SentCall, Session, lease, parse};

impl Session {
    /// Sends a hello, unless one was answered. Returns false, and leaves the session, if no answer
    /// comes. At level 1 the calls below fail as unsupported until the node announces level 2.
    pub(crate) async fn negotiate(&self) -> bool {
        let mut level = self.pending().level.subscribe();
        if level.borrow().is_some() {
            return true;
        }
        self.write(Request::Hello).await;
        let is_answered = timeout(OPEN_TIMEOUT, level.changed()).await.is_ok();
        if !is_answered {
            self.leave();
        }
        is_answered
    }

    /// Sends an acquire under a claim, with a wait and a lease in seconds.
    pub(crate) async fn send_claim(&self, key: &str, times: (u8, u8), terms: Terms) -> SentCall {
        let (wait_s, lease_s) = times;
        let request = |op| {
            Request::Claim(ClaimedAcquire {
                wait: Wait(wait_s),
                lease: lease(lease_s),
                owner: Owner(op),
                limit: Limit::new(terms.limit).expect("workloads use valid limits"),
                claim: secret(terms.claim),
                attempt: terms.attempt.into(),
                key: parse(key),
                label: terms
                    .claim
                    .to_string()
                    .parse()
                    .expect("a number is a label"),
            })
        };
        let expect = |pending: &mut PendingCalls, op, caller| {
            let sent = self.now();
            pending.expect(op, Expected::Claim { sent, lease_s }, caller);
        };
        let timeout = Duration::from_secs(wait_s.into()) + SILENCE_TIMEOUT;
        self.send(
            self.acquire_call(key, times, terms),
            request,
            expect,
            timeout,
        )
        .await
    }

    /// Renews and waits for the answer.
    pub(crate) async fn renew(&self, key: &str, token: u64, claim: u32, lease_s: u8) -> Outcome {
        let call = Call::Renew {
            key: key.into(),
            token,
            lease_s,
            claim,
            by: ClientKind::Raw,
            automatic: false,
            node: self.node().into(),
        };
        let request = |op| {
            Request::Renew(Renew {
                lease: lease(lease_s),
                owner: Owner(op),
                token: Token::new(token),
                claim: secret(claim),
                key: parse(key),
            })
        };
        let expect = |pending: &mut PendingCalls, op, caller| {
            pending.expect(op, Expected::Renewal { sent: self.now() }, caller);
        };
        self.outcome(self.send(call, request, expect, SILENCE_TIMEOUT).await)
            .await
    }

    /// Withdraws a claim, or only its grant `token` if that is not 0, and waits for the answer.
    pub(crate) async fn withdraw(&self, key: &str, claim: u32, token: u64) -> Outcome {
        let call = Call::Withdraw {
            key: key.into(),
            claim,
            token,
            by: ClientKind::Raw,
            node: self.node().into(),
        };
        let request = |op| {
            Request::Withdraw(Withdraw {
                owner: Owner(op),
                token: (token != 0).then(|| Token::new(token)),
                claim: secret(claim),
                key: parse(key),
            })
        };
        let expect = |pending: &mut PendingCalls, op, caller| {
            pending.expect(op, Expected::Withdrawal, caller)
        };
        self.outcome(self.send(call, request, expect, SILENCE_TIMEOUT).await)
            .await
    }

    /// Waits until the holders of `key` differ from `after`, for at most `wait_s` seconds. Returns
    /// `None` if the session ends first, or is at level 1.
    pub(crate) async fn poll(&self, key: &str, after: Version, wait_s: u8) -> Option<Arc<Holders>> {
        let (watcher, answer) = oneshot::channel();
        let owner = {
            let mut pending = self.pending();
            if pending.is_over || *pending.level.borrow() < Some(Level::Two) {
                return None;
            }
            pending.expect_holders(watcher)
        };
        let (wait, key) = (Wait(wait_s), parse(key));
        self.write(Request::Watch(Watch {
            wait,
            owner,
            after,
            key,
        }))
        .await;
        let answer = timeout(Duration::from_secs(wait_s.into()) + SILENCE_TIMEOUT, answer).await;
        if answer.is_err() {
            self.pending().close(UnknownReason::Silent);
        }
        answer.ok()?.ok()
    }
}

/// Returns the bytes of the claim with this number.
pub(crate) fn claim_bytes(claim: u32) -> [u8; CLAIM_BYTES] {
    u128::from(claim).to_be_bytes()
}

/// Returns the number of the claim that a label names: 0 for an empty label, and one that no claim
/// has for any other text.
pub(crate) fn claim_in_label(label: &str) -> u32 {
    match label {
        "" => 0,
        _ => label.parse().unwrap_or(u32::MAX),
    }
}

fn secret(claim: u32) -> Claim {
    Claim::new(claim_bytes(claim)).expect("claims are numbered from 1")
}
