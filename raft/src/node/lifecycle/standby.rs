//! Runs a node's runtime on one thread that also writes the log, with a second one on standby.
//!
//! When the runtime has nothing else to do, its thread puts it down, writes and syncs the log, and
//! picks it up again. That saves two wake-ups in each commit on each node.
//!
//! Fault answered: *a disk that hangs or turns slow* would stop heartbeats, votes and the check for
//! stalls. The standby thread looks once in each [`PERIOD`], and picks up a runtime that it finds
//! lying for the same write twice. The blocked thread becomes the standby when its write returns.
//! Only one thread can have the runtime, so its tasks never run in parallel. Only one can be in a
//! write, so the other is always free.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Time between two looks of the standby. A write holds up the runtime for at most two of them.
const PERIOD: Duration = Duration::from_millis(5);

/// Work that must go on although a thread is blocked.
pub(super) trait Work: Send + 'static {
    /// Prepares the calling thread to do this work.
    fn adopt_thread(&self);

    /// Works until a write is due, and returns true, or until the end.
    fn run_until_write(&mut self) -> bool;

    /// Cleans up after the end.
    fn finish(self);
}

/// The state that the two threads share.
pub(super) struct Threads<W, F> {
    state: Mutex<State<W>>,
    changed: Condvar,
    write: F,
}

struct State<W> {
    /// The work, while no thread has it.
    lying: Option<W>,
    /// The number of writes that were begun.
    writes: u64,
    /// The standby waits without a time limit, because there were no writes.
    is_standby_asleep: bool,
    has_ended: bool,
}

impl<W: Work, F: Fn() + Send + Sync + 'static> Threads<W, F> {
    /// Starts the standby for the calling thread. Both will call `write` between turns of the work.
    pub(super) fn start(write: F) -> io::Result<Arc<Self>> {
        let threads = Arc::new(Self {
            state: Mutex::new(State {
                lying: None,
                writes: 0,
                is_standby_asleep: false,
                has_ended: false,
            }),
            changed: Condvar::new(),
            write,
        });
        let standby = Arc::clone(&threads);
        let name = thread::current().name().unwrap_or_default().to_owned();
        let thread = thread::Builder::new().name(name);
        thread.spawn(move || standby.take_turns(None))?;
        Ok(threads)
    }

    /// Does the work, or stands by, until the work has ended.
    pub(super) fn take_turns(&self, mut held: Option<W>) {
        while let Some(mut work) = held.take().or_else(|| self.stand_by()) {
            if !work.run_until_write() {
                self.state().has_ended = true;
                self.changed.notify_one();
                return work.finish();
            }
            self.put_down(work);
            (self.write)();
            held = self.state().lying.take();
        }
    }

    fn put_down(&self, work: W) {
        let mut state = self.state();
        state.lying = Some(work);
        state.writes += 1;
        let is_asleep = std::mem::take(&mut state.is_standby_asleep);
        drop(state);
        if is_asleep {
            self.changed.notify_one();
        }
    }

    /// Waits until the other thread is blocked, and returns its work; `None` after the end.
    fn stand_by(&self) -> Option<W> {
        let mut state = self.state();
        while !state.has_ended {
            let writes = state.writes;
            let waited = self.changed.wait_timeout(state, PERIOD);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.writes != writes {
                continue;
            }
            if let Some(work) = state.lying.take() {
                work.adopt_thread();
                return Some(work);
            }
            state.is_standby_asleep = true;
            let is_idle = |state: &mut State<W>| state.is_standby_asleep && !state.has_ended;
            let waited = self.changed.wait_while(state, is_idle);
            state = waited.unwrap_or_else(PoisonError::into_inner);
        }
        None
    }

    fn state(&self) -> MutexGuard<'_, State<W>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Reports each of its turns, and asks for a write after each order.
    struct Scripted {
        orders: Receiver<()>,
        turns: Sender<&'static str>,
    }

    impl Work for Scripted {
        fn adopt_thread(&self) {}

        fn run_until_write(&mut self) -> bool {
            self.turns.send("runs").unwrap();
            self.orders.recv().is_ok()
        }

        fn finish(self) {
            self.turns.send("finished").unwrap();
        }
    }

    #[test]
    fn the_work_goes_on_and_ends_while_a_write_hangs_whichever_thread_is_in_it() {
        let ((order, orders), (turns, turn)) = (channel(), channel());
        let ((release, released), (entered, enters)) = (channel(), channel());
        let released = Mutex::new(released);
        let write = move || {
            entered.send(()).unwrap();
            released.lock().unwrap().recv().unwrap()
        };
        let threads = Threads::start(write).unwrap();
        let first = thread::spawn(move || threads.take_turns(Some(Scripted { orders, turns })));
        assert_eq!(turn.recv_timeout(PATIENCE), Ok("runs"));
        for round in 0..6 {
            // In every other round the standby has gone to sleep.
            thread::sleep(PERIOD * 4 * (round % 2));
            order.send(()).unwrap();
            enters.recv_timeout(PATIENCE).unwrap();
            assert_eq!(turn.recv_timeout(PATIENCE), Ok("runs"));
            if round < 5 {
                release.send(()).unwrap();
            }
        }
        drop(order);
        assert_eq!(turn.recv_timeout(PATIENCE), Ok("finished"));
        release.send(()).unwrap();
        first.join().unwrap();
    }
}
