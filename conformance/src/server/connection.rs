//! One connection to the server under test.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use wire::envelope::decode_reply;
use wire::{
    AuthToken, Decode, Envelope, Nonce, Reply, Request, Token, decode_challenge, digest,
    encode_request,
};

/// The time limit for everything that the server has to do at once. The machine may be busy.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The pause after each byte of what is sent in pieces.
const BYTE_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    pub(super) nonce: Nonce,
}

impl Connection {
    /// Connects, and proves `auth_token`.
    pub(super) async fn open(address: &str, auth_token: &AuthToken) -> Result<Self, String> {
        let opening = async {
            let mut stream = TcpStream::connect(address).await.map_err(text)?;
            stream.set_nodelay(true).map_err(text)?;
            let mut input = Vec::new();
            loop {
                match decode_challenge(&input) {
                    Decode::Complete(nonce, consumed) => {
                        input.drain(..consumed);
                        let mut proof = digest(auth_token, &nonce).to_vec();
                        proof.push(b'\n');
                        stream.write_all(&proof).await.map_err(text)?;
                        return Ok(Self {
                            stream,
                            input,
                            nonce,
                        });
                    }
                    Decode::Incomplete(_) => {}
                    Decode::Refused(reason) => return Err(format!("no challenge: {reason}")),
                }
                if stream.read_buf(&mut input).await.map_err(text)? == 0 {
                    return Err("it closed the connection without a challenge".into());
                }
            }
        };
        let opened = timeout(ANSWER_TIMEOUT, opening).await;
        let opened = opened.unwrap_or_else(|_| Err("there was no challenge in time".into()));
        opened.map_err(|why| format!("{address}: {why}"))
    }

    /// Writes all at once, or with a pause after each byte.
    pub(super) async fn write(&mut self, bytes: &[u8], in_pieces: bool) -> Result<(), String> {
        let size = if in_pieces { 1 } else { bytes.len().max(1) };
        for piece in bytes.chunks(size) {
            self.stream.write_all(piece).await.map_err(text)?;
            if in_pieces {
                tokio::time::sleep(BYTE_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Ends the server's input; its answers still come.
    pub(super) async fn end_input(&mut self) -> Result<(), String> {
        self.stream.shutdown().await.map_err(text)
    }

    /// Returns the next answer, or `None` at the end. News of the leader is skipped.
    pub(super) async fn answer(
        &mut self,
        within: Duration,
    ) -> Result<Option<Envelope<Reply>>, String> {
        let answer = async {
            loop {
                match decode_reply(&self.input) {
                    wire::Decode::Complete(reply, consumed) => {
                        self.input.drain(..consumed);
                        if !matches!(reply.message, Reply::Leader(_)) {
                            return Ok(Some(reply));
                        }
                        continue;
                    }
                    wire::Decode::Incomplete(_) => {}
                    wire::Decode::Refused(reason) => {
                        let bytes = self.input.escape_ascii();
                        return Err(format!("a malformed frame ({reason}): {bytes}"));
                    }
                }
                // A connection that is reset has ended as well.
                if self.stream.read_buf(&mut self.input).await.unwrap_or(0) == 0 {
                    return Ok(None);
                }
            }
        };
        let answer = timeout(within, answer).await;
        answer.unwrap_or_else(|_| Err(format!("no answer within {} s", within.as_secs())))
    }

    /// Returns the answer to a release of token 0, which changes nothing: a node that serves says
    /// `N`, another one refuses.
    pub(super) async fn probe(&mut self) -> Result<Option<Reply>, String> {
        let probe = Request::Release(wire::Release {
            token: Token::new(0),
            key: "probe".parse().expect("it is a key"),
        });
        Ok(self.ask(&probe).await?.map(|reply| reply.message))
    }

    /// Sends a request, and returns the next answer.
    pub(super) async fn ask(
        &mut self,
        request: &Request,
    ) -> Result<Option<Envelope<Reply>>, String> {
        let mut bytes = Vec::new();
        encode_request(request, &mut bytes);
        self.write(&bytes, false).await?;
        self.answer(ANSWER_TIMEOUT).await
    }
}

fn text(error: std::io::Error) -> String {
    error.to_string()
}
