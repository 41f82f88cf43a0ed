//! The two kinds of handle to the dispatcher. Clients and tickets have a [`DispatcherHandle`], and
//! the client closes when the last one is dropped. The tasks for the connections and the queue each
//! have a [`TaskGuard`], and the client closes if one of them ends early.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::connection::dispatcher::Dispatcher;
use crate::connection::lifecycle::ClientPhase;

/// Counts one of the tasks that work for a client, until it is dropped.
///
/// Handles: calls that wait for ever for tasks that are gone. A task normally ends only after the
/// client has closed. If it ends earlier, it has panicked, or its runtime has ended and dropped all
/// tasks. Dropping the guard then closes the client, which fails those calls.
pub(crate) struct TaskGuard(Arc<Dispatcher>);

impl TaskGuard {
    pub(crate) fn new(dispatcher: &Arc<Dispatcher>) -> Self {
        dispatcher.lifecycle.task_started();
        Self(Arc::clone(dispatcher))
    }

    pub(crate) fn dispatcher(&self) -> &Arc<Dispatcher> {
        &self.0
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        if !self.0.is_closed() {
            if self.0.lifecycle.phase() == ClientPhase::Open && !std::thread::panicking() {
                self.0.limits.runtime_ended();
            }
            self.0.end_all();
        }
        self.0.lifecycle.task_ended();
    }
}

/// A handle that keeps the client open. Dropping the last one begins to close the client.
#[derive(Clone)]
pub(crate) struct DispatcherHandle(Arc<CloseOnDrop>);

struct CloseOnDrop(Arc<Dispatcher>);

impl DispatcherHandle {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>) -> Self {
        Self(Arc::new(CloseOnDrop(dispatcher)))
    }

    /// Returns the dispatcher in a form that does not keep the client open.
    pub(crate) fn shared(&self) -> &Arc<Dispatcher> {
        &self.0.0
    }
}

impl fmt::Debug for DispatcherHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DispatcherHandle(..)")
    }
}

impl Deref for DispatcherHandle {
    type Target = Dispatcher;

    fn deref(&self) -> &Dispatcher {
        &self.0.0
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}
