//! The sockets of the scripted nodes. They pass bytes on and decide nothing.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::event::{Event, SessionId};

/// The pause between the pieces of one write, so that they are read one by one.
const PIECE_PAUSE: Duration = Duration::from_millis(2);

/// The most bytes that are read at once.
const READ_BYTES: usize = 4096;

/// The sending end of a connection: what is sent here is written, piece by piece. Its drop closes
/// the connection's side.
pub(super) type Writer = UnboundedSender<Vec<Vec<u8>>>;

/// An event, and the writer of a new connection.
pub(super) type NetworkEvent = (Event, Option<(SessionId, Writer)>);

/// Listens for connections to `count` nodes as long as `tasks` lives. Returns their addresses.
pub(super) async fn listen(
    count: usize,
    events: &UnboundedSender<NetworkEvent>,
    tasks: &mut JoinSet<()>,
) -> io::Result<Vec<String>> {
    let sessions = Arc::new(AtomicU64::new(1));
    let mut addresses = Vec::new();
    for node in 1..=count {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        addresses.push(listener.local_addr()?.to_string());
        tasks.spawn(accept(
            listener,
            node,
            Arc::clone(&sessions),
            events.clone(),
        ));
    }
    Ok(addresses)
}

async fn accept(
    listener: TcpListener,
    node: usize,
    sessions: Arc<AtomicU64>,
    events: UnboundedSender<NetworkEvent>,
) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let session = sessions.fetch_add(1, Ordering::Relaxed);
        let (writer, pieces) = unbounded_channel();
        let event = Event::Connected { session, node };
        // The receiver is gone when the case has ended, and so is this task then.
        let _ = events.send((event, Some((session, writer))));
        connections.spawn(serve(stream, session, pieces, events.clone()));
    }
}

async fn serve(
    stream: TcpStream,
    session: SessionId,
    pieces: UnboundedReceiver<Vec<Vec<u8>>>,
    events: UnboundedSender<NetworkEvent>,
) {
    // It only makes pieces arrive together.
    let _ = stream.set_nodelay(true);
    let (input, output) = stream.into_split();
    // A client that is gone is noticed by the reader.
    let (_, _) = tokio::join!(write(output, pieces), read(input, session, &events));
}

async fn write(
    mut output: OwnedWriteHalf,
    mut writes: UnboundedReceiver<Vec<Vec<u8>>>,
) -> io::Result<()> {
    while let Some(pieces) = writes.recv().await {
        for (index, piece) in pieces.iter().enumerate() {
            if index > 0 {
                tokio::time::sleep(PIECE_PAUSE).await;
            }
            output.write_all(piece).await?;
        }
    }
    output.shutdown().await
}

async fn read(
    mut input: OwnedReadHalf,
    session: SessionId,
    events: &UnboundedSender<NetworkEvent>,
) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let count = input.read(&mut buffer).await.unwrap_or(0);
        let event = match buffer.get(..count) {
            None | Some([]) => Event::Disconnected(session),
            Some(bytes) => Event::Received {
                session,
                bytes: bytes.to_vec(),
            },
        };
        let _ = events.send((event, None));
        if count == 0 {
            return;
        }
    }
}
