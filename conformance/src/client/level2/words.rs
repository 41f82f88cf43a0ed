//! Short forms of the steps that the cases of levels 2 and 3 use.

use crate::client::case::{Options, PLAIN, Step};
pub(in crate::client) use crate::client::cases::{acquire, asked, releasing, says};

pub(in crate::client) const RETRY: Options = Options {
    retry: true,
    ..PLAIN
};

pub(in crate::client) const RENEW: Options = Options {
    renew: true,
    ..PLAIN
};

pub(in crate::client) const fn label(label: &'static str) -> Options {
    Options { label, ..PLAIN }
}

pub(in crate::client) const fn limit(limit: u16) -> Options {
    Options { limit, ..PLAIN }
}

/// Acquires the lock that has the name of the call, with a wait of 60 s.
pub(in crate::client) const fn acquire_with(
    call: &'static str,
    lease_s: u8,
    options: Options,
) -> Step {
    Step::Acquire {
        call,
        key: call,
        wait_s: Some(60),
        lease_s,
        options,
    }
}

/// Acquires the lock that has the name of the call, with retries during this wait.
pub(in crate::client) const fn retry_for(call: &'static str, wait_s: Option<u16>) -> Step {
    Step::Acquire {
        call,
        key: call,
        wait_s,
        lease_s: 30,
        options: RETRY,
    }
}

pub(in crate::client) const fn withdrawing(call: &'static str, node: usize) -> Step {
    Step::Withdrawing { call, node }
}

pub(in crate::client) const fn renewing(call: &'static str, node: usize) -> Step {
    Step::Renewing { call, node }
}

pub(in crate::client) const fn watching(call: &'static str, node: usize) -> Step {
    Step::Watching { call, node }
}

pub(in crate::client) const fn holders(key: &'static str, first_token: u64, count: u16) -> Step {
    Step::Holders {
        key,
        first_token,
        count,
    }
}

pub(in crate::client) const fn pause(ms: u64) -> Step {
    Step::Pause { ms }
}
