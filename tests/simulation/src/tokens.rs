//! The auth tokens of a run. Raw clients and HTTP callers have one that never changes. Official
//! clients read theirs from a real file, because they have no hook for that.

use std::path::PathBuf;
use std::{env, fs, process};

use support::reloadable::Reloadable;
use ticketing_server::identities::Identities;
use wire::AuthToken;

/// The token that never changes.
pub(crate) const PERMANENT: &str = "raw-clients-know-this";

thread_local! {
    /// The tokens that all nodes accept.
    static ACCEPTED: Reloadable<Identities> = Identities::unnamed([]).into();
}

/// The file of official clients. It is deleted when this is dropped.
pub(crate) struct TokenFile;

impl TokenFile {
    /// Gives the nodes and the file their first tokens.
    pub(crate) fn create() -> Self {
        rotate(0);
        Self
    }

    pub(crate) fn path() -> PathBuf {
        env::temp_dir().join(format!("ticketing-simulation-{}.token", process::id()))
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        // A file that is left does no harm.
        let _ = fs::remove_file(Self::path());
    }
}

/// Returns the tokens that nodes accept, kept up to date.
pub(crate) fn accepted() -> Reloadable<Identities> {
    ACCEPTED.with(Reloadable::clone)
}

/// Replaces the token of official clients, on all nodes and in the file at the same moment.
pub(crate) fn rotate(number: u64) {
    let token = format!("official-clients-know-{number}");
    fs::write(TokenFile::path(), &token).expect("the temporary directory is writable");
    accepted().set(Identities::unnamed([PERMANENT, &token].map(AuthToken::new)));
}
