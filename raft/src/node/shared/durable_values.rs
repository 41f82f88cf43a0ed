//! A node's small durable values, which are written outside Raft's thread.
//!
//! Handles: *a sync that blocks heartbeats.* A sync takes milliseconds, or a second on a busy disk,
//! and Raft's thread sends and answers the heartbeats. A leader that synced on that thread would be
//! deposed, and a follower would start an election.
//!
//! - *Nothing is acknowledged before it is durable.* [`DurableValues::write`] returns when the disk
//!   is done, and what depends on the write comes after it.
//! - *No write overtakes another.* Writes take turns, in the order in which they were asked for. A
//!   turn ends with the write itself, also when its caller is dropped meanwhile, as a request is
//!   whose connection ends. A decision that rests on a stored value is made within the turn.
//!
//! The storage is private here, so that no other module can write on the thread of Raft.

use std::sync::Arc;

use storage::Storage;
use support::format_version::WrittenVersion;
use support::machine::spawn_blocking;
use tokio::sync::{Mutex, watch};

use crate::node::error::Error;

/// The stored values of this node. Clones share them.
#[derive(Clone)]
pub(crate) struct DurableValues {
    storage: Storage,
    turn: Arc<Mutex<()>>,
}

impl DurableValues {
    pub(crate) fn new(storage: Storage) -> Self {
        Self {
            storage,
            turn: Arc::default(),
        }
    }

    /// Returns the value with this name, as it is durable. Does not wait for the disk.
    pub(crate) fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.storage.get(name)?)
    }

    /// Returns the format version in which this node writes.
    pub(crate) fn written_version(&self) -> &WrittenVersion {
        self.storage.written_version()
    }

    /// Becomes `Some(reason)` once, when a write or a sync has failed.
    pub(crate) fn failed(&self) -> watch::Receiver<Option<String>> {
        self.storage.failed()
    }

    /// Runs `work`, which may read and write, after all writes that were asked for before.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Storage) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let storage = self.storage.clone();
        let written = spawn_blocking(move || {
            let _turn = turn;
            work(&storage)
        });
        let failed = |error| Error::System(format!("a write to the data directory ended: {error}"));
        written.await.map_err(failed)?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use storage::Options;

    use super::*;

    /// Longer than a starved machine takes.
    const PATIENCE: Duration = Duration::from_secs(30);

    fn values() -> (DurableValues, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(directory.path(), Options::default()).unwrap();
        (DurableValues::new(storage), directory)
    }

    // The runtime has one thread, as that of a node.
    #[tokio::test]
    async fn while_the_disk_stands_still_the_thread_goes_on() {
        let (values, _directory) = values();
        let (go_on, disk) = mpsc::channel();
        let write = values.write(move |storage| {
            disk.recv_timeout(PATIENCE).expect("the thread waits too");
            Ok(storage.put("a", &[1])?)
        });
        let beside = async {
            tokio::task::yield_now().await;
            go_on.send(()).unwrap();
        };
        let (written, ()) = tokio::join!(write, beside);
        written.unwrap();
        assert_eq!(values.get("a").unwrap(), Some(vec![1]));
    }

    #[tokio::test]
    async fn a_write_does_not_overtake_one_whose_caller_is_gone() {
        let (values, _directory) = values();
        let (go_on, disk) = mpsc::channel();
        let first = values.write(move |storage| {
            disk.recv_timeout(PATIENCE).expect("it goes on");
            Ok(storage.put("a", &[1])?)
        });
        assert!(first.now_or_never().is_none(), "the disk has not answered");

        let second = values.write(|storage| {
            let before = storage.get("a")?;
            storage.put("a", &[2])?;
            Ok(before)
        });
        let mut second = std::pin::pin!(second);
        assert!((&mut second).now_or_never().is_none(), "it waits its turn");
        go_on.send(()).unwrap();
        assert_eq!(second.await.unwrap(), Some(vec![1]));
        assert_eq!(values.get("a").unwrap(), Some(vec![2]));
    }
}
