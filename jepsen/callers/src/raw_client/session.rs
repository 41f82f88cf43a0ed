//! One session: one task writes its requests, another one reads the replies.
//!
//! Clients may share a session. All requests that wait while one write is under way go into the
//! next one.

use std::io;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use wire::envelope::{decode_reply, encode_request};
use wire::{
    Acquire, Attributes, Decode, Envelope, Key, Lease, Level, Owner, Release, Request, Token, Wait,
    name,
};

use super::replies::{Caller, Expected, PendingCalls};
use crate::dial::{Connection, Dialer};
use checker::history::{
    Call, ClientKind, Name, OpId, Outcome, Recorder, Refusal, Terms, UnknownReason,
};

/// How long connecting, TLS and the handshake may take together.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long after the end of a wait an answer is still waited for.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(6);

/// Opens sessions, and says where they are recorded.
#[derive(Clone)]
pub struct Connector {
    /// The history.
    pub recorder: Arc<Recorder>,
    pub(crate) dialer: Arc<dyn Dialer>,
    next_session: Arc<AtomicU64>,
    next_claim: Arc<AtomicU32>,
}

/// Requests that may wait for the writer; then clients wait, too.
const REQUESTS_UNSENT_MAX: usize = 1024;

/// Requests in one write.
const REQUESTS_PER_WRITE_MAX: usize = 256;

/// How much is read at once, in bytes.
const READ_BYTES: usize = 16 << 10;

/// One client's use of a connection to a node. The connection is closed with the last one.
#[derive(Clone)]
pub struct Session {
    client: u32,
    connection: Arc<SharedConnection>,
}

struct SharedConnection {
    number: u64,
    /// The address of the node.
    node: Name,
    recorder: Arc<Recorder>,
    requests: mpsc::Sender<Outgoing>,
    pending: Arc<Mutex<PendingCalls>>,
    /// The reader and the writer.
    _tasks: JoinSet<()>,
}

/// Something for the writer.
enum Outgoing {
    Request(Envelope<Request>),
    /// Nothing follows: the node is told that its input has ended.
    End,
}

/// A call that was sent.
pub struct SentCall {
    pub(crate) op: OpId,
    outcome: oneshot::Receiver<Outcome>,
    timeout: Duration,
}

impl Connector {
    /// Makes the one connector of a history. Its clones number their sessions together.
    pub fn new(recorder: Arc<Recorder>, dialer: Arc<dyn Dialer>) -> Self {
        Self {
            recorder,
            dialer,
            next_session: Arc::new(AtomicU64::new(1)),
            next_claim: Arc::new(AtomicU32::new(1)),
        }
    }

    /// Returns the same connector for clients on another host.
    #[must_use]
    pub fn with_dialer(self, dialer: Arc<dyn Dialer>) -> Self {
        Self { dialer, ..self }
    }

    /// Returns the number of a new claim.
    pub(crate) fn new_claim(&self) -> u32 {
        self.next_claim.fetch_add(1, Ordering::Relaxed)
    }

    /// Connects `client` to `node`.
    pub async fn open(&self, client: u32, node: &str) -> io::Result<Session> {
        let connection = timeout(OPEN_TIMEOUT, self.dialer.connect(node)).await??;
        let number = self.next_session.fetch_add(1, Ordering::Relaxed);
        Ok(Session::new(
            &self.recorder,
            number,
            connection,
            client,
            node,
        ))
    }
}

