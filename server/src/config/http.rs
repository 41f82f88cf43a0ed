//! The settings of the HTTP API.

use std::net::SocketAddr;

use super::admin::hosts;
use super::reader::{ConfigError, Reader};
use super::settings::{ALLOW_PLAIN_HTTP, AUTH_TOKEN, AUTH_TOKEN_FILE, HTTP_BIND, IDENTITIES_FILE};

/// Distance from a node's client port to the port of its HTTP API in `dev` and the deployments.
pub const HTTP_PORT_OFFSET: u16 = 3000;

/// The configuration of the HTTP API.
#[derive(Clone, Debug)]
pub struct Http {
    /// The address that it listens on.
    pub address: SocketAddr,
    /// The host names that a request without a token may use, besides `localhost`.
    pub hosts: Vec<String>,
}

/// Reads them; `None` when the API is off.
pub(super) fn http(reader: &Reader<'_>) -> Result<Option<Http>, ConfigError> {
    let text = reader.text(HTTP_BIND);
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let address = text.parse::<SocketAddr>().ok();
    let address = address
        .filter(|address| address.port() != 0)
        .ok_or_else(|| {
            let allowed = "it must be IP:PORT such as 127.0.0.1:8225 or [::]:8225, or off";
            reader.refuse(HTTP_BIND, allowed)
        })?;
    let hosts = hosts(reader)?;
    Ok(Some(Http { address, hosts }))
}

/// Refuses an API that would take bearer tokens beyond loopback without TLS. The client port needs
/// no such check, because its handshake never sends the token.
pub(super) fn check_plain(reader: &Reader<'_>) -> Result<(), ConfigError> {
    let tokens = reader.names_given(&[AUTH_TOKEN, AUTH_TOKEN_FILE, IDENTITIES_FILE]);
    if reader.switch(ALLOW_PLAIN_HTTP)? || tokens.is_empty() {
        return Ok(());
    }
    let remedy = "beyond loopback, the HTTP API would receive bearer tokens in plain text: set \
                  TLS_CERT and TLS_KEY, or HTTP_BIND=off. If a mesh or a proxy encrypts its \
                  traffic, set ALLOW_PLAIN_HTTP=true";
    Err(reader.refuse(HTTP_BIND, remedy))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{refused, resolve};

    #[test]
    fn it_is_off_unless_it_has_an_address() {
        assert!(resolve(&[]).unwrap().http.is_none());
        let on = resolve(&[("HTTP_BIND", "[::1]:80")]).unwrap();
        assert_eq!(on.http.unwrap().address.to_string(), "[::1]:80");
        refused(
            &[("http-bind", "8225")],
            "--http-bind is \"8225\": it must be IP:PORT such as 127.0.0.1:8225 or [::]:8225, or \
             off",
        );
    }

    #[test]
    fn beyond_loopback_it_needs_a_token() {
        let public = ("http-bind", "0.0.0.0:8225");
        let error = resolve(&[public]).unwrap_err().to_string();
        assert!(
            error.contains("--http-bind 0.0.0.0:8225 is beyond loopback"),
            "{error}"
        );
    }
}
