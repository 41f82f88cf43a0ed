//! Opens the command line's own connections in the way that the client library opens its.
//!
//! Handles: *a healthy node that looks silent,* because the first name server is down, or because
//! one of the node's addresses drops packets. Resolving has its own time limit, and the addresses
//! are tried side by side. A request is sent only on the connection that wins, so never twice.

// Shared as source, because an export would become part of the library's public API.
#[path = "../../clients/rust/src/connection/happy_eyeballs.rs"]
mod happy_eyeballs;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use self::happy_eyeballs::{RESOLVE_TIMEOUT, connect_to_first};

/// Returns the addresses of `HOST:PORT`, in the order in which to try them.
pub(super) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let resolved = timeout(RESOLVE_TIMEOUT, happy_eyeballs::resolve(address)).await;
    resolved.unwrap_or_else(|_| Err(io::Error::other("the DNS lookup timed out")))
}

/// Returns the first connection that opens and passes `handshake` within `time`.
///
/// The error is that of a failed handshake, or else [`io::ErrorKind::TimedOut`] if an address was
/// silent, or else the system's. So an address that the node does not use hides no real cause.
pub(super) async fn connect<T, F>(
    addresses: &[SocketAddr],
    time: Duration,
    handshake: impl Fn(TcpStream) -> F,
) -> io::Result<T>
where
    F: Future<Output = Result<T, String>>,
{
    let (started, cause) = (Instant::now(), OnceLock::new());
    let attempt = |address: SocketAddr| {
        let (handshake, cause) = (&handshake, &cause);
        async move {
            match TcpStream::connect(address).await {
                Ok(tcp) => handshake(tcp).await.map_err(Some),
                Err(error) => {
                    cause.get_or_init(|| error);
                    Err(None)
                }
            }
        }
    };
    let connected = connect_to_first(addresses.to_vec(), time, attempt).await;
    connected.map_err(|refusal| match (refusal, cause.into_inner()) {
        (Some(refusal), _) => io::Error::other(refusal),
        (None, Some(cause)) if started.elapsed() < time => cause,
        (None, _) => io::ErrorKind::TimedOut.into(),
    })
}

/// Does the same as [`connect`], without a handshake.
pub(super) async fn connect_tcp(addresses: &[SocketAddr], time: Duration) -> io::Result<TcpStream> {
    connect(addresses, time, |tcp| std::future::ready(Ok(tcp))).await
}

/// Connects to `address` within `time`, with `source` as the address of this end.
pub(super) async fn connect_from(
    source: IpAddr,
    address: SocketAddr,
    time: Duration,
) -> io::Result<TcpStream> {
    let socket = match source {
        IpAddr::V4(_) => TcpSocket::new_v4()?,
        IpAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.bind(SocketAddr::new(source, 0))?;
    timeout(time, socket.connect(address)).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Port {
        Closed,
        Silent,
        Untrusted,
        Healthy,
    }

    async fn dial(ports: &[Port], time: Duration) -> Result<(), io::ErrorKind> {
        let (mut addresses, mut closed, mut listeners) = (Vec::new(), Vec::new(), Vec::new());
        for port in ports {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            addresses.push(socket.local_addr().unwrap());
            match port {
                Port::Closed => closed.push(socket),
                _ => listeners.push(socket.listen(1).unwrap()),
            }
        }
        let handshake = async |tcp: TcpStream| {
            let peer = tcp.peer_addr().unwrap();
            match ports[addresses.iter().position(|one| *one == peer).unwrap()] {
                Port::Healthy => Ok(()),
                Port::Untrusted => Err("untrusted".to_owned()),
                Port::Silent | Port::Closed => std::future::pending().await,
            }
        };
        let connected = connect(&addresses, time, handshake).await;
        connected.map_err(|error| error.kind())
    }

    #[tokio::test]
    async fn one_bad_address_hides_neither_a_healthy_one_nor_the_real_cause() {
        use Port::{Closed, Healthy, Silent, Untrusted};
        use io::ErrorKind::{ConnectionRefused, Other, TimedOut};
        let (short, long) = (Duration::from_millis(100), Duration::from_secs(60));
        for (ports, time, expected) in [
            ([Silent, Healthy], long, Ok(())),
            ([Untrusted, Healthy], long, Ok(())),
            ([Untrusted, Closed], long, Err(Other)),
            ([Closed, Untrusted], long, Err(Other)),
            ([Closed, Silent], short, Err(TimedOut)),
            ([Closed, Closed], long, Err(ConnectionRefused)),
        ] {
            assert_eq!(dial(&ports, time).await, expected, "{ports:?}");
        }
    }
}
