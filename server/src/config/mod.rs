//! The configuration of a server, checked as a whole.
//!
//! `settings` has one row for each setting, `reader` reads one. Here and in `cluster` and `admin`
//! stands what settings must have in common. `variables` and `near_misses` find misspelt ones,
//! `description` shows them to people. To add a setting, add its row, read it, and hand it on in
//! `server/src/start.rs`. The row for docs/reference/SETTINGS.md is printed by the test that misses
//! it. A value that comes from files is read inside `Reader::reloadable`, and then follows them.

mod admin;
mod certificate;
mod cluster;
mod description;
mod history;
mod http;
mod near_misses;
mod peers;
mod pem;
mod reader;
mod settings;
#[cfg(test)]
mod tests;
mod tls;
mod variables;

use std::net::IpAddr;

use support::reloadable::Reloadable;
use wire::AuthToken;

pub use admin::{ADMIN_PORT_OFFSET, Admin, admin_address};
pub use certificate::certificate_end;
pub(crate) use cluster::AUTO_BOOTSTRAP;
pub use cluster::Cluster;
pub use description::ShownSetting;
pub use history::History;
pub use http::{HTTP_PORT_OFFSET, Http};
pub use near_misses::{check_near_misses, is_near_miss};
pub use peers::{PEER_PORT_OFFSET, PeerAddress, check_peer_count, parse_peers};
pub(crate) use pem::RENEW_AUTHORITY;
pub use pem::RENEW_CERTIFICATE;
pub use reader::{ConfigError, Lookup, Source};
pub(crate) use settings::PEER_TLS_CA;
pub use settings::{SETTINGS, Setting, SettingValue};
pub use support::secret::Secret;
pub use variables::{
    check_variables, from_environment, from_variables, is_own_variable, overridden_variables,
};

pub use settings::{ADMIN_BIND, ADMIN_TOKEN, ADMIN_TOKEN_FILE, ALLOW_READABLE_SECRETS, PORT};
pub use settings::{ADMIN_TLS, CLUSTER_PEERS, CLUSTER_SELF, DATA_DIR, PEER_TLS};

use crate::identities::Identities;
use crate::input::{secrets, text};
use crate::reload::WatchedFiles;
use reader::{Reader, SECRET_BYTES_MIN, shortest};
use settings::{
    ALLOW_NO_AUTH, ALLOW_VOLATILE_STATE, AUTH_TOKEN, AUTH_TOKEN_FILE, BIND, IDENTITIES_FILE,
    LOG_FORMAT, MAX_CONNECTIONS, MAX_TOTAL_WAITERS, MAX_WAITERS, SINGLE_TOKEN_FLOOR,
};

/// A checked configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Address to listen on.
    pub bind: IpAddr,
    /// Port for clients.
    pub port: u16,
    /// The valid auth tokens, and what each allows. The empty token where none is configured.
    pub identities: Reloadable<Identities>,
    /// TLS for clients; `None` is plaintext.
    pub tls: Option<Reloadable<rustls::ServerConfig>>,
    /// Cluster mode; `None` is single mode.
    pub cluster: Option<Cluster>,
    /// Single mode accepts runs and sticky locks, although a restart forgets them.
    pub allows_volatile_state: bool,
    /// The tokens of single mode are greater than this.
    pub single_token_floor: u64,
    /// Limits of the lock service.
    pub limits: Limits,
    /// The HTTP API; `None` when it is off.
    pub http: Option<Http>,
    /// The admin endpoint; `None` when it is off.
    pub admin: Option<Admin>,
    /// The history of grants; `None` when it is off.
    pub history: Option<History>,
    /// How the log is written.
    pub log_format: LogFormat,
    /// Dangers that don't prevent the start, a line each.
    pub warnings: Vec<String>,
    /// The files of the values that can be reloaded.
    pub watched: Vec<WatchedFiles>,
}

/// Limits that can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Waiters per key.
    pub waiters_per_key: usize,
    /// Waiters in all.
    pub waiters: usize,
    /// Client connections.
    pub connections: usize,
}

/// How the log is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object a line.
    Json,
}

