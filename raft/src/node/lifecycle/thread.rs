//! The thread that a node runs on.

use std::pin::pin;
use std::sync::Arc;
use std::thread;

use engine::feed::Feed;
use storage::InlineWriter;
use support::machine;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::assembly::{Assembled, Handles, assemble};
use super::standby::{Threads, Work};
use crate::node::config::Config;
use crate::node::error::Error;
use crate::runtime::PanicFlag;

/// The thread of a node. Dropping this stops the node at once, as if its process were killed.
pub(crate) struct NodeThread {
    /// True asks for an orderly stop.
    stop: watch::Sender<bool>,
    /// True, or closed, when the thread has let go of everything.
    stopped: watch::Receiver<bool>,
}

/// The node as the thread hands it out: its handles and its feed.
type Started = Result<(Handles, mpsc::Receiver<Feed>), Error>;

impl NodeThread {
    /// Starts the thread. Returns when the node runs on it, or with the reason why it doesn't.
    pub(crate) async fn start(
        config: Config,
        origin: u64,
    ) -> Result<(Self, Handles, mpsc::Receiver<Feed>), Error> {
        let (stop, stopping) = watch::channel(false);
        let (stopped_sender, stopped) = watch::channel(false);
        let (ready, started) = oneshot::channel();
        if machine::is_simulated() {
            // There is no other thread, and the current runtime has this node only.
            tokio::spawn(async move {
                run(config, origin, stopping, ready).await;
                stopped_sender.send_replace(true);
            });
        } else {
            thread::Builder::new()
                .name("raft".into())
                .spawn(move || run_on_thread(config, origin, stopping, ready, stopped_sender))
                .map_err(|error| Error::System(format!("no thread: {error}")))?;
        }
        let (handles, feed) = started
            .await
            .unwrap_or_else(|_| Err(Error::System("the thread of Raft panicked".into())))?;
        Ok((Self { stop, stopped }, handles, feed))
    }

    /// Stops the node in order. Returns when it has let go of everything.
    pub(crate) async fn stop(&self) {
        self.stop.send_replace(true);
        // An error means that the thread is gone, and that is what is waited for.
        let _ = self.stopped.clone().wait_for(|stopped| *stopped).await;
    }
}

/// A node's runtime, with the task that lasts as long as the node.
struct NodeRuntime {
    runtime: Runtime,
    node: JoinHandle<()>,
    log: Arc<InlineWriter>,
    panic_flag: PanicFlag,
    stopped: watch::Sender<bool>,
}

impl Work for NodeRuntime {
    fn adopt_thread(&self) {
        self.panic_flag.adopt_thread();
    }

    /// tokio polls this future only when no task is ready, or after 61 of them. So a leader sends a
    /// batch to its followers before it writes it.
    fn run_until_write(&mut self) -> bool {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = &mut self.node => false,
                () = self.log.wanted() => true,
            }
        })
    }

    fn finish(self) {
        // Drops every task, and with them sockets and storage. A name that is still being resolved
        // is not waited for, nor is a write: it keeps the data directory until it is done.
        self.runtime.shutdown_background();
        self.stopped.send_replace(true);
    }
}

fn run_on_thread(
    config: Config,
    origin: u64,
    stopping: watch::Receiver<bool>,
    ready: oneshot::Sender<Started>,
    stopped: watch::Sender<bool>,
) {
    let log = Arc::new(config.storage.inline_writer());
    let writer = Arc::clone(&log);
    let runtime = Builder::new_current_thread().enable_all().build();
    let started = runtime.and_then(|runtime| {
        let threads = Threads::start(move || writer.write())?;
        Ok((runtime, threads))
    });
    match started {
        Ok((runtime, threads)) => threads.take_turns(Some(NodeRuntime {
            node: runtime.spawn(run(config, origin, stopping, ready)),
            runtime,
            log,
            panic_flag: PanicFlag::of_this_thread(),
            stopped,
        })),
        Err(error) => drop(ready.send(Err(Error::System(format!("no runtime: {error}"))))),
    }
}

async fn run(
    config: Config,
    origin: u64,
    mut stopping: watch::Receiver<bool>,
    ready: oneshot::Sender<Started>,
) {
    let mut node = match assemble(config, origin).await {
        Ok(Assembled {
            running,
            handles,
            feed,
        }) => {
            if ready.send(Ok((handles, feed))).is_err() {
                return; // The caller has given this node up.
            }
            running
        }
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    // An error means that the node was dropped: it stops as if it were killed.
    let in_order = async { stopping.wait_for(|stop| *stop).await.is_ok() };
    let mut in_order = pin!(in_order);
    let in_order = tokio::select! {
        in_order = &mut in_order => in_order,
        error = node.failure() => {
            node.fail(error);
            in_order.await
        }
    };
    if in_order {
        node.close().await;
    }
}
