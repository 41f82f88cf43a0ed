//! A client of the nodes' admin endpoints, with the arguments that say where they are.
//!
//! One request, one bounded answer. As for [`connect`](super::connect), each flag can be given as
//! an environment variable.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use support::secret::Secret;
use ticketing_server::admin::BEARER_FIELD;
use ticketing_server::input::duration::{Unit, counter};
use ticketing_server::input::value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout_at;

use super::admin_tls::{AdminTls, CA_VARIABLE, HTTPS, check_plain, with_scheme};
use super::dial;
use super::environment::{file, secret, variable};
use super::error::CliError;
use super::exit::{EXIT_AUTH, EXIT_FAILURE, EXIT_UNAVAILABLE};
use super::format::FormatArgs;
pub(super) use super::format::OutputFormat;

/// Where the nodes of `ticketing dev` have their endpoints unless told otherwise.
const DEV_ADDRESSES: &str = "127.0.0.1:7225,127.0.0.1:7226,127.0.0.1:7227";

const ADDRESSES_VARIABLE: &str = "TICKETING_ADMIN_ADDRS";

const TOKEN_FILE_VARIABLE: &str = "TICKETING_ADMIN_TOKEN_FILE";

/// The environment variable that holds the admin token itself. There is no flag for it: every user
/// of the machine sees command lines.
pub(super) const ADMIN_TOKEN_VARIABLE: &str = "TICKETING_ADMIN_TOKEN";

/// The advice in a refusal of a request without a token.
const TOKEN_SOURCES: &str =
    "set TICKETING_ADMIN_TOKEN_FILE or TICKETING_ADMIN_TOKEN, or pass --admin-token-file";

/// How long a node may take to answer unless a flag says otherwise, in milliseconds.
const TIMEOUT_MS_DEFAULT: u64 = 2000;

/// Most nodes that are asked.
const NODES_MAX: usize = 32;

/// Largest answer that is read, in bytes: a backup of a full lock table.
pub(super) const ANSWER_BYTES_MAX: usize = raft::node::SNAPSHOT_BYTES_MAX as usize + 1024;

/// How long a node may take to change something. Its endpoint gives up before.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(12);

/// The arguments that the subcommands for operators share.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct AdminArgs {
    /// The nodes' admin addresses. Beyond loopback, a token needs TLS unless they begin with
    /// http:// [env TICKETING_ADMIN_ADDRS, default 127.0.0.1:7225,127.0.0.1:7226,127.0.0.1:7227]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    admin: Vec<String>,
    /// File with the admin token or an identity's token; the right `read` is enough to look [env
    /// TICKETING_ADMIN_TOKEN_FILE, or the token itself in env TICKETING_ADMIN_TOKEN]
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// CA certificates (PEM) for admin addresses that use TLS [env TICKETING_CA]
    #[arg(long, value_name = "FILE")]
    admin_ca: Option<PathBuf>,
    /// Timeout for each node, after its DNS lookup: milliseconds, or a duration up to 60s
    #[arg(long, value_name = "MS", default_value_t = TIMEOUT_MS_DEFAULT,
          value_parser = counter(Unit::Milliseconds, 1..=60_000))]
    timeout_ms: u64,
    #[command(flatten)]
    format: FormatArgs,
}

/// A client of some nodes' endpoints.
pub(super) struct AdminClient {
    addresses: Vec<String>,
    has_default_addresses: bool,
    tls: AdminTls,
    /// The address that plain connections come from, if the system is not to choose it.
    source: Option<IpAddr>,
    token: Option<String>,
    timeout: Duration,
}

impl AdminArgs {
    /// Returns how the answer is printed.
    pub(super) fn output(&self) -> OutputFormat {
        self.format.get()
    }

    /// Returns the client, or one line about the argument that is wrong.
    pub(super) fn client(&self) -> Result<AdminClient, CliError> {
        self.client_of(&self.addresses()?, self.token()?)
    }

    /// Returns a client of this one address. Without a token of its own it takes `default_token`.
    pub(super) fn client_at(
        &self,
        address: String,
        default_token: impl FnOnce() -> Result<Option<Secret>, CliError>,
    ) -> Result<AdminClient, CliError> {
        let token = self
            .token()?
            .map_or_else(default_token, |own| Ok(Some(own)))?;
        self.client_of(&[address], token)
    }

    fn client_of(&self, given: &[String], token: Option<Secret>) -> Result<AdminClient, CliError> {
        let has_ca = self.admin_ca.is_some() || variable(CA_VARIABLE).is_some();
        if token.is_some() && !has_ca {
            given.iter().try_for_each(|one| check_plain(one))?;
        }
        let addresses = Vec::from_iter(given.iter().map(|one| with_scheme(one, has_ca)));
        let token = token.map(|token| String::from_utf8(token.0)).transpose();
        Ok(AdminClient {
            tls: AdminTls::new(&addresses, self.admin_ca.as_ref())?,
            source: None,
            addresses,
            has_default_addresses: self.has_default_addresses(),
            // The error would show the token.
            token: token.map_err(|_| CliError::usage("the admin token is not UTF-8"))?,
            timeout: Duration::from_millis(self.timeout_ms),
        })
    }