impl Config {
    /// Reads and checks all settings.
    pub fn resolve(lookup: Lookup<'_>) -> Result<Self, ConfigError> {
        let reader = Reader::new(lookup);
        let bind = reader.text(BIND);
        let bind = bind
            .trim_matches(['[', ']'])
            .parse::<IpAddr>()
            .map_err(|_| {
                let allowed = "it must be an IP address such as 127.0.0.1, 0.0.0.0 or ::";
                reader.refuse(BIND, allowed)
            })?;
        let port = reader.number(PORT)?;
        let tls = tls::for_clients(&reader)?;
        let mut warnings = secrets_in_flags(lookup);
        if tls.is_none() && !bind.is_loopback() {
            warnings.push(format!(
                "clients are served in plaintext on {bind}: set --tls-cert and --tls-key"
            ));
        }
        let http = http::http(&reader)?;
        let public_http = http.as_ref().map(|http| http.address);
        let public_http = public_http.filter(|address| !address.ip().is_loopback());
        let exposure = match bind.is_loopback() {
            true => public_http.map(|address| format!("--http-bind {address}")),
            false => Some(format!("--bind {bind}")),
        };
        let admin = admin::admin(&reader, port)?;
        let admin_exposure = admin.as_ref().and_then(|it| admin::exposure(it.address));
        let identities = reader.reloadable(&[AUTH_TOKEN_FILE, IDENTITIES_FILE], move |reader| {
            identities(reader, exposure.as_deref(), admin_exposure.as_deref())
        })?;
        if tls.is_none() && public_http.is_some() {
            http::check_plain(&reader)?;
        }
        let cluster = cluster::cluster(&reader, bind)?;
        let single_token_floor = reader.number(SINGLE_TOKEN_FLOOR)?;
        if cluster.is_some() && single_token_floor > 0 {
            return Err(reader.refuse(SINGLE_TOKEN_FLOOR, "a cluster takes --cluster-token-floor"));
        }
        if cluster.as_ref().is_some_and(|cluster| cluster.starts_over) {
            warnings.push(AUTO_BOOTSTRAP.to_owned());
        }
        Ok(Self {
            bind,
            port,
            identities,
            tls,
            cluster,
            allows_volatile_state: reader.switch(ALLOW_VOLATILE_STATE)?,
            single_token_floor,
            limits: Limits {
                waiters_per_key: reader.number(MAX_WAITERS)?,
                waiters: reader.number(MAX_TOTAL_WAITERS)?,
                connections: reader.number(MAX_CONNECTIONS)?,
            },
            http,
            admin,
            history: history::history(&reader)?,
            log_format: match reader.choice(LOG_FORMAT)? {
                "json" => LogFormat::Json,
                _ => LogFormat::Text,
            },
            warnings: [warnings, reader.warnings.take()].concat(),
            watched: reader.watched.take(),
        })
    }
}

/// `exposure` is the setting that lets clients in from beyond loopback, if there is one. The
/// admin endpoint takes the tokens of named identities too.
fn identities(
    reader: &Reader<'_>,
    exposure: Option<&str>,
    admin_exposure: Option<&str>,
) -> Result<Identities, ConfigError> {
    let Some(path) = reader.secret_path(IDENTITIES_FILE)? else {
        return tokens(reader, exposure).map(Identities::unnamed);
    };
    let read = match reader.names_given(&[AUTH_TOKEN, AUTH_TOKEN_FILE]).first() {
        Some(other) => Err(format!(
            "{other} is also set: move that token into the file"
        )),
        None => text::read_file(&path, secrets::FILE_BYTES_MAX),
    };
    let identities = read.and_then(|bytes| Identities::parse(&bytes));
    let identities = identities.map_err(|error| reader.refuse(IDENTITIES_FILE, error))?;
    if let Some((fault, exposure)) = identities.placeholder().zip(exposure.or(admin_exposure)) {
        return Err(reader.refuse_placeholder(IDENTITIES_FILE, fault, exposure));
    }
    for warning in identities.warnings() {
        reader.warn(IDENTITIES_FILE, warning);
    }
    Ok(identities)
}

fn tokens(reader: &Reader<'_>, exposure: Option<&str>) -> Result<Vec<AuthToken>, ConfigError> {
    let (setting, tokens) = reader.secrets(AUTH_TOKEN, AUTH_TOKEN_FILE, exposure)?;
    if shortest(&tokens) < SECRET_BYTES_MIN
        && let Some(exposure) = exposure
        && !reader.switch(ALLOW_NO_AUTH)?
    {
        return Err(reader.refuse(
            setting,
            format_args!(
                "{exposure} is beyond loopback, so a token needs at least {SECRET_BYTES_MIN} \
                 bytes (--allow-no-auth starts without)"
            ),
        ));
    }
    Ok(tokens
        .into_iter()
        .map(|one| AuthToken::new(one.0))
        .collect())
}

/// Returns a warning for each secret on the command line.
fn secrets_in_flags(lookup: Lookup<'_>) -> Vec<String> {
    let in_flags = SETTINGS.iter().filter(|setting| {
        matches!(setting.value, SettingValue::Secret(_))
            && matches!(lookup(setting), Some((Source::Flag, value)) if !value.is_empty())
    });
    let warning = |flag| {
        format!(
            "--{flag} shows a secret to every user of this machine, in the list of processes: use \
             --{flag}-file"
        )
    };
    in_flags.map(|setting| warning(setting.flag)).collect()
}
