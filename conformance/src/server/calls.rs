//! The calls of a case and their grants. Each new grant is checked against those before it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Acquire, Holder, Key, Limit, Reply, Token};

use crate::clock::at_least;

/// One acquire and what followed it.
pub(super) struct Call {
    pub(super) on: usize,
    /// The fields that `A` and `a` share.
    pub(super) request: Acquire,
    /// The whole request, if it is an `a`.
    pub(super) claimed: Option<wire::ClaimedAcquire>,
    pub(super) sent_at: Instant,
    grant: Option<Grant>,
}

#[derive(Clone, Copy)]
struct Grant {
    token: Token,
    waited_ms: u32,
    /// The time until which the server has promised it. `None` once it was released or replaced.
    until: Option<Instant>,
}

/// The calls of a case by their names.
#[derive(Default)]
pub(super) struct Calls(BTreeMap<&'static str, Call>);

impl Call {
    /// Makes a call whose request is about to be sent.
    pub(super) fn new(on: usize, request: Acquire, claimed: Option<wire::ClaimedAcquire>) -> Self {
        Self {
            on,
            request,
            claimed,
            sent_at: Instant::now(),
            grant: None,
        }
    }

    fn limit(&self) -> Limit {
        self.claimed
            .as_ref()
            .map_or(Limit::EXCLUSIVE, |sent| sent.limit)
    }

    fn shares_claim_with(&self, other: &Self) -> bool {
        let both = self.claimed.as_ref().zip(other.claimed.as_ref());
        both.is_some_and(|(one, other)| one.claim == other.claim)
    }

    /// Returns true if the server must still count its grant at `now`.
    pub(super) fn holds(&self, now: Instant) -> bool {
        self.grant.is_some_and(|grant| grant.until > Some(now))
    }
}

impl Calls {
    pub(super) fn add(&mut self, name: &'static str, call: Call) {
        self.0.insert(name, call);
    }

    pub(super) fn get(&self, name: &str) -> &Call {
        &self.0[name]
    }

    /// Returns the `a` of a call.
    pub(super) fn claimed(&self, name: &str) -> &wire::ClaimedAcquire {
        self.get(name)
            .claimed
            .as_ref()
            .expect("the call has a claim")
    }

    fn grant_mut(&mut self, name: &str) -> &mut Grant {
        let grant = self.0.get_mut(name).and_then(|call| call.grant.as_mut());
        grant.expect("a case awaits a grant first")
    }

    /// Returns the token and the key of a call's grant.
    pub(super) fn grant(&self, name: &str) -> (Token, Key) {
        let call = self.get(name);
        let grant = call.grant.expect("a case awaits a grant first");
        (grant.token, call.request.key.clone())
    }

    /// Returns a call's grant as a watch shows it.
    pub(super) fn holder(&self, name: &str) -> Holder {
        let claimed = self.get(name).claimed.as_ref();
        let label = claimed.map(|sent| sent.label.clone()).unwrap_or_default();
        Holder::new(self.grant(name).0, label)
    }

    /// Records that a call's grant was released.
    pub(super) fn ended(&mut self, name: &str) {
        self.grant_mut(name).until = None;
    }

    /// Records that a renewal which was sent at `sent_at` promised this much.
    pub(super) fn renewed(&mut self, name: &str, sent_at: Instant, lease: Duration) {
        let grant = self.grant_mut(name);
        grant.until = grant.until.max(Some(sent_at + at_least(lease)));
    }

    pub(super) fn check_waited(&mut self, name: &str, ms_min: u32) -> Result<(), String> {
        match self.grant_mut(name).waited_ms {
            ms if ms < ms_min => Err(format!("its waited_ms is only {ms}")),
            _ => Ok(()),
        }
    }

    /// Checks that `answer` grants a call's acquire, and that the server may grant it. Records it.
    pub(super) fn granted(
        &mut self,
        name: &str,
        answer: &Reply,
        now: Instant,
    ) -> Result<(), String> {
        let call = self.get(name);
        let (token, waited_ms) = match (answer, &call.claimed) {
            (Reply::Granted { token, key, .. }, None) if *key == call.request.key => (*token, 0),
            (
                Reply::Claimed {
                    token,
                    key,
                    waited_ms,
                    ..
                },
                Some(_),
            ) if *key == call.request.key => (*token, *waited_ms),
            _ => return Err(format!("the answer was {answer:?} and not the grant")),
        };
        let waited = Duration::from_millis(waited_ms.into());
        if at_least(waited) > now - call.sent_at {
            return Err(format!(
                "its waited_ms is {waited_ms}, more than has passed"
            ));
        }
        let mut tokens = self.0.values().filter_map(|other| Some(other.grant?.token));
        if let Some(earlier) = tokens.find(|earlier| *earlier >= token) {
            return Err(format!("its token is not greater than {earlier}"));
        }
        let of_key = self
            .0
            .iter()
            .filter(|(_, other)| other.request.key == call.request.key);
        let (replaced, others): (Vec<_>, Vec<_>) = of_key
            .filter(|(_, other)| other.holds(now))
            .partition(|(_, other)| other.shares_claim_with(call));
        let limits = others.iter().map(|(_, other)| other.limit());
        let limit = limits.fold(call.limit(), Limit::min).get();
        if others.len() >= limit.into() {
            let count = others.len();
            return Err(format!(
                "the lease of {count} holders is not over, and the limit is {limit}"
            ));
        }
        let lease = Duration::from_nanos(call.request.lease.nanos());
        let until = Some(call.sent_at + at_least(waited + lease));
        let replaced: Vec<_> = replaced.into_iter().map(|(name, _)| *name).collect();
        replaced.into_iter().for_each(|name| self.ended(name));
        self.0.get_mut(name).expect("it was just used").grant = Some(Grant {
            token,
            waited_ms,
            until,
        });
        Ok(())
    }
}
