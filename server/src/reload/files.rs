//! A group of files that together form one value, such as a certificate and its key.
//!
//! Handles:
//!
//! - *A wrong file.* It goes through the checks of a start. If it fails them, the old value stays.
//!   That is reported once for each content, and tried again at every look: the cause may be the
//!   file's mode or the time.
//! - *A half-written file.* Half a token is a token too, so the checks are not enough. The files
//!   must be the same at two looks in a row, and again after they were checked. And a file that
//!   ended with a line break must still do so.
//! - *A certificate that is not valid yet.* A start has no other, but a reload keeps the old one.
//!
//! Not answered: a writer that stops for good exactly between two lines.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use support::reloadable::Reloadable;

use super::certificates::{CertificateFile, ServedChain};
use crate::input::text;

/// Most bytes of a file that are compared.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A value that was made of files.
pub struct Loaded<T> {
    /// The value.
    pub value: T,
    /// The certificates in it.
    pub certificates: Vec<CertificateFile>,
    /// A line about each part of the files that is allowed but probably not meant.
    pub warnings: Vec<String>,
}

/// The reason for a look at the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    Timer,
    /// An operator says that the files are complete, and gets an answer in any case.
    Signal,
}

/// The content of each file; `None` for one that can't be read.
type Contents = Vec<Option<Vec<u8>>>;

/// Puts a checked value into use.
type Install = Box<dyn FnOnce()>;

/// A group of files, and the way from them to their value.
#[derive(Clone)]
pub struct WatchedFiles {
    name: String,
    paths: Vec<PathBuf>,
    load: Arc<dyn Fn() -> Result<Loaded<Install>, String> + Send + Sync>,
    certificates: Vec<CertificateFile>,
    warnings: Vec<String>,
    in_use: Contents,
    last_seen: Contents,
    refused: Option<Contents>,
}

impl WatchedFiles {
    /// Makes the first value with `load`, whose error it passes on. `name` is for the log.
    pub fn load<T: Send + Sync + 'static>(
        name: String,
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<Loaded<T>, String> + Send + Sync + 'static,
    ) -> Result<(Self, Reloadable<T>), String> {
        // Before the value is made, so that a change in between is seen as one.
        let in_use = contents(&paths);
        let first = load()?;
        let current = Reloadable::from(first.value);
        let shared = current.clone();
        let load = move || {
            let (next, shared) = (load()?, shared.clone());
            Ok(Loaded::<Install> {
                value: Box::new(move || shared.set(next.value)),
                certificates: next.certificates,
                warnings: next.warnings,
            })
        };
        let files = Self {
            name,
            paths,
            load: Arc::new(load),
            certificates: first.certificates,
            warnings: first.warnings,
            last_seen: in_use.clone(),
            in_use,
            refused: None,
        };
        Ok((files, current))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn certificates(&self) -> &[CertificateFile] {
        &self.certificates
    }

    /// Returns the warnings about the files that are in use.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// Takes the files over if it is time. Returns the outcome if it is news.
    pub(super) fn look(&mut self, occasion: Occasion) -> Option<Result<(), String>> {
        // The value came from a pipe, which can be read only once.
        if self.in_use.contains(&None) {
            return None;
        }
        let seen = contents(&self.paths);
        let is_settled = std::mem::replace(&mut self.last_seen, seen.clone()) == seen;
        let is_due = is_settled && (seen != self.in_use || self.is_refused());
        if !is_due && occasion == Occasion::Timer {
            return None;
        }
        let loaded = self
            .check_complete(&seen)
            .and_then(|()| self.load_replacement());
        if contents(&self.paths) != seen {
            return None;
        }
        match loaded {
            Ok(loaded) => {
                (loaded.value)();
                (self.certificates, self.warnings) = (loaded.certificates, loaded.warnings);
                (self.in_use, self.refused) = (seen, None);
                Some(Ok(()))
            }
            Err(error) => {
                let is_news = occasion == Occasion::Signal || self.refused.as_ref() != Some(&seen);
                self.refused = Some(seen);
                is_news.then_some(Err(error))
            }
        }
    }

    fn load_replacement(&self) -> Result<Loaded<Install>, String> {
        let mut loaded = (self.load)()?;
        let old = ServedChain::among(&self.certificates);
        if let Some((new, old)) = ServedChain::among(&loaded.certificates).zip(old) {
            new.check_replaces(old, SystemTime::now())?;
        }
        for file in &mut loaded.certificates {
            file.inherit(&self.certificates);
        }
        Ok(loaded)
    }

    fn check_complete(&self, seen: &Contents) -> Result<(), String> {
        for ((path, old), new) in self.paths.iter().zip(&self.in_use).zip(seen) {
            let fault = match (old, new) {
                (_, None) => "is gone or can't be read",
                (Some(old), Some(new)) if ends_a_line(old) && !ends_a_line(new) => {
                    "looks half-written: its last line has no line break"
                }
                _ => continue,
            };
            return Err(format!("{} {fault}", path.display()));
        }
        Ok(())
    }
}

impl fmt::Debug for WatchedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The contents are secrets.
        f.debug_tuple("WatchedFiles").field(&self.paths).finish()
    }
}

fn ends_a_line(bytes: &[u8]) -> bool {
    text::decode(bytes).map_or(bytes.ends_with(b"\n"), |text| text.ends_with('\n'))
}

fn contents(paths: &[PathBuf]) -> Contents {
    paths.iter().map(|path| content(path)).collect()
}

fn content(path: &Path) -> Option<Vec<u8>> {
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).ok()?.take(FILE_BYTES_MAX);
    file.read_to_end(&mut bytes).ok()?;
    Some(bytes)
}
