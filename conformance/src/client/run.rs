//! Runs cases: each with nodes of its own and a process of its own for the client.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::{Mutex, OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use wire::{Claim, Level};

use super::case::Case;
use super::engine::{Engine, Progress};
use super::event::{Action, Event, Failure, SessionId};
use super::network::{self, Writer};
use super::{cases, process};
use crate::result::{CaseResult, Verdict};

/// The number of cases that are run at the same time: most of them wait more than they work.
const CASES_AT_ONCE: usize = 12;

/// How often a case is tried whose failure a machine that stood still would explain as well.
const TRIES: usize = 5;

/// The state that the cases of one run share.
struct Run {
    command: Vec<OsString>,
    /// The level whose duties the client has.
    level: Level,
    places: Semaphore,
    /// One permit for each core. Starting a process is most of the work of a case, and a dozen that
    /// start together would delay the timers of those that run.
    starts: Semaphore,
    /// True if the client works and never sends a hello.
    is_level_1: OnceCell<bool>,
    /// The claims of all processes so far.
    claims: Mutex<BTreeSet<Claim>>,
}

/// Runs `cases` against the client that `command` starts. It has the duties of `level` in all
/// of them. `done` gets their results, in order.
///
/// # Errors
///
/// The client's process or the sockets of the nodes could not be made.
pub async fn run_cases(
    cases: Vec<&'static Case>,
    level: Level,
    command: Vec<OsString>,
    mut done: impl FnMut(&CaseResult),
) -> io::Result<()> {
    let run = Arc::new(Run {
        command,
        level,
        places: Semaphore::new(CASES_AT_ONCE),
        starts: Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get)),
        is_level_1: OnceCell::new(),
        claims: Mutex::default(),
    });
    let running: Vec<_> = cases
        .into_iter()
        .map(|case| {
            let run = Arc::clone(&run);
            tokio::spawn(async move {
                let _place = run.places.acquire().await.map_err(io::Error::other)?;
                let (verdict, seen) = judge(case, &run).await?;
                io::Result::Ok(CaseResult {
                    name: case.name,
                    duty: case.duty,
                    verdict,
                    seen,
                })
            })
        })
        .collect();
    for result in running {
        done(&result.await??);
    }
    Ok(())
}

/// Returns the verdict of a case, and all that happened in its last try.
async fn judge(case: &'static Case, run: &Run) -> io::Result<(Verdict, Vec<String>)> {
    // An adapter of level 1 need not know `release_token`.
    let is_new = case.level() >= Level::Two || case.uses("release_token");
    if is_new && is_level_1(run).await? {
        return Ok((Verdict::NotRun("the client sends no hello"), Vec::new()));
    }
    let mut tries = 1;
    loop {
        let (ended, engine) = play(case, run).await?;
        let claims: BTreeSet<_> = engine.service.calls.claims().collect();
        let mut known = run.claims.lock().await;
        let is_repeated = !known.is_disjoint(&claims);
        known.extend(claims);
        let verdict = match ended {
            _ if is_repeated => {
                Verdict::Failed("two of its processes drew the same claim: not random".into())
            }
            Err(failure) if failure.may_be_late && tries < TRIES => {
                tries += 1;
                continue;
            }
            Err(failure) => Verdict::Failed(failure.why),
            Ok(Progress::Unsupported) => Verdict::NotRun("the client does not support it"),
            Ok(_) => Verdict::Passed,
        };
        return Ok((verdict, engine.out.seen));
    }
}

/// Returns true if the client passes the simplest case without a hello. Its adapter may then crash
/// on a newer instruction, so it gets none. A client that fails here fails the cases themselves.
async fn is_level_1(run: &Run) -> io::Result<bool> {
    let found = run.is_level_1.get_or_try_init(|| async {
        let (ended, engine) = play(&cases::CASES[0], run).await?;
        Ok(ended.is_ok() && !engine.service.is_greeted)
    });
    found.await.copied()
}

/// Returns an instant and its Unix time. The thread may be preempted between the two readings, so
/// this takes the closest of three pairs.
fn read_clocks() -> (Instant, Duration) {
    let read = || {
        let pair = (Instant::now(), UNIX_EPOCH.elapsed().unwrap_or_default());
        (pair.0.elapsed(), pair)
    };
    read().min(read()).min(read()).1
}

/// Plays a case once. Returns how it ended, and the engine with all that happened.
async fn play(case: &'static Case, run: &Run) -> io::Result<(Result<Progress, Failure>, Engine)> {
    let mut starting = Some(run.starts.acquire().await.map_err(io::Error::other)?);
    let (sender, mut events) = unbounded_channel();
    // Their drop ends the client's process and all connections.
    let mut tasks = JoinSet::new();
    let addresses = network::listen(case.nodes.len(), &sender, &mut tasks).await?;
    let mut client = process::start(&run.command, &addresses, sender, &mut tasks)?;
    let mut writers: BTreeMap<SessionId, Writer> = BTreeMap::new();
    let mut engine = Engine::new(case, run.level, &addresses);
    // A connection whose input has ended still gets the answers that this event brings about.
    let mut disconnected = None;
    let started;
    (started, engine.out.epoch) = read_clocks();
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
        drop(starting.take());
        writers.extend(writer);
        if let Event::Disconnected(session) = &event {
            disconnected = Some(*session);
        }
        if let Err(failure) = engine.event(event, started.elapsed()) {
            break Err(failure);
        }
    };
    Ok((ended, engine))
}
