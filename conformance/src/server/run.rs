//! Runs the cases, one after another.

use std::io;

use wire::AuthToken;

use super::case::Case;
use super::nodes::{Nodes, Server};
use super::player::Player;
use crate::result::{CaseResult, Verdict};

/// How often a case is tried that fails after a change of leader or a stall of the machine.
const TRIES: u32 = 5;

/// Runs `cases`. `done` gets their results, in order.
///
/// # Errors
///
/// No node serves.
pub async fn run_cases(
    cases: Vec<&'static Case>,
    server: &Server,
    mut done: impl FnMut(&CaseResult),
) -> io::Result<()> {
    let auth_token = AuthToken::new(server.auth_token.clone());
    let mut nodes = Nodes::find(server, &auth_token).await?;
    let run = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
    let mut tries = 0;
    for case in cases {
        let last_try = tries + TRIES;
        let (verdict, seen) = loop {
            tries += 1;
            let prefix = format!("{run:08x}-{tries:03}-");
            let mut player = Player::new(&nodes, &auth_token, &prefix);
            let verdict = player.play(case).await;
            let is_failed = matches!(verdict, Verdict::Failed(_));
            if !is_failed || !player.was_disturbed || tries == last_try {
                break (verdict, player.seen);
            }
            nodes = Nodes::find(server, &auth_token).await?;
        };
        done(&CaseResult {
            name: case.name,
            duty: case.duty,
            verdict,
            seen,
        });
    }
    Ok(())
}
