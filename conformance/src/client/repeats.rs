//! Notices a request that an outdated announcement may have made the client repeat.
//!
//! Fault handled: a correct client that fails a case by chance. Connections have no order among
//! them, so on a busy machine a follower's `L` for the old leader can be read after the new
//! leader's. The client must then move twice, and it repeats what the new leader has just answered.
//! The steps do not expect that, so the case is tried again.
//!
//! Such a try does not pass, so a client that always makes the mistake fails every try. An acquire
//! without retries does not count, because it is never safe to repeat.
//!
//! Limit: an occasional bug that shows only together with a repeat can pass on the next try.

use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

use wire::{Key, Request, Token};

use super::calls::Calls;
use super::event::Failure;
use super::sticky_call::key_of;

/// The requests that came after a change of leader, and that are safe to repeat.
#[derive(Default)]
pub(super) struct Repeats {
    /// The node, the op and the key of each.
    seen: HashSet<(usize, Discriminant<Request>, Key)>,
    is_found: bool,
}

impl Repeats {
    /// Records a request that came while another connection may hold an outdated announcement.
    pub(super) fn record(&mut self, node: usize, request: &Request, calls: &Calls) {
        let retries = |key: &&Key| {
            let mut all = calls.0.values();
            all.any(|call| call.key == key.as_str() && call.options.retry)
        };
        let key = match request {
            Request::Claim(acquire) => Some(&acquire.key).filter(retries),
            Request::Named(named) => Some(&named.acquire.key),
            Request::Release(release) if release.token != Token::new(0) => Some(&release.key),
            Request::Withdraw(withdraw) => Some(&withdraw.key),
            // Hellos, probes, renewals and watches recur anyway, and the steps allow for that.
            _ => key_of(request),
        };
        if let Some(key) = key {
            self.is_found |= !self.seen.insert((node, discriminant(request), key.clone()));
        }
    }

    /// Marks a failure that follows a repeat as one that a busy machine can explain.
    pub(super) fn explain(&self, mut failure: Failure) -> Failure {
        failure.may_be_late |= self.is_found;
        failure
    }
}
