//! The names that the certificates of all nodes share.
//!
//! Handles: *a shared name that is a node's own.* Peers recognise a member by the host in its
//! certificate, so every node could then pose as that one.

use ticketing_server::input::value;

use super::directory::{Directory, NewFile};
use super::hosts::{Node, parse_name};
use crate::cli::error::CliError;

/// For proxies that verify one name for all nodes. Public DNS never has a name in `.internal`.
const CLUSTER_NAME: &str = "nodes.ticketing.internal";

/// The file that keeps the names of `--name` for later runs, one on each line.
const FILE: &str = "ca/names";

/// The names that the user has added.
#[derive(Default, PartialEq, Eq)]
pub(super) struct SharedNames(Vec<String>);

impl SharedNames {
    /// Reads those of earlier runs.
    pub(super) fn read(directory: &Directory) -> Result<Self, CliError> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }
        let names = Self::default().with(&[directory.read(FILE)?]);
        names.map_err(|error| CliError::failure(format!("{}: {error}", path.display())))
    }

    /// Returns these and the names in `lists`.
    pub(super) fn with(&self, lists: &[String]) -> Result<Self, CliError> {
        let mut names = self.0.clone();
        for name in lists.iter().flat_map(|list| value::list(list)) {
            names.push(parse_name(name).map_err(CliError::usage)?);
        }
        names.sort();
        names.dedup();
        Ok(Self(names))
    }

    /// Checks that `nodes` may share them.
    pub(super) fn check(&self, nodes: &[Node]) -> Result<(), CliError> {
        match self
            .all()
            .find(|name| nodes.iter().any(|node| node.peer.host == *name))
        {
            Some(name) => Err(CliError::usage(format!(
                "{name} cannot be both a node's host and a name of all nodes (--name, {FILE}): \
                 each could pose as that node"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &str> {
        [CLUSTER_NAME]
            .into_iter()
            .chain(self.0.iter().map(String::as_str))
    }

    pub(super) fn file(&self) -> NewFile {
        NewFile::private(
            FILE,
            self.0.iter().map(|name| name.clone() + "\n").collect(),
        )
    }
}
