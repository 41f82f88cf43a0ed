//! The clients: they hold as many keys as the table is to have, and exchange them for others all
//! the time.
//!
//! They speak the protocol and send many requests at once, because twenty thousand keys are to be
//! held, and asked for after each power cut, within seconds.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use wire::{
    Acquire, Decode, Key, LEASE_SECONDS_MAX, Lease, Owner, Release, Reply, Request, Token, Wait,
    decode_reply, encode_request,
};

use super::expected::{ExpectedGrant, ExpectedGrants};
use crate::dial::connect;
use callers::Connection;
use checker::history::{Recorder, S};

/// How many clients there are. Each has one batch of requests under way, which is one log entry or
/// two.
const CLIENTS: usize = 12;

/// Most requests in one batch, and most keys that are exchanged in one.
const BATCH_MAX: usize = 64;
const EXCHANGED_MAX: usize = 12;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node may take to accept a client and to name the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(200);

/// After a node that did not serve.
const PAUSE: Duration = Duration::from_millis(20);

/// How long a key's name is: long ones fill the log sooner.
const NAME_BYTES: usize = 100;

/// The clients of a cluster, and what they are told.
#[derive(Clone)]
pub(super) struct Load {
    nodes: Vec<String>,
    /// Has the clock.
    recorder: Arc<Recorder>,
    expected: Arc<Mutex<ExpectedGrants>>,
    /// How many keys are to be held.
    keys: usize,
}

/// A request of a batch. Keys are numbers here.
enum BatchItem {
    Acquire(u64),
    Release(u64, ExpectedGrant),
}

impl Load {
    pub(super) fn new(nodes: Vec<String>, recorder: Arc<Recorder>, keys: usize) -> Self {
        Self {
            nodes,
            recorder,
            expected: Arc::default(),
            keys,
        }
    }

