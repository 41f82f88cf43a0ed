//! The thread that a node runs on.

use std::pin::pin;
use std::thread;

use engine::feed::Feed;
use support::machine;
use support::task::{BoxedTask, boxed};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot, watch};

use super::assembly::{Assembled, Handles, assemble};
use crate::node::config::Config;
use crate::node::error::Error;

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
            tokio::spawn(boxed(async move {
                main_task(config, origin, stopping, ready).await;
                stopped_sender.send_replace(true);
            }));
        } else {
            let run_on_thread = move || {
                let runtime = match Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime,
                    Err(error) => {
                        let _ = ready.send(Err(Error::System(format!("no runtime: {error}"))));
                        return;
                    }
                };
                // After a panic, which the hook has reported, the node ends in the same way.
                let _ = runtime.block_on(runtime.spawn(main_task(config, origin, stopping, ready)));
                // Drops every task, and with them sockets and storage. A name that is still being
                // resolved is not waited for, nor is a write: it keeps the data directory until it
                // is done.
                runtime.shutdown_background();
                stopped_sender.send_replace(true);
            };
            thread::Builder::new()
                .name("raft".into())
                .spawn(run_on_thread)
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

/// Without this box, each crate that starts a node would compile all of openraft.
fn main_task(
    config: Config,
    origin: u64,
    stopping: watch::Receiver<bool>,
    ready: oneshot::Sender<Started>,
) -> BoxedTask<()> {
    boxed(run(config, origin, stopping, ready))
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
