//! The sticky calls and runs of the model client.

use std::time::Duration;

use serde_json::{Value, json};
use wire::{
    Attributes, Cause, Level, Limit, Owner, Reply, Request, StickForm, Token, Withdraw, name,
};

use super::bug::Bug;
use super::job::{Job, Phase};
use super::model::{Forms, Model};
use super::sent::Sent;

impl Model {
    /// Takes an instruction if it is for a sticky call or a run.
    pub(super) fn obey_sticky(&mut self, told: &Value) -> bool {
        let phase = match told["do"].as_str().unwrap() {
            "acquire_sticky" if self.has(Bug::SkipsByName) => Phase::Acquire,
            "acquire_sticky" | "renew_sticky" => Phase::ByName,
            "release_sticky" if self.forms == Forms::All => Phase::LookUp,
            "release_sticky" => Phase::Unstick,
            "once" => Phase::Acquire,
            _ => {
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
        };
        let mut job = Job {
            told: told.clone(),
            key: told["key"].as_str().unwrap().parse().unwrap(),
            phase,
            form: StickForm::Renew,
            claim: self.claim(),
            token: Token::new(0),
            sent: None,
        };
        if phase == Phase::LookUp {
            (job.form, job.told["lease_s"]) = (StickForm::LookUp, 1.into());
        } else if job.is("acquire_sticky") && self.forms == Forms::All {
            job.form = StickForm::Acquire(Limit::EXCLUSIVE);
        }
        match self.bug {
            Some(Bug::AcquiresAsShared) => job.form = StickForm::Acquire(Limit::SHARED),
            Some(Bug::RenewsInAcquireForm) => job.form = StickForm::Acquire(Limit::EXCLUSIVE),
            Some(Bug::LookUpExtends) if phase == Phase::LookUp => job.told["lease_s"] = 10.into(),
            Some(Bug::DropsToken) => job.told["token"] = Value::Null,
            Some(Bug::IgnoresAtMostOnce) => job.told["at_most_once"] = false.into(),
            Some(Bug::IgnoresRetryFailed) => job.told["retry_failed"] = false.into(),
            Some(Bug::NeverRecordsFailures) => job.told["retry_failed"] = true.into(),
            _ => {}
        }
        self.jobs.push(job);
        true
    }

    /// Sends the requests that the current connection has not got yet.
    pub(super) fn drive_jobs(&mut self) {
        let Some(level) = self.level() else { return };
        let mut jobs = std::mem::take(&mut self.jobs);
        for job in jobs.iter_mut().filter(|job| job.phase != Phase::Done) {
            let is_moved = job
                .sent
                .is_some_and(|sent| Some(sent.session) != self.current);
            if level < Level::Three && !self.has(Bug::IgnoresMissingLevel) {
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
                job.token = *token;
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
                job.phase = Phase::Finish;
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
