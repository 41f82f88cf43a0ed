//! The queue of pending writes, between the log's callers and its writer thread.
//!
//! A caller submits a *request*, which has one or more operations and a callback. The writer takes
//! several requests at a time as a *batch*, writes and syncs them together, and runs their
//! callbacks. Operations are numbered from 1 in the order of submission, and become durable in that
//! order.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::disk_reserve::DiskReserve;
use super::record::Op;
use crate::error::Error;
use crate::failure::Failure;

/// Appends wait while the queue holds more bytes than this, which limits the memory that a stalled
/// disk can tie up.
pub(crate) const QUEUE_BYTES_MAX: usize = 64 << 20;
/// A batch takes no more requests once it has this many bytes. That limits the writer's buffer, and
/// the latency of the batch's first request.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// A callback that runs once, when its operations have become durable or have failed. If a panic in
/// the writer thread drops it, it reports a failure.
pub(crate) struct Completion(Option<Box<dyn FnOnce(io::Result<()>) + Send>>);

impl Completion {
    pub(crate) fn new(call: impl FnOnce(io::Result<()>) + Send + 'static) -> Completion {
        Completion(Some(Box::new(call)))
    }

    /// Returns a completion that does nothing, for operations that no caller waits for.
    pub(crate) fn none() -> Completion {
        Completion(None)
    }

    pub(crate) fn call(mut self, result: io::Result<()>) {
        if let Some(call) = self.0.take() {
            call(result);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call(Err(
                Error::Poisoned("the write was given up".to_owned()).into()
            ));
        }
    }
}

/// Operations that become durable together.
pub(crate) struct WriteRequest {
    pub(crate) ops: Vec<Op>,
    pub(crate) done: Completion,
}

/// The queue, and the number of writes that are durable.
pub(crate) struct WriteQueue {
    pending: Mutex<Pending>,
    /// Wakes the writer thread.
    filled: Condvar,
    /// Wakes the callers that are waiting for room in the queue.
    drained: Notify,
    failure: Failure,
    /// The queue reports its unwritten bytes to the reserve, which works out from them whether more
    /// entries would fit on the disk.
    reserve: Arc<DiskReserve>,
    /// The number of submitted operations that are durable.
    durable: AtomicU64,
}

#[derive(Default)]
struct Pending {
    requests: VecDeque<WriteRequest>,
    /// The size of the records in `requests`.
    bytes: usize,
    /// The number of operations that were ever submitted.
    submitted: u64,
    /// The latest committed log id, if it has not been written yet. It does not wake the writer
    /// thread; see [`WriteQueue::set_committed`].
    committed: Option<Vec<u8>>,
    closed: bool,
}

