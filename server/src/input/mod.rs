//! Files and values as people write them, read in one place for the server, its reloads and the
//! command line.
//!
//! Editors add byte order marks and carriage returns, PowerShell writes UTF-16, `echo` adds a line
//! break, and an env file keeps the quotes that a shell would remove. Such input gives the same
//! result as clean input. Where it could mean two things, it gets an error or a warning.
//!
//! Errors and warnings are half a sentence, which the caller puts behind the setting's name and
//! value. They name a line but never quote it: the file may hold secrets.

pub mod cron;
pub mod duration;
#[cfg(test)]
mod examples;
pub mod key;
pub mod pem;
pub(crate) mod placeholder;
pub mod secrets;
pub mod text;
pub mod value;
