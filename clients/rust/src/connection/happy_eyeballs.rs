//! Happy Eyeballs: several addresses of one server are tried side by side.
//!
//! Handles: a name with several addresses whose first one never answers. If the addresses were
//! tried one after the other, the first one would take all the time of each dial, and no other
//! would ever be tried. Here the next attempt begins when the one before has failed, or after
//! [`ATTEMPT_DELAY`] without a result. The first attempt to succeed wins and the others are
//! dropped. All attempts begin in the first half of the time, so an address that works is reached
//! however many before it are silent.
//!
//! RFC 8305 (<https://www.rfc-editor.org/rfc/rfc8305>) describes this. There is one difference: an
//! attempt succeeds only when the server has sent its challenge, through TLS if that is on. A proxy
//! that accepts connections for a server that is gone is as silent as a host that is gone.
//!
//! The command line compiles this file too, for its admin requests. So it must use nothing else of
//! this crate.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

/// The time limit for resolving a name. It is not part of the time for connecting: if a host's
/// first nameserver is gone, the second one is asked only after 5 s.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of addresses that are tried in one dial.
const ADDRESSES_MAX: usize = 64;

/// The time between the starts of two attempts, as the RFC recommends; less if there are many.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the addresses of `HOST:PORT`, in the order in which to try them.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(alternate_families(lookup_host(address).await?.collect()))
}

/// Tries `addresses` in their order and returns the result of the first attempt to succeed. If none
/// does within `connect_timeout`, returns the error of an attempt that got a response, if there is
/// one, because that is more useful than silence. `E::default()` stands for no response.
pub(crate) async fn connect_to_first<A, T, E, F>(
    mut addresses: Vec<A>,
    connect_timeout: Duration,
    connect: impl Fn(A) -> F,
) -> Result<T, E>
where
    E: Default + PartialEq,
    F: Future<Output = Result<T, E>>,
{
    addresses.truncate(ADDRESSES_MAX);
    let delay = ATTEMPT_DELAY.min(connect_timeout / 2 / addresses.len().max(1) as u32);
    let mut failure = E::default();
    let connecting = async {
        let mut addresses = addresses.into_iter();
        let mut attempts = Vec::new();
        loop {
            attempts.extend(addresses.next().map(|address| Box::pin(connect(address))));
            if attempts.is_empty() {
                return None;
            }
            tokio::select! {
                biased;
                ended = any(&mut attempts) => match ended {
                    Ok(connected) => return Some(connected),
                    Err(reason) if reason == E::default() => {}
                    Err(reason) => failure = reason,
                },
                () = sleep(delay), if addresses.len() > 0 => {}
            }
        }
    };
    let connected = timeout(connect_timeout, connecting).await;
    connected.ok().flatten().ok_or(failure)
}

/// Removes the first attempt that ends and returns its result.
async fn any<F: Future>(attempts: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|cx| {
        for index in 0..attempts.len() {
            if let Poll::Ready(ended) = attempts[index].as_mut().poll(cx) {
                drop(attempts.remove(index));
                return Poll::Ready(ended);
            }
        }
        Poll::Pending
    })
    .await
}

/// Orders the addresses so that IPv6 and IPv4 alternate, beginning with the family of the first
/// one. Within a family the resolver's order stays. So a host on which one family does not work
/// reaches the other one after a single [`ATTEMPT_DELAY`].
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let Some(is_ipv6_first) = addresses.first().map(SocketAddr::is_ipv6) else {
        return addresses;
    };
    let (preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| address.is_ipv6() == is_ipv6_first);
    let mut others = others.into_iter();
    let mut ordered = Vec::with_capacity(preferred.len() + others.len());
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, Default, PartialEq)]
    enum DisconnectReason {
        #[default]
        Lost,
        Protocol,
    }

    /// Tries this many addresses, named by their numbers. Those without an outcome are silent.
    /// Returns the number of the one that was connected to, and the time that it took in ms.
    async fn connect(
        addresses: usize,
        outcomes: &[(usize, Result<(), DisconnectReason>)],
    ) -> (Result<usize, DisconnectReason>, u128) {
        let started = tokio::time::Instant::now();
        let connecting = connect_to_first(
            (0..addresses).collect(),
            Duration::from_secs(5),
            async |address| match outcomes.iter().find(|(with, _)| *with == address) {
                Some((_, outcome)) => outcome.clone().map(|()| address),
                None => std::future::pending().await,
            },
        );
        (connecting.await, started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_is_reached_however_many_before_it_are_silent() {
        assert_eq!(connect(3, &[(2, Ok(()))]).await, (Ok(2), 500));
        let (connected, after) = connect(ADDRESSES_MAX, &[(ADDRESSES_MAX - 1, Ok(()))]).await;
        assert_eq!(connected, Ok(ADDRESSES_MAX - 1));
        assert!(after < 3000, "about half of the time: {after} ms");
        assert_eq!(
            connect(ADDRESSES_MAX + 1, &[(ADDRESSES_MAX, Ok(()))]).await,
            (Err(DisconnectReason::Lost), 5000),
            "one too many"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_starts_the_next_attempt_and_says_more_than_silence() {
        let refused = || Err(DisconnectReason::Lost);
        assert_eq!(
            connect(3, &[(0, refused()), (1, refused()), (2, Ok(()))]).await,
            (Ok(2), 0)
        );
        assert_eq!(
            connect(0, &[]).await,
            (Err(DisconnectReason::Lost), 0),
            "no address"
        );
        assert_eq!(
            connect(3, &[(0, Err(DisconnectReason::Protocol)), (1, refused())]).await,
            (Err(DisconnectReason::Protocol), 5000)
        );
    }

    #[test]
    fn families_alternate() {
        let order = |addresses: &[&str]| {
            let parsed = addresses.iter().map(|address| address.parse().unwrap());
            let ordered = alternate_families(parsed.collect()).into_iter();
            ordered
                .map(|address| address.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            order(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1"]),
            ["[::1]:1", "1.1.1.1:1", "[::2]:1", "[::3]:1"]
        );
        assert_eq!(
            order(&["1.1.1.1:1", "[::1]:1", "[::2]:1"]),
            ["1.1.1.1:1", "[::1]:1", "[::2]:1"]
        );
        assert!(order(&[]).is_empty());
    }
}
