//! Decides which thread writes the log: the log's own, or the caller's.
//!
//! On a fast disk, waking the log's thread and being woken by it takes about as long as the sync.
//! So the thread that submits writes may do them itself, through an [`InlineWriter`]. The log's
//! thread gets them if there is no such caller, if the last batch was slow, or if a write is under
//! way. A disk may hang at any time, so that caller must be able to do without its thread.
//!
//! There is one [`Writer`] behind one lock, and a batch is taken from the queue under that lock. So
//! writes keep their order, whichever thread does them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use super::queue::WriteQueue;
use super::writer::Writer;

/// The writer, until the log is closed or a write has failed.
#[derive(Clone)]
pub(crate) struct SharedWriter {
    writer: Arc<Mutex<Option<Writer>>>,
    queue: Arc<WriteQueue>,
}

impl SharedWriter {
    pub(crate) fn new(writer: Writer) -> Self {
        Self {
            queue: Arc::clone(&writer.queue),
            writer: Arc::new(Mutex::new(Some(writer))),
        }
    }

    /// Runs the log's thread until the queue is closed and empty, or a write fails.
    pub(crate) fn run(&self) {
        if let Some(writer) = &mut *self.lock() {
            writer.pool.prepare(writer.segment.number + 1);
        }
        loop {
            let is_last = !self.queue.wait_for_requests();
            let mut writer = self.lock();
            self.write_batch(&mut writer);
            if is_last || writer.is_none() {
                *writer = None;
                return;
            }
        }
    }

    /// Writes one batch. In a simulation this stands for a turn of the log's threads.
    pub(crate) fn step(&self) {
        let mut writer = self.lock();
        if let Some(writer) = &mut *writer {
            writer.pool.step();
        }
        if self.queue.has_requests() {
            self.write_batch(&mut writer);
        }
    }

    /// Returns the handle for the one caller that writes on its own thread.
    pub(crate) fn inline(&self) -> InlineWriter {
        self.queue.set_has_inline_writer(true);
        InlineWriter(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Writer>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes one batch. After a failure or a panic the writer is gone, so nothing more is written.
    fn write_batch(&self, slot: &mut Option<Writer>) {
        // Even after a panic no caller may wait for ever, or believe that the store still works.
        let _fail_on_panic = FailOnPanic(&self.queue);
        if let Some(mut writer) = slot.take()
            && writer.write_batch()
        {
            *slot = Some(writer);
        }
    }
}

/// Lets its owner write the log on the owner's thread. It does not keep the directory open. While
/// it exists, the owner must call [`write`](Self::write) whenever that is [wanted](Self::wanted).
pub struct InlineWriter(SharedWriter);

impl InlineWriter {
    /// Waits until there is something to write.
    pub async fn wanted(&self) {
        self.0.queue.wait_for_inline_requests().await;
    }

    /// Writes and syncs one batch, and leaves any more to the log's thread. Blocks on the disk, but
    /// never behind another write.
    pub fn write(&self) {
        let Self(shared) = self;
        match shared.writer.try_lock() {
            Ok(mut writer) => shared.write_batch(&mut writer),
            Err(TryLockError::WouldBlock | TryLockError::Poisoned(_)) => {}
        }
        if shared.queue.has_requests() {
            shared.queue.wake_log_thread();
        }
    }
}

impl Drop for InlineWriter {
    fn drop(&mut self) {
        self.0.queue.set_has_inline_writer(false);
        self.0.queue.wake_log_thread();
    }
}

/// Refuses everything in the queue if the thread panics.
struct FailOnPanic<'a>(&'a WriteQueue);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0
                .fail(Vec::new(), "the thread that writes the log panicked");
        }
    }
}
