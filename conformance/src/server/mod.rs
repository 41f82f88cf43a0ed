//! Checks a server: another implementation, a test double, or one behind a proxy.
//!
//! Every case speaks to the server in frames, on connections of its own. `cases` is the list, as
//! data; `player` plays one. Each answer is also checked against what holds in every case: tokens
//! grow, no lock has two holders, no lease and no wait ends early.

mod case;
mod cases;
mod connection;
mod nodes;
mod player;
mod run;

pub use case::Case;
pub use cases::CASES;
pub use nodes::Server;
pub use run::run_cases;

#[cfg(test)]
mod tests;
