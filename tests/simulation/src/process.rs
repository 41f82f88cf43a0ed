//! A process with a runtime and a clock of its own, of which all tasks run in the one thread.

use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{advance, sleep};

use crate::context::{self, HostId, now_ms};

/// A running process. Dropping it is a SIGKILL: no task gets another turn, and the kernel closes
/// the sockets.
pub(crate) struct Process<T> {
    host: HostId,
    runtime: Runtime,
    main: JoinHandle<T>,
    /// The time that its runtime has reached, in milliseconds.
    clock_ms: u64,
}

impl<T: Send + 'static> Process<T> {
    /// Starts a process that runs `main`.
    pub(crate) fn start(host: HostId, main: impl Future<Output = T> + Send + 'static) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without sockets needs nothing");
        let main = runtime.spawn(main);
        Self {
            host,
            runtime,
            main,
            clock_ms: now_ms(),
        }
    }

    /// Lets the process run for one millisecond. If it stood still before, its clock jumps first.
    pub(crate) fn step(&mut self) {
        context::enter(self.host);
        let behind = Duration::from_millis(now_ms() - self.clock_ms);
        self.runtime.block_on(async {
            if !behind.is_zero() {
                advance(behind).await;
            }
            sleep(Duration::from_millis(1)).await;
        });
        self.clock_ms = now_ms() + 1;
    }

    /// Lets a millisecond pass that the process and its clock do not notice.
    pub(crate) fn skip(&mut self) {
        self.clock_ms += 1;
    }

    /// Returns true if its main task has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.main.is_finished()
    }

    /// Returns the result of its main task, which has ended; `None` if it panicked.
    pub(crate) fn into_result(self) -> Option<T> {
        self.runtime.block_on(self.main).ok()
    }

    /// Enters the runtime, for calls from outside that read its clock.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }
}
