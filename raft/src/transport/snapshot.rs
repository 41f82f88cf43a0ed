//! Sends and receives snapshots.
//!
//! A snapshot is announced with its size, and then sent in chunks. Each chunk is acknowledged
//! before the next is sent, so at most one is in the socket buffers. On a slow link the transfer
//! therefore shares the bandwidth with heartbeats, instead of delaying them. The last chunk is
//! acknowledged once the snapshot is installed.
//!
//! The transfer guards against these faults:
//!
//! - *A corrupt, lost or duplicated chunk.* Each chunk has a checksum of everything up to its end.
//! - *A wrong size.* The size is checked against the maximum, memory grows only as data arrives,
//!   and a snapshot that is longer or shorter than announced is refused.
//! - *Many snapshots at once.* The receiver accepts a limited number, and refuses the rest.
//! - *A sender or receiver that stalls.* Each step has a timeout.

use std::time::Duration;

use bytes::Bytes;
use openraft::Raft;
use openraft::raft::SnapshotResponse;
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::type_config::alias::SnapshotOf;
use support::metrics::Counter;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connection::Connection;
use super::error::Error;
use super::messages::{
    self, Answer, Denial, MessageKind, SNAPSHOT_BYTES_MAX, SnapshotBegin, SnapshotChunk,
};
use super::promises;
use super::raft_messages::ChunkAnswer;
use crate::type_config::{TypeConfig, Vote};

/// Length of a chunk in bytes.
const CHUNK_BYTES: usize = 256 * 1024;

/// Time limit for one chunk and its answer.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for the receiver to install the snapshot: it writes and syncs all of it.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of snapshots that a node receives at one time. It is 2 so that a new leader
/// can send one while the old leader's transfer has not timed out yet.
const RECEIVED_AT_ONCE_MAX: usize = 2;

/// The snapshots that this node is receiving, on all connections.
pub(super) struct Reception {
    /// One permit is taken for each snapshot, from its announcement until it is installed.
    permits: Semaphore,
    /// The number of chunks that have been received, of all snapshots.
    chunks: Counter,
    /// One permit is taken for each snapshot that is being installed. This semaphore limits
    /// nothing, and only serves as a counter for [`Reception::progress`].
    installs: Semaphore,
}

impl Reception {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(RECEIVED_AT_ONCE_MAX),
            chunks: Counter::default(),
            installs: Semaphore::new(RECEIVED_AT_ONCE_MAX),
        }
    }

    /// Returns the number of chunks received so far, so that a caller can tell that a transfer is
    /// progressing. Returns `None` during an installation, in which no chunks arrive.
    pub(super) fn progress(&self) -> Option<u64> {
        (self.installs.available_permits() == RECEIVED_AT_ONCE_MAX).then(|| self.chunks.get())
    }
}

/// Sends one snapshot and waits until the peer has installed it.
pub(super) async fn send(
    connection: &mut Connection,
    vote: Vote,
    snapshot: &SnapshotOf<TypeConfig, Bytes>,
) -> Result<SnapshotResponse<TypeConfig>, Error> {
    let data = &snapshot.snapshot;
    let bytes = data.len() as u64;
    if bytes > SNAPSHOT_BYTES_MAX {
        return Err(Error::Malformed("the snapshot is above the maximum size"));
    }
    let begin = SnapshotBegin {
        vote,
        meta: snapshot.meta.clone(),
        bytes,
    };
    let step = messages::ask(connection, MessageKind::SnapshotBegin, &begin);
    let () = with_timeout(CHUNK_TIMEOUT, step).await?;

    let mut hasher = crc32fast::Hasher::new();
    let mut start = 0;
    loop {
        let end = data.len().min(start + CHUNK_BYTES);
        let data = data.slice(start..end);
        hasher.update(&data);
        let chunk = SnapshotChunk {
            crc: hasher.clone().finalize(),
            data,
        };
        let is_last = end as u64 == bytes;
        let time_limit = if is_last {
            INSTALL_TIMEOUT
        } else {
            CHUNK_TIMEOUT
        };
        let step = messages::ask(connection, MessageKind::SnapshotChunk, &chunk);
        let ChunkAnswer(answer) = with_timeout(time_limit, step).await?;
        // The reply to the last chunk, and only that reply, has the receiver's vote.
        match answer {
            Some(vote) if is_last => return Ok(SnapshotResponse::new(vote)),
            None if !is_last => start = end,
            _ => return Err(Error::Malformed("a reply to a different chunk")),
        }
    }
}

