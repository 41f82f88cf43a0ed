//! The ways in which the service is run for real: containers, monitoring and name servers.

mod compose;
mod monitoring;
mod name_servers;
