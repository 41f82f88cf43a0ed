//! Supervises the tasks that a node cannot run without.
//!
//! Handles: *a leader that keeps leading but serves no requests.* The runtime confines a panic to
//! its task, and Raft keeps running without our tasks. Its heartbeats would keep a leader in place
//! although nothing proposes any more, or no monitor checks that it may still serve. So none of
//! these tasks is detached. They are all in one set, and the first one that ends unexpectedly stops
//! the node, with a message that names the task.
//!
//! openraft spawns tasks of its own, and our state machine, log and network run in them. They can't
//! be in the set, but they are spawned through [`Runtime`](crate::runtime::Runtime), which notices
//! a panic.
//!
//! Tasks that belong to one connection or one request may end: only their peer is concerned.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::pending;

use support::task::boxed;
use tokio::task::{Id, JoinSet};

use crate::node::error::Error;
use crate::runtime;

/// See the module's documentation. Dropping it ends the tasks.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    running: JoinSet<Option<Error>>,
    names: BTreeMap<Id, &'static str>,
}

/// The first end that was not asked for.
#[derive(Debug)]
pub(crate) enum TaskEnd {
    /// A task found a reason to stop, or panicked.
    Failed(Error),
    /// This task ended without a reason of its own; most likely Raft has stopped.
    Ended(&'static str),
}

impl Tasks {
    /// Starts a task that runs for as long as the node does, and ends only when the thing that it
    /// depends on has stopped.
    pub(crate) fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_fallible(name, async move {
            task.await;
            None
        });
    }

    /// The same for a task that may return a reason for which the node must stop.
    pub(crate) fn spawn_fallible(
        &mut self,
        name: &'static str,
        task: impl Future<Output = Option<Error>> + Send + 'static,
    ) {
        let handle = self.running.spawn(boxed(task));
        self.names.insert(handle.id(), name);
    }

    /// Waits for the first end.
    pub(crate) async fn first_end(&mut self) -> TaskEnd {
        let joined = tokio::select! {
            joined = self.running.join_next_with_id() => joined,
            () = runtime::panicked() => {
                return TaskEnd::Failed(Error::Consensus("one of its tasks panicked".into()));
            }
        };
        match joined {
            Some(Ok((_, Some(error)))) => TaskEnd::Failed(error),
            Some(Ok((id, None))) => TaskEnd::Ended(self.names[&id]),
            Some(Err(error)) => {
                let name = self.names[&error.id()];
                let why = match error.try_into_panic() {
                    Ok(panic) => format!("its {name} panicked: {}", message(&*panic)),
                    Err(_) => format!("its {name} was cancelled"),
                };
                TaskEnd::Failed(Error::Consensus(why))
            }
            None => pending().await,
        }
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use openraft::AsyncRuntime;

    use super::*;
    use crate::runtime::Runtime;

    async fn failure(tasks: &mut Tasks) -> String {
        match tasks.first_end().await {
            TaskEnd::Failed(error) => error.to_string(),
            TaskEnd::Ended(name) => panic!("{name} just ended"),
        }
    }

    #[tokio::test]
    async fn a_panic_is_told_with_the_task_and_the_message() {
        let mut tasks = Tasks::default();
        tasks.spawn("quiet task", pending());
        tasks.spawn("loud task", async { panic!("it broke {}", 7) });
        let said = failure(&mut tasks).await;
        assert!(
            said.contains("its loud task panicked: it broke 7"),
            "{said}"
        );
    }

    #[tokio::test]
    async fn an_end_without_a_reason_is_told_as_well() {
        let mut tasks = Tasks::default();
        tasks.spawn("quiet task", pending());
        tasks.spawn("short task", async {});
        assert!(matches!(
            tasks.first_end().await,
            TaskEnd::Ended("short task")
        ));
    }

    #[tokio::test]
    async fn a_panic_in_a_task_of_openraft_is_noticed() {
        let mut tasks = Tasks::default();
        tasks.spawn("quiet task", pending());
        let own = Runtime::spawn(async { panic!("as in apply") });
        let said = failure(&mut tasks).await;
        assert!(said.contains("one of its tasks panicked"), "{said}");
        assert!(
            own.await
                .is_err_and(|error: tokio::task::JoinError| error.is_panic())
        );
    }
}