    /// Returns true if no addresses are given, so that those of `ticketing dev` are tried.
    pub(super) fn has_default_addresses(&self) -> bool {
        self.admin.is_empty() && variable(ADDRESSES_VARIABLE).is_none()
    }

    fn addresses(&self) -> Result<Vec<String>, CliError> {
        let (source, list) = match variable(ADDRESSES_VARIABLE) {
            _ if !self.admin.is_empty() => ("--admin", self.admin.join(",")),
            Some(list) => {
                let list = list.into_string();
                let list = list
                    .map_err(|_| CliError::usage(format!("{ADDRESSES_VARIABLE} is not UTF-8")))?;
                (ADDRESSES_VARIABLE, list)
            }
            None => ("", DEV_ADDRESSES.to_owned()),
        };
        let addresses = value::list(&list).map(|address| address.trim_end_matches('/').to_owned());
        let addresses = Vec::from_iter(addresses);
        if addresses.is_empty() || addresses.iter().any(String::is_empty) {
            return Err(CliError::usage(format!(
                "{source} is {list:?}: an address is empty"
            )));
        }
        let count = addresses.len();
        if count > NODES_MAX {
            return Err(CliError::usage(format!(
                "{source} has {count} addresses: the maximum is {NODES_MAX}"
            )));
        }
        Ok(addresses)
    }

    fn token(&self) -> Result<Option<Secret>, CliError> {
        let path = self.admin_token_file.as_ref();
        let token_file = file("--admin-token-file", path, TOKEN_FILE_VARIABLE)?;
        secret(ADMIN_TOKEN_VARIABLE, token_file)
    }
}

impl AdminClient {
    /// Returns a client for a subcommand without these arguments, if the environment names the
    /// endpoints. With `is_dev`, those of `ticketing dev` are the default.
    pub(super) fn from_environment(is_dev: bool) -> Option<Result<Self, CliError>> {
        let args = AdminArgs {
            admin: Vec::new(),
            admin_token_file: None,
            admin_ca: None,
            timeout_ms: TIMEOUT_MS_DEFAULT,
            format: FormatArgs::default(),
        };
        (is_dev || variable(ADDRESSES_VARIABLE).is_some()).then(|| args.client())
    }

    /// Makes plain connections come from `source`, which must be an address of this machine.
    pub(super) fn connecting_from(self, source: IpAddr) -> Self {
        let source = Some(source);
        Self { source, ..self }
    }

    /// Returns the nodes' admin addresses.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the likely reason why no node responds, if no addresses were given.
    pub(super) fn default_hint(&self) -> Option<String> {
        self.has_default_addresses.then(|| {
            format!(
                "{ADDRESSES_VARIABLE} is not set, so only this machine was tried: set it, or pass \
                 --admin"
            )
        })
    }

    /// Asks every node for `path`, all at the same time; returns their answers in the order of the
    /// addresses.
    pub(super) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        path: &str,
    ) -> Vec<(String, Result<T, String>)> {
        let answers = self.ask_all_timed(path).await.into_iter();
        Vec::from_iter(answers.map(|(address, answer, _)| (address, answer)))
    }

    /// As [`ask_all`](Self::ask_all), with the time at which each answer arrived.
    pub(super) async fn ask_all_timed<T: DeserializeOwned + Send + 'static>(
        &self,
        path: &str,
    ) -> Vec<(String, Result<T, String>, Instant)> {
        let tasks: Vec<_> = self
            .addresses
            .iter()
            .map(|address| {
                let (address, token) = (address.clone(), self.token.clone());
                let (path, timeout, tls) = (path.to_owned(), self.timeout, self.tls.clone());
                let source = self.source;
                tokio::spawn(async move {
                    let answer =
                        get(&address, source, &tls, &path, token.as_deref(), timeout).await;
                    (address, answer.and_then(decode), Instant::now())
                })
            })
            .collect();
        let mut answers = Vec::with_capacity(tasks.len());
        for task in tasks {
            answers.push(task.await.expect("asking does not panic"));
        }
        answers
    }

    /// Has one node change something, and returns its answer, whatever it is.
    pub(super) async fn change(&self, address: &str, path: &str) -> Result<HttpAnswer, CliError> {
        let (token, time) = (self.token.as_deref(), self.timeout.max(CHANGE_TIMEOUT));
        let answer = request(
            Method::POST,
            address,
            self.source,
            &self.tls,
            path,
            token,
            time,
        )
        .await;
        answer.map_err(|error| CliError::unavailable(error).context(address))
    }

    /// Asks one node for a large answer, and returns it, whatever it is.
    pub(super) async fn download(&self, address: &str, path: &str) -> Result<HttpAnswer, CliError> {
        let (token, time) = (self.token.as_deref(), self.timeout.max(CHANGE_TIMEOUT));
        let answer = get(address, self.source, &self.tls, path, token, time).await;
        answer.map_err(|error| CliError::unavailable(error).context(address))
    }

    /// Asks one node for `path`.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
    ) -> Result<T, String> {
        self.fetch(address, path).await.and_then(decode)
    }

    /// Asks one node for `path`, and returns its response, whatever it is.
    pub(super) async fn fetch(&self, address: &str, path: &str) -> Result<HttpAnswer, String> {
        let token = self.token.as_deref();
        get(address, self.source, &self.tls, path, token, self.timeout).await
    }
}

