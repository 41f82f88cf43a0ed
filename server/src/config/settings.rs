//! The table of settings. Each row has everything that is known about one setting.
//!
//! The command line, `--help`, the manual's table and the checks of values are made from it.

use std::ops::RangeInclusive;

use engine::lock_table::TOKEN_FLOOR_MAX;

use SettingValue::{Choice, Number, Secret, Switch, Text};

/// Every variable of a setting may begin with this.
pub(super) const PREFIX: &str = "TICKETING_";

/// One setting as users see it.
#[derive(Debug)]
pub struct Setting {
    /// The flag without its dashes.
    pub flag: &'static str,
    /// The short name of the variable; the flag wins over it. An empty variable counts as not set.
    pub env: &'static str,
    /// The values that it can have.
    pub value: SettingValue,
    /// The default, as text; empty when there is none.
    pub default: &'static str,
    /// One sentence for `--help`, without the bounds.
    pub help: &'static str,
}

/// The values that a setting can have. The text is the placeholder in `--help`.
#[derive(Debug)]
pub enum SettingValue {
    /// Text that its reader checks.
    Text(&'static str),
    /// Text that must never be printed.
    Secret(&'static str),
    /// A whole number within bounds.
    Number(&'static str, RangeInclusive<u64>),
    /// One of the words between the bars.
    Choice(&'static str),
    /// On with the flag alone.
    Switch,
}

impl Setting {
    /// The placeholder of the value in `--help`; empty for a switch.
    pub fn placeholder(&self) -> &'static str {
        match self.value {
            Text(name) | Secret(name) | Number(name, _) | Choice(name) => name,
            Switch => "",
        }
    }

    /// The help with the bounds of a number.
    pub fn description(&self) -> String {
        match &self.value {
            Number(_, bounds) => format!("{} ({} to {})", self.help, bounds.start(), bounds.end()),
            _ => self.help.to_owned(),
        }
    }
}

macro_rules! settings {
    ($(
        $name:ident = $flag:literal, $env:literal, $value:expr, $default:literal, $help:literal;
    )*) => {
        $(
        #[doc = concat!("The setting `", stringify!($name), "`.")]
        #[allow(unreachable_pub, reason = "the command line uses some of them")]
        pub const $name: &Setting = &Setting {
            flag: $flag, env: $env, value: $value, default: $default, help: $help,
        };)*
        /// All settings, in the order in which they are documented.
        pub const SETTINGS: &[&Setting] = &[$($name),*];
    };
}

settings! {
    BIND = "bind", "SOCKET_BIND", Text("IP"), "127.0.0.1",
        "Address to listen on, for clients and, without --peer-bind, for peers";
    PORT = "port", "SERVER_PORT", Number("PORT", 1..=65_535), "5225",
        "Port for clients";
    AUTH_TOKEN = "auth-token", "AUTH_TOKEN", Secret("TOKEN"), "",
        "Token that clients authenticate with; empty disables authentication";
    AUTH_TOKEN_FILE = "auth-token-file", "AUTH_TOKEN_FILE", Text("FILE"), "",
        "File with the token, or two during a rotation, one per line";
    IDENTITIES_FILE = "identities-file", "IDENTITIES_FILE", Text("FILE"), "",
        "File of named tokens with their prefixes, rights and limits, instead of one auth token";
    ALLOW_NO_AUTH = "allow-no-auth", "ALLOW_NO_AUTH", Switch, "false",
        "Listen beyond loopback without a token, or with one shorter than 16 bytes";
    ALLOW_READABLE_SECRETS = "allow-readable-secrets", "ALLOW_READABLE_SECRETS", Switch, "false",
        "Accept secret and key files that all users can access";
    ALLOW_PLAIN_HTTP = "allow-plain-http", "ALLOW_PLAIN_HTTP", Switch, "false",
        "Serve the HTTP API beyond loopback without TLS, as behind a mesh that encrypts its tokens";
    ALLOW_VOLATILE_STATE = "allow-volatile-state", "ALLOW_VOLATILE_STATE", Switch, "false",
        "Accept runs and sticky locks in single mode, where a restart forgets them; for tests";
    SINGLE_TOKEN_FLOOR = "single-token-floor", "SINGLE_TOKEN_FLOOR",
        Number("TOKEN", 0..=TOKEN_FLOOR_MAX), "0",
        "In single mode, every token is greater than this; for tests with a lasting database";
    TLS_CERT = "tls-cert", "TLS_CERT", Text("FILE"), "",
        "Certificate chain (PEM) for clients; needs --tls-key";
    TLS_KEY = "tls-key", "TLS_KEY", Text("FILE"), "",
        "Private key (PEM) of --tls-cert";
    DATA_DIR = "data-dir", "DATA_DIR", Text("DIR"), "",
        "Directory for a cluster node's log, vote and snapshots";
    CLUSTER_SELF = "cluster-self", "CLUSTER_SELF", Text("HOST:PORT"), "",
        "This node's entry in --cluster-peers";
    CLUSTER_PEERS = "cluster-peers", "CLUSTER_PEERS", Text("LIST"), "",
        "Initial members, comma separated: client host:port, each optionally =peer-host:port \
         (else client port + 1000); 1, 3, 5 or 7 of them, or up to 8 with --cluster-bootstrap \
         never. Without it: single mode";
    CLUSTER_SECRET = "cluster-secret", "CLUSTER_SECRET", Secret("SECRET"), "",
        "Secret that peers authenticate with; required unless all peers are on loopback";
    CLUSTER_SECRET_FILE = "cluster-secret-file", "CLUSTER_SECRET_FILE", Text("FILE"), "",
        "File with the cluster secret, or two during a rotation, one per line";
    PEER_BIND = "peer-bind", "CLUSTER_PEER_BIND", Text("HOST"), "",
        "Address to listen on for peers, or a name to resolve at startup";
    PEER_TLS = "peer-tls", "CLUSTER_PEER_TLS", Choice("off|allow|require"), "off",
        "Mutual TLS between nodes; allow also accepts peers without TLS";
    PEER_TLS_CERT = "peer-tls-cert", "CLUSTER_PEER_TLS_CERT", Text("FILE"), "",
        "Certificate chain (PEM) for the host of this node's peer address, as server and client";
    PEER_TLS_KEY = "peer-tls-key", "CLUSTER_PEER_TLS_KEY", Text("FILE"), "",
        "Private key (PEM) of --peer-tls-cert";
    PEER_TLS_CA = "peer-tls-ca", "CLUSTER_PEER_TLS_CA", Text("FILE"), "",
        "CA certificate (PEM) that signs the nodes' certificates; two during a rotation";
    CLUSTER_BOOTSTRAP = "cluster-bootstrap", "CLUSTER_BOOTSTRAP", Choice("manual|auto|never"),
        "manual",
        "When empty nodes form a new cluster: after `ticketing bootstrap`, at once, or never";
    CLUSTER_HEARTBEAT_MS = "cluster-heartbeat-ms", "CLUSTER_HEARTBEAT_MS",
        Number("MS", 10..=10_000), "",
        "Interval of the leader's heartbeats, in milliseconds; at least 1.5 times the round trip \
         between nodes; default 200, or a fifth of the election timeout if that is less";
    CLUSTER_ELECTION_TIMEOUT_MS = "cluster-election-timeout-ms", "CLUSTER_ELECTION_TIMEOUT_MS",
        Number("MS", 50..=60_000), "1000",
        "Election timeout, in milliseconds; a leader that is silent for 45 % of it, and at least \
         450 ms, is replaced; otherwise an election starts after 150 to 200 % of it";
    SNAPSHOT_ENTRIES = "snapshot-entries", "SNAPSHOT_ENTRIES", Number("N", 16..=1_000_000), "16384",
        "Number of log entries between snapshots";
    CLUSTER_DOWNGRADE_MINUTES = "cluster-downgrade-minutes", "CLUSTER_DOWNGRADE_MINUTES",
        Number("MINUTES", 0..=10_080), "60",
        "Rollback window after an upgrade: the cluster switches to new formats once all members \
         have run the new version this long; 0: immediately";
    CLUSTER_REPLACE_AFTER = "cluster-replace-after", "CLUSTER_REPLACE_AFTER",
        Number("SECONDS", 0..=604_800), "300",
        "How long an empty node waits before it replaces the voter with its address, at most once \
         an hour; 0: immediately, with no hourly limit";
    CLUSTER_REBUILD = "cluster-rebuild", "CLUSTER_REBUILD", Choice("auto|never"), "auto",
        "With auto, a node that finds corrupt data at startup moves it aside and rejoins empty, \
         provided that the others are serving without it";
    CLUSTER_TOKEN_FLOOR = "cluster-token-floor", "CLUSTER_TOKEN_FLOOR",
        Number("TOKEN", 0..=TOKEN_FLOOR_MAX), "0",
        "Every new token is greater than this; for a cluster that replaces a lost one";
    CLUSTER_QUARANTINE_SECONDS = "cluster-quarantine-seconds", "CLUSTER_QUARANTINE_SECONDS",
        Number("SECONDS", 0..=250), "250",
        "How long to wait before granting locks after --cluster-token-floor has advanced the \
         token counter";
    CLUSTER_SCRUB_SECONDS = "cluster-scrub-seconds", "CLUSTER_SCRUB_SECONDS",
        Number("SECONDS", 1..=604_800), "600",
        "Duration of one scan of the data directory, which finds and repairs corruption";
    MAX_WAITERS = "max-waiters", "MAX_WAITERS", Number("N", 1..=16_384), "2048",
        "Maximum number of waiters per key";
    MAX_TOTAL_WAITERS = "max-total-waiters", "MAX_TOTAL_WAITERS", Number("N", 1..=65_536), "16384",
        "Maximum number of waiters across all keys";
    MAX_CONNECTIONS = "max-connections", "MAX_CONNECTIONS", Number("N", 1..=8_192), "1024",
        "Maximum number of client connections, including those of the HTTP API";
    HTTP_BIND = "http-bind", "HTTP_BIND", Text("IP:PORT|off"), "off",
        "Address of the HTTP API for locks, such as 127.0.0.1:8225; it uses the client port's TLS \
         settings and tokens";
    ADMIN_BIND = "admin-bind", "ADMIN_BIND", Text("IP:PORT|off"), "",
        "Address of the admin endpoint (health, status, metrics over HTTP); \
         default 127.0.0.1 with the client port + 2000";
    ADMIN_TLS = "admin-tls", "ADMIN_TLS", Switch, "false",
        "Serve the admin endpoint over HTTPS, with --tls-cert. Plain HTTP remains for health \
         checks, and for clients on loopback, which read without a token";
    ADMIN_HOSTS = "admin-hosts", "ADMIN_HOSTS", Text("LIST"), "",
        "Host names of the admin endpoint and of an HTTP API without tokens, comma separated, \
         besides localhost, IP addresses and those in --cluster-peers";
    ADMIN_TOKEN = "admin-token", "ADMIN_TOKEN", Secret("TOKEN"), "",
        "Bearer token of the admin endpoint: required for changes and, beyond loopback, for \
         status and locks";
    ADMIN_TOKEN_FILE = "admin-token-file", "ADMIN_TOKEN_FILE", Text("FILE"), "",
        "File with the admin token, or two during a rotation, one per line";
    HISTORY = "history", "GRANT_HISTORY", Choice("on|off"), "on",
        "Keep recent grants in up to 16 MiB of memory, for `ticketing history`";
    HISTORY_LOG_PREFIXES = "history-log-prefixes", "HISTORY_LOG_PREFIXES", Text("LIST"), "",
        "Log each ended grant of keys with these prefixes, comma separated; `*` for all keys";
    LOG_FORMAT = "log-format", "LOG_FORMAT", Choice("text|json"), "text",
        "Format of the log on standard error; its level is set by RUST_LOG";
}
