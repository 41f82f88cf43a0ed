//! The arguments with which client subcommands reach the servers.

use std::path::{Path, PathBuf};

use client::{Client, Tls};
use ticketing_server::input::pem::PemFile;
use ticketing_server::input::{secrets, value};

use super::environment::{NamedFile, about, file, secret, variable};
use super::error::CliError;

/// Where `ticketing dev` listens unless told otherwise.
const DEV_ADDRESSES: &str = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227";

const ADDRESSES_VARIABLE: &str = "TICKETING_ADDRS";

/// The environment variable that holds the auth token itself. There is no flag for it: every user
/// of the machine sees command lines.
pub(super) const AUTH_TOKEN_VARIABLE: &str = "TICKETING_AUTH_TOKEN";

const AUTH_TOKEN_FILE_VARIABLE: &str = "TICKETING_AUTH_TOKEN_FILE";

const CA_VARIABLE: &str = "TICKETING_CA";

const FOLLOW_VARIABLE: &str = "TICKETING_FOLLOW";

/// The arguments that all client subcommands share.
#[derive(clap::Args, Clone, Debug)]
pub struct ConnectArgs {
    /// The nodes' client addresses, spelled as in the cluster's configuration [env TICKETING_ADDRS,
    /// default 127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227]
    #[arg(long, value_name = "HOST:PORT,...")]
    addrs: Option<String>,
    /// Follow redirects to the leader, so that --addrs needs only one node or a service name. This
    /// is the default with --ca [env TICKETING_FOLLOW=true or false]
    #[arg(long)]
    follow: bool,
    /// File with the auth token [env TICKETING_AUTH_TOKEN_FILE, or the token itself
    /// in env TICKETING_AUTH_TOKEN]
    #[arg(long, value_name = "FILE")]
    auth_token_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the nodes; enables TLS [env TICKETING_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl ConnectArgs {
    /// Returns a client for these servers, or one line about the argument that is wrong.
    pub fn client(&self) -> Result<Client, CliError> {
        let (addresses, auth_token) = (self.addresses()?, self.auth_token()?);
        let mut builder = Client::builder().addresses(addresses).token(auth_token);
        builder = builder.follow_leader(self.follows()?);
        if let Some((_, path)) = self.auth_token_file()? {
            builder = builder.token_source(move || reread_token(&path));
        }
        if let Some(file) = self.authorities()? {
            let invalid = |error: String| CliError::usage(about(&file, &error));
            let (tls, warnings) = trust(&file.1).map_err(invalid)?;
            for warning in &warnings {
                complain!("warning: {}", about(&file, warning));
            }
            builder = builder.tls(tls).tls_source(move || reread_trust(&file.1));
        }
        builder.build().map_err(CliError::usage)
    }

    /// Returns the addresses and the auth token for connections without TLS, or one line about the
    /// argument that is wrong.
    pub(super) fn plain(&self) -> Result<(Vec<String>, Vec<u8>), CliError> {
        match self.authorities()? {
            Some((name, _)) => Err(CliError::usage(format!(
                "{name} is set, but this command does not support TLS"
            ))),
            None => Ok((self.addresses()?, self.auth_token()?)),
        }
    }

    /// Returns true if the leader's address is dialled even when it is not listed. That is the
    /// default with TLS, which keeps an attacker from forging a redirect or posing as the leader.
    pub(super) fn follows(&self) -> Result<bool, CliError> {
        let Some(value) = variable(FOLLOW_VARIABLE).filter(|_| !self.follow) else {
            return Ok(self.follow || self.authorities()?.is_some());
        };
        value::switch(&value.to_string_lossy()).map_err(|allowed| {
            CliError::usage(format!("{FOLLOW_VARIABLE} is {value:?}: {allowed}"))
        })
    }

    /// Returns true if the servers are where `ticketing dev` listens.
    pub(super) fn is_dev(&self) -> bool {
        let is_dev = |address: &String| DEV_ADDRESSES.split(',').any(|dev| dev == address);
        self.addresses().is_ok_and(|all| all.iter().all(is_dev))
    }

    /// Returns the likely reason why no server is reached, if no addresses were given.
    pub(super) fn default_hint(&self) -> Option<String> {
        (self.addrs.is_none() && variable(ADDRESSES_VARIABLE).is_none()).then(|| {
            format!(
                "{ADDRESSES_VARIABLE} is not set: set it, or pass --addrs. No server was reached \
                 at the default addresses, which are those of `ticketing dev`"
            )
        })
    }

    /// Returns the likely reason why the auth token is refused, if none was given.
    pub(super) fn token_hint(&self) -> Option<String> {
        let has_file = self.auth_token_file() != Ok(None);
        (!has_file && variable(AUTH_TOKEN_VARIABLE).is_none()).then(|| {
            format!("none was given. Set {AUTH_TOKEN_FILE_VARIABLE} or {AUTH_TOKEN_VARIABLE}")
        })
    }

    fn auth_token_file(&self) -> Result<Option<NamedFile>, CliError> {
        let path = self.auth_token_file.as_ref();
        file("--auth-token-file", path, AUTH_TOKEN_FILE_VARIABLE)
    }

    fn auth_token(&self) -> Result<Vec<u8>, CliError> {
        let token = secret(AUTH_TOKEN_VARIABLE, self.auth_token_file()?)?;
        Ok(token.unwrap_or_default().0)
    }

    /// Returns the file of the certificate authorities, if TLS is on.
    pub(super) fn authorities(&self) -> Result<Option<NamedFile>, CliError> {
        file("--ca", self.ca.as_ref(), CA_VARIABLE)
    }

    /// Returns the addresses of the servers.
    pub(super) fn addresses(&self) -> Result<Vec<String>, CliError> {
        let (name, list) = match (&self.addrs, variable(ADDRESSES_VARIABLE)) {
            (Some(list), _) => ("--addrs", list.clone()),
            (None, Some(list)) => {
                let list = list.into_string();
                let list = list.map_err(|list| {
                    CliError::usage(format!("{ADDRESSES_VARIABLE} is {list:?}: not UTF-8"))
                })?;
                (ADDRESSES_VARIABLE, list)
            }
            (None, None) => ("", DEV_ADDRESSES.to_owned()),
        };
        if list.contains("://") {
            return Err(CliError::usage(format!(
                "{name} is {list:?}: expected host:port, without a scheme such as http://"
            )));
        }
        let addresses: Vec<String> = value::list(&list).map(str::to_owned).collect();
        if addresses.is_empty() {
            return Err(CliError::usage(format!(
                "{name} is {list:?}: expected at least one host:port"
            )));
        }
        Ok(addresses)
    }
}

/// Returns settings of TLS that trust the authorities in this file, and warnings about it.
fn trust(path: &Path) -> Result<(Tls, Vec<String>), String> {
    let (certificates, warnings) = PemFile::read(path)?.certificates()?;
    let pem: String = certificates.into_iter().map(|one| one.pem).collect();
    let tls = Tls::from_pem(pem).map_err(|error| error.to_string())?;
    Ok((tls, warnings))
}

/// Reads the CA file again after a certificate was refused. `None` keeps the old value: the file
/// may be half written, and a pipe would block.
fn reread_trust(path: &Path) -> Option<Tls> {
    let (tls, _) = path.is_file().then(|| trust(path))?.ok()?;
    Some(tls)
}

/// Reads the token file again after the token was refused, as [`reread_trust`] does.
fn reread_token(path: &Path) -> Option<Vec<u8>> {
    let read = path.is_file().then(|| secrets::read(None, Some(path)))?;
    Some(read.ok()?.found.into_iter().next()?.clean.0)
}

/// Returns a line about the leader if the nodes point to one whose address was not given.
pub(super) fn unlisted_leader(client: &Client) -> Option<String> {
    let leader = client.unlisted_leader()?;
    Some(format!(
        "the leader is at {leader}, which is not among --addrs: add it, or pass --follow"
    ))
}
