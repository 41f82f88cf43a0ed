//! The state of one sticky call or run of the model client, and the request that it sends next.

use std::time::Duration;

use serde_json::Value;
use wire::{
    Claim, Key, Lease, Limit, Named, Owner, Request, Run, RunKey, RunStep, Stick, StickForm,
    StickyLease, Token, Unstick, Wait,
};

use super::sent::Sent;

/// The request that a call sends next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    ByName,
    Acquire,
    Convert,
    LookUp,
    Unstick,
    Begin,
    /// None: the work is in progress.
    Work,
    Finish,
    Done,
}

pub(super) struct Job {
    pub(super) told: Value,
    pub(super) key: Key,
    pub(super) phase: Phase,
    /// The form of its request by name.
    pub(super) form: StickForm,
    pub(super) claim: Claim,
    pub(super) token: Token,
    pub(super) sent: Option<Sent>,
    /// The time of the grant, or of the newest renewal.
    pub(super) renewed_at: Duration,
    pub(super) work_ends_at: Duration,
}

impl Job {
    pub(super) fn is(&self, what: &str) -> bool {
        self.told["do"] == what
    }

    pub(super) fn is_left_to_retry(&self) -> bool {
        self.told["fail"] == true && self.told["retry_failed"] == true
    }

    pub(super) fn text(&self, field: &str) -> &str {
        self.told[field].as_str().unwrap_or_default()
    }

    fn seconds(&self, field: &str) -> Option<StickyLease> {
        StickyLease::from_seconds(self.told[field].as_u64()?).ok()
    }

    pub(super) fn lease(&self) -> Lease {
        Lease::from_seconds(self.told["lease_s"].as_u64().unwrap_or(10) as u8).unwrap()
    }

    /// Returns the number and the start of its period, if it has one. Those cases all give `at`.
    pub(super) fn period(&self) -> Option<(u64, u64)> {
        let per_s = self.told["per_s"].as_u64()?;
        let number = self.told["at_ms"].as_u64()? / 1000 / per_s;
        Some((number, number * per_s))
    }

    pub(super) fn request(&self, owner: Owner) -> Request {
        let (key, claim, token) = (self.key.clone(), self.claim, self.token);
        let holder = || self.text("holder").parse().unwrap();
        match self.phase {
            Phase::ByName | Phase::Convert | Phase::LookUp => Request::Stick(Box::new(Stick {
                lease: self
                    .seconds("lease_s")
                    .or(self.is("acquire_sticky").then_some(StickyLease::FOREVER)),
                owner,
                short: match self.phase {
                    Phase::Convert => Some((token, claim)),
                    _ => self.form.short(),
                },
                key,
                holder: holder(),
                label: None,
            })),
            Phase::Acquire => {
                let acquire = wire::ClaimedAcquire {
                    wait: Wait(self.told["wait_s"].as_u64().unwrap_or(60) as u8),
                    lease: self.lease(),
                    owner,
                    limit: Limit::EXCLUSIVE,
                    claim,
                    attempt: 1,
                    key,
                    label: self.text("label").parse().unwrap(),
                };
                match self.is("once") {
                    true => Request::Claim(acquire),
                    false => Request::Named(Box::new(Named {
                        acquire,
                        holder: holder(),
                    })),
                }
            }
            Phase::Unstick => Request::Unstick(Box::new(Unstick {
                owner,
                token: self.text("token").parse().ok().map(Token::new),
                key,
                holder: holder(),
            })),
            _ => {
                let (step, outcome) = match self.phase {
                    Phase::Finish if self.told["fail"] == true => (RunStep::Finish, "failed"),
                    Phase::Finish => (RunStep::Finish, "ok"),
                    _ if self.told["at_most_once"] == true => (RunStep::BeginAtMostOnce, "started"),
                    _ => (RunStep::Begin, "started"),
                };
                let id = self.period().map(|(number, _)| number.to_string());
                Request::Run(Box::new(Run {
                    step,
                    remember: self.seconds("remember_s").unwrap(),
                    owner,
                    token,
                    claim,
                    key: RunKey::new(key, id.as_deref().unwrap_or(self.text("id"))).unwrap(),
                    label: format!("{} {outcome}", self.text("label")).parse().unwrap(),
                }))
            }
        }
    }
}
