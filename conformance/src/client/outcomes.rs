//! The rules for outcomes that hold in every case: a client reports nothing that the nodes' replies
//! do not support.

use std::collections::BTreeMap;
use std::time::Duration;

use super::calls::{Call, Calls, LATENESS_MAX, RequestState, seconds};
use super::case::Outcome;
use super::event::Failure;
use super::grant::Grant;
use super::report::Report;
use super::sticky_words::RECORD;
use crate::clock::at_least;

/// Checks a report that came at `now`, and queues it for the steps.
///
/// # Errors
///
/// The client's fault, if the report cannot be true.
pub(super) fn accept(calls: &mut Calls, report: Report, now: Duration) -> Result<(), Failure> {
    let Some(call) = calls.0.get(report.call.as_str()) else {
        return Err("it reported a call that it was not told of".into());
    };
    if let Some(sticky) = &call.sticky {
        match report.outcome {
            Outcome::Granted => {
                let reported = (report.token.as_deref(), report.remaining_ms);
                sticky.check_grant(reported, call.measured_after)?;
            }
            Outcome::Working => sticky.check_work()?,
            Outcome::Skipped if report.label.as_deref() != Some(RECORD) => {
                return Err(format!("the label of the record is {RECORD:?}").into());
            }
            _ => {}
        }
        // It returns no ticket, so the rules that depend on `outcomes` do not apply.
        calls.get_mut(&report.call).reports.push_back(report);
        return Ok(());
    }
    let all = calls.0.values();
    let mut locks: Vec<_> = all
        .filter(|part| part.group == Some(&report.call))
        .collect();
    let is_group = !locks.is_empty();
    if !is_group {
        locks.push(call);
    }
    let subject = Subject {
        call,
        locks,
        is_group,
    };
    subject.check(&report, now)?;
    let call = calls.get_mut(&report.call);
    call.outcomes.push(report.outcome);
    call.reports.push_back(report);
    Ok(())
}

/// The call that a report is about.
struct Subject<'a> {
    call: &'a Call,
    /// The call itself, or one call for each of its keys.
    locks: Vec<&'a Call>,
    is_group: bool,
}

impl Subject<'_> {
    fn check(&self, report: &Report, now: Duration) -> Result<(), Failure> {
        use RequestState::{Busy, Dropped, Queued, QueuedAndRefused, Superseded, WaitOver};
        let fault = match report.outcome {
            Outcome::Granted => {
                self.check_tokens(report)?;
                return self.check_remaining(report);
            }
            Outcome::Renewed | Outcome::Remaining => return self.check_remaining(report),
            Outcome::Lost if self.call.was_told_to_resign => return Ok(()),
            Outcome::Lost => return self.check_lost(now),
            Outcome::TimedOut if !self.got(&[WaitOver, QueuedAndRefused]) => {
                "it says that others held the lock, and no server said so"
            }
            Outcome::Busy if !self.got(&[Busy]) => {
                "it says that the server is at a limit, and no server said so"
            }
            Outcome::Refused | Outcome::OldServer if self.is(&[Queued, Dropped, Superseded]) => {
                "it takes a request for refused that may have been granted"
            }
            Outcome::Released | Outcome::NotCurrent if !self.has_ended(report.outcome) => {
                "it says that the grant has ended, and it has not"
            }
            Outcome::Released | Outcome::NotCurrent if report.remaining_ms > Some(0) => {
                "it reports time left on a lock that it released"
            }
            _ => return Ok(()),
        };
        Err(fault.into())
    }

    /// Returns true if the newest acquire of a lock is in one of these states.
    fn is(&self, states: &[RequestState]) -> bool {
        let mut newest = self.locks.iter().filter_map(|lock| lock.requests.last());
        newest.any(|request| states.contains(&request.state))
    }

    /// The same, but a call that retries may also report the answer to an earlier attempt.
    fn got(&self, states: &[RequestState]) -> bool {
        let mut all = self.call.requests.iter();
        self.is(states) || self.call.options.retry && all.any(|sent| states.contains(&sent.state))
    }

    /// Returns true if all grants have ended. A client needs no server to report a known loss.
    fn has_ended(&self, outcome: Outcome) -> bool {
        let is_known =
            outcome == Outcome::NotCurrent && self.call.outcomes.contains(&Outcome::Lost);
        is_known || self.grants().is_ok_and(|all| all.iter().all(|it| it.ended))
    }

    fn grants(&self) -> Result<Vec<&Grant>, Failure> {
        let grants: Option<_> = self.locks.iter().map(|lock| lock.grant.as_ref()).collect();
        grants.ok_or_else(|| {
            "it says that it has a lock, and its newest request for it was not granted".into()
        })
    }

    fn check_tokens(&self, report: &Report) -> Result<(), Failure> {
        if self.locks.iter().any(|lock| lock.withdrawn_at.is_some()) {
            return Err("it withdrew the claim of a call that returned a ticket".into());
        }
        let keys = self.locks.iter().map(|lock| lock.key.to_owned());
        let tokens = self
            .grants()?
            .into_iter()
            .map(|grant| grant.token.to_string());
        let tokens: BTreeMap<_, _> = keys.zip(tokens).collect();
        let is_right = match self.is_group {
            true => report.tokens.as_ref() == Some(&tokens),
            false => report.token.as_ref() == tokens.get(self.call.key),
        };
        match is_right {
            true => Ok(()),
            false => Err(format!("it reports another token than was granted: {tokens:?}").into()),
        }
    }

    fn check_remaining(&self, report: &Report) -> Result<(), Failure> {
        let Some(remaining_ms) = report.remaining_ms else {
            return Err("it does not say how much is left of the lease".into());
        };
        if remaining_ms > 0 && self.call.outcomes.contains(&Outcome::Lost) {
            return Err("it reports time left on a lock that it reported as lost".into());
        }
        let measured = self.locks.iter().map(|lock| lock.measured_after);
        let measured_after = measured.fold(self.call.measured_after, Duration::max);
        let left = self
            .grants()?
            .into_iter()
            .map(|grant| grant.left(measured_after));
        let left = left.min().unwrap_or_default();
        // Rounding may add a millisecond.
        if Duration::from_millis(remaining_ms) > left + Duration::from_millis(1) {
            return Err(format!(
                "it says that {remaining_ms} ms are left of a lease of which at most {} ms are: \
                 a lease counts from before the request was sent",
                left.as_millis()
            )
            .into());
        }
        Ok(())
    }

    fn check_lost(&self, now: Duration) -> Result<(), Failure> {
        let grants = self.grants()?;
        let is_refused = grants.iter().any(|grant| grant.refused_at.is_some());
        // A ticket that renews itself may signal up to half a lease early, to leave time to stop.
        let lease = seconds(self.call.lease_s);
        let shortest = if self.call.options.renew {
            lease / 2
        } else {
            lease
        };
        if !is_refused && now < self.call.told_at + at_least(shortest) {
            return Err("it says that a lease is over that is not".into());
        }
        let is_claimed = self.locks.iter().all(|lock| lock.request().claim.is_some());
        let deadline = grants.iter().map(|grant| grant.deadline()).min();
        let late = now.saturating_sub(deadline.unwrap_or(now));
        if is_claimed && late > LATENESS_MAX {
            let late = late.as_secs_f64();
            return Err(Failure::late(format!(
                "it reported the loss {late:.1} s late"
            )));
        }
        Ok(())
    }
}
