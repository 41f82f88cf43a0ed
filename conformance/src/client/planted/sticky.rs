//! The sticky calls and runs of the model client.

use std::time::Duration;

use serde_json::{Value, json};
use wire::{
    Attributes, Cause, Level, Limit, Owner, Reply, Request, StickForm, Token, Withdraw, name,
};

use super::bug::Bug;
use super::job::{Job, Phase};
use super::model::Model;
use super::sent::Sent;
use crate::client::calls::seconds;

impl Model {
    /// Takes an instruction if it is for a sticky call or a run.
    pub(super) fn obey_sticky(&mut self, told: &Value) -> bool {
        let phase = match told["do"].as_str().unwrap() {
            "acquire_sticky" if self.has(Bug::SkipsByName) => Phase::Acquire,
            "acquire_sticky" | "renew_sticky" => Phase::ByName,
            "release_sticky" if self.has(Bug::SkipsLookUp) => Phase::Unstick,
            "release_sticky" => Phase::LookUp,
            "once" => Phase::Acquire,
            "close" => {
                self.close_client();
                return true;
            }
            "cancel" => {
                let Some(mut job) = self.jobs.pop() else {
                    return false;
                };
                self.give_back(&job);
                self.end(&mut job, "cancelled", json!({}));
                if self.has(Bug::ConvertsAfterCancel) {
                    job.phase = Phase::Acquire;
                }
                self.jobs.push(job);
                return true;
            }
            _ => return false,
        };
        let mut job = Job {
            told: told.clone(),
            key: told["key"].as_str().unwrap().parse().unwrap(),
            phase,
            form: StickForm::Renew,
            claim: self.claim(),
            token: Token::new(0),
            sent: None,
            renewed_at: self.now,
            work_ends_at: self.now,
        };
        if job.is("once") && told["remember_s"].is_null() {
            match self.has(Bug::RemembersForADay) {
                true => job.told["remember_s"] = 86_400.into(),
                false => self.end(&mut job, "refused", json!({})),
            }
        }
        if phase == Phase::LookUp {
            (job.form, job.told["lease_s"]) = (StickForm::LookUp, 1.into());
        } else if job.is("acquire_sticky") && !self.has(Bug::AcquiresByRenewal) {
            job.form = StickForm::Acquire(Limit::EXCLUSIVE);
        }
        match self.bug {
            Some(Bug::AcquiresAsShared) => job.form = StickForm::Acquire(Limit::SHARED),
            Some(Bug::RenewsInAcquireForm) => job.form = StickForm::Acquire(Limit::EXCLUSIVE),
            Some(Bug::DropsToken) => job.told["token"] = Value::Null,
            Some(Bug::IgnoresAtMostOnce) => job.told["at_most_once"] = false.into(),
            Some(Bug::IgnoresRetryFailed) => job.told["retry_failed"] = false.into(),
            Some(Bug::NeverRecordsFailures) => job.told["retry_failed"] = true.into(),
            _ => {}
        }
        self.jobs.push(job);
        true
    }

    /// Ends the calls that wait.
    fn close_client(&mut self) {
        self.is_closed = true;
        let mut jobs = std::mem::take(&mut self.jobs);
        for job in &mut jobs {
            let outcome = match job.phase {
                Phase::Acquire if !self.has(Bug::CloseKeepsWaiters) => "refused",
                Phase::Work if self.has(Bug::CloseEndsJobs) => "not_recorded",
                _ => continue,
            };
            self.give_back(job);
            self.end(job, outcome, json!({}));
        }
        self.jobs = jobs;
    }

    /// Renews the grant of a job that works, until its time is up.
    fn work(&mut self, job: &mut Job) {
        let is_stopped = self.is_closed && self.has(Bug::CloseEndsRenewals);
        if self.now >= job.work_ends_at {
            job.phase = Phase::Finish;
        } else if self.now >= job.renewed_at + seconds(job.lease().seconds()) / 3 && !is_stopped {
            job.renewed_at = self.now;
            self.send(|owner| {
                Request::Renew(wire::Renew {
                    lease: job.lease(),
                    owner,
                    token: job.token,
                    claim: job.claim,
                    key: job.key.clone(),
                })
            });
        }
    }

    /// Sends the requests that the current connection has not got yet.
    pub(super) fn drive_jobs(&mut self) {
        let Some(level) = self.level() else { return };
        let mut jobs = std::mem::take(&mut self.jobs);
        for job in jobs.iter_mut().filter(|job| job.phase != Phase::Done) {
            let is_moved = job
                .sent
                .is_some_and(|sent| Some(sent.session) != self.current);
            let give_up_at = job.renewed_at + seconds(job.lease().seconds() + 5);
            let is_late = job.phase == Phase::Finish && self.now > give_up_at;
            if is_late && is_moved && self.has(Bug::ReleasesWhenFinishIsLate) {
                self.give_back(job);
                self.send_background();
            }
            if job.phase == Phase::Work {
                self.work(job);
            } else if is_late && self.has(Bug::GivesUpFinish) {
                self.end(job, "not_recorded", json!({}));
            } else if level < Level::Three && !self.has(Bug::IgnoresMissingLevel) {
                self.end(job, "old_server", json!({}));
            } else if is_moved && self.has(Bug::SendsOnce) {
                self.end(job, "indeterminate", json!({}));
            } else if is_moved || job.sent.is_none() {
                self.ping();
                let mut attributes = Attributes::default();
                if job.phase == Phase::Finish && job.is_left_to_retry() {
                    attributes = attributes
                        .with(name::OUTCOME, "failed")
                        .with(name::RETRY, "");
                }
                if let Some((_, tick)) = job.period().filter(|_| !self.has(Bug::SendsNoClock)) {
                    attributes = attributes
                        .with(name::TICK, tick)
                        .with(name::NOW, self.now.as_secs());
                }
                job.sent = Some(self.send_with(attributes, |owner| job.request(owner)));
            }
        }
        self.jobs = jobs;
    }

