//! The admin endpoint: what it tells, how soon, and to whom.

mod access;
mod health;
mod identities;
mod locks;
mod logs;
mod manual;
mod metrics;
mod operators;
mod stalled_log;
mod status;
mod truth;
mod warnings;
mod web_page;
