//! An authenticated connection to a node, with TLS or without.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use callers::{Connecting, Connection, Dialer, answer_challenge};
use checker::Error;
use client::{Client, ClientBuilder, Tls};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use wire::AuthToken;

use crate::credentials::{AUTH_TOKEN, TokenFiles};
use crate::network::connect_from;

/// Dials the nodes of a run over TCP.
#[derive(Clone)]
pub(crate) struct TcpDialer {
    /// The address that raw clients and HTTP callers connect from.
    pub(crate) from: Ipv4Addr,
    /// The TLS settings of raw clients.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// The certificate that the official client trusts.
    pub(crate) pem: Option<String>,
    pub(crate) tokens: TokenFiles,
}

impl Dialer for TcpDialer {
    fn connect<'a>(&'a self, node: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let socket = connect_from(self.from, node).await?;
            authenticate(self.tls.as_ref(), node, socket).await
        })
    }

    fn connect_http<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            secure(
                self.tls.as_ref(),
                address,
                connect_from(self.from, address).await?,
            )
            .await
        })
    }

    fn bearer_token(&self) -> Option<&str> {
        Some(AUTH_TOKEN)
    }

    fn official_client(&self, nodes: &[String]) -> Result<Client, Error> {
        let builder = Client::builder().token_file(&self.tokens.of_clients);
        official_client(builder, nodes, self.pem.as_deref())
    }
}

/// Makes a client that trusts the certificate `pem`; without one, it uses no TLS.
pub(crate) fn official_client(
    builder: ClientBuilder,
    nodes: &[String],
    pem: Option<&str>,
) -> Result<Client, Error> {
    let failed = |error| Error::of("making a client", error);
    let mut builder = builder.addresses(nodes);
    if let Some(pem) = pem {
        builder = builder.tls(Tls::from_pem(pem.as_bytes()).map_err(failed)?);
    }
    builder.build().map_err(failed)
}

/// Connects to a node and answers its challenge.
pub(crate) async fn connect(tls: Option<&Arc<ClientConfig>>, node: &str) -> io::Result<Connection> {
    authenticate(tls, node, TcpStream::connect(node).await?).await
}

/// Answers the challenge of a node on a new connection to it.
pub(crate) async fn authenticate(
    tls: Option<&Arc<ClientConfig>>,
    node: &str,
    socket: TcpStream,
) -> io::Result<Connection> {
    let connection = secure(tls, node, socket).await?;
    answer_challenge(connection, &AuthToken::new(AUTH_TOKEN)).await
}

/// Runs the TLS handshake on a new connection to a node, if clients use TLS.
async fn secure(
    tls: Option<&Arc<ClientConfig>>,
    node: &str,
    socket: TcpStream,
) -> io::Result<Connection> {
    socket.set_nodelay(true)?;
    Ok(match tls {
        None => Box::pin(socket),
        Some(config) => {
            let host = node.rsplit_once(':').map_or(node, |(host, _)| host);
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::clone(config));
            Box::pin(connector.connect(name, socket).await?)
        }
    })
}
