//! Faults with a session of their own, which takes no lock.

use std::io;

use callers::{Connection, Dialer, IdleSession};
use checker::history::EventKind;
use tokio::io::AsyncWriteExt;
use wire::{Release, Request, Token, encode_request};

use super::fault::Fault;
use super::process::stop;
use crate::context::{HostId, enter};

/// The requests that a client sends in a millisecond while it reads no answer.
const UNREAD_PER_MS: usize = 16;

/// The length of their key. A full batch of them fits into the small segments of simulated nodes.
const KEY_BYTES: usize = 32;

/// Sends requests and reads no answer. The server has to end the session and serve the others.
pub(super) async fn never_read(mut fault: Fault) {
    let node = fault.aim();
    flood(&fault, node).await;
}

/// Sends releases, each of which goes into the log, until the node ends the session.
pub(super) async fn flood(fault: &Fault, node: usize) {
    let Ok(mut session) = connect(fault, node).await else {
        return;
    };
    let key = "k".repeat(KEY_BYTES).parse().expect("it is a key");
    let mut frame = Vec::new();
    encode_request(
        &Request::Release(Release {
            token: Token::new(0),
            key,
        }),
        &mut frame,
    );
    while session
        .write_all(&frame.repeat(UNREAD_PER_MS))
        .await
        .is_ok()
    {
        fault.sleep(1).await;
    }
}

/// Stops a node in order. An idle session has to hear `E not_active` last.
pub(super) async fn stop_with_idle_session(mut fault: Fault) {
    let node = fault.aim();
    let session = async { IdleSession::open(connect(&fault, node).await?).await };
    let Ok(session) = session.await else {
        return;
    };
    stop(&fault, node).await;
    if session.has_ended_silently().await {
        let node = fault.node(node).address();
        let how = "in a planned stop, without a last word to a session".to_owned();
        fault
            .cluster()
            .recorder
            .write(EventKind::Died { node, how });
    }
}

/// Opens a session from the last host.
async fn connect(fault: &Fault, node: usize) -> io::Result<Connection> {
    let address = fault.node(node).address();
    enter(HostId(fault.network.hosts() - 1));
    fault.network.connect(&address).await
}
