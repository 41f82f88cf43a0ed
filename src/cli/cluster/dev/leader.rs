//! Watches which node leads, as any client can: each node announces the leader to its sessions.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use wire::{AuthToken, Decode, Reply, decode_challenge, decode_reply, digest};

/// Pause between two attempts to reach a node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a node may take to accept a connection, and again to greet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest line accepted from a node, in bytes.
const LINE_BYTES_MAX: u64 = 256;

/// Sends the address of each leader that the node at `address` names, until the receiver is gone.
pub(super) async fn watch(address: String, leaders: mpsc::Sender<String>) {
    while !leaders.is_closed() {
        // A node that can't be reached is tried again: the end of its process is reported
        // elsewhere.
        let _ = follow(&address, &leaders).await;
        sleep(RETRY_PAUSE).await;
    }
}

async fn follow(address: &str, leaders: &mpsc::Sender<String>) -> io::Result<()> {
    let mut stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    let (read, mut write) = stream.split();
    let mut lines = BufReader::new(read);
    let challenge = timeout(CONNECT_TIMEOUT, next_line(&mut lines)).await??;
    let Decode::Complete(nonce, _) = decode_challenge(challenge.as_bytes()) else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    write
        .write_all(&digest(&AuthToken::default(), &nonce))
        .await?;
    write.write_all(b"\n").await?;
    loop {
        let line = next_line(&mut lines).await?;
        let Decode::Complete(Reply::Leader(leader), _) = decode_reply(line.as_bytes()) else {
            continue;
        };
        if leaders.send(leader).await.is_err() {
            return Ok(());
        }
    }
}

/// Reads the next line, newline included.
async fn next_line(lines: &mut (impl AsyncBufReadExt + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    lines.take(LINE_BYTES_MAX).read_line(&mut line).await?;
    if line.ends_with('\n') {
        Ok(line)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
