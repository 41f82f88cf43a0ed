//! Errors of a data directory, and the advice that goes with them.

use std::io;
use std::path::{Path, PathBuf};

use support::codec::Advice;

/// Advice for an operator whose node cannot use its data. Every message about such data ends with
/// it, and no other message says to delete data.
///
/// Deleting is right only while the other nodes have everything. Where a defect or an attack keeps
/// all nodes from starting, following the advice on each of them would lose every lock.
pub const REBUILD_ADVICE: &str = "\
    Only if a majority of the others is up and ready (`ticketing status --admin HOST:PORT,...` \
    shows it), rebuild this node from its peers: stop it, empty its data directory, and start it \
    again; it joins under a new id";

/// An error of the store. Each variant asks something else of the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system refused an operation.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation: completes "cannot ...".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
    /// The directory lacks data that this node has acknowledged, or may lack it.
    #[error("{}{}: {what}. {REBUILD_ADVICE}", path.display(), At(*offset))]
    Corrupted {
        /// The file or directory.
        path: PathBuf,
        /// The damaged place in the file, in bytes, if it is a single one.
        offset: Option<u64>,
        /// The damage.
        what: String,
    },
    /// The file was written by another version of the program, or by another program.
    #[error(
        "{}: {found}; this program knows {known}. Start the version that wrote it, or use another \
         data directory",
        path.display()
    )]
    UnknownFormat {
        /// The file that tells its format.
        path: PathBuf,
        /// The format that it tells.
        found: String,
        /// The formats that this program reads.
        known: &'static str,
    },
    /// A part of the file is in a format version that this build does not read.
    #[error("{}: {part} has format version {version}, and {}", path.display(), Advice(*version))]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// The part.
        part: String,
        /// Its version.
        version: u8,
    },
    /// The directory is of the first release, and [`migrate`](crate::migrate) was not called.
    #[error(
        "{} has the format of the first release. `ticketing serve` migrates it at its start",
        path.display()
    )]
    NeedsMigration {
        /// The data directory.
        path: PathBuf,
    },
    /// A directory of the first release could not be migrated.
    #[error("cannot migrate {} from format 1, and left it unchanged: {why}", path.display())]
    NotMigrated {
        /// The data directory.
        path: PathBuf,
        /// The cause, and for corrupt data the advice.
        why: String,
    },
    /// A write or a sync failed earlier. The content of the disk is unknown since then, so the
    /// process must stop.
    #[error("storage stopped after a failure: {0}")]
    Poisoned(String),
    /// Another process has the data directory open.
    #[error("{} is in use by another process", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The store refuses the call: a mistake in the program.
    #[error("refused: {0}")]
    Refused(String),
}

/// Shows the offset in a message.
struct At(Option<u64>);

impl std::fmt::Display for At {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(offset) => write!(f, " at byte {offset}"),
            None => Ok(()),
        }
    }
}

/// A format version that a decoder has no arm for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnknownVersion(pub(crate) u8);

impl Error {
    /// Returns the message without the advice to rebuild the node.
    pub fn finding(&self) -> String {
        match self {
            Error::Corrupted { path, offset, what } => {
                format!("{}{}: {what}", path.display(), At(*offset))
            }
            other => other.to_string(),
        }
    }

    /// Makes the error for a refused operation on a file.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Error {
        Error::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Makes the error for damage at one place of a file.
    pub(crate) fn damaged(path: &Path, offset: u64, what: impl Into<String>) -> Error {
        Error::Corrupted {
            path: path.to_owned(),
            offset: Some(offset),
            what: what.into(),
        }
    }

    /// Makes the error for a file or directory that is wrong as a whole.
    pub(crate) fn corrupted(path: &Path, what: impl Into<String>) -> Error {
        Error::Corrupted {
            path: path.to_owned(),
            offset: None,
            what: what.into(),
        }
    }

    /// Makes the error for a migration that `cause` has ended.
    pub(crate) fn not_migrated(path: &Path, cause: &Error) -> Error {
        Error::NotMigrated {
            path: path.to_owned(),
            why: cause.to_string(),
        }
    }

    /// Makes the error for a part of a file that has an unknown version.
    pub(crate) fn unknown_version(path: &Path, part: &str, unknown: UnknownVersion) -> Error {
        Error::UnknownVersion {
            path: path.to_owned(),
            part: part.to_owned(),
            version: unknown.0,
        }
    }
}
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        let kind = match &error {
            Error::Io { source, .. } => source.kind(),
            Error::Corrupted { .. }
            | Error::NeedsMigration { .. }
            | Error::NotMigrated { .. }
            | Error::UnknownFormat { .. }
            | Error::UnknownVersion { .. } => io::ErrorKind::InvalidData,
            Error::Poisoned(_) => io::ErrorKind::BrokenPipe,
            Error::Locked { .. } => io::ErrorKind::ResourceBusy,
            Error::Refused(_) => io::ErrorKind::InvalidInput,
        };
        io::Error::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Collects every text of the repository, with white space and line ends of string literals as
    /// one space.
    fn texts(path: &Path, found: &mut Vec<(PathBuf, String)>) {
        if path.is_dir() {
            for entry in fs::read_dir(path).unwrap() {
                texts(&entry.unwrap().path(), found);
            }
        } else if let Ok(text) = fs::read_to_string(path) {
            let words: Vec<_> = text.split([' ', '\n', '\\', '/', '!', '#']).collect();
            let words = words.into_iter().filter(|word| !word.is_empty());
            found.push((path.to_owned(), words.collect::<Vec<_>>().join(" ")));
        }
    }

    #[test]
    fn no_text_says_to_delete_data_without_the_condition() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut found = Vec::new();
        for part in [
            "README.md",
            "deploy",
            "docs",
            "raft/src",
            "server/src",
            "src",
            "storage/src",
        ] {
            texts(&root.join(part), &mut found);
        }
        let mut count = 0;
        for (path, text) in found {
            // Emptying the directory loses as much as deleting it.
            let text = text.replace("mpty ", "elete ");
            for object in ["its data", "the data", "this data", "your data"] {
                for (at, _) in text.match_indices(&format!("elete {object} directory")) {
                    let before = text[..at].chars().rev().take(400).collect::<String>();
                    let before = before.chars().rev().collect::<String>();
                    assert!(
                        before.contains("majority of the others"),
                        "{}",
                        path.display()
                    );
                    count += 1;
                }
            }
        }
        assert!(count >= 2, "the constant and the document for operators");
    }
}