    pub(super) fn expected(&self) -> MutexGuard<'_, ExpectedGrants> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Holds and exchanges keys until the tasks are dropped.
    pub(super) fn start(&self, random: &mut fastrand::Rng) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for _ in 0..CLIENTS {
            tasks.spawn(self.clone().exchange(random.fork()));
        }
        tasks
    }

    async fn exchange(self, mut random: fastrand::Rng) {
        loop {
            if let Ok(mut connection) = LeaderConnection::open_any(&self.nodes).await {
                loop {
                    let batch = self.next_batch(&mut random);
                    if batch.is_empty() || connection.send(&self, batch).await.is_err() {
                        break;
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Releases some keys and asks for others; for more of them as long as there are too few.
    fn next_batch(&self, random: &mut fastrand::Rng) -> Vec<BatchItem> {
        let mut expected = self.expected();
        let missing = self.keys.saturating_sub(expected.len());
        let exchanged = random.usize(1..=EXCHANGED_MAX);
        let mut batch = Vec::new();
        if missing < BATCH_MAX {
            let old = std::iter::from_fn(|| expected.take_oldest()).take(exchanged);
            batch.extend(old.map(|(key, grant)| BatchItem::Release(key, grant)));
        }
        let wanted = if expected.len() > self.keys {
            0
        } else {
            (missing + exchanged).min(BATCH_MAX)
        };
        batch.extend(expected.new_keys(wanted).map(BatchItem::Acquire));
        batch
    }

    /// Waits until nearly all keys are held. Returns false if that takes too long.
    pub(super) async fn fill(&self, time: Duration) -> bool {
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            if self.expected().len() * 10 >= self.keys * 9 {
                return true;
            }
            sleep(PAUSE).await;
        }
        false
    }

    /// Takes one more key. Returns false if it was not granted in time.
    pub(super) async fn is_served_within(&self, time: Duration) -> bool {
        let served = timeout(time, async {
            loop {
                let before = self.expected().len();
                if let Ok(mut connection) = LeaderConnection::open_any(&self.nodes).await {
                    let one = self
                        .expected()
                        .new_keys(1)
                        .map(BatchItem::Acquire)
                        .collect();
                    if connection.send(self, one).await.is_ok() && self.expected().len() > before {
                        return;
                    }
                }
                sleep(PAUSE).await;
            }
        });
        served.await.is_ok()
    }

    /// Returns the time on the clock that leases are counted with.
    pub(super) fn now(&self) -> u64 {
        self.recorder.now()
    }
}

/// A connection to the leader.
struct LeaderConnection {
    node: String,
    connection: Connection,
    unread: Vec<u8>,
}

impl LeaderConnection {
    /// Connects to the first node that names itself as the leader.
    async fn open_any(nodes: &[String]) -> io::Result<Self> {
        for node in nodes {
            if let Ok(Ok(connection)) = timeout(LEADER_TIMEOUT, Self::open(node)).await {
                return Ok(connection);
            }
        }
        Err(ErrorKind::NotConnected.into())
    }

    async fn open(node: &str) -> io::Result<Self> {
        let mut connection = Self {
            node: node.to_owned(),
            connection: connect(None, node).await?,
            unread: Vec::new(),
        };
        match connection.reply().await? {
            Reply::Leader(leader) if leader == node => Ok(connection),
            _ => Err(ErrorKind::NotConnected.into()),
        }
    }

    async fn reply(&mut self) -> io::Result<Reply> {
        loop {
            match decode_reply(&self.unread) {
                Decode::Complete(reply, consumed) => {
                    self.unread.drain(..consumed);
                    return Ok(reply);
                }
                Decode::Refused(_) => return Err(ErrorKind::InvalidData.into()),
                Decode::Incomplete(_) => {}
            }
            if self.connection.read_buf(&mut self.unread).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Sends a batch at once and waits for all answers. Each counts as soon as it was read.
    async fn send(&mut self, load: &Load, batch: Vec<BatchItem>) -> io::Result<()> {
        let called = load.now();
        let mut bytes = Vec::new();
        for item in &batch {
            encode_request(&request(item), &mut bytes);
        }
        timeout(ANSWER_TIMEOUT, async {
            self.connection.write_all(&bytes).await?;
            self.connection.flush().await?;
            let mut unanswered = batch.len();
            while unanswered > 0 {
                match self.reply().await? {
                    Reply::Leader(leader) if leader == self.node => continue,
                    Reply::Leader(_) | Reply::Moved(_) | Reply::Error(_) => {
                        return Err(ErrorKind::NotConnected.into());
                    }
                    answer => load.count_answer(&answer, called, &batch),
                }
                unanswered -= 1;
            }
            Ok(())
        })
        .await?
    }
}

impl Load {
    /// Takes in an answer to a batch that was sent at `called`.
    fn count_answer(&self, answer: &Reply, called: u64, batch: &[BatchItem]) {
        let now = self.now();
        match answer {
            Reply::Granted { token, owner, .. } => {
                let lease = u64::from(LEASE_SECONDS_MAX) * S;
                let grant = ExpectedGrant {
                    token: token.get(),
                    until: called + lease,
                };
                self.expected().granted(owner.0, grant, now);
            }
            Reply::NotCurrent { token, .. } => {
                let released = batch.iter().find_map(|item| match item {
                    BatchItem::Release(key, grant) if grant.token == token.get() => {
                        Some((*key, *grant))
                    }
                    _ => None,
                });
                if let Some((key, grant)) = released {
                    self.expected().not_current(key, grant, now);
                }
            }
            _ => {}
        }
    }
}

fn request(item: &BatchItem) -> Request {
    match item {
        BatchItem::Acquire(key) => Request::Acquire(Acquire {
            wait: Wait(0),
            lease: Lease::from_seconds(LEASE_SECONDS_MAX).expect("it is the longest lease"),
            owner: Owner(*key),
            key: wire_key(*key),
        }),
        BatchItem::Release(key, grant) => Request::Release(Release {
            token: Token::new(grant.token),
            key: wire_key(*key),
        }),
    }
}

fn wire_key(key: u64) -> Key {
    key_name(key).parse().expect("digits make a key")
}

/// Returns a key's name: its number, with zeros before it.
pub(super) fn key_name(key: u64) -> String {
    format!("{key:0>NAME_BYTES$}")
}