impl Session {
    fn new(
        recorder: &Arc<Recorder>,
        number: u64,
        connection: Connection,
        client: u32,
        node: &str,
    ) -> Self {
        let (read, write) = split(connection);
        let pending = PendingCalls::new(number, Arc::clone(recorder));
        let pending = Arc::new(Mutex::new(pending));
        let (requests, unsent) = mpsc::channel(REQUESTS_UNSENT_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(read_replies(read, Arc::clone(&pending)));
        tasks.spawn(write_requests(write, unsent, Arc::clone(&pending)));
        let connection = SharedConnection {
            number,
            node: node.into(),
            recorder: Arc::clone(recorder),
            requests,
            pending,
            _tasks: tasks,
        };
        Session {
            client,
            connection: Arc::new(connection),
        }
    }

    /// Returns the same session for the calls of another client.
    pub fn for_client(&self, client: u32) -> Self {
        Self {
            client,
            ..self.clone()
        }
    }

    /// Returns the address of the node.
    pub fn node(&self) -> &str {
        &self.connection.node
    }

    /// Returns true if nothing can be sent any more.
    pub fn is_over(&self) -> bool {
        self.pending().is_over
    }

    /// Returns the address that the node named as the leader's last.
    pub fn leader(&self) -> Option<String> {
        self.pending().leader.clone()
    }

    /// Returns the time of the history.
    pub(super) fn now(&self) -> u64 {
        self.connection.recorder.now()
    }

    pub(super) fn pending(&self) -> MutexGuard<'_, PendingCalls> {
        lock(&self.connection.pending)
    }

    /// Returns an acquire on this session as it is recorded.
    pub(super) fn acquire_call(
        &self,
        key: &str,
        (wait_s, lease_s): (u8, u8),
        terms: Terms,
    ) -> Call {
        Call::Acquire {
            key: key.into(),
            wait_s,
            lease_s,
            by: ClientKind::Raw,
            node: self.connection.node.clone(),
            session: self.connection.number,
            terms,
        }
    }

    /// Sends an acquire.
    pub async fn send_acquire(&self, key: &str, wait_s: u8, lease_s: u8) -> SentCall {
        let call = self.acquire_call(key, (wait_s, lease_s), Terms::default());
        let request = |op| {
            Request::Acquire(Acquire {
                wait: Wait(wait_s),
                lease: lease(lease_s),
                owner: Owner(op),
                key: parse(key),
            })
        };
        let timeout = Duration::from_secs(wait_s.into()) + SILENCE_TIMEOUT;
        let expect =
            |pending: &mut PendingCalls, op, caller| pending.expect(op, Expected::Acquire, caller);
        self.send(call, request, expect, timeout).await
    }

    /// Sends a release.
    pub async fn send_release(&self, key: &str, token: u64) -> SentCall {
        let call = Call::Release {
            key: key.into(),
            token,
            by: ClientKind::Raw,
        };
        let (token, key) = (Token::new(token), parse(key));
        let request = |_| {
            let key = key.clone();
            Request::Release(Release { token, key })
        };
        let expect = |pending: &mut PendingCalls, op, caller| {
            pending.expect_release(op, token, key.clone(), caller);
        };
        self.send(call, request, expect, SILENCE_TIMEOUT).await
    }

    /// Lets the history know when the acquire `op` has surely arrived: sends a release of no token
    /// behind it.
    pub async fn prove_arrival(&self, key: &str, op: OpId) {
        let (token, key) = (Token::new(0), parse(key));
        self.pending().expect_arrival(op, key.clone());
        self.write(Request::Release(Release { token, key })).await;
    }

    pub(super) async fn send(
        &self,
        call: Call,
        request: impl FnOnce(OpId) -> Request,
        expect: impl FnOnce(&mut PendingCalls, OpId, Caller),
        timeout: Duration,
    ) -> SentCall {
        let (caller, outcome) = oneshot::channel();
        let recorder = &self.connection.recorder;
        let level = self.pending().level.borrow().unwrap_or(Level::One);
        let mut attributes = Attributes::default();
        if call.is_urgent() {
            attributes = attributes.with(name::URGENT, "");
        } else if level >= Level::Four && call.terms().is_some_and(|terms| terms.limit > 1) {
            attributes = attributes.with(name::DETAILS, "");
        }
        let op = recorder.invoke(self.client, call);
        let request = Envelope::new(request(op), attributes);
        let is_sent = {
            let mut pending = self.pending();
            let unsupported = (request.level() > level).then_some(Refusal::Unsupported);
            let refusal = pending.is_over.then_some(Refusal::Unsent).or(unsupported);
            if let Some(refusal) = refusal {
                let unsent = Outcome::Fail(refusal);
                recorder.finish(op, unsent);
                // The receiver is below.
                let _ = caller.send(unsent);
            } else {
                expect(&mut pending, op, caller);
                pending.due = pending.due.max(Instant::now() + timeout);
            }
            refusal.is_none()
        };
        if is_sent {
            self.write(request).await;
        }
        SentCall {
            op,
            outcome,
            timeout,
        }
    }

