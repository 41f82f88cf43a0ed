//! The server's side of the authentication: challenge, one line, verdict.
//!
//! It has no time limit of its own: the caller bounds it together with the TLS handshake.
//!
//! A client may send its digest and its first requests at once. So a server that stops meanwhile
//! says so (`E not_active`) instead of just closing: none of those requests was carried out.

use std::pin::pin;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use wire::{
    AuthToken, Decode, NONCE_RANDOM_BYTES, Nonce, Reason, Reply, decode_line, encode_reply,
};

use super::read_buffer::ReadBuffer;
use super::stream::ClientStream;

/// Reasons why a client is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeError {
    /// The client was refused, and told why.
    Refused(Reason),
    /// The connection ended.
    Lost,
    /// The system has no random bytes for a challenge.
    NoRandomness,
}

/// Challenges the client and checks its answer. Returns the token that it has proven, and the bytes
/// that it sent behind the answer. Refuses the client with `E not_active` when `stopped` resolves
/// before the answer is there.
pub(super) async fn authenticate<T: ClientStream>(
    stream: &mut T,
    tokens: &[AuthToken],
    stopped: impl Future<Output = ()>,
) -> Result<(AuthToken, ReadBuffer), HandshakeError> {
    let mut stopped = pin!(stopped);
    let nonce = nonce()?;
    send(stream, &nonce.challenge()).await?;
    let mut received = ReadBuffer::new();
    let verdict = loop {
        match decode_line(received.pending()) {
            Decode::Complete(answer, consumed) => {
                let proven = wire::identify(answer, &nonce, tokens);
                received.consume(consumed);
                break proven.ok_or(Reason::AuthFailed);
            }
            Decode::Refused(reason) => break Err(reason),
            Decode::Incomplete(_) => tokio::select! {
                read = stream.read(received.room()) => match read {
                    Ok(count @ 1..) => received.filled(count),
                    Ok(0) | Err(_) => return Err(HandshakeError::Lost),
                },
                () = &mut stopped => break Err(Reason::NotActive),
            },
        }
    };
    match verdict {
        Ok(position) => Ok((tokens[position].clone(), received)),
        Err(reason) => Err(refuse(stream, reason).await),
    }
}

/// Sends the client the reason why it gets no session.
pub(super) async fn refuse<T: ClientStream>(stream: &mut T, reason: Reason) -> HandshakeError {
    let mut last = Vec::new();
    encode_reply(&Reply::Error(reason), &mut last);
    let sent = send(stream, &last).await;
    sent.err().unwrap_or(HandshakeError::Refused(reason))
}

fn nonce() -> Result<Nonce, HandshakeError> {
    let mut random = [0; NONCE_RANDOM_BYTES];
    getrandom::fill(&mut random).map_err(|_| HandshakeError::NoRandomness)?;
    Ok(Nonce::from_random(random))
}

async fn send<T: ClientStream>(stream: &mut T, bytes: &[u8]) -> Result<(), HandshakeError> {
    stream
        .write_all(bytes)
        .await
        .map_err(|_| HandshakeError::Lost)?;
    stream.flush().await.map_err(|_| HandshakeError::Lost)
}
