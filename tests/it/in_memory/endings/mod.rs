//! Each case of "How work ends" in PROTOCOL.md, against the server in memory and a real one.

mod stage;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use client::{Error, ReleaseOutcome, RunOutcome, Ticket};
use tokio::time::{Instant, sleep};

use self::stage::Form::{self, Block, BlockingBlock, BlockingJob, Job};
use self::stage::{Call, LEASE, Stage, fast_forward};
use super::SECOND;
use crate::harness::{SETTLE, eventually};

const ALL: [Form; 4] = [Block, Job, BlockingBlock, BlockingJob];

/// A thread cannot be cancelled. In outages and stalls, the blocking client runs the same code.
const ASYNC: [Form; 2] = [Block, Job];

const NO_REFLECTION: &str = "generic code cannot tell a future or an iterator from another value";
const BORROWED: &str = "the work only borrows its ticket, and a release consumes it";

/// The cases that Rust cannot have.
const IMPOSSIBLE: [(&str, &str); 7] = [
    ("lazy", NO_REFLECTION),
    ("future", NO_REFLECTION),
    ("cancel-lazy", NO_REFLECTION),
    ("close-lazy", NO_REFLECTION),
    ("loss-lazy", NO_REFLECTION),
    ("outage-lazy", NO_REFLECTION),
    ("release", BORROWED),
];

/// Declares a test of each case for either server, and lists their names.
macro_rules! endings {
    ($($name:ident: $case:ident($($argument:expr)?)),* $(,)?) => {
        const PLAYED: &[&str] = &[$(stringify!($name)),*];
        $(mod $name {
            use super::*;

            #[test]
            fn in_memory() {
                stage::play(false, async |stage| $case(stage, $($argument)?).await);
            }

            #[test]
            fn real() {
                stage::play(true, async |stage| $case(stage, $($argument)?).await);
            }
        })*
    };
}

endings!(
    returns: undisturbed(Ending::Returns),
    raises: undisturbed(Ending::Raises),
    cancel_returns: cancelled(Ending::Returns),
    cancel_raises: cancelled(Ending::Raises),
    close_returns: closed(Ending::Returns),
    close_raises: closed(Ending::Raises),
    resign: resigned(),
    loss_returns: lost(Ending::Returns),
    loss_raises: lost(Ending::Raises),
    stall: stalled(),
    stall_check: checked_after_a_stall(),
    first_budget: stalled_within_the_budget(),
    outage_returns: in_an_outage(Ending::Returns),
    outage_raises: in_an_outage(Ending::Raises),
    outage_cancel: cancelled_in_an_outage(),
    outage_close: closed_in_an_outage(),
);

#[test]
fn every_case_of_the_protocol_is_played_or_impossible() {
    let page = include_str!("../../../../docs/reference/PROTOCOL.md");
    let (_, section) = page.split_once("# How work ends").unwrap();
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let rows = lines.take_while(|line| line.starts_with('|'));
    let cells = rows.map(|row| row.split('|').nth(1).unwrap());
    let listed = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let played = PLAYED.iter().map(|name| name.replace('_', "-"));
    let known = played.chain(IMPOSSIBLE.map(|(name, _)| name.to_owned()));
    assert_eq!(
        BTreeSet::from_iter(listed.map(str::to_owned)),
        BTreeSet::from_iter(known)
    );
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Returns,
    Raises,
}

impl Ending {
    fn result(self) -> Result<u8, Error> {
        match self {
            Self::Returns => Ok(7),
            Self::Raises => Err(Error::Io(std::io::Error::other("its own"))),
        }
    }

    fn outcome(self) -> RunOutcome {
        match self {
            Self::Returns => RunOutcome::Ok,
            Self::Raises => RunOutcome::Failed,
        }
    }

    /// Expects that the call ends as its work did, with this record, and releases its key.
    async fn assert_passed_on(self, stage: &Stage, call: &mut Call, record: Option<RunOutcome>) {
        let (found, expected) = (call.result().await, self.result());
        assert_eq!(
            format!("{found:?}"),
            format!("{expected:?}"),
            "{}",
            call.key
        );
        assert_eq!(stage.record(call).await, record, "{}", call.key);
        stage.assert_released(call).await;
    }
}

async fn assert_lost(stage: &Stage, call: &mut Call) {
    let result = call.result().await;
    assert!(
        result.as_ref().is_err_and(Error::is_lock_lost),
        "{}: {result:?}",
        call.key
    );
    stage.assert_released(call).await;
    assert_eq!(stage.record(call).await, None, "{}", call.key);
}

