//! Encodes and decodes length-prefixed frames, without any I/O.
//!
//! A frame is a `u32` length (big endian) and that many bytes. The decoder guards against these
//! faults:
//!
//! - *A wrong length.* The length is first checked against the maximum, so `0xFFFF_FFFF` closes the
//!   connection. Even a valid length allocates nothing by itself: the buffer grows only as bytes
//!   arrive.
//! - *Peers without the secret.* Until the peer has proved that it knows the secret, the maximum
//!   length is [`HANDSHAKE_FRAME_BYTES_MAX`]. So an unauthenticated connection has a buffer of a
//!   few hundred bytes, which grows to about a kilobyte.
//! - *A stream that ends inside a frame.* [`FrameDecoder::is_between_frames`] distinguishes that
//!   from an end between two frames, which can be a clean close.

use bytes::{Buf, BytesMut};

/// The maximum length of a frame before the peer has proved that it knows the secret, in bytes.
pub(super) const HANDSHAKE_FRAME_BYTES_MAX: usize = 1024;

/// The maximum length of a frame from an authenticated peer, in bytes. The coordinator keeps each
/// log entry far smaller, and a request with many entries is divided into several frames
/// ([`append_entries`](super::append_entries)).
pub(super) const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Free space for one read, in bytes.
const READ_BYTES: usize = 16 * 1024;

/// Length of the prefix of each frame, in bytes.
const LENGTH_BYTES: usize = 4;

/// A frame that exceeds the maximum length, whether announced by the peer or about to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {length} bytes where at most {max} are allowed")]
pub struct FrameTooLong {
    /// The length of the frame in bytes.
    pub length: usize,
    /// The maximum length in bytes.
    pub max: usize,
}

/// Divides a stream of bytes into frames.
#[derive(Debug)]
pub(super) struct FrameDecoder {
    buffer: BytesMut,
    frame_bytes_max: usize,
}

impl FrameDecoder {
    /// Creates a decoder that refuses frames above `frame_bytes_max`.
    pub(super) fn new(frame_bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            frame_bytes_max,
        }
    }

    /// Changes the maximum length for frames that have not been decoded yet.
    pub(super) fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.frame_bytes_max = bytes;
    }

    /// Returns the content of the next frame, or `None` until all of it has arrived.
    pub(super) fn next(&mut self) -> Result<Option<BytesMut>, FrameTooLong> {
        let Some(prefix) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
        if length > self.frame_bytes_max {
            return Err(FrameTooLong {
                length,
                max: self.frame_bytes_max,
            });
        }
        if self.buffer.len() - LENGTH_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        Ok(Some(self.buffer.split_to(length)))
    }

    /// Returns the buffer for the next read to append to. It has free space for about one read; a
    /// full buffer doubles, so its size stays proportional to the bytes received.
    pub(super) fn read_buffer(&mut self) -> &mut BytesMut {
        // After the handshake this is `READ_BYTES`. Before, it is only about a quarter of the small
        // maximum frame length. So a flood of unauthenticated connections uses little memory.
        let wanted = READ_BYTES.min(self.frame_bytes_max / 4 + LENGTH_BYTES);
        // Half of `wanted` is still enough for a read, so do not reserve after every small frame.
        if self.buffer.capacity() - self.buffer.len() < wanted / 2 {
            self.buffer.reserve(wanted);
        }
        &mut self.buffer
    }

    /// Returns true if no byte of the next frame has arrived.
    pub(super) fn is_between_frames(&self) -> bool {
        self.buffer.is_empty()
    }
}

/// Appends one frame to `out`. `encode` appends the content, so that it is never copied. After an
/// error `out` is unchanged.
pub(super) fn write_frame<E: From<FrameTooLong>>(
    out: &mut Vec<u8>,
    max: usize,
    encode: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let start = out.len();
    // Leave room for the length, which is known only after encoding.
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    let encoded = encode(out);
    let length = out.len() - start - LENGTH_BYTES;
    let checked = encoded.and_then(|()| match u32::try_from(length) {
        Ok(prefix) if length <= max => Ok(prefix),
        _ => Err(FrameTooLong { length, max }.into()),
    });
    match checked {
        Ok(prefix) => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&prefix.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(content: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        write_frame::<FrameTooLong>(&mut out, FRAME_BYTES_MAX, |out| {
            out.extend_from_slice(content);
            Ok(())
        })
        .unwrap();
        out
    }

    #[test]
    fn a_length_above_the_cap_is_refused_before_its_bytes_arrive() {
        let mut decoder = FrameDecoder::new(HANDSHAKE_FRAME_BYTES_MAX);
        decoder.read_buffer().extend_from_slice(&[0xFF; 4]);
        assert_eq!(
            decoder.next(),
            Err(FrameTooLong {
                length: 0xFFFF_FFFF,
                max: HANDSHAKE_FRAME_BYTES_MAX
            })
        );
        assert!(decoder.buffer.capacity() <= 2 * HANDSHAKE_FRAME_BYTES_MAX);
    }

    #[test]
    fn an_announced_length_alone_allocates_nothing() {
        let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
        let length = u32::try_from(FRAME_BYTES_MAX).unwrap();
        decoder
            .read_buffer()
            .extend_from_slice(&length.to_be_bytes());
        for _ in 0..100 {
            assert_eq!(decoder.next(), Ok(None));
            decoder.read_buffer();
        }
        assert!(decoder.buffer.capacity() <= 2 * READ_BYTES);
    }

    #[test]
    fn a_frame_above_the_cap_is_not_sent_and_leaves_no_trace() {
        let mut out = frame(b"before");
        let before = out.clone();
        let sent = write_frame(&mut out, 8, |out| {
            out.extend_from_slice(&[7; 9]);
            Ok(())
        });
        assert_eq!(sent, Err(FrameTooLong { length: 9, max: 8 }));
        assert_eq!(out, before);
    }

    #[test]
    fn an_end_inside_a_frame_is_not_clean() {
        let bytes = frame(b"content");
        for cut in 1..bytes.len() {
            let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
            decoder.read_buffer().extend_from_slice(&bytes[..cut]);
            assert_eq!(decoder.next(), Ok(None));
            assert!(!decoder.is_between_frames(), "cut at {cut}");
        }
    }

    proptest! {
        #[test]
        fn frames_survive_any_division_into_reads(
            contents in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..20),
            read_bytes in 1_usize..50,
        ) {
            let stream: Vec<u8> = contents.iter().flat_map(|content| frame(content)).collect();
            let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
            let mut got = Vec::new();
            for part in stream.chunks(read_bytes) {
                decoder.read_buffer().extend_from_slice(part);
                while let Some(content) = decoder.next().unwrap() {
                    got.push(content.to_vec());
                }
            }
            prop_assert_eq!(got, contents);
            prop_assert!(decoder.is_between_frames());
        }

        #[test]
        fn random_bytes_never_panic_nor_give_a_frame_above_the_cap(
            bytes in prop::collection::vec(any::<u8>(), 0..2000),
            frame_bytes_max in 0_usize..300,
        ) {
            let mut decoder = FrameDecoder::new(frame_bytes_max);
            for part in bytes.chunks(17) {
                decoder.read_buffer().extend_from_slice(part);
                loop {
                    match decoder.next() {
                        Ok(Some(content)) => prop_assert!(content.len() <= frame_bytes_max),
                        Ok(None) => break,
                        Err(_) => return Ok(()),
                    }
                }
            }
        }
    }
}