    pub(super) fn answer_jobs(&mut self, owner: Owner, reply: &Reply) {
        let mut jobs = std::mem::take(&mut self.jobs);
        for job in jobs.iter_mut().filter(|job| job.phase != Phase::Done) {
            if let Some(sent) = job.sent.take_if(|sent| sent.owner == owner) {
                self.advance(job, sent, reply);
            }
        }
        self.jobs = jobs;
    }

    fn advance(&mut self, job: &mut Job, sent: Sent, reply: &Reply) {
        let result = if job.told["fail"] == true {
            "failed"
        } else {
            "ran"
        };
        match (reply, job.phase) {
            (_, Phase::LookUp) => self.looked_up(job, reply),
            (Reply::Claimed { token, .. }, _) => {
                (job.token, job.renewed_at) = (*token, self.now);
                job.phase = if job.is("once") {
                    Phase::Begin
                } else {
                    Phase::Convert
                };
                if self.has(Bug::ReturnsShortGrant) {
                    self.end(job, "granted", json!({ "token": token.to_string() }));
                } else if self.has(Bug::WorksBeforeBegin) {
                    self.say(job.key.as_str(), "working", json!({}));
                }
            }
            (Reply::Sticky { token, left_ms, .. }, _) => {
                let from = if self.has(Bug::CountsFromReply) {
                    self.now
                } else {
                    sent.at
                };
                let left = Duration::from_millis(*left_ms) - (self.now - from);
                let left = (*left_ms != Reply::NO_END).then_some(left.as_millis() as u64);
                let (token, slot) = (token.to_string(), self.slot());
                let details = json!({ "token": token, "remaining_ms": left, "slot": slot });
                self.end(job, "granted", details);
            }
            (Reply::Withdrawn { released, .. }, _) => {
                self.end(
                    job,
                    if *released { "released" } else { "not_current" },
                    json!({}),
                );
            }
            (Reply::Refused { .. }, Phase::Finish) if !self.has(Bug::IgnoresRefusal) => {
                self.end(job, "not_recorded", json!({}));
            }
            (_, Phase::Finish) => self.end(job, result, json!({})),
            (
                Reply::Run {
                    recorded: true,
                    label,
                    ..
                },
                _,
            ) if !self.has(Bug::IgnoresRecord) => {
                self.give_back(job);
                self.end(job, "skipped", json!({ "label": label.as_str() }));
            }
            (Reply::Run { .. }, _) => {
                self.say(job.key.as_str(), "working", json!({}));
                job.phase = Phase::Work;
                job.work_ends_at = self.now + seconds(job.told["work_s"].as_u64().unwrap_or(0));
                if job.is_left_to_retry() && self.level() < Some(Level::Four) {
                    self.give_back(job);
                    self.end(job, result, json!({}));
                } else if self.has(Bug::ReleasesBeforeFinish) {
                    self.give_back(job);
                }
            }
            (Reply::Refused { cause, .. }, phase) => self.refused(job, *cause, phase),
            _ => unreachable!("no case sends it"),
        }
    }

    fn looked_up(&mut self, job: &mut Job, reply: &Reply) {
        job.phase = Phase::Unstick;
        match reply {
            Reply::Sticky { token, .. }
                if ["", &token.to_string()].contains(&job.text("token")) =>
            {
                if !self.has(Bug::IgnoresFoundToken) {
                    job.told["token"] = token.to_string().into();
                }
            }
            _ if self.has(Bug::ReleasesAfterEnded) => {}
            _ => self.end(job, "not_current", json!({})),
        }
    }

    fn refused(&mut self, job: &mut Job, cause: Cause, phase: Phase) {
        match (cause, phase) {
            (_, Phase::Begin) if self.has(Bug::RepeatsRefusedBegin) => {}
            _ if self.received.get(name::CAUSE).is_some() && !self.has(Bug::IgnoresCause) => {
                self.give_back(job);
                let details = json!({ "reason": self.received.get(name::MESSAGE) });
                self.end(job, "refused", details);
            }
            (Cause::Ended, _) if job.is("renew_sticky") => self.end(job, "lost", json!({})),
            (Cause::Ended, Phase::ByName) => {
                (job.phase, job.claim) = (Phase::Acquire, self.claim())
            }
            (Cause::Ended | Cause::HeldByName, _) if !self.has(Bug::NeverStartsOver) => {
                job.phase = Phase::ByName;
            }
            _ => {
                self.give_back(job);
                let outcome = if cause == Cause::Forbidden {
                    self.forbidden()
                } else {
                    "busy"
                };
                self.end(job, outcome, json!({}));
            }
        }
    }

    fn give_back(&mut self, job: &Job) {
        if !self.has(Bug::NeverWithdraws) {
            let withdraw = Withdraw {
                owner: Owner(self.number()),
                token: None,
                claim: job.claim,
                key: job.key.clone(),
            };
            self.chores.push((Request::Withdraw(withdraw), None));
        }
    }

    fn end(&mut self, job: &mut Job, outcome: &str, details: Value) {
        job.phase = Phase::Done;
        self.say(job.key.as_str(), outcome, details);
    }
}