    /// Hands a request to the writer. Without one, all calls have ended.
    pub(super) async fn write(&self, request: impl Into<Envelope<Request>>) {
        let requests = &self.connection.requests;
        let _ = requests.send(Outgoing::Request(request.into())).await;
    }

    /// Waits for the end of a call.
    pub async fn outcome(&self, sent: SentCall) -> Outcome {
        match timeout(sent.timeout, sent.outcome).await {
            Ok(outcome) => outcome.unwrap_or(Outcome::Info(UnknownReason::Lost)),
            Err(_) => {
                self.pending().close(UnknownReason::Silent);
                Outcome::Info(UnknownReason::Silent)
            }
        }
    }

    /// Acquires and waits for the answer.
    pub async fn acquire(&self, key: &str, wait_s: u8, lease_s: u8) -> Outcome {
        let sent = self.send_acquire(key, wait_s, lease_s).await;
        self.outcome(sent).await
    }

    /// Releases and waits for the answer.
    pub async fn release(&self, key: &str, token: u64) -> Outcome {
        let sent = self.send_release(key, token).await;
        self.outcome(sent).await
    }

    /// Goes away, whatever is under way: sends no more, and uses nothing of what is received.
    ///
    /// What the node had sent by then is read to the end, in the background. A grant among it was
    /// delivered, and stays though no client uses it; unread, it could not be told from one that
    /// the server must give back. If the process ends before that, its calls stay open.
    pub async fn vanish(self) {
        {
            let mut pending = self.pending();
            (pending.is_over, pending.reason_at_end) = (true, UnknownReason::Vanished);
        }
        // Without a writer the connection is over already.
        let _ = self.connection.requests.send(Outgoing::End).await;
        // If the server does not close its side, the client has vanished all the same.
        self.close_at(Instant::now() + SILENCE_TIMEOUT, UnknownReason::Vanished);
    }

    /// Sends no more. The calls under way stay open until they are due, without a client that waits
    /// for them, so that the history has late answers, and silence.
    pub fn leave(&self) {
        let mut pending = self.pending();
        if !pending.is_over {
            pending.is_over = true;
            self.close_at(pending.due, UnknownReason::Silent);
        }
    }

    /// Keeps the connection until then.
    fn close_at(&self, end: Instant, why: UnknownReason) {
        let session = self.clone();
        tokio::spawn(async move {
            sleep_until(end).await;
            session.pending().close(why);
        });
    }
}

/// Writes until nothing follows. A failure ends what is under way.
async fn write_requests(
    mut write: WriteHalf<Connection>,
    mut unsent: mpsc::Receiver<Outgoing>,
    pending: Arc<Mutex<PendingCalls>>,
) {
    let mut outgoing = Vec::with_capacity(REQUESTS_PER_WRITE_MAX);
    let mut bytes = Vec::new();
    while unsent
        .recv_many(&mut outgoing, REQUESTS_PER_WRITE_MAX)
        .await
        > 0
    {
        let mut is_end = false;
        for next in outgoing.drain(..) {
            match next {
                Outgoing::Request(request) => encode_request(&request, &mut bytes),
                Outgoing::End => is_end = true,
            }
        }
        let written = timeout(SILENCE_TIMEOUT, async {
            write.write_all(&bytes).await?;
            write.flush().await?;
            if is_end {
                write.shutdown().await?;
            }
            Ok::<_, io::Error>(())
        });
        if !matches!(written.await, Ok(Ok(()))) {
            let mut pending = lock(&pending);
            let why = pending.reason_at_end;
            pending.close(why);
            return;
        }
        bytes.clear();
    }
}

