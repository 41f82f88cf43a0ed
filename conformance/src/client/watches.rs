//! The holders that watches see, and the watches that wait for a change.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use wire::{Holder, Holders, Key, LABEL_BYTES_MAX, Reply, Token, Version, Watch};

use super::calls::{Calls, seconds};
use super::event::SessionId;
use super::report::ReportedHolder;

/// A watch without an answer.
pub(super) struct Pending {
    pub(super) session: SessionId,
    pub(super) watch: Watch,
    pub(super) expires_at: Duration,
}

/// The watches of a case.
#[derive(Default)]
pub(super) struct Watches {
    /// The holders that steps have set. Other keys show the grants of the calls.
    scripted: BTreeMap<&'static str, Arc<Holders>>,
    pub(super) pending: Vec<Pending>,
    /// The states that were sent.
    sent: Vec<(Key, Arc<Holders>)>,
}

impl Watches {
    /// Sets the holders of a key. Labels are empty, short with spaces, and of full length in turn.
    pub(super) fn set(&mut self, key: &'static str, first_token: u64, count: u16) {
        let holders = (first_token..first_token + u64::from(count)).map(|token| {
            let label = match token % 8 {
                0 => String::new(),
                1 => format!(" nœud {token} "),
                _ => format!("{token:e>LABEL_BYTES_MAX$}"),
            };
            holder(Token::new(token), &label)
        });
        self.scripted.insert(key, state(holders.collect()));
    }

    /// Returns the current holders of a key.
    pub(super) fn state(&self, key: &str, calls: &Calls) -> Arc<Holders> {
        let granted = || {
            let of_key = calls.0.values().filter(|call| call.key == key);
            let holders = of_key.filter_map(|call| {
                let grant = call.grant.as_ref().filter(|grant| !grant.ended)?;
                Some(holder(grant.token, call.options.label))
            });
            state(holders.collect())
        };
        self.scripted.get(key).cloned().unwrap_or_else(granted)
    }

    /// A watch came to a node that serves.
    pub(super) fn add(&mut self, session: SessionId, watch: Watch, now: Duration) {
        self.pending.push(Pending {
            session,
            expires_at: now + seconds(watch.wait.0),
            watch,
        });
    }

    /// Removes the watches whose key has changed or whose wait has expired. Returns their answers.
    pub(super) fn due(&mut self, calls: &Calls, now: Duration) -> Vec<(SessionId, Reply)> {
        let mut answers = Vec::new();
        for pending in std::mem::take(&mut self.pending) {
            let holders = self.state(pending.watch.key.as_str(), calls);
            if holders.version() == pending.watch.after && now < pending.expires_at {
                self.pending.push(pending);
                continue;
            }
            let Watch { owner, key, .. } = pending.watch;
            self.sent.push((key.clone(), Arc::clone(&holders)));
            let reply = Reply::Holders {
                owner,
                holders,
                key,
            };
            answers.push((pending.session, reply));
        }
        answers
    }

    /// Returns true if a node has sent this list for this key.
    pub(super) fn was_sent(&self, key: &str, list: &[ReportedHolder]) -> bool {
        let mut sent = self.sent.iter();
        sent.any(|(of, state)| of.as_str() == key && as_reported(state) == list)
    }
}

/// Returns the list that an adapter must report for this state.
pub(super) fn as_reported(state: &Holders) -> Vec<ReportedHolder> {
    let holders = state.iter().map(|(token, label)| ReportedHolder {
        token: token.to_string(),
        label: label.to_owned(),
    });
    holders.collect()
}

fn holder(token: Token, label: &str) -> Holder {
    let label = label.parse().expect("the labels of holders are valid");
    Holder::new(token, label)
}

fn state(mut holders: Vec<Holder>) -> Arc<Holders> {
    holders.sort_by_key(|holder| holder.token);
    let mut hasher = DefaultHasher::new();
    for holder in &holders {
        holder.token.get().hash(&mut hasher);
    }
    // Never 0, and negative for a client that reads it as signed.
    let version = Version(hasher.finish() | 1 << 63);
    let holders = holders.iter().map(|it| (it.token, it.label.as_str()));
    Arc::new(Holders::new(version, holders))
}