async fn cancel(call: &mut Call) {
    call.task.abort();
    assert!((&mut call.task).await.is_err_and(|end| end.is_cancelled()));
}

async fn undisturbed(stage: &Stage, ending: Ending) {
    for form in ALL {
        let mut call = stage.start(form, None).await;
        call.end(move |_| ending.result());
        let record = form.is_job().then_some(ending.outcome());
        ending.assert_passed_on(stage, &mut call, record).await;
    }
}

async fn cancelled(stage: &Stage, ending: Ending) {
    for form in ASYNC {
        let mut call = stage.start(form, None).await;
        call.end(move |_| ending.result());
        cancel(&mut call).await;
        stage.assert_released(&call).await;
        assert_eq!(stage.record(&call).await, None);
    }
}

async fn closed(stage: &Stage, ending: Ending) {
    for form in [Job, BlockingJob] {
        let mut call = stage.start(form, None).await;
        call.close().await;
        call.end(move |_| ending.result());
        let record = (ending == Ending::Returns).then_some(RunOutcome::Ok);
        ending.assert_passed_on(stage, &mut call, record).await;
    }
}

/// Only the call owns its ticket, so another task can release it only by its token.
async fn release_by_token(stage: &Stage, call: &Call) {
    let released = stage.observer.release(call.key.as_str(), call.token).await;
    assert_eq!(released.expect("an answer"), ReleaseOutcome::Released);
}

async fn resigned(stage: &Stage) {
    let client = stage.client();
    for is_dropped in [false, true] {
        let leadership = client.elect("k", "me").lease(LEASE).await;
        let leadership = leadership.expect("it wins");
        let work = tokio::spawn(leadership.lost());
        let (mut lost, leadership) = (pin!(leadership.lost()), Some(leadership));
        let resigned = async {
            if let Some(leadership) = leadership.filter(|_| !is_dropped) {
                let released = leadership.resign().await;
                assert_eq!(released.expect("an answer"), ReleaseOutcome::Released);
            }
        };
        // It is polled before the connection's task can have written the release.
        let signal = poll_fn(|context| Poll::Ready(lost.as_mut().poll(context)));
        assert!(tokio::join!(biased; resigned, signal).1.is_ready());
        assert_eq!(work.await.expect("the work ends"), client::Loss::Resigned);
    }
}

async fn lost(stage: &Stage, ending: Ending) {
    for form in ALL {
        // A refused renewal also ends the first budget.
        let mut call = stage.start(form, Some(200 * SECOND)).await;
        release_by_token(stage, &call).await;
        // Asynchronous work is cancelled before it ends.
        if !ASYNC.contains(&form) {
            call.end(move |ticket| {
                eventually("the loss", SETTLE, || ticket.loss());
                ending.result()
            });
        }
        assert_lost(stage, &mut call).await;

        // Work that has not noticed the loss fails too.
        let mut call = stage.start(form, None).await;
        release_by_token(stage, &call).await;
        call.end(move |_| ending.result());
        assert_lost(stage, &mut call).await;
    }
}

/// The margin begins after 167 s.
async fn stalled(stage: &Stage) {
    let mut call = stage.start(Job, None).await;
    stage::stall(170 * SECOND);
    call.end(|ticket| {
        assert!(ticket.remaining() > LEASE / 3, "it has renewed first");
        Ok(7)
    });
    Ending::Returns
        .assert_passed_on(stage, &mut call, Some(RunOutcome::Ok))
        .await;

    // The work itself keeps the thread, and ends without a renewal.
    let mut call = stage.start(Job, None).await;
    call.end(|_| {
        stage::stall(170 * SECOND);
        Ok(7)
    });
    Ending::Returns
        .assert_passed_on(stage, &mut call, Some(RunOutcome::Ok))
        .await;

    // A holder that is cut off keeps half of the remaining 20 s to stop.
    let mut call = stage.start(Job, None).await;
    call.set_down(true);
    let waited = fast_forward(async {
        tokio::time::advance(230 * SECOND).await;
        let resumed = Instant::now();
        assert!(call.result().await.is_err_and(|error| error.is_lock_lost()));
        resumed.elapsed()
    });
    let waited = waited.await;
    assert!(!waited.is_zero() && waited <= 10 * SECOND, "{waited:?}");

    // A margin that the caller chose keeps its meaning, and so does the deadline.
    for (form, budget, seconds) in [
        (Block, Some(LEASE / 3), 170),
        (Job, Some(LEASE / 3), 170),
        (Job, None, 250),
    ] {
        let mut call = stage.start(form, budget).await;
        stage::stall(seconds * SECOND);
        call.end(|_| Ok(7));
        assert_lost(stage, &mut call).await;
    }
}

