//! Finds the data directory and the addresses of a stopped node.
//!
//! They come from flags and variables, or else from the systemd unit. No other setting is read, so
//! an expired certificate, or a secret that only the running service gets, cannot block a recovery.

use std::path::PathBuf;

use ticketing_server::config::{
    CLUSTER_PEERS, CLUSTER_SELF, DATA_DIR, PeerAddress, Setting, check_variables, from_environment,
    parse_peers,
};
use ticketing_server::input::{text, value};

use crate::cli::environment::protect_secrets;
use crate::cli::error::CliError;
use crate::cli::server_settings::ServerSettings;
use crate::cli::unit::{Unit, state_directory};

/// The settings with which a stopped node begins a new cluster.
pub(super) struct NodeSettings {
    pub(super) data_dir: PathBuf,
    pub(super) own: PeerAddress,
}

impl NodeSettings {
    pub(super) fn find(settings: &ServerSettings) -> Result<Self, CliError> {
        const REQUIRED: &str =
            "the node's settings are required: DATA_DIR, CLUSTER_SELF and CLUSTER_PEERS";
        protect_secrets();
        check_variables(std::env::vars_os())?;
        let needed = [DATA_DIR, CLUSTER_SELF, CLUSTER_PEERS];
        let mut values = needed.map(|setting| Some(settings.lookup(setting)?.1));
        // All or none, so that a drill that lacks one flag cannot reach the real node's data.
        let is_from_unit = values.iter().all(Option::is_none);
        if is_from_unit {
            values = from_unit(needed, REQUIRED)?.map(Some);
        }
        let [Some(dir), Some(own), Some(peers)] = values else {
            return Err(CliError::usage(format!(
                "{REQUIRED}. Set all three, or none to use those of ticketing.service"
            )));
        };
        let listed = parse_peers(&peers).map_err(|why| invalid(CLUSTER_PEERS, &peers, &why))?;
        let entry = listed.iter().find(|peer| peer.client == text::clean(&own));
        let unlisted = "it must be one of the client addresses in CLUSTER_PEERS";
        let entry = entry.ok_or_else(|| invalid(CLUSTER_SELF, &own, unlisted))?;
        let mut data_dir = path(&dir)?;
        if is_from_unit {
            data_dir = state_directory(data_dir);
        }
        let own = entry.clone();
        Ok(Self { data_dir, own })
    }
}

/// Returns the data directory for a command that names none.
pub(super) fn default_data_dir() -> Result<PathBuf, CliError> {
    if let Some((_, dir)) = from_environment(DATA_DIR) {
        return path(&dir);
    }
    let [dir] = from_unit([DATA_DIR], "name the data directory, or set DATA_DIR")?;
    path(&dir).map(state_directory)
}

fn from_unit<const N: usize>(needed: [&Setting; N], advice: &str) -> Result<[String; N], CliError> {
    let fail = |why| CliError::usage(format!("{advice} (tried ticketing.service: {why})"));
    let variables =
        Unit::read().and_then(|unit| unit.variables(&[DATA_DIR, CLUSTER_SELF, CLUSTER_PEERS]));
    let variables = variables.map_err(fail)?;
    match needed
        .iter()
        .find(|setting| variables.value(setting).is_none())
    {
        Some(missing) => Err(fail(format!("it does not set {}", missing.env))),
        None => Ok(needed.map(|setting| variables.value(setting).unwrap_or_default())),
    }
}

fn path(dir: &str) -> Result<PathBuf, CliError> {
    value::path(dir.into()).map_err(|why| invalid(DATA_DIR, dir, &why))
}

fn invalid(setting: &Setting, value: &str, why: &str) -> CliError {
    let (flag, variable) = (setting.flag, setting.env);
    CliError::usage(format!("--{flag} ({variable}) is {value:?}: {why}"))
}