impl WriteQueue {
    pub(crate) fn new(failure: Failure, reserve: Arc<DiskReserve>) -> WriteQueue {
        WriteQueue {
            pending: Mutex::default(),
            filled: Condvar::new(),
            drained: Notify::new(),
            failure,
            reserve,
            durable: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a request, and returns the number of its last operation. Fails if the store has failed.
    pub(crate) fn submit(&self, request: WriteRequest) -> Result<u64, Error> {
        let mut pending = self.lock();
        // Check under the lock. The writer thread sets the failure first and then empties the queue
        // under the lock, so no request can be left behind.
        self.failure.check()?;
        let bytes = bytes(&request);
        self.reserve.add_unwritten(bytes);
        pending.bytes += bytes;
        pending.submitted += request.ops.len() as u64;
        pending.requests.push_back(request);
        let submitted = pending.submitted;
        // Unlock first, or the writer thread would wake up only to wait for the lock.
        drop(pending);
        self.filled.notify_one();
        Ok(submitted)
    }

    /// Blocks until there are requests, and returns true. Returns false once the queue is closed
    /// and empty.
    pub(crate) fn wait_for_requests(&self) -> bool {
        let is_idle = |pending: &mut Pending| pending.requests.is_empty() && !pending.closed;
        let waited = self.filled.wait_while(self.lock(), is_idle);
        let pending = waited.unwrap_or_else(PoisonError::into_inner);
        !pending.requests.is_empty()
    }

    /// Sets the committed log id to write with the next batch. Losing it is harmless, because it
    /// only helps a restarted node to catch up sooner.
    pub(crate) fn set_committed(&self, id: Vec<u8>) {
        self.lock().committed = Some(id);
    }

    /// Waits until the queue holds at most [`QUEUE_BYTES_MAX`] bytes.
    pub(crate) async fn wait_for_room(&self) {
        loop {
            let drained = self.drained.notified();
            tokio::pin!(drained);
            // Register before the check, or a drain between the two would be missed.
            drained.as_mut().enable();
            if self.lock().bytes <= QUEUE_BYTES_MAX {
                return;
            }
            drained.await;
        }
    }

    /// Returns the number of submitted operations that are durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// Returns true if an operation was ever submitted.
    pub(crate) fn is_used(&self) -> bool {
        self.lock().submitted > 0
    }

    /// Returns true if a request waits to be written.
    pub(crate) fn has_requests(&self) -> bool {
        !self.lock().requests.is_empty()
    }

    /// Tells the writer thread to stop once it has written the rest of the queue.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.filled.notify_one();
    }

    /// Returns the next batch of requests, and the committed log id to write after them. Returns
    /// `None` if there is nothing to write.
    ///
    /// A new committed log id is not worth a sync of its own, so it normally waits for a request.
    /// The exception is a closed queue, for which there will be no later write.
    pub(crate) fn next_batch(&self) -> Option<(Vec<WriteRequest>, Option<Vec<u8>>)> {
        let mut pending = self.lock();
        if pending.requests.is_empty() && !pending.closed {
            return None;
        }
        let mut batch = Vec::new();
        let mut taken = 0;
        while taken < BATCH_BYTES_MAX
            && let Some(request) = pending.requests.pop_front()
        {
            taken += bytes(&request);
            batch.push(request);
        }
        pending.bytes -= taken;
        // Hold the committed log id back while requests remain, because the entry that it names may
        // be among them. If the id reached the disk first and the node crashed, recovery would
        // conclude that a committed entry had been lost.
        let committed = match pending.requests.is_empty() {
            true => pending.committed.take(),
            false => None,
        };
        self.drained.notify_waiters();
        (!batch.is_empty() || committed.is_some()).then_some((batch, committed))
    }

    /// Completes a durable batch, in order.
    pub(crate) fn complete(&self, batch: Vec<WriteRequest>) {
        let ops: usize = batch.iter().map(|request| request.ops.len()).sum();
        for request in &batch {
            self.reserve.remove_unwritten(bytes(request));
        }
        // Update the count first, so that it is current when a caller wakes up.
        self.durable.fetch_add(ops as u64, Ordering::AcqRel);
        for request in batch {
            request.done.call(Ok(()));
        }
    }

    /// Fails the store, and with it `batch` and all later requests.
    pub(crate) fn fail(&self, batch: Vec<WriteRequest>, why: &str) {
        self.failure.set(why);
        let later = std::mem::take(&mut self.lock().requests);
        // Release the callers that are waiting for room, which would otherwise wait forever.
        self.lock().bytes = 0;
        self.drained.notify_waiters();
        for request in batch.into_iter().chain(later) {
            request
                .done
                .call(Err(Error::Poisoned(why.to_owned()).into()));
        }
    }
}

fn bytes(request: &WriteRequest) -> usize {
    request.ops.iter().map(Op::record_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_committed_id_is_written_after_all_that_was_submitted_before_it() {
        let queue = WriteQueue::new(Failure::new(), Arc::new(DiskReserve::new(0, 1, 0, 0)));
        for index in 0..2 {
            let bytes = vec![0; BATCH_BYTES_MAX];
            let ops = vec![Op::Entry { index, bytes }];
            let done = Completion::none();
            queue.submit(WriteRequest { ops, done }).unwrap();
        }
        queue.set_committed(b"entry 1".to_vec());
        let taken = |queue: &WriteQueue| {
            queue
                .next_batch()
                .map(|(batch, committed)| (batch.len(), committed))
        };
        assert_eq!(taken(&queue), Some((1, None)));
        assert_eq!(taken(&queue), Some((1, Some(b"entry 1".to_vec()))));
    }
}
