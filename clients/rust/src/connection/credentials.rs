//! The auth token and the certificate authorities, which can be replaced while the client runs.
//!
//! Handles: a rotation that would end every long-held lock. After a refusal, the client reloads the
//! credential from its *source*, a file or a function of the user's. If the source returns nothing,
//! the old value stays, because a file may be empty or missing for a moment while it is replaced.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::input;

/// Returns the current value of a credential, or `None` to keep the old one.
pub(crate) type Source<T> = Arc<dyn Fn() -> Option<T> + Send + Sync>;

/// A credential as the builder has it.
#[derive(Clone)]
pub(crate) struct CredentialSetting<T> {
    pub(crate) value: Option<T>,
    pub(crate) source: Option<Source<T>>,
    /// The file to read when the client is built. It overrides `value` and `source`.
    pub(crate) file: Option<PathBuf>,
}

impl<T> CredentialSetting<T> {
    pub(crate) fn of(value: Option<T>) -> Self {
        Self {
            value,
            source: None,
            file: None,
        }
    }

    /// Returns the credential, or `None` if none is set. `read` parses a file.
    pub(crate) fn load(
        self,
        read: fn(&Path) -> Result<T, String>,
    ) -> Result<Option<Credential<T>>, String>
    where
        T: 'static,
    {
        let (value, source) = match self.file {
            Some(path) => (Some(read(&path)?), Some(file_source(path, read))),
            None => (self.value, self.source),
        };
        let value = match (value, &source) {
            (Some(value), _) => value,
            (None, Some(source)) => source().ok_or("a credential's source has no first value")?,
            (None, None) => return Ok(None),
        };
        Ok(Some(Credential {
            value: Mutex::new(value),
            source,
        }))
    }
}

impl<T> fmt::Debug for CredentialSetting<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

/// Returns a source that rereads a regular file. It does not reread a pipe, which is empty by then
/// and could block.
pub(crate) fn file_source<T: 'static>(
    path: PathBuf,
    read: fn(&Path) -> Result<T, String>,
) -> Source<T> {
    Arc::new(move || path.is_file().then(|| read(&path).ok())?)
}

/// A credential of a running client.
#[derive(Default)]
pub(crate) struct Credential<T> {
    value: Mutex<T>,
    source: Option<Source<T>>,
}

impl<T: Clone> Credential<T> {
    pub(crate) fn get(&self) -> T {
        self.value().clone()
    }

    /// Reloads the value from its source. Returns whether the value has changed.
    pub(crate) fn reload(&self, is_same: impl FnOnce(&T, &T) -> bool) -> bool {
        let Some(new) = self.source.as_ref().and_then(|source| source()) else {
            return false;
        };
        let mut value = self.value();
        let has_changed = !is_same(&value, &new);
        *value = new;
        has_changed
    }

    fn value(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads the first auth token in a file.
pub(crate) fn read_token(path: &Path) -> Result<Vec<u8>, String> {
    let contents = std::fs::read(path).map_err(|error| format!("{path:?}: {error}"))?;
    input::first_token(&contents).map_err(|fault| format!("{path:?}: {fault}"))
}
