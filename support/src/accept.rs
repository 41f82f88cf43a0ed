//! Accepts connections for as long as the process runs, whatever fails meanwhile.
//!
//! Handles: *a process that has run out of file descriptors.* Each accept then fails at once, so a
//! loop that simply retried would use a whole core and fill the log.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use tokio::time::{Instant, sleep_until};

use crate::log_limiter::LogLimiter;
use crate::net::{TcpListener, TcpStream};

/// Shortest pause after an accept that failed for want of something; each further one doubles it.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Longest pause. A probe of health waits that long, and an orchestrator not much longer.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A listener whose errors are dealt with.
#[derive(Debug)]
pub struct Acceptor {
    listener: TcpListener,
    purpose: &'static str,
    log: LogLimiter,
    pause: Duration,
    /// No accept is tried before.
    next: Instant,
}

impl Acceptor {
    /// Accepts from `listener`; `purpose` says in the log what can't be accepted.
    pub fn new(listener: impl Into<TcpListener>, purpose: &'static str) -> Self {
        Self {
            listener: listener.into(),
            purpose,
            log: LogLimiter::default(),
            pause: PAUSE_MIN,
            next: Instant::now(),
        }
    }

    /// Waits for the next connection. A call that is dropped loses none, and shortens no pause.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            if self.next > Instant::now() {
                sleep_until(self.next).await;
            }
            match self.listener.accept().await {
                Ok(accepted) => {
                    self.pause = PAUSE_MIN;
                    return accepted;
                }
                Err(error) if concerns_one_connection(&error) => {}
                Err(error) => {
                    if let Some(dropped) = self.log.admit() {
                        tracing::warn!(%error, dropped, "cannot accept {}", self.purpose);
                    }
                    self.next = Instant::now() + self.pause;
                    self.pause = (self.pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }
}

/// True if the next accept may well succeed: the connection at hand failed, not the accepting.
/// Anything else (no file descriptors, no memory) would come back at once.
fn concerns_one_connection(error: &io::Error) -> bool {
    use Errno as E;
    const OF_ONE: [Errno; 10] = [
        E::CONNABORTED,
        E::CONNRESET,
        E::PERM,
        E::PROTO,
        E::NETDOWN,
        E::NETUNREACH,
        E::HOSTDOWN,
        E::HOSTUNREACH,
        E::NOPROTOOPT,
        E::INTR,
    ];
    Errno::from_io_error(error).is_some_and(|errno| OF_ONE.contains(&errno))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_one_connection_are_tried_again_without_a_pause() {
        let of_one = |errno: Errno| concerns_one_connection(&io::Error::from(errno));
        assert!(of_one(Errno::CONNABORTED));
        for errno in [
            Errno::MFILE,
            Errno::NFILE,
            Errno::NOBUFS,
            Errno::NOMEM,
            Errno::INVAL,
        ] {
            assert!(!of_one(errno), "{errno:?}");
        }
    }
}
