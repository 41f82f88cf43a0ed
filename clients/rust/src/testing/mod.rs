//! A server in memory, for the tests of programs that use locks.
//!
//! Its clients are ordinary [`Client`]s, so the code under test needs no trait and no mock. Queues,
//! renewal, shared locks, watches, sticky locks and runs work as on a real server. It has no
//! identities, and of the limits only the default for the waiters of one key; [`Server::fail_next`]
//! makes an acquire fail. It counts time with tokio's clock, so a test with paused time needs no
//! real waiting. Its tokens start at the wall clock in microseconds, so they are greater than those
//! of an earlier server. They are also far above those of a real cluster, so never let a test write
//! to a database that a real cluster's clients use: its [fences](crate::fencing) would refuse them.
//!
//! Paused time does not move the calendar of [`Client::once`], which reads the system's clock.
//! After `tokio::time::advance` by a day, a daily job still names the same run. To test several
//! runs, select each with [`Once::at`](crate::Once::at) and [`remember`](crate::Once::remember).
//!
//! It checks only that a [schedule](crate::Once::schedule) has five fields or is a known macro. It
//! then treats it as `* * * * *`, ignores the zone, and does not sleep until a tick.
//!
//! ```
//! use std::time::Duration;
//! use ticketing_client::{Loss, testing::Server};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), ticketing_client::Error> {
//! let server = Server::new();
//! let ticket = server.client()?.lock("job", Duration::ZERO).renew().await?;
//! server.release_by_force("job");
//! assert_eq!(ticket.lost().await, Loss::Refused);
//! # Ok(()) }
//! ```

mod jobs;
mod table;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, io};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use wire::envelope::{decode_request, encode_reply};
use wire::{
    Cause, DIGEST_BYTES, Decode, Envelope, Holder, Level, NONCE_RANDOM_BYTES, Nonce, Reply,
    Request, StickForm,
};

use self::table::LockTable;
use crate::connection::memory::{MemoryFuture, MemoryNetwork, MemoryStream};
use crate::{Client, Error};

/// The number of bytes that a connection holds in each direction.
const CONNECTION_BYTES: usize = 64 * 1024;

/// A way in which [`Server::fail_next`] makes an acquire fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The server is at a limit: [`Error::Busy`].
    Busy,
    /// The request takes effect, but the connection is lost before the reply:
    /// [`Error::Indeterminate`]. So it is for the other acquires that this client has in flight.
    Indeterminate,
}

/// A lock server in this process. Its clones are the same server.
#[derive(Clone, Default)]
pub struct Server {
    table: Arc<Mutex<LockTable>>,
    faults: Arc<Mutex<VecDeque<Fault>>>,
    /// Wakes the connections, which keep the table's time.
    changed: watch::Sender<()>,
}

impl Server {
    /// Makes a server without any locks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a client of this server.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called outside of a tokio runtime.
    pub fn client(&self) -> Result<Client, Error> {
        let builder = Client::builder().addresses(["in-memory:1"]);
        builder.build_simulated(Arc::new(self.clone()))
    }

    /// Builds a client of this server for a program without a runtime.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if no thread can be started.
    #[cfg(feature = "blocking")]
    pub fn blocking_client(&self) -> Result<crate::blocking::Client, Error> {
        crate::blocking::Client::start(|| self.client())
    }

    /// Returns the holders of `key`.
    pub fn holders(&self, key: &str) -> Vec<Holder> {
        self.change(|table| table.holders(key))
    }

    /// Ends every grant of `key`, as an operator can. A ticket that renews automatically notices
    /// within a second, a shared one at its next renewal, and any other at its release.
    pub fn release_by_force(&self, key: &str) {
        self.change(|table| table.release_by_force(key));
    }

    /// Makes the next acquire that reaches the server fail. Each call adds one failure. A request
    /// that [retries](crate::Acquire::retry) uses one up for each attempt, and then succeeds. For
    /// a sticky lock, the failure hits the request that makes the grant sticky. The client repeats
    /// that one after a lost reply.
    pub fn fail_next(&self, fault: Fault) {
        self.faults
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(fault);
    }

    fn next_fault(&self) -> Option<Fault> {
        self.faults
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }

    /// Applies `change` to the table. Brings the table up to date before and after that, and wakes
    /// the connections, because the next deadline may have moved.
    fn change<T>(&self, change: impl FnOnce(&mut LockTable) -> T) -> T {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        table.advance(Instant::now());
        let result = change(&mut table);
        table.advance(Instant::now());
        self.changed.send_replace(());
        result
    }

    /// Serves one connection: a handshake that accepts any token, and then requests, replies and
    /// the table's timers.
    async fn serve(self, mut stream: DuplexStream) -> io::Result<()> {
        let challenge = Nonce::from_random([0; NONCE_RANDOM_BYTES]).challenge();
        stream.write_all(&challenge).await?;
        stream.read_exact(&mut [0; DIGEST_BYTES + 1]).await?;
        let (session, mut replies) = unbounded_channel();
        let (mut input, mut changed) = (Vec::new(), self.changed.subscribe());
        loop {
            let next = {
                let table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
                table.next_deadline()
            };
            tokio::select! {
                biased;
                Some(reply) = replies.recv() => write(&mut stream, &reply).await?,
                read = stream.read_buf(&mut input) => if read? == 0 {
                    return Ok(());
                },
                _ = changed.changed() => {}
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                    self.change(|_| ());
                }
            }
            while let Decode::Complete(request, length) = decode_request(&input, Level::Four) {
                input.drain(..length);
                // An injected fault applies to an acquire, or to the conversion of a sticky lock.
                let acquire = match &request.message {
                    Request::Claim(acquire) => Some((acquire.owner, &acquire.key)),
                    Request::Stick(stick) => match StickForm::of(stick.short) {
                        StickForm::Convert(..) => Some((stick.owner, &stick.key)),
                        _ => None,
                    },
                    _ => None,
                };
                match acquire.and_then(|acquire| Some((self.next_fault()?, acquire))) {
                    Some((Fault::Busy, (owner, key))) => {
                        let (cause, key) = (Cause::Limit, key.clone());
                        write(&mut stream, &Reply::Refused { owner, cause, key }.into()).await?;
                    }
                    Some((Fault::Indeterminate, _)) => {
                        // Earlier requests still get their replies.
                        while let Ok(reply) = replies.try_recv() {
                            write(&mut stream, &reply).await?;
                        }
                        self.change(|table| table.request(request, &session, Instant::now()));
                        return Ok(());
                    }
                    None => {
                        self.change(|table| table.request(request, &session, Instant::now()));
                    }
                }
            }
        }
    }
}

async fn write(stream: &mut DuplexStream, reply: &Envelope<Reply>) -> io::Result<()> {
    let mut frame = Vec::new();
    encode_reply(reply, &mut frame);
    stream.write_all(&frame).await
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Server(..)")
    }
}

/// A network in which every address is that of this server.
#[doc(hidden)]
impl MemoryNetwork for Server {
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>> {
        Box::pin(async { vec![name.to_owned()] })
    }

    fn connect<'a>(&'a self, _: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>> {
        Box::pin(async {
            let (client, server) = tokio::io::duplex(CONNECTION_BYTES);
            tokio::spawn(self.clone().serve(server));
            Ok(Box::new(client) as Box<dyn MemoryStream>)
        })
    }
}
