//! Checks a client of any language.
//!
//! Fault answered: clients that work while all goes well, and get a change of leader, a late grant
//! or a lost answer wrong. Such moments are rare against real servers, and their outcome there
//! depends on chance. So the client under test talks to scripted nodes, which bring about one such
//! moment in each case.
//!
//! The nodes of a level-1 case speak only that level. All others offer level 4, as today's server
//! does, and the client uses as much of it as it knows. Where a case has a node offer 2 or 3, a
//! client may treat that as level 1.
//!
//! `cases`, `level2` to `level4` and `sticky_cases` are the cases, as data. `engine` plays one of
//! them: plain data, events in and actions out. `service` answers requests for the nodes. `calls`,
//! `sticky_call` and `outcomes` check what holds in every case, whatever the steps say: no request
//! is sent twice, no client claims more of a lease than there is, no refusal is made up. `run` adds
//! real connections and the process of the client. `catalog` also lists further cases, which only
//! the official clients must pass.

mod calls;
mod case;
mod cases;
mod catalog;
mod dead_connections;
mod defaults;
mod engine;
mod event;
mod grant;
mod level2;
mod level3;
mod level4;
mod network;
mod nodes;
mod once_options;
mod outcomes;
mod process;
mod records;
mod repeats;
mod report;
mod run;
mod scopes;
mod service;
mod single_server;
mod sticky_call;
mod sticky_cases;
mod sticky_words;
mod timeline;
mod watches;

pub use case::Case;
pub use catalog::{CASES, DEFAULTS};
pub use run::run_cases;

#[cfg(test)]
mod planted;
#[cfg(test)]
mod tests;
