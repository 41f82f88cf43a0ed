//! Checks each reply against its request and the log: whether the request may get that reply, and
//! whether the reply is true.

use wire::{Attributes, Cause, Key, Limit, Reply, Request, RunStep, StickForm, Token, Wait};

use super::plan::MILLISECOND;
use crate::coordinator::SessionId;
use crate::witness::Witness;

/// A wait may time out at most this much early, in nanoseconds.
const MARGIN: u64 = 100 * MILLISECOND;

/// An unanswered request.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) session: SessionId,
    pub(super) request: Request,
    pub(super) attributes: Attributes,
    /// The world's time when it was read.
    pub(super) sent: u64,
    /// The position in the log at that time.
    pub(super) place: u64,
    /// Its node led at that time.
    pub(super) led: bool,
    /// Its identity has a maximum hold.
    pub(super) is_bounded: bool,
    /// Once a request of the release lane is in the log: true if it took effect.
    pub(super) took_effect: Option<bool>,
}

impl Asked {
    pub(super) fn has(&self, attribute: &str) -> bool {
        self.attributes.get(attribute).is_some()
    }

    /// Returns the first attribute that `reply` must have, if any.
    pub(super) fn detail(&self, reply: &Reply) -> Option<&'static str> {
        match reply {
            _ if self.attributes.is_empty() => None,
            _ if self.has("bogus") => Some("cause"),
            Reply::Claimed { .. } | Reply::Sticky { .. } => Some("slot"),
            Reply::Run { recorded: true, .. } => Some("outcome"),
            Reply::Run { .. } if !self.has("retry") => Some("attempt"),
            _ => None,
        }
    }

    /// Returns the terms of an acquire of any level.
    pub(super) fn acquire(&self) -> Option<(&Key, Wait, Limit)> {
        match &self.request {
            Request::Acquire(asked) => Some((&asked.key, asked.wait, Limit::EXCLUSIVE)),
            _ => self
                .claimed()
                .map(|asked| (&asked.key, asked.wait, asked.limit)),
        }
    }

    /// Returns an acquire that has a claim.
    pub(super) fn claimed(&self) -> Option<&wire::ClaimedAcquire> {
        match &self.request {
            Request::Claim(asked) => Some(asked),
            Request::Named(named) => Some(&named.acquire),
            _ => None,
        }
    }

    /// Returns true for an acquire that may time out at `now`.
    pub(super) fn is_over(&self, now: u64) -> bool {
        self.acquire()
            .is_some_and(|(_, wait, _)| now + MARGIN >= self.sent + wait.nanos())
    }

    /// Checks a reply that comes at `now` against the log, and returns its kind.
    pub(super) fn judge(&self, reply: &Reply, now: u64, witness: &mut Witness) -> &'static str {
        use Request::{Acquire, Claim, Named, Release, Renew, Run, Stick, Unstick, Withdraw};
        let check = |holds: bool, what: &str| assert!(holds, "{what}: {reply:?} to {self:?}");
        let end = |ms: u64| u128::from(self.sent) + u128::from(ms) * u128::from(MILLISECOND);
        let promises = |token: &Token, ms: u64| {
            check(end(ms) <= witness.end_min(*token), "it promises too much");
        };
        let reports = |done: bool| check(self.took_effect == Some(done), "the log disagrees");
        let either = |is: bool, yes, no| if is { yes } else { no };
        match (&self.request, reply) {
            (Request::Hello, Reply::Level(_)) => "level",
            (Acquire(_), Reply::Granted { .. }) => "granted at level 1",
            (Acquire(_), Reply::Busy { .. }) => "busy",
            (
                Claim(_) | Named(_),
                Reply::Claimed {
                    token, waited_ms, ..
                },
            ) => {
                let lease = self.claimed().expect("it has a claim").lease;
                promises(token, u64::from(*waited_ms) + lease.nanos() / MILLISECOND);
                either(*waited_ms > 0, "granted late", "granted")
            }
            (_, Reply::TimedOut { key, .. }) => {
                check(self.is_over(now), "it is early");
                check(self.led, "the leader is deposed");
                let has_waited = self.acquire().is_some_and(|(_, wait, _)| wait > Wait(0));
                let was_held = witness.was_held_since(self.place, key);
                check(has_waited || was_held, "the key was free");
                either(
                    self.claimed().is_some(),
                    "timed out",
                    "timed out at level 1",
                )
            }
            (Release(asked), Reply::Released { token, key } | Reply::NotCurrent { token, key }) => {
                check((token, key) == (&asked.token, &asked.key), "out of order");
                let is_released = matches!(reply, Reply::Released { .. });
                reports(is_released);
                either(is_released, "released", "not current")
            }
            (Renew(renew), Reply::Renewed { lease_ms, .. }) => {
                let is_full = u64::from(*lease_ms) * MILLISECOND >= renew.lease.nanos();
                check(is_full || self.is_bounded, "the lease is short");
                promises(&renew.token, u64::from(*lease_ms));
                "renewed"
            }
            (Withdraw(_), Reply::Withdrawn { released, .. }) => {
                reports(*released);
                either(*released, "withdrawn", "nothing withdrawn")
            }
            (Unstick(_), Reply::Withdrawn { released, .. }) => {
                reports(*released);
                either(*released, "released by name", "not held by name")
            }
            (Request::Watch(watch), Reply::Holders { holders, .. }) => {
                let is_news = holders.version() != watch.after;
                let is_over = now >= self.sent + watch.wait.nanos();
                check(is_news || is_over, "it is early");
                either(is_news, "changed", "unchanged")
            }
            (Stick(stick), Reply::Sticky { token, left_ms, .. }) => {
                let (kind, may_be_short) = match StickForm::of(stick.short) {
                    StickForm::LookUp => {
                        witness.promised(*token, end(*left_ms));
                        return "looked up";
                    }
                    StickForm::Renew => ("extended", self.is_bounded),
                    StickForm::Acquire(_) => ("acquired again", false),
                    StickForm::Convert(own, _) if own == *token => ("converted", self.is_bounded),
                    StickForm::Convert(..) => ("held already", false),
                };
                let is_full = *left_ms / 1_000 >= stick.lease.map_or(0, u32::from).into();
                check(is_full || may_be_short, "the lease is short");
                promises(token, *left_ms);
                kind
            }
            (Run(run), Reply::Run { recorded, .. }) if run.step == RunStep::Finish => {
                check(*recorded || self.has("retry"), "there is no record");
                "finished"
            }
            (Run(_), Reply::Run { recorded, .. }) => either(*recorded, "skipped", "begun"),
            (request, Reply::Refused { cause, .. }) => {
                check(self.took_effect != Some(true), "it has taken effect");
                let is_possible = match (request, cause) {
                    (Claim(_) | Named(_), Cause::Repeated | Cause::Superseded | Cause::Silent)
                    | (Claim(_) | Named(_), Cause::Limit | Cause::DiskFull)
                    | (Named(_), Cause::HeldByName)
                    | (Renew(_) | Stick(_) | Run(_), Cause::Ended)
                    | (Run(_), Cause::Limit) => true,
                    (Stick(stick), Cause::HeldByName) => {
                        matches!(StickForm::of(stick.short), StickForm::Acquire(_))
                    }
                    (Stick(_), Cause::Forbidden) => self.is_bounded,
                    (_, Cause::Forbidden) => self.has("bogus"),
                    _ => false,
                };
                check(is_possible, "the cause is wrong");
                cause.as_str()
            }
            _ => panic!("{reply:?} is no answer to {self:?}"),
        }
    }
}
