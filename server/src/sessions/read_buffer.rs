//! The bytes that a client has sent and that are not decoded yet, in a bounded buffer.

use wire::{ATTRIBUTES_BYTES_MAX, FRAME_BYTES_MAX, HANDSHAKE_LINE_BYTES_MAX};

// A request is decoded together with its attributes.
const _: () = assert!(ATTRIBUTES_BYTES_MAX + FRAME_BYTES_MAX < BUFFER_BYTES);

/// Size of the buffer of a busy session.
const BUFFER_BYTES: usize = 4096;

/// A read buffer of one of two sizes.
#[derive(Debug)]
pub(super) struct ReadBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl ReadBuffer {
    /// Makes a buffer that holds one handshake line. It grows for a longer frame.
    pub(super) fn new() -> Self {
        Self {
            bytes: vec![0; HANDSHAKE_LINE_BYTES_MAX + 1],
            start: 0,
            end: 0,
        }
    }

    /// Makes more room if the last read has used all of it. So only a client that sends many frames
    /// at a time has a large buffer.
    pub(super) fn grow_if_full(&mut self) {
        if self.end == self.bytes.len() {
            self.bytes.resize(BUFFER_BYTES, 0);
        }
    }

    /// Returns the bytes that are not decoded.
    pub(super) fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Removes the first `count` bytes.
    pub(super) fn consume(&mut self, count: usize) {
        self.start += count;
        assert!(
            self.start <= self.end,
            "only bytes in the buffer can be consumed"
        );
    }

    /// Returns the room to read into. It is empty only if nothing was consumed since the buffer was
    /// full.
    pub(super) fn room(&mut self) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        &mut self.bytes[self.end..]
    }

    /// Adds the `count` bytes that were read into the [room](Self::room).
    pub(super) fn filled(&mut self, count: usize) {
        self.end += count;
        assert!(self.end <= self.bytes.len(), "only the room can be filled");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_takes_in_more_once_something_was_consumed() {
        let mut buffer = ReadBuffer::new();
        buffer.grow_if_full();
        assert_eq!(buffer.room().len(), 257);
        buffer.filled(257);
        buffer.grow_if_full();
        buffer.consume(257);
        assert_eq!(buffer.room().len(), BUFFER_BYTES);
        buffer.room()[..3].copy_from_slice(b"abc");
        buffer.filled(3);
        buffer.consume(1);
        assert_eq!(buffer.pending(), b"bc");
        assert_eq!(buffer.room().len(), BUFFER_BYTES - 2);
        buffer.room()[0] = b'd';
        buffer.filled(1);
        assert_eq!(buffer.pending(), b"bcd");
    }
}
