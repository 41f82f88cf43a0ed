//! The limit on open files, which all tests in a process share.
//!
//! Most logins have a soft limit of 1,024 and a much higher hard one. Eight tests at a time need
//! more than the soft one, and which of them then fails is a matter of chance.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Enough for `cargo test`. It is also the kernel's default for the hard limit.
const NEEDED: u64 = 4_096;

/// Raises the soft limit to the hard one. Reserving a port does this too.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let hard = limit.maximum.unwrap_or(u64::MAX);
    assert!(
        hard >= NEEDED,
        "the tests need {NEEDED} open files, but `ulimit -Hn` allows only {hard}"
    );
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("up to the hard limit is allowed");
}