/// Reads until the connection ends.
async fn read_replies(mut read: ReadHalf<Connection>, pending: Arc<Mutex<PendingCalls>>) {
    let mut unread = Vec::new();
    loop {
        unread.reserve(READ_BYTES);
        let is_open = matches!(read.read_buf(&mut unread).await, Ok(1..));
        let mut pending = lock(&pending);
        if !is_open {
            let why = pending.reason_at_end;
            pending.close(why);
            return;
        }
        let mut consumed = 0;
        loop {
            match decode_reply(&unread[consumed..]) {
                Decode::Complete(reply, bytes) => {
                    consumed += bytes;
                    pending.receive(reply);
                }
                Decode::Incomplete(_) => break,
                Decode::Refused(reason) => {
                    let frame = unread[consumed..].escape_ascii();
                    pending.record_stray(format!("{reason:?}: {frame}"));
                    pending.close(UnknownReason::Lost);
                    return;
                }
            }
        }
        unread.drain(..consumed);
    }
}

fn lock(pending: &Mutex<PendingCalls>) -> MutexGuard<'_, PendingCalls> {
    pending.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn lease(lease_s: u8) -> Lease {
    Lease::from_seconds(lease_s).expect("workloads ask for real leases")
}

pub(super) fn parse(key: &str) -> Key {
    key.parse().expect("workloads use keys that are keys")
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;
    use wire::Reply;

    use super::*;
    use checker::history::{History, HistoryRecords, RunInfo};

    fn recorder() -> (Arc<Recorder>, HistoryRecords) {
        let records = HistoryRecords::default();
        let recorder = Recorder::new(|| 0, records.clone(), RunInfo::default());
        (Arc::new(recorder), records)
    }

    /// Has a client send an acquire and vanish. Returns the call and the server's side.
    async fn acquire_and_vanish(recorder: &Arc<Recorder>) -> (SentCall, DuplexStream) {
        let (client, server) = tokio::io::duplex(4096);
        let session = Session::new(recorder, 1, Box::pin(client), 1, "a");
        let sent = session.send_acquire("k", 1, 1).await;
        session.vanish().await;
        (sent, server)
    }

    /// Returns the history of an acquire of a client that vanishes and receives `late` then.
    async fn vanished(late: Option<Reply>) -> History {
        let (recorder, records) = recorder();
        let (sent, mut server) = acquire_and_vanish(&recorder).await;
        let mut request = Vec::new();
        server.read_to_end(&mut request).await.unwrap();
        assert!(!request.is_empty());
        if let Some(late) = late {
            let mut bytes = Vec::new();
            wire::encode_reply(&late, &mut bytes);
            server.write_all(&bytes).await.unwrap();
        }
        drop(server);
        // It comes to its end, one way or the other.
        let _ = sent.outcome.await;
        recorder.flush().unwrap();
        History::of(records.take()).unwrap()
    }

    #[tokio::test]
    async fn what_was_delivered_to_a_client_that_vanished_is_known() {
        let granted = Reply::Granted {
            token: Token::new(9),
            owner: Owner(1),
            key: parse("k"),
        };
        let history = vanished(Some(granted)).await;
        assert_eq!(history.operations[0].grant().unwrap().token, 9);
        let history = vanished(None).await;
        let outcome = history.operations[0].outcome;
        assert_eq!(outcome, Outcome::Info(UnknownReason::Vanished));
    }

    #[test]
    fn a_client_whose_process_ends_before_it_has_read_all_has_not_vanished() {
        let (recorder, records) = recorder();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().unwrap();
        let _unanswered = runtime.block_on(acquire_and_vanish(&recorder));
        drop(runtime);
        recorder.flush().unwrap();
        let history = History::of(records.take()).unwrap();
        let outcome = history.operations[0].outcome;
        assert_eq!(outcome, Outcome::Info(UnknownReason::Open));
    }
}
