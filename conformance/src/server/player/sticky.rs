//! The steps for sticky grants and runs. All of them are about the key `k`.

use std::time::Duration;

use tokio::time::Instant;
use wire::{
    Cause, HolderName, Label, Reply, Request, Run, RunKey, RunStep, Stick, StickyLease, Unstick,
    Wait,
};

use super::{Player, expect};
use crate::server::case::{Record, StickAsk};

/// The connection of these requests. It is not the one on which the grant was made.
const ON: usize = 3;

/// How long a run is remembered. Nothing is left of a case soon after it.
const REMEMBER_S: u8 = 100;

impl Player<'_> {
    /// Sends an `s`. It gets `S` with the token of the call `holds`, or else `b ended`.
    pub(super) async fn stick(
        &mut self,
        ask: &StickAsk,
        holds: Option<&str>,
    ) -> Result<(), String> {
        let (owner, key) = (self.owner(), self.key("k"));
        let short = |call| (self.calls.grant(call).0, self.calls.claimed(call).claim);
        let stick = Stick {
            lease: Some(lease(ask.lease_s)),
            owner,
            short: ask.converts.map(short),
            key: key.clone(),
            holder: name(ask.holder),
            label: None,
        };
        let sent_at = Instant::now();
        self.send(ON, &Request::Stick(Box::new(stick))).await?;
        let answer = self.answer_to(ON, owner, Wait(0)).await?;
        let Some(call) = holds else {
            let cause = Cause::Ended;
            return expect(&answer, &Reply::Refused { owner, cause, key });
        };
        match answer {
            Reply::Sticky {
                token,
                left_ms,
                key,
                ..
            } if (token, &key) == (self.calls.grant(call).0, &self.key("k"))
                && left_ms >= u64::from(ask.lease_s) * 1000 =>
            {
                self.calls
                    .renewed(call, sent_at, Duration::from_secs(ask.lease_s.into()));
                // A second grant of the name is released in the same step.
                if let Some(second) = ask.converts.filter(|short| *short != call) {
                    self.calls.ended(second);
                }
                Ok(())
            }
            _ => {
                self.was_disturbed |= !self.calls.get(call).holds(Instant::now());
                Err(format!(
                    "the answer was {answer:?} and not the sticky grant of {call:?}"
                ))
            }
        }
    }

    /// Sends an `x`. It gets `d 1` if it `ends` the grant of a call, or else `d 0`.
    pub(super) async fn unstick(
        &mut self,
        holder: &str,
        token_of: Option<&str>,
        ends: Option<&str>,
    ) -> Result<(), String> {
        let (owner, key, released) = (self.owner(), self.key("k"), ends.is_some());
        let unstick = Unstick {
            owner,
            token: token_of.map(|call| self.calls.grant(call).0),
            key: key.clone(),
            holder: name(holder),
        };
        self.send(ON, &Request::Unstick(Box::new(unstick))).await?;
        let answer = self.answer_to(ON, owner, Wait(0)).await?;
        expect(
            &answer,
            &Reply::Withdrawn {
                owner,
                released,
                key,
            },
        )?;
        ends.into_iter().for_each(|call| self.calls.ended(call));
        Ok(())
    }

    /// Sends a `u` under a call's grant, with the name of the call as its label.
    pub(super) async fn run(
        &mut self,
        call: &str,
        step: RunStep,
        record: Record,
    ) -> Result<(), String> {
        let (owner, (token, key)) = (self.owner(), self.calls.grant(call));
        let run = Run {
            step,
            remember: lease(REMEMBER_S),
            owner,
            token,
            claim: self.calls.claimed(call).claim,
            key: RunKey::new(key.clone(), "42").expect("the keys of cases are short"),
            label: label(call),
        };
        self.send(ON, &Request::Run(Box::new(run))).await?;
        let answer = self.answer_to(ON, owner, Wait(0)).await?;
        let durable = matches!(answer, Reply::Run { durable: true, .. });
        let expected = match record {
            Record::Unknown => Reply::Refused {
                owner,
                cause: Cause::Ended,
                key,
            },
            Record::None => Reply::Run {
                owner,
                recorded: false,
                durable,
                key,
                label: Label::default(),
            },
            Record::By(runner) => Reply::Run {
                owner,
                recorded: true,
                durable,
                key,
                label: label(runner),
            },
        };
        expect(&answer, &expected)?;
        if step == RunStep::Finish {
            self.calls.ended(call);
        }
        Ok(())
    }
}

fn lease(seconds: u8) -> StickyLease {
    StickyLease::from_seconds(seconds.into()).expect("the leases of cases are valid")
}

fn name(holder: &str) -> HolderName {
    holder.parse().expect("the names of cases are valid")
}

fn label(call: &str) -> Label {
    format!("{call} ok").parse().expect("it is a label")
}
