//! The admin endpoint: what it tells, how soon, and to whom.

mod access;
mod claims;
mod health;
mod history;
mod holders;
mod identities;
mod jobs;
mod locks;
mod logs;
mod manual;
mod metrics;
mod operators;
mod own_keys;
mod renewal_rights;
mod stalled_log;
mod status;
mod sticky;
mod warnings;
mod web_page;
