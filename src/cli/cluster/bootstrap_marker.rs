//! The file by which a machine remembers that its node has been in a cluster.
//!
//! Handles: *a script that runs `bootstrap` again after the volumes were lost.* The nodes cannot
//! tell that from a first start, so only something outside their data directories can.
//!
//! Only the node of `ticketing.service` has a marker, and the marker names its address. So trials
//! beside that node, or at another address, neither find one nor leave one. A container has no
//! place that outlasts its volume.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use ticketing_server::config::CLUSTER_SELF;
use ticketing_server::input::text;

use crate::cli::error::CliError;
use crate::cli::unit::Unit;

/// The place of the marker if the node has no folder from `init`. It is the folder's usual parent.
const SETTINGS_DIR: &str = "/etc/ticketing";

/// The marker of the node on this machine, which may not be written yet.
pub(super) struct Marker {
    /// The node's client address.
    pub(super) node: String,
    path: PathBuf,
}

impl Marker {
    /// Returns `None` if this machine has no unit for a node, or this user may not read it.
    pub(super) fn of_unit() -> Option<Self> {
        let variables = Unit::read().ok()?.variables(&[CLUSTER_SELF]).ok()?;
        // Beside the folder, because operators replace that as a whole.
        let mut files = variables.files.iter();
        let parent = files.find_map(|file| file.strip_suffix("/node/ticketing.env"));
        Some(Self {
            node: text::clean(&variables.value(CLUSTER_SELF)?).to_owned(),
            path: Path::new(parent.unwrap_or(SETTINGS_DIR)).join("bootstrapped"),
        })
    }

    /// Returns false only if there is certainly no marker for this node.
    pub(super) fn exists(&self) -> bool {
        match fs::read_to_string(&self.path) {
            // A power cut may have left it empty.
            Ok(node) => [self.node.as_str(), ""].contains(&node.trim()),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Writes the marker durably, unless it exists. The cluster works without it, so a failure is
    /// only a warning.
    pub(super) fn leave(&self) {
        let write = || {
            let mut file = File::create(&self.path)?;
            writeln!(file, "{}", self.node)?;
            file.sync_all()?;
            File::open(self.path.with_file_name("."))?.sync_all()
        };
        if !self.exists()
            && let Err(error) = write()
        {
            complain!(
                "warning: cannot write {}: {error}. Without it, this command would form a new \
                 cluster after the data is lost, so keep it out of scripts",
                self.path.display()
            );
        }
    }

    /// Returns the error for empty nodes on a machine that has the marker.
    pub(super) fn refusal(&self) -> CliError {
        CliError::failure(format!(
            "{} has been in a cluster, but all data directories are empty. No new cluster was \
             formed, because its tokens would start over, and locks and job records would be lost. \
             Mount the volumes, or run `ticketing snapshot restore` on one node, or without a \
             backup `ticketing recover --tokens-from` (docs/operations/RECOVERY.md). To start over \
             on purpose, delete {}",
            self.node,
            self.path.display()
        ))
    }
}
