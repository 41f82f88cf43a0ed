//! Short forms of the steps that the cases of level 2 use.

use crate::client::case::{Options, PLAIN, Step};
pub(super) use crate::client::cases::{acquire, asked, releasing, says};

pub(super) const RETRY: Options = Options {
    retry: true,
    ..PLAIN
};

pub(super) const RENEW: Options = Options {
    renew: true,
    ..PLAIN
};

pub(super) const fn label(label: &'static str) -> Options {
    Options { label, ..PLAIN }
}

pub(super) const fn limit(limit: u16) -> Options {
    Options { limit, ..PLAIN }
}

/// Acquires the lock that has the name of the call, with a wait of 60 s.
pub(super) const fn acquire_with(call: &'static str, lease_s: u8, options: Options) -> Step {
    Step::Acquire {
        call,
        key: call,
        wait_s: Some(60),
        lease_s,
        options,
    }
}

/// Acquires the lock that has the name of the call, with retries during this wait.
pub(super) const fn retry_for(call: &'static str, wait_s: Option<u16>) -> Step {
    Step::Acquire {
        call,
        key: call,
        wait_s,
        lease_s: 30,
        options: RETRY,
    }
}

pub(super) const fn withdrawing(call: &'static str, node: usize) -> Step {
    Step::Withdrawing { call, node }
}

pub(super) const fn renewing(call: &'static str, node: usize) -> Step {
    Step::Renewing { call, node }
}

pub(super) const fn watching(call: &'static str, node: usize) -> Step {
    Step::Watching { call, node }
}

pub(super) const fn holders(key: &'static str, first_token: u64, count: u16) -> Step {
    Step::Holders {
        key,
        first_token,
        count,
    }
}

pub(super) const fn pause(ms: u64) -> Step {
    Step::Pause { ms }
}
