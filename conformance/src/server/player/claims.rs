//! The steps with requests of level 2.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wire::{
    CLAIM_BYTES, Cause, Claim, Holders, Lease, Limit, Owner, Reply, Request, Token, Version, Wait,
};

use super::{Player, check_wait, expect};
use crate::server::calls::Call;
use crate::server::case::Ask;

impl Player<'_> {
    pub(super) async fn claim(&mut self, name: &'static str, ask: &Ask) -> Result<(), String> {
        // The handshake is no part of the wait.
        self.connection(ask.on).await?;
        let request = self.acquire(ask.key, ask.wait_s, ask.lease_s);
        let (claim, attempt) = match ask.repeats {
            Some((earlier, attempt)) => (self.calls.claimed(earlier).claim, attempt),
            None => (new_claim()?, 1),
        };
        let claimed = wire::ClaimedAcquire {
            wait: request.wait,
            lease: request.lease,
            owner: request.owner,
            limit: Limit::new(ask.limit).expect("the limits of cases are valid"),
            claim,
            attempt,
            key: request.key.clone(),
            label: ask.label.parse().expect("the labels of cases are valid"),
        };
        self.calls
            .add(name, Call::new(ask.on, request, Some(claimed.clone())));
        let request = match ask.holder {
            None => Request::Claim(claimed),
            Some(holder) => Request::Named(Box::new(wire::Named {
                acquire: claimed,
                holder: holder.parse().expect("the names of cases are valid"),
            })),
        };
        self.send(ask.on, &request).await
    }

    pub(super) async fn await_queued(&mut self, name: &str) -> Result<(), String> {
        let (on, owner) = (self.calls.get(name).on, self.owner());
        let repeat = wire::ClaimedAcquire {
            owner,
            ..self.calls.claimed(name).clone()
        };
        let (cause, key) = (Cause::Repeated, repeat.key.clone());
        self.send(on, &Request::Claim(repeat)).await?;
        let answer = self.answer_to(on, owner, Wait(0)).await?;
        expect(&answer, &Reply::Refused { owner, cause, key })
    }

    pub(super) async fn renew(
        &mut self,
        name: &str,
        claim_of: &str,
        lease_s: u8,
        is_current: bool,
    ) -> Result<(), String> {
        let (on, owner) = (self.calls.get(claim_of).on, self.owner());
        let (token, key) = self.calls.grant(name);
        let renew = wire::Renew {
            lease: Lease::from_seconds(lease_s).expect("the leases of cases are valid"),
            owner,
            token,
            claim: self.calls.claimed(claim_of).claim,
            key: key.clone(),
        };
        let sent_at = Instant::now();
        self.send(on, &Request::Renew(renew)).await?;
        let answer = self.answer_to(on, owner, Wait(0)).await?;
        if !is_current {
            let cause = Cause::Ended;
            return expect(&answer, &Reply::Refused { owner, cause, key });
        }
        match answer {
            Reply::Renewed {
                lease_ms, key: of, ..
            } if of == key && lease_ms >= u32::from(lease_s) * 1000 => {
                self.calls
                    .renewed(name, sent_at, Duration::from_millis(lease_ms.into()));
                Ok(())
            }
            _ => {
                self.was_disturbed |= !self.calls.get(name).holds(Instant::now());
                Err(format!(
                    "the answer was {answer:?} and not a renewal for {lease_s} s"
                ))
            }
        }
    }

    async fn send_withdrawal(&mut self, name: &str, token: Option<Token>) -> Result<Owner, String> {
        let (on, owner) = (self.calls.get(name).on, self.owner());
        let wire::ClaimedAcquire { claim, key, .. } = self.calls.claimed(name).clone();
        let withdraw = wire::Withdraw {
            owner,
            token,
            claim,
            key,
        };
        self.send(on, &Request::Withdraw(withdraw)).await?;
        Ok(owner)
    }

    async fn await_withdrawn(
        &mut self,
        name: &str,
        owner: Owner,
        released: bool,
    ) -> Result<(), String> {
        let call = self.calls.get(name);
        let (on, key) = (call.on, call.request.key.clone());
        let answer = self.answer_to(on, owner, Wait(0)).await?;
        expect(
            &answer,
            &Reply::Withdrawn {
                owner,
                released,
                key,
            },
        )?;
        if released {
            self.calls.ended(name);
        }
        Ok(())
    }

    pub(super) async fn withdraw(
        &mut self,
        name: &str,
        token_of: Option<&str>,
        released: bool,
    ) -> Result<(), String> {
        let token = token_of.map(|call| self.calls.grant(call).0);
        let owner = self.send_withdrawal(name, token).await?;
        self.await_withdrawn(name, owner, released).await
    }

    pub(super) async fn claim_and_withdraw(
        &mut self,
        name: &'static str,
        ask: &Ask,
    ) -> Result<(), String> {
        self.collected = Some(BTreeMap::new());
        self.claim(name, ask).await?;
        let owner = self.send_withdrawal(name, None).await?;
        self.flush(false).await?;
        let answer = self.answer_of(name).await?;
        let is_granted = !matches!(
            answer,
            Reply::Refused {
                cause: Cause::Superseded,
                ..
            }
        );
        if is_granted {
            self.calls.granted(name, &answer, Instant::now())?;
        }
        self.await_withdrawn(name, owner, is_granted).await
    }

    pub(super) async fn send_watch(&mut self, on: usize, wait: Wait) -> Result<(), String> {
        self.connection(on).await?;
        let watch = wire::Watch {
            wait,
            owner: self.owner(),
            after: self
                .holders
                .as_ref()
                .map_or(Version::NONE, Holders::version),
            key: self.key("k"),
        };
        self.watch = Some((watch.clone(), on, Instant::now()));
        self.send(on, &Request::Watch(watch)).await
    }

    /// Awaits the answer to the watch. One that is due only at the end of a long wait is too late.
    pub(super) async fn await_holders(&mut self, calls: &[&str]) -> Result<(), String> {
        let (watch, on, sent_at) = self.watch.take().expect("a case sends a watch first");
        let state = match self.answer_to(on, watch.owner, Wait(0)).await? {
            Reply::Holders { holders, key, .. } if key == watch.key => Holders::clone(&holders),
            answer => return Err(format!("the answer was {answer:?} and not the holders")),
        };
        let expected: Vec<_> = calls.iter().map(|call| self.calls.holder(call)).collect();
        if state.to_vec() != expected {
            return Err(format!("the holders are {expected:?}"));
        }
        if state.version() == Version::NONE {
            return Err("no state has version 0".into());
        }
        let is_unchanged = self
            .holders
            .as_ref()
            .is_some_and(|seen| seen.to_vec() == expected);
        if is_unchanged != (state.version() == watch.after) {
            return Err("a version must change when the holders do, and only then".into());
        }
        if is_unchanged {
            check_wait(sent_at, watch.wait)?;
        }
        self.holders = Some(state);
        Ok(())
    }
}

/// Draws a claim. Its first bytes are newlines, which must not end the frame.
fn new_claim() -> Result<Claim, String> {
    let mut bytes = [b'\n'; CLAIM_BYTES];
    getrandom::fill(&mut bytes[2..]).map_err(|error| error.to_string())?;
    Ok(Claim::new(bytes).expect("it is not all zeros"))
}
