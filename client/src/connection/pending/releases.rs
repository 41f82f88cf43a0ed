//! The releases of one connection that have no answer, with their deadlines.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use wire::{Key, Release, Request, Token, encode_request};

use crate::call::request::{
    LATE_ANSWER_TIMEOUT, RELEASE_TIMEOUT, ReleaseCall, ReleaseCaller, ReleaseOutcome, SentFrame,
};
use crate::error::DisconnectReason;

struct PendingRelease {
    key: Key,
    token: Token,
    deadline: Instant,
    sent: Option<SentFrame>,
    /// `None` for a release of token 0, and for a release that was given up or is tried elsewhere.
    call: Option<ReleaseCall>,
    /// The caller of a release that was sent here and is tried elsewhere, too; and whether it had
    /// been sent before.
    shared_caller: Option<(ReleaseCaller, bool)>,
}

impl PendingRelease {
    /// Takes the call out, to end it or to try it elsewhere, and notes whether it was sent here.
    fn take_call(&mut self, bytes_taken: u64) -> Option<ReleaseCall> {
        let mut call = self.call.take()?;
        call.sent |= self.sent.is_some_and(|sent| sent.is_possible(bytes_taken));
        Some(call)
    }
}

#[derive(Default)]
pub(super) struct PendingReleases {
    /// By a number that grows in the order of sending.
    entries: BTreeMap<u64, PendingRelease>,
    next_number: u64,
    deadlines: BTreeSet<(Instant, u64)>,
}

impl PendingReleases {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.entries.contains_key(&number)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Adds a release and returns its number.
    pub(super) fn insert(&mut self, call: ReleaseCall) -> u64 {
        self.insert_entry(PendingRelease {
            key: call.key.clone(),
            token: call.token,
            deadline: call.deadline,
            sent: None,
            call: Some(call),
            shared_caller: None,
        })
    }

    /// Adds a release of token 0, which changes nothing, and returns its number.
    pub(super) fn insert_no_op(&mut self, key: &str, now: Instant) -> u64 {
        self.insert_entry(PendingRelease {
            key: key.parse().expect("the adapter's keys are valid"),
            token: Token::new(0),
            deadline: now + RELEASE_TIMEOUT,
            sent: None,
            call: None,
            shared_caller: None,
        })
    }

    fn insert_entry(&mut self, entry: PendingRelease) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.deadlines.insert((entry.deadline, number));
        self.entries.insert(number, entry);
        number
    }

    /// Appends the frame of a release to `out`. Returns false if the release is gone.
    pub(super) fn encode(&mut self, number: u64, out: &mut Vec<u8>, sent: SentFrame) -> bool {
        let Some(entry) = self.entries.get_mut(&number) else {
            return false;
        };
        entry.sent = Some(sent);
        let release = Release {
            token: entry.token,
            key: entry.key.clone(),
        };
        encode_request(&Request::Release(release), out);
        true
    }

    /// Ends the calls whose deadline has passed. The answer to a sent one is awaited a little
    /// longer; without it the session ends.
    pub(super) fn tick(&mut self, now: Instant) -> Result<(), DisconnectReason> {
        while let Some((deadline, number)) = self.deadlines.first().copied() {
            if deadline > now {
                break;
            }
            self.deadlines.remove(&(deadline, number));
            let Some(entry) = self.entries.get_mut(&number) else {
                continue;
            };
            let last_deadline = entry.deadline + LATE_ANSWER_TIMEOUT;
            if let Some(call) = entry.take_call(u64::MAX) {
                call.give_up();
            }
            if entry.sent.is_none() {
                self.entries.remove(&number);
            } else if deadline >= last_deadline {
                return Err(DisconnectReason::Lost);
            } else {
                self.deadlines.insert((last_deadline, number));
            }
        }
        Ok(())
    }

    /// Takes the answer to a release, and returns the time and place at which that was sent.
    pub(super) fn answer(
        &mut self,
        token: Token,
        key: &Key,
        outcome: ReleaseOutcome,
    ) -> Result<SentFrame, DisconnectReason> {
        // The oldest equal one. Answers come in the order of sending, so it is nearly always the
        // first.
        let mut sent = self
            .entries
            .iter()
            .map_while(|(number, entry)| Some((*number, entry, entry.sent?)));
        let found = sent.find(|(_, entry, _)| entry.token == token && entry.key == *key);
        let (number, _, sent) = found.ok_or(DisconnectReason::Protocol)?;
        let entry = self.entries.remove(&number).expect("it was just found");
        self.deadlines.remove(&(entry.deadline, number));
        self.deadlines
            .remove(&(entry.deadline + LATE_ANSWER_TIMEOUT, number));
        if let Some(call) = entry.call {
            call.answer(Ok(outcome));
        } else if let Some((caller, was_sent)) = entry.shared_caller {
            caller.answer(Ok(outcome), was_sent);
        }
        Ok(sent)
    }

    /// Returns all calls, to be tried at the next leader. Those that were sent stay here, too, as
    /// an answer may come. The first answer of either leader is the caller's.
    pub(super) fn take_calls(&mut self) -> Vec<ReleaseCall> {
        let mut calls = Vec::new();
        self.entries.retain(|number, entry| {
            if entry.sent.is_none() {
                self.deadlines.remove(&(entry.deadline, *number));
                calls.extend(entry.call.take());
            }
            entry.sent.is_some()
        });
        for entry in self.entries.values_mut() {
            let caller = entry.call.as_ref().and_then(|call| {
                let caller = call.caller.clone()?;
                Some((caller, call.sent))
            });
            entry.shared_caller = entry.shared_caller.take().or(caller);
            calls.extend(entry.take_call(u64::MAX));
        }
        calls
    }

    /// Ends all releases with the session and returns their calls, to be tried elsewhere.
    pub(super) fn end(self, bytes_taken: u64) -> impl Iterator<Item = ReleaseCall> {
        let entries = self.entries.into_values();
        entries.filter_map(move |mut entry| entry.take_call(bytes_taken))
    }
}
