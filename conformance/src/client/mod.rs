//! Checks a client of any language.
//!
//! Fault answered: clients that work while all goes well, and get a change of leader, a late grant
//! or a lost answer wrong. Such moments are rare against real servers, and their outcome there
//! depends on chance. So the client under test talks to scripted nodes, which bring about one such
//! moment in each case.
//!
//! `cases` is the list of cases, as data. `engine` plays one of them: plain data as well, events in
//! and actions out. It also checks what holds in every case, whatever the steps say: no request is
//! sent twice, no client claims more of a lease than there is, no refusal is made up. `run` gives
//! it real connections and the process of the client.

mod calls;
mod case;
mod cases;
mod engine;
mod event;
mod network;
mod nodes;
mod process;
mod run;

pub use case::Case;
pub use cases::CASES;
pub use run::run_cases;

#[cfg(test)]
mod tests;
