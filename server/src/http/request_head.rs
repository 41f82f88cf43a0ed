//! Waits for the head of a request without taking it out of the socket.
//!
//! Handles: *connections that send no request, or half of one.* An HTTP connection has buffers of
//! 16 KiB from its beginning. Here a connection has none until its request can be answered.

use std::io::{self, ErrorKind};

use rustix::net::{RecvFlags, recv};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Most bytes in the head of a request.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Most header fields of a request.
pub(crate) const HEAD_FIELDS_MAX: usize = 64;

/// Returns when the head is complete, malformed or too long, or when the client sends no more.
pub(crate) async fn arrived(stream: &TcpStream) -> io::Result<()> {
    while !stream.ready(Interest::READABLE).await?.is_read_closed() {
        match stream.try_io(Interest::READABLE, || peek(stream)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            done => return done,
        }
    }
    Ok(())
}

/// Fails with [`ErrorKind::WouldBlock`] if more bytes are needed. The runtime then waits for them.
fn peek(stream: &TcpStream) -> io::Result<()> {
    let mut bytes = [0; HEAD_BYTES_MAX];
    let (count, _) = recv(stream, &mut bytes[..], RecvFlags::PEEK)?;
    let mut fields = [httparse::EMPTY_HEADER; HEAD_FIELDS_MAX];
    match httparse::Request::new(&mut fields).parse(&bytes[..count]) {
        Ok(httparse::Status::Partial) if count < HEAD_BYTES_MAX => {
            Err(ErrorKind::WouldBlock.into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn half_a_head_waits_for_its_end_and_no_byte_is_taken() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (half, too_long) = ("GET / HTTP/1.1\r\nHost: ", "x".repeat(HEAD_BYTES_MAX));
        for rest in [Some("a\r\n\r\n"), Some("\0"), Some(&too_long), None] {
            let mut client = TcpStream::connect(listener.local_addr()?).await?;
            let (mut server, _) = listener.accept().await?;
            client.write_all(half.as_bytes()).await?;
            server.readable().await?;
            assert!(timeout(Duration::ZERO, arrived(&server)).await.is_err());
            match rest {
                Some(rest) => client.write_all(rest.as_bytes()).await?,
                None => client.shutdown().await?,
            }
            timeout(Duration::from_secs(60), arrived(&server)).await??;
            assert_eq!(server.read_u8().await?, b'G');
        }
        Ok(())
    }
}