/// Work that keeps the thread checks between its steps. The margin begins after 167 s.
async fn checked_after_a_stall(stage: &Stage) {
    let by_future = |ticket: &Ticket| {
        let mut context = Context::from_waker(Waker::noop());
        pin!(ticket.lost()).poll(&mut context).is_ready()
    };
    for is_lost in [Ticket::is_lost, by_future] {
        let mut call = stage.start(Job, None).await;
        call.end(move |ticket| {
            stage::stall(100 * SECOND);
            assert!(!is_lost(ticket));
            stage::stall(70 * SECOND);
            assert!(is_lost(ticket));
            Ok(7)
        });
        assert_lost(stage, &mut call).await;
    }

    let leadership = stage.client().elect("k", "me").lease(LEASE).await;
    let leadership = leadership.expect("it wins");
    stage::stall(170 * SECOND);
    assert!(leadership.is_lost());
}

/// The margin begins after 125 s.
async fn stalled_within_the_budget(stage: &Stage) {
    for form in ASYNC {
        let mut call = stage.start(form, Some(200 * SECOND)).await;
        stage::stall(130 * SECOND);
        call.end(|_| Ok(7));
        let record = form.is_job().then_some(RunOutcome::Ok);
        Ending::Returns
            .assert_passed_on(stage, &mut call, record)
            .await;

        let mut call = stage.start(form, Some(200 * SECOND)).await;
        stage::stall(200 * SECOND);
        call.end(|_| Ok(7));
        assert_lost(stage, &mut call).await;
    }
}

/// Starts a call whose work has ended a second ago, during an outage.
async fn unanswered(stage: &Stage, form: Form, ending: Ending) -> Call {
    let mut call = stage.start(form, None).await;
    call.set_down(true);
    call.end(move |_| ending.result());
    fast_forward(sleep(SECOND)).await;
    assert!(!call.task.is_finished());
    call
}

async fn in_an_outage(stage: &Stage, ending: Ending) {
    for (form, seconds) in [(Block, 0), (Job, 100)] {
        let mut call = unanswered(stage, form, ending).await;
        fast_forward(sleep(seconds * SECOND)).await;
        call.set_down(false);
        let record = form.is_job().then_some(ending.outcome());
        ending.assert_passed_on(stage, &mut call, record).await;
    }
}

async fn cancelled_in_an_outage(stage: &Stage) {
    for was_closed in [false, true] {
        let mut call = unanswered(stage, Job, Ending::Returns).await;
        if was_closed {
            fast_forward(call.close()).await;
        }
        cancel(&mut call).await;
        call.set_down(false);
        // A program may exit after this.
        call.close().await;
        call.set_down(true);
        assert_eq!(stage.record(&call).await, Some(RunOutcome::Ok));
    }

    let mut call = unanswered(stage, Job, Ending::Returns).await;
    cancel(&mut call).await;
    fast_forward(sleep(5 * SECOND + SECOND / 10)).await;
    call.set_down(false);
    stage.assert_released(&call).await;
    assert_eq!(stage.record(&call).await, None);
}

async fn closed_in_an_outage(stage: &Stage) {
    // Work that had failed before the close keeps its record.
    for ending in [Ending::Returns, Ending::Raises] {
        let mut call = unanswered(stage, Job, ending).await;
        fast_forward(call.close()).await;
        fast_forward(sleep(100 * SECOND)).await;
        call.set_down(false);
        ending
            .assert_passed_on(stage, &mut call, Some(ending.outcome()))
            .await;
    }

    let mut call = unanswered(stage, Job, Ending::Returns).await;
    let (result, waited) = fast_forward(async {
        // Until the close, a run with an id has no limit.
        sleep(1000 * SECOND).await;
        let closed = Instant::now();
        call.close().await;
        (call.result().await, closed.elapsed())
    })
    .await;
    assert!(matches!(result, Err(Error::NotRecorded(_))), "{result:?}");
    assert_eq!(waited.as_secs(), 600);
}
