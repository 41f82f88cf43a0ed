//! HTTPS and plain HTTP on the one admin port, with `ADMIN_TLS`.
//!
//! | connection | may request |
//! |---|---|
//! | TLS | what an endpoint beyond loopback allows |
//! | plain, from loopback | what an endpoint on loopback allows |
//! | plain, from elsewhere | health only |
//!
//! Handles: *an expired certificate.* Probes and the operator on the node need none, so no node is
//! restarted over it, and `ticketing status` can still report it.

use std::io;
use std::net::IpAddr;

use axum::http::{HeaderValue, Request, StatusCode};
use rustls::ServerConfig;
use support::net::TcpStream;
use support::reloadable::Reloadable;
use tokio_rustls::TlsAcceptor;

use super::access::{AccessDenied, REMOTE_CLIENT};
use super::routes::is_health;
use crate::http::request_head;
use crate::sessions::Socket;

/// The first byte of a TLS handshake, with which no HTTP request begins.
const TLS_HANDSHAKE: u8 = 22;

/// The way in which a client has connected.
#[derive(Clone, Copy)]
pub(super) enum Channel {
    /// Plain HTTP from loopback, or to an endpoint without TLS.
    Plain,
    /// Plain HTTP from another machine, which should have used TLS.
    Exposed,
    Tls,
}

impl Channel {
    /// Waits for the head of a plain request, or completes the TLS handshake.
    pub(super) async fn open(
        stream: TcpStream,
        client: IpAddr,
        tls: Option<Reloadable<ServerConfig>>,
    ) -> io::Result<(Self, Box<dyn Socket>)> {
        let mut first = [0];
        if let TcpStream::System(socket) = &stream {
            // A handshake is a malformed head, so it ends this wait too.
            request_head::arrived(socket).await?;
            socket.peek(&mut first).await?;
        }
        Ok(match tls {
            Some(tls) if first == [TLS_HANDSHAKE] => {
                // In a box, so that the task of a silent client is small.
                let stream = Box::pin(TlsAcceptor::from(tls.get()).accept(stream)).await?;
                (Self::Tls, Box::new(stream))
            }
            Some(_) if !client.to_canonical().is_loopback() => (Self::Exposed, Box::new(stream)),
            _ => (Self::Plain, Box::new(stream)),
        })
    }

    /// Applies the table of the [module](self) to a request.
    pub(super) fn admit<B>(self, request: &mut Request<B>) -> Result<(), AccessDenied> {
        match self {
            Self::Plain => {}
            Self::Exposed if is_health(request.uri().path()) => {}
            Self::Exposed => {
                let line = "this endpoint requires TLS: write https:// before its address";
                return Err((StatusCode::FORBIDDEN, line.to_owned()));
            }
            Self::Tls => {
                let headers = request.headers_mut();
                headers.insert(REMOTE_CLIENT, HeaderValue::from_static("1"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::server::ResolvesServerCertUsingSni;
    use support::tls::crypto_provider;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn with_tls_another_machine_gets_only_health_over_plain_http() -> io::Result<()> {
        let config = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        for (has_tls, client, path, is_admitted) in [
            (true, "192.0.2.1", "/readyz", true),
            (true, "192.0.2.1", "/metrics", false),
            (true, "192.0.2.1", "/v1/status", false),
            (true, "::ffff:127.0.0.1", "/v1/status", true),
            (false, "192.0.2.1", "/v1/status", true),
        ] {
            tokio::net::TcpStream::connect(listener.local_addr()?).await?;
            let stream = listener.accept().await?.0.into();
            let tls = has_tls.then(|| config.clone().into());
            let (channel, _) = Channel::open(stream, client.parse().unwrap(), tls).await?;
            let admitted = channel.admit(&mut Request::get(path).body(()).unwrap());
            assert_eq!(admitted.is_ok(), is_admitted, "{client} {path}");
        }
        Ok(())
    }
}
