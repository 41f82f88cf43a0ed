//! The server under test: its addresses, and which of its nodes serves.

use std::io;

use tokio::time::Instant;
use wire::{AuthToken, Level, Reply, Request};

use super::connection::{ANSWER_TIMEOUT, Connection};

/// The server or cluster that is checked.
#[derive(Clone, Debug)]
pub struct Server {
    /// The addresses of its nodes.
    pub addresses: Vec<String>,
    /// The secret that it shares with its clients.
    pub auth_token: Vec<u8>,
}

/// The addresses of two nodes.
pub(super) struct Nodes {
    pub(super) leader: String,
    pub(super) follower: Option<String>,
    /// The level that the leader offers.
    pub(super) level: Level,
}

impl Nodes {
    /// Returns the node that serves, and one that does not.
    pub(super) async fn find(server: &Server, auth_token: &AuthToken) -> io::Result<Self> {
        let started = Instant::now();
        loop {
            let mut leader = None;
            let mut follower = None;
            let mut failure = String::from("no node serves");
            for address in &server.addresses {
                let answer = match Connection::open(address, auth_token).await {
                    Ok(mut connection) => connection.probe().await,
                    Err(why) => Err(why),
                };
                match answer {
                    Ok(Some(Reply::NotCurrent { .. })) => leader = Some(address.clone()),
                    Ok(Some(Reply::Moved(_))) => follower = Some(address.clone()),
                    Ok(answer) => failure = format!("{address} answers a probe with {answer:?}"),
                    Err(why) => failure = why,
                }
            }
            if let Some(leader) = leader {
                match level(&leader, auth_token).await {
                    Ok(level) => {
                        return Ok(Self {
                            leader,
                            follower,
                            level,
                        });
                    }
                    Err(why) => failure = why,
                }
            }
            if started.elapsed() >= ANSWER_TIMEOUT {
                return Err(io::Error::other(failure));
            }
            tokio::time::sleep(ANSWER_TIMEOUT / 100).await;
        }
    }
}

/// Returns the level that a leader offers.
async fn level(address: &str, auth_token: &AuthToken) -> Result<Level, String> {
    let mut connection = Connection::open(address, auth_token).await?;
    let answer = connection.ask(&Request::Hello).await?;
    match answer.as_ref().map(|it| &it.message) {
        Some(Reply::Level(level)) => Ok(*level),
        Some(Reply::NotCurrent { .. }) => Ok(Level::One),
        _ => Err(format!("{address} answers a hello with {answer:?}")),
    }
}
