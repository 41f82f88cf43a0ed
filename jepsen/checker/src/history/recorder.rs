//! Takes down what happens, from all that take part in a run at once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::event::{Call, Event, EventKind, OpId, RunInfo, UnknownReason};
use super::level4::SlotEvent;
use super::name::Name;
use super::operation::{Operation, Outcome};
use super::sink::{Record, Sink};

/// The one writer of a history, shared by everything that takes part in a run.
///
/// A call becomes one record when it ends. Until then it is kept here, so there are as many as are
/// under way, and [`flush`](Recorder::flush) writes those that have no end.
pub struct Recorder {
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The clock's time when the run began.
    began: u64,
    calls: Mutex<Calls>,
    sink: Mutex<Box<dyn Sink>>,
}

#[derive(Default)]
struct Calls {
    /// How many there were.
    count: OpId,
    /// Those that have no end yet.
    open: BTreeMap<OpId, Operation>,
    /// Every key that was asked for.
    keys: BTreeSet<Name>,
}

impl Recorder {
    /// Begins a history of `info`. `clock` returns the nanoseconds of a clock that never goes back.
    pub fn new(
        clock: impl Fn() -> u64 + Send + Sync + 'static,
        sink: impl Sink + 'static,
        info: RunInfo,
    ) -> Self {
        let recorder = Self {
            began: clock(),
            clock: Box::new(clock),
            calls: Mutex::default(),
            sink: Mutex::new(Box::new(sink)),
        };
        recorder.write(EventKind::Run(info));
        recorder
    }

    /// Returns the nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        (self.clock)() - self.began
    }

    /// Returns the nanoseconds from the beginning of the run to a time of its clock.
    pub fn since_begin(&self, time: u64) -> u64 {
        time.saturating_sub(self.began)
    }

    /// Takes down an event of this moment. The time is read under the lock, so events are in order
    /// of time.
    pub fn write(&self, kind: EventKind) {
        let mut sink = lock(&self.sink);
        let at = self.now();
        sink.write(Record::Event(Event { at, kind }));
    }

    /// Records the slot that a caller was told, if any.
    pub fn slot(&self, key: &str, token: u64, slot: Option<u16>) {
        if let Some(slot) = slot {
            let key = key.into();
            self.write(EventKind::Slot(SlotEvent { key, token, slot }));
        }
    }

    /// Takes down the beginning of a call, and numbers it. Nothing of it may have been sent yet.
    pub fn invoke(&self, client: u32, call: Call) -> OpId {
        let called = self.now();
        let mut calls = lock(&self.calls);
        if let Call::Acquire { key, .. } = &call
            && !calls.keys.contains(key)
        {
            calls.keys.insert(key.clone());
        }
        calls.count += 1;
        let op = calls.count;
        let operation = Operation::open(op, client, call, called);
        calls.open.insert(op, operation);
        op
    }

    /// Takes down that the server has surely read an acquire by now.
    pub fn arrived(&self, op: OpId) {
        let now = self.now();
        if let Some(operation) = lock(&self.calls).open.get_mut(&op) {
            operation.arrived = Some(now);
        }
    }

    /// Takes down the end of a call. One that was written without an end stays without.
    pub fn finish(&self, op: OpId, outcome: Outcome) {
        let ended = self.now();
        let operation = lock(&self.calls).open.remove(&op);
        if let Some(mut operation) = operation {
            (operation.ended, operation.outcome) = (ended, outcome);
            lock(&self.sink).write(Record::Operation(operation));
        }
    }

    /// Records that a call has lost an attempt and continues. That attempt may have been granted,
    /// so it becomes a call of its own, of unknown outcome.
    pub fn lose_attempt(&self, op: OpId) {
        let mut calls = lock(&self.calls);
        let Some(call) = calls.open.get(&op).cloned() else {
            return;
        };
        calls.count += 1;
        let id = calls.count;
        calls.open.insert(id, Operation { id, ..call });
        drop(calls);
        self.finish(id, Outcome::Info(UnknownReason::Lost));
    }

    /// Returns every key that was asked for.
    pub fn keys(&self) -> BTreeSet<Name> {
        lock(&self.calls).keys.clone()
    }

    /// Ends the history: the calls that are under way have no end.
    pub fn flush(&self) -> io::Result<()> {
        let open = std::mem::take(&mut lock(&self.calls).open);
        let mut sink = lock(&self.sink);
        for operation in open.into_values() {
            sink.write(Record::Operation(operation));
        }
        sink.flush()
    }
}

fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