/// Reads the JSON of a successful response. An error is half a sentence.
pub(super) fn decode<T: DeserializeOwned>(answer: HttpAnswer) -> Result<T, String> {
    if !answer.status.is_success() {
        return Err(format!("{}: {}", answer.status.as_u16(), answer.line()));
    }
    let decoded = serde_json::from_str(&answer.text);
    decoded.map_err(|error| format!("invalid response: {error}"))
}

/// An answer of an endpoint.
#[derive(Debug)]
pub(super) struct HttpAnswer {
    pub(super) status: StatusCode,
    pub(super) text: String,
    /// The same as it was sent.
    pub(super) body: Bytes,
    /// True if the same request may succeed a little later.
    pub(super) will_pass: bool,
}

impl HttpAnswer {
    /// Returns this response of `address` if it is a success.
    pub(super) fn success(self, address: &str) -> Result<Self, CliError> {
        match self.status.is_success() {
            true => Ok(self),
            false => Err(self.error(address)),
        }
    }

    /// Returns the error that this response of `address` stands for.
    pub(super) fn error(&self, address: &str) -> CliError {
        let code = match self.status.as_u16() {
            401 | 403 => EXIT_AUTH,
            503 => EXIT_UNAVAILABLE,
            _ => EXIT_FAILURE,
        };
        CliError::new(code, self.line()).context(address)
    }

    /// Returns the first line, which says why something was refused.
    pub(super) fn line(&self) -> String {
        let line = self.text.lines().next().unwrap_or_default();
        // The node names the header, which is of no use on the command line.
        line.replace(BEARER_FIELD, TOKEN_SOURCES)
    }
}

/// Requests `path` from `address` and waits at most `time` for the whole answer, not counting the
/// DNS lookup. An error is half a sentence.
pub(super) async fn get(
    address: &str,
    source: Option<IpAddr>,
    tls: &AdminTls,
    path: &str,
    token: Option<&str>,
    time: Duration,
) -> Result<HttpAnswer, String> {
    request(Method::GET, address, source, tls, path, token, time).await
}

async fn request(
    method: Method,
    address: &str,
    source: Option<IpAddr>,
    tls: &AdminTls,
    path: &str,
    token: Option<&str>,
    time: Duration,
) -> Result<HttpAnswer, String> {
    let secure = address.strip_prefix(HTTPS);
    let address = secure.unwrap_or(address);
    // An address may end with the beginning of its paths.
    let (address, prefix) = address.split_at(address.find('/').unwrap_or(address.len()));
    let resolved = dial::resolve(address).await.map_err(text)?;
    let mut request = Request::builder()
        .method(method)
        .uri(format!("{prefix}{path}"))
        .header(header::HOST, address);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(text)?;
    let deadline = tokio::time::Instant::now() + time;
    let silent = || format!("no response within {time:?}");
    let not_connected = |error: io::Error| match error.kind() {
        io::ErrorKind::TimedOut => silent(),
        _ => text(error),
    };
    let answer = if secure.is_some() {
        let stream = dial::connect(&resolved, time, |tcp| tls.connect(address, tcp)).await;
        timeout_at(deadline, send(stream.map_err(not_connected)?, request)).await
    } else {
        let stream = match source.zip(resolved.first()) {
            Some((source, own)) => dial::connect_from(source, *own, time).await,
            None => dial::connect_tcp(&resolved, time).await,
        };
        timeout_at(deadline, send(stream.map_err(not_connected)?, request)).await
    };
    answer.unwrap_or_else(|_| Err(silent()))
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Empty<Bytes>>,
) -> Result<HttpAnswer, String> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(text)?;
    let answer = async {
        let answer = sender.send_request(request).await.map_err(refused)?;
        let status = answer.status();
        let will_pass = answer.headers().contains_key(header::RETRY_AFTER);
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
        let body = body.collect().await.map_err(text)?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        Ok(HttpAnswer {
            status,
            text,
            body,
            will_pass,
        })
    };
    tokio::select! {
        answer = answer => answer,
        // It ends only with the answer, or with a failure that the answer's side reports as well.
        Err(error) = connection => Err(refused(error)),
    }
}

fn refused(error: hyper::Error) -> String {
    if error.is_parse() {
        return "not an admin endpoint; is this the client port?".to_owned();
    }
    text(error)
}

fn text(error: impl Display) -> String {
    error.to_string()
}