/// Receives and installs snapshots of the peer `from` until it closes the connection.
pub(super) async fn serve<SM>(
    connection: &mut Connection,
    from: u64,
    raft: &Raft<TypeConfig, SM>,
    reception: &Reception,
    idle_timeout: Duration,
) -> Result<(), Error>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    while let Some(frame) = with_timeout(idle_timeout, connection.next_frame()).await? {
        let content = content_of(MessageKind::SnapshotBegin, &frame)?;
        let begin = messages::decode_snapshot_begin(from, &content)?;
        let Ok(_permit) = reception.permits.try_acquire() else {
            answer::<()>(connection, MessageKind::SnapshotBegin, Err(Denial::Busy)).await?;
            continue;
        };
        answer(connection, MessageKind::SnapshotBegin, Ok(())).await?;
        let data = receive(connection, begin.bytes, &reception.chunks).await?;
        let last = begin.meta.last_log_id;
        let snapshot = Snapshot {
            meta: begin.meta,
            snapshot: data,
        };
        let installing = async {
            // Count this installation until the guard is dropped. It always gets a permit, because
            // there are as many as for receiving.
            let _installing = reception.installs.try_acquire();
            // An error means that Raft has stopped, which is reported as a denial below.
            let installed = raft.install_full_snapshot(begin.vote, snapshot).await.ok();
            // The same vote in the reply means that this node accepted the sender as its leader. A
            // simulation then checks that the snapshot is really durable.
            if installed
                .as_ref()
                .is_some_and(|answer| answer.vote == begin.vote)
            {
                promises::entries(&begin.vote, last);
            }
            let answer = installed.map(|response| ChunkAnswer(Some(response.vote)));
            Ok(answer.ok_or(Denial::Stopped))
        };
        let installed = with_timeout(INSTALL_TIMEOUT, installing).await?;
        answer(connection, MessageKind::SnapshotChunk, installed).await?;
    }
    Ok(())
}

/// Receives all chunks of a snapshot of `bytes` bytes. It does not answer the last chunk, because
/// the caller does that once the snapshot is installed.
async fn receive(
    connection: &mut Connection,
    bytes: u64,
    chunks: &Counter,
) -> Result<Bytes, Error> {
    let mut data = Vec::new();
    let mut hasher = crc32fast::Hasher::new();
    loop {
        let frame = with_timeout(CHUNK_TIMEOUT, connection.expect_frame()).await?;
        let chunk: SnapshotChunk =
            messages::decode(&content_of(MessageKind::SnapshotChunk, &frame)?)?;
        hasher.update(&chunk.data);
        if hasher.clone().finalize() != chunk.crc {
            return Err(Error::Malformed(
                "a snapshot that does not match its checksum",
            ));
        }
        let received = (data.len() + chunk.data.len()) as u64;
        // Refuse more bytes than were announced. Also refuse an empty chunk before the end, because
        // such chunks would let a peer keep the transfer open forever.
        if received > bytes || (chunk.data.is_empty() && received < bytes) {
            return Err(Error::Malformed(
                "a snapshot whose size is not as announced",
            ));
        }
        data.extend_from_slice(&chunk.data);
        chunks.add_one();
        if received == bytes {
            return Ok(data.into());
        }
        answer(
            connection,
            MessageKind::SnapshotChunk,
            Ok(ChunkAnswer(None)),
        )
        .await?;
    }
}

/// Returns the content of `frame`, or an error if its message is not of this `kind`.
fn content_of(kind: MessageKind, frame: &Bytes) -> Result<Bytes, Error> {
    match messages::split(frame)? {
        (got, content) if got == kind => Ok(content),
        _ => Err(Error::Malformed(
            "a message that does not belong to a snapshot",
        )),
    }
}

async fn answer<T: serde::Serialize>(
    connection: &mut Connection,
    kind: MessageKind,
    answer: Answer<T>,
) -> Result<(), Error> {
    with_timeout(
        CHUNK_TIMEOUT,
        connection.send(|out| messages::encode(kind, &answer, out)),
    )
    .await
}

async fn with_timeout<T>(
    time_limit: Duration,
    step: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(time_limit, step)
        .await
        .unwrap_or(Err(Error::Timeout(time_limit)))
}
