//! The admin token of a local cluster. Without one, no admin command could change anything.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use support::secret;
use ticketing_server::config::{
    ADMIN_TOKEN, ADMIN_TOKEN_FILE, ALLOW_READABLE_SECRETS, from_environment,
};

/// The source of the nodes' admin token.
pub(super) enum AdminToken {
    /// The environment of `dev` sets it, as for `serve`.
    Given,
    /// A random one is in this file.
    Generated(PathBuf),
}

impl AdminToken {
    /// Takes the token of the environment, or else one in `dir`, which stays from run to run.
    pub(super) fn given_or_new(dir: &Path) -> io::Result<Self> {
        if from_environment(ADMIN_TOKEN)
            .or(from_environment(ADMIN_TOKEN_FILE))
            .is_some()
        {
            return Ok(Self::Given);
        }
        let path = std::path::absolute(dir.join("admin-token"))?;
        if !path.exists() {
            let token = format!("{:016x}{:016x}\n", getrandom::u64()?, getrandom::u64()?);
            secret::write(&path, token)?;
        }
        Ok(Self::Generated(path))
    }

    /// Returns the variables that give it to a node.
    pub(super) fn variables(&self) -> Vec<(&'static str, OsString)> {
        match self {
            Self::Given => [ADMIN_TOKEN, ADMIN_TOKEN_FILE, ALLOW_READABLE_SECRETS]
                .into_iter()
                .filter_map(|setting| Some((setting.env, from_environment(setting)?.1.into())))
                .collect(),
            // The directory may be on a file system without modes, such as a shared folder.
            Self::Generated(path) => vec![
                (ADMIN_TOKEN_FILE.env, path.into()),
                (ALLOW_READABLE_SECRETS.env, "true".into()),
            ],
        }
    }

    /// Returns the line of a shell that gives it to the admin commands.
    pub(super) fn instruction(&self) -> String {
        let path = match (self, from_environment(ADMIN_TOKEN_FILE)) {
            (Self::Generated(path), _) => path.clone(),
            (Self::Given, Some((_, path))) => std::path::absolute(&path).unwrap_or(path.into()),
            (Self::Given, None) => {
                return "export TICKETING_ADMIN_TOKEN=...  # the token that `dev` got".to_owned();
            }
        };
        let quoted = path.display().to_string().replace('\'', "'\\''");
        format!("export TICKETING_ADMIN_TOKEN_FILE='{quoted}'")
    }
}
