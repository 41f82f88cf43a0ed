//! Opens the data directory of a stopped node.

use std::io;
use std::path::Path;
use std::time::Duration;

use raft::node::Verdict;
use raft::recovery::StoredState;
use storage::{Options, Storage};

use super::owner;
use crate::cli::error::CliError;

/// An open data directory and its content. No server can start on it meanwhile.
pub(super) struct StoppedNode {
    pub(super) storage: Storage,
    pub(super) state: StoredState,
    /// The findings that keep the node from starting.
    pub(super) verdicts: Vec<Verdict>,
}

impl StoppedNode {
    /// Opens a data directory as a start does; `None` if no node has used `dir`.
    pub(super) async fn find(dir: &Path) -> Result<Option<Self>, CliError> {
        let refused = |why| Err(CliError::failure(format!("{}: {why}", dir.display())));
        match dir.join("format").metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                refused(format!("{error}: run this as root"))
            }
            Err(error) => refused(error.to_string()),
            Ok(_) => Self::open(dir).await.map(Some),
        }
    }

    /// Opens a data directory, or makes it. Root continues as the directory's owner.
    pub(super) async fn open(dir: &Path) -> Result<Self, CliError> {
        // Even an inspection may add files, which the node must be able to write to.
        let name = dir.display().to_string();
        let path = owner::assume(dir).map_err(|error| CliError::from(error).context(&name))?;
        let opened = Self::read(&path).await;
        if path == dir {
            return opened;
        }
        // The paths in the message are relative now.
        opened.map_err(|error| error.context(&format!("in {name}, as its owner")))
    }

    async fn read(dir: &Path) -> Result<Self, CliError> {
        let options = Options {
            lock_timeout: Duration::ZERO,
            ..Options::default()
        };
        let storage = Storage::open(dir, options).map_err(|error| {
            CliError::failure(match error {
                storage::Error::Locked { .. } => format!("{error}: stop the node first"),
                _ => error.to_string(),
            })
        })?;
        let state = StoredState::read(&storage).await;
        let state = state.map_err(CliError::failure)?;
        let verdicts = Verdict::stored(&storage);
        let verdicts = verdicts.map_err(CliError::failure)?;
        Ok(Self {
            storage,
            state,
            verdicts,
        })
    }
}
