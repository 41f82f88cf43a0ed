//! Finds the files that the unit's server will read at its next start.
//!
//! Handles: *paths that only the service has.* It reads its folder through a bind mount, and its
//! credentials as copies from its last start. Both are traced to their sources.
//!
//! Handles: *a file that root can read, and the service cannot.* Any other file is tried as the
//! service's user. systemd reads credentials as root, and our unit corrects the modes in its mount.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::input::value;

const CREDENTIALS: &str = "/run/credentials/ticketing.service";

/// The state of a dynamic user, which the service reaches although others cannot.
const PRIVATE_STATE: &str = "/var/lib/private";

/// Stands in for a dynamic user, who owns no files either.
const NOBODY: u32 = 65_534;

/// The file system as the service sees it.
pub(super) struct ServiceView {
    directory: PathBuf,
    /// Paths in the service, each with its source. A later one overrides an earlier one.
    sources: Vec<(PathBuf, PathBuf)>,
    account: Option<Account>,
}

impl ServiceView {
    /// A bind is `SOURCE:TARGET:OPTIONS`, and a credential is `NAME:SOURCE`.
    pub(super) fn new<'a>(
        directory: &str,
        binds: impl Iterator<Item = &'a str>,
        credentials: impl Iterator<Item = &'a str>,
        account: Option<Account>,
    ) -> Self {
        // systemd marks a path that may be missing.
        let path = |text: &str| Path::new("/").join(text.trim_start_matches(['-', '!']));
        let binds = binds.filter_map(|bind| {
            let mut parts = bind.split(':').map(path);
            let source = parts.next()?;
            Some((parts.next()?, source))
        });
        let credentials = credentials.filter_map(|credential| {
            let (name, source) = credential.trim().split_once(":/")?;
            Some((Path::new(CREDENTIALS).join(name), path(source)))
        });
        Self {
            directory: path(directory),
            sources: binds.chain(credentials).collect(),
            account,
        }
    }

    /// Returns where this process finds the file that the service knows as `path`.
    pub(super) fn find(&self, path: &str) -> Result<PathBuf, String> {
        let path = self.directory.join(value::path(path.into())?);
        for (inside, source) in self.sources.iter().rev() {
            if let Ok(rest) = path.strip_prefix(inside) {
                return Ok(source.iter().chain(rest).collect());
            }
        }
        // The check of the setting reports a file that is missing.
        let is_ordinary = path
            .canonicalize()
            .is_ok_and(|real| !real.starts_with(CREDENTIALS) && !real.starts_with(PRIVATE_STATE));
        match &self.account {
            Some(account) if is_ordinary && account.is_denied(&path) => {
                Err("the service's user may not read it, or enter a folder above it".to_owned())
            }
            _ => Ok(path),
        }
    }
}

/// The user that the service runs as.
pub(super) struct Account {
    user: u32,
    groups: Vec<u32>,
}

impl Account {
    /// Looks a user up. As in systemd, one that exists is preferred to a dynamic one.
    pub(super) fn find(name: &str, is_dynamic: bool) -> Option<Self> {
        let ids = |flag: &str| {
            let printed = Command::new("id").args([flag, "--", name]).output().ok()?;
            let text = String::from_utf8(printed.stdout).ok()?;
            let ids = Vec::from_iter(text.split_whitespace().flat_map(str::parse::<u32>));
            (!ids.is_empty()).then_some(ids)
        };
        let existing = ids("-u")
            .zip(ids("-G"))
            .map(|(user, groups)| (user[0], groups));
        let (user, groups) = existing.or(is_dynamic.then(|| (NOBODY, vec![NOBODY])))?;
        Some(Self { user, groups })
    }

    /// Asks the kernel, so that ACLs count. Returns false if this process may not change its user.
    fn is_denied(&self, path: &Path) -> bool {
        self.groups.iter().all(|&group| {
            let mut test = Command::new("test");
            test.arg("-r").arg(path).uid(self.user).gid(group);
            test.status().is_ok_and(|status| status.code() == Some(1))
        })
    }
}
