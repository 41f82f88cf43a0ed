//! Runs cases: each with nodes of its own and a process of its own for the client.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::case::Case;
use super::engine::{Engine, Failure, Progress};
use super::event::{Action, Event, SessionId};
use super::network::{self, Writer};
use super::process;
use crate::result::{CaseResult, Verdict};

/// The number of cases that are run at the same time: most of them wait more than they work.
const CASES_AT_ONCE: usize = 4;

/// How often a case is tried whose failure a machine that stood still would explain as well.
const TRIES: usize = 5;

/// Runs `cases` against the client that `command` starts. `done` gets their results, in order.
///
/// # Errors
///
/// The client's process or the sockets of the nodes could not be made.
pub async fn run_cases(
    cases: Vec<&'static Case>,
    command: Vec<OsString>,
    mut done: impl FnMut(&CaseResult),
) -> io::Result<()> {
    let places = Arc::new(Semaphore::new(CASES_AT_ONCE));
    let command = Arc::new(command);
    let running: Vec<_> = cases
        .into_iter()
        .map(|case| {
            let (places, command) = (Arc::clone(&places), Arc::clone(&command));
            tokio::spawn(async move {
                let _place = places.acquire().await.map_err(io::Error::other)?;
                run_case(case, &command).await
            })
        })
        .collect();
    for result in running {
        done(&result.await??);
    }
    Ok(())
}

async fn run_case(case: &'static Case, command: &[OsString]) -> io::Result<CaseResult> {
    let mut tries = 1;
    loop {
        let (ended, seen) = play(case, command).await?;
        let verdict = match ended {
            Err(failure) if failure.may_be_late && tries < TRIES => {
                tries += 1;
                continue;
            }
            Err(failure) => Verdict::Failed(failure.why),
            Ok(Progress::Unsupported) => Verdict::NotRun("the client does not support it"),
            Ok(_) => Verdict::Passed,
        };
        return Ok(CaseResult {
            name: case.name,
            duty: case.duty,
            verdict,
            seen,
        });
    }
}

/// Plays a case once. Returns how it ended, and all that happened.
async fn play(
    case: &'static Case,
    command: &[OsString],
) -> io::Result<(Result<Progress, Failure>, Vec<String>)> {
    let (sender, mut events) = unbounded_channel();
    // Their drop ends the client's process and all connections.
    let mut tasks = JoinSet::new();
    let addresses = network::listen(case.nodes.len(), &sender, &mut tasks).await?;
    let mut client = process::start(command, &addresses, sender, &mut tasks)?;
    let mut writers: BTreeMap<SessionId, Writer> = BTreeMap::new();
    let mut engine = Engine::new(case, &addresses);
    // A connection whose input has ended still gets the answers that this event brings about.
    let mut disconnected = None;
    let started = Instant::now();
    let ended = loop {
        let progress = engine.advance(started.elapsed());
        for action in std::mem::take(&mut engine.out.actions) {
            match action {
                Action::Write { session, pieces } => {
                    if let Some(writer) = writers.get(&session) {
                        // A connection that is broken takes nothing.
                        let _ = writer.send(pieces);
                    }
                }
                Action::Close(session) => drop(writers.remove(&session)),
                Action::Tell(line) => client.tell(line).await,
                Action::CloseInput => client.close(),
            }
        }
        if let Some(session) = disconnected.take() {
            writers.remove(&session);
        }
        let until = match progress {
            Ok(Progress::Waiting(until)) => started + until,
            ended => break ended,
        };
        let Ok(Some((event, writer))) = timeout_at(until, events.recv()).await else {
            continue;
        };
        writers.extend(writer);
        if let Event::Disconnected(session) = &event {
            disconnected = Some(*session);
        }
        if let Err(failure) = engine.event(event, started.elapsed()) {
            break Err(failure);
        }
    };
    Ok((ended, engine.out.seen))
}
