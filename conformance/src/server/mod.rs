//! Checks a server: another implementation, a test double, or one behind a proxy.
//!
//! Every case speaks to the server in frames, on connections of its own. `cases`, `level2` to
//! `level4` and `sticky` are the list, as data; `player` plays one. `calls` checks each grant
//! against what holds in every case: tokens grow, no lock has more holders than its limits allow,
//! no lease ends early.

use std::sync::LazyLock;

mod calls;
mod case;
mod cases;
mod connection;
mod level2;
mod level3;
mod level4;
mod nodes;
mod player;
mod run;
mod sticky;

pub use case::Case;
pub use nodes::Server;
pub use run::run_cases;

/// All cases, those of level 1 first.
pub static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    [
        cases::CASES,
        level2::CASES,
        level3::CASES,
        sticky::CASES,
        level4::CASES,
    ]
    .concat()
});

#[cfg(test)]
mod planted;
#[cfg(test)]
mod tests;
