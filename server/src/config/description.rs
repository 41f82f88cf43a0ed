//! A configuration as people see it: the value of each setting, where it came from, and what the
//! server will be. Secrets are hidden.

use std::fmt;
use std::net::SocketAddr;

use super::Config;
use super::reader::{Lookup, Source};
use super::settings::{SETTINGS, Setting, SettingValue};

/// The text in place of a secret.
const HIDDEN: &str = "(hidden)";

/// A setting with its value.
#[derive(Clone, Debug)]
pub struct ShownSetting {
    /// The row of the setting.
    pub setting: &'static Setting,
    /// The value; empty if there is none.
    pub value: String,
    /// Where the value came from; `None` for the default.
    pub source: Option<Source>,
}

impl ShownSetting {
    /// Returns all settings in the order in which they are documented.
    pub fn all(lookup: Lookup<'_>) -> impl Iterator<Item = Self> {
        SETTINGS.iter().copied().map(move |setting| {
            let (source, value) = match lookup(setting) {
                Some((source, value)) => (Some(source), value),
                None => (None, setting.default.to_owned()),
            };
            let is_secret = matches!(setting.value, SettingValue::Secret(_)) && !value.is_empty();
            let value = if is_secret { HIDDEN.to_owned() } else { value };
            Self {
                setting,
                value,
                source,
            }
        })
    }

    /// Returns true if the value is another one than the default.
    pub fn is_changed(&self) -> bool {
        self.source.is_some() && self.value != self.setting.default
    }
}

/// `NAME=value`, with the name as its author wrote it.
impl fmt::Display for ShownSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.source.unwrap_or(Source::Environment);
        write!(f, "{}={}", source.name(self.setting), self.value)
    }
}

impl Config {
    /// Returns the address for clients.
    pub fn client_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.port)
    }

    /// Returns the address for peers; `None` in single mode.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        let cluster = self.cluster.as_ref()?;
        Some(SocketAddr::new(cluster.bind, cluster.own.raft_port()))
    }

    /// Returns the name of the mode.
    pub fn mode(&self) -> &'static str {
        match self.cluster {
            Some(_) => "cluster",
            None => "single",
        }
    }
}

/// One sentence about the server: its mode and its addresses.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Some(cluster) => write!(
                f,
                "{} of a cluster of {}",
                cluster.own.client,
                cluster.peers.len()
            )?,
            None => write!(f, "a single server, which keeps nothing when it stops")?,
        }
        if self.cluster.is_none() && !self.allows_volatile_state {
            write!(f, ", and so refuses runs and sticky locks")?;
        }
        let tls = if self.tls.is_some() { " with TLS" } else { "" };
        write!(f, "; clients at {}{tls}", self.client_address())?;
        if let Some(address) = self.peer_address() {
            write!(f, ", peers at {address}")?;
        }
        if let Some(http) = &self.http {
            write!(f, ", the HTTP API at {}", http.address)?;
        }
        match &self.admin {
            Some(admin) if admin.tls => {
                write!(f, ", the admin endpoint at {} with TLS", admin.address)
            }
            Some(admin) => write!(f, ", the admin endpoint at {}", admin.address),
            None => write!(f, ", no admin endpoint"),
        }
    }
}
