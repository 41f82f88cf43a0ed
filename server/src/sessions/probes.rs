//! The kernel's probes of a client's host.
//!
//! Handles: *a host that dies with queued acquires.* It closes nothing, so each of its waiters
//! would be granted the key in turn and keep it for a whole lease. While a connection waits, the
//! kernel therefore probes it often and fails it after [`DEAD_HOST_TIMEOUT`]. That needs nothing
//! from the client, and is safe: a broken connection loses its waiters, never a grant.
//!
//! The kernel counts in whole seconds. On its own it would probe after 1 s and 2 s, so a pause of
//! one second could swallow both probes. Setting the idle time again makes it send an overdue probe
//! at once, and the connection does that every [`CHECK_PERIOD`]. The last probe then leaves at
//! least 1.2 s after the first, and the verdict comes within 2.8 s.
//!
//! The kernel sends no probes while data is unacknowledged, and counts the timeout from that data's
//! first retransmission instead. So a reply to a host that has just died would start the timeout
//! once more, and keep the connection's other waiters for twice as long. A session that may get
//! such a reply, and sends no pings, therefore writes the protocol's keep-alive at each check. The
//! oldest unacknowledged byte is then as old as the silence.
//!
//! Handles: *a reset that is lost in an outage.* Unlike a FIN it is never repeated, so the client's
//! old connection would keep a slot that its new one needs. A host answers a probe of a connection
//! that it has forgotten with another reset, so all connections are probed every few seconds. A
//! host that stays silent still has minutes. While a reply is unacknowledged, its retransmissions
//! take the place of the probes, and back off as those of a FIN would.

use std::io;
use std::time::Duration;

use socket2::TcpKeepalive;
use support::net::TcpStream;

use super::stream::Socket;

/// How long a connection waits in silence before its first check. It is longer than the interval of
/// pings, so neither a client that sends them nor a short wait costs a system call.
pub(crate) const FIRST_CHECK: Duration = Duration::from_millis(600);

/// The time between further checks.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_millis(300);

/// How long the host of a waiter may acknowledge nothing. With the first retransmission that is
/// under 3 s, so a lost grant ends its connection before a lease of 3 s passes the key to the next
/// waiter on it.
const DEAD_HOST_TIMEOUT: Duration = Duration::from_millis(2500);

/// For a connection that waits. The count only matters on systems without the timeout.
const FREQUENT: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(1))
    .with_interval(Duration::from_secs(1))
    .with_retries(3);

/// For all others. A dead host is found after seven minutes, so that its slot comes back. Linux
/// allows at most 127 retries, so no shorter interval lasts that long. Only the idle time decides
/// what a healthy connection costs.
const RARE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(8))
    .with_interval(Duration::from_secs(4))
    .with_retries(103);

/// Sets the options of a new connection.
pub(crate) fn set_options(socket: &TcpStream) {
    log_failure(socket.set_options(&RARE));
}

/// The probes of one connection.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    are_frequent: bool,
}

impl Probes {
    /// Probes a connection that is still waiting in silence.
    pub(crate) fn check(&mut self, socket: &dyn Socket) {
        let Some(socket) = socket.tcp() else { return };
        if std::mem::replace(&mut self.are_frequent, true) {
            let idle_time = TcpKeepalive::new().with_time(Duration::from_secs(1));
            return log_failure(socket.set_keepalive(&idle_time));
        }
        log_failure(socket.set_dead_peer_timeout(Some(DEAD_HOST_TIMEOUT)));
        log_failure(socket.set_keepalive(&FREQUENT));
    }

    /// Returns to rare probes, because the connection no longer waits.
    pub(crate) fn relax(&mut self, socket: &dyn Socket) {
        if std::mem::take(&mut self.are_frequent)
            && let Some(socket) = socket.tcp()
        {
            log_failure(socket.set_dead_peer_timeout(None));
            log_failure(socket.set_keepalive(&RARE));
        }
    }
}

/// A connection works without its options, so a failure is no reason to end it.
fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!("cannot set a connection's options: {error}");
    }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;

    #[test]
    fn a_forgotten_connection_has_seconds_and_a_silent_one_seven_minutes() -> io::Result<()> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_tcp_keepalive(&RARE)?;
        let (idle, interval) = (
            socket.tcp_keepalive_time()?,
            socket.tcp_keepalive_interval()?,
        );
        assert!(idle.max(interval) < Duration::from_secs(10));
        let silence = idle + interval * socket.tcp_keepalive_retries()?;
        assert_eq!(silence, Duration::from_secs(7 * 60));
        Ok(())
    }
}
