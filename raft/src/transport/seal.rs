//! Encrypts and authenticates the frames that follow the handshake. This is called *sealing* them.
//!
//! It protects against an attacker *on the path* who does not know the cluster secret:
//!
//! - *Altered or forged frames.* Each frame ends in an authentication *tag* (ChaCha20-Poly1305,
//!   [RFC 8439]), which is valid only for the content that the peer sealed. A frame with an invalid
//!   tag ends the connection.
//! - *Repeated, dropped or reordered frames.* Each direction counts its frames, and uses the count
//!   as the nonce. So a frame is valid only at its own position.
//! - *Frames from another connection, or reflected to their sender.* The keys are derived from both
//!   sides' random nonces in this handshake, and each direction has its own key.
//! - *Eavesdropping.* Lock keys are chosen by users, and may be sensitive. Encryption hides them.
//!
//! The attacker can still delay or cut the connection, and see how much is sent and when. There is
//! no forward secrecy: an attacker who learns the secret later can decrypt recorded frames, because
//! the keys are derived from the secret and from bytes that are sent in the clear.
//!
//! [RFC 8439]: https://www.rfc-editor.org/rfc/rfc8439

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::{Bytes, BytesMut};

use super::error::Error;

/// The length of the tag after each frame, in bytes.
pub(super) const TAG_BYTES: usize = 16;

/// Length of a key in bytes.
pub(super) const KEY_BYTES: usize = 32;

/// Seals what one side of a connection sends, and opens what it receives.
#[derive(Debug)]
pub(super) struct Seal {
    sending: Direction,
    receiving: Direction,
}

impl Seal {
    /// Creates the seal of one side. The other side has the same two keys the other way round.
    pub(super) fn new(sending: &[u8; KEY_BYTES], receiving: &[u8; KEY_BYTES]) -> Self {
        Self {
            sending: Direction::new(sending),
            receiving: Direction::new(receiving),
        }
    }

    /// Seals the frame in `out[start..]`: encrypts it in place, and appends its tag. The name is
    /// the opposite of [`open`](Self::open), and has nothing to do with closing the connection.
    ///
    /// Each call advances the frame counter, so the caller must send the frame. Otherwise the peer
    /// would reject all later ones.
    pub(super) fn close(&mut self, out: &mut Vec<u8>, start: usize) -> Result<(), Error> {
        let nonce = self.sending.next_nonce()?;
        let frame = &mut out[start..];
        let sealed = self
            .sending
            .key
            .seal_in_place_separate_tag(nonce, Aad::empty(), frame);
        // The cipher refuses only an oversized input, and the caller has checked the length. So
        // this case has no error variant of its own.
        let tag = sealed.map_err(|_| Error::Malformed("a frame that can't be sealed"))?;
        out.extend_from_slice(tag.as_ref());
        Ok(())
    }

    /// Verifies and decrypts the next frame that arrived, and returns its content without the tag.
    pub(super) fn open(&mut self, mut frame: BytesMut) -> Result<Bytes, Error> {
        let nonce = self.receiving.next_nonce()?;
        let opened = self
            .receiving
            .key
            .open_in_place(nonce, Aad::empty(), &mut frame);
        let length = opened.map_err(|_| ALTERED)?.len();
        frame.truncate(length);
        Ok(frame.freeze())
    }
}

/// The error for a frame whose tag is invalid.
const ALTERED: Error = Error::Untrusted("a frame was modified in transit");

/// One direction of a connection.
#[derive(Debug)]
struct Direction {
    /// The type is called "less safe" because its user must keep nonces unique. `next_nonce` does.
    key: LessSafeKey,
    /// The number of frames so far.
    frames: u64,
}

impl Direction {
    fn new(key: &[u8; KEY_BYTES]) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the right length");
        Self {
            key: LessSafeKey::new(key),
            frames: 0,
        }
    }

    /// Returns the nonce of the next frame. None is used twice under one key.
    fn next_nonce(&mut self) -> Result<Nonce, Error> {
        let mut nonce = [0; NONCE_LEN];
        nonce[NONCE_LEN - 8..].copy_from_slice(&self.frames.to_be_bytes());
        let next = self.frames.checked_add(1);
        self.frames = next.ok_or(Error::Malformed("too many frames on one connection"))?;
        Ok(Nonce::assume_unique_for_key(nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIALER: [u8; KEY_BYTES] = [1; KEY_BYTES];
    const ACCEPTOR: [u8; KEY_BYTES] = [2; KEY_BYTES];

    fn both_sides() -> (Seal, Seal) {
        (Seal::new(&DIALER, &ACCEPTOR), Seal::new(&ACCEPTOR, &DIALER))
    }

    fn sealed(side: &mut Seal, content: &[u8]) -> BytesMut {
        let mut out = b"length".to_vec();
        out.extend_from_slice(content);
        side.close(&mut out, 6).unwrap();
        BytesMut::from(&out[6..])
    }

    #[track_caller]
    fn check_refused(side: &mut Seal, frame: BytesMut) {
        let opened = side.open(frame);
        assert!(matches!(opened, Err(Error::Untrusted(_))), "{opened:?}");
    }

    #[test]
    fn frames_open_in_their_order_on_the_other_side_only() {
        let (mut dialer, mut acceptor) = both_sides();
        for content in [&b"first"[..], b"", b"third"] {
            let frame = sealed(&mut dialer, content);
            assert_eq!(frame.len(), content.len() + TAG_BYTES);
            assert_eq!(acceptor.open(frame).unwrap(), content);
        }
        assert_eq!(
            dialer.open(sealed(&mut acceptor, b"answer")).unwrap(),
            &b"answer"[..]
        );
        let own = sealed(&mut dialer, b"sent back");
        check_refused(&mut dialer, own);
    }

    #[test]
    fn a_changed_bit_anywhere_is_noticed() {
        let length = b"pay/1".len() + TAG_BYTES;
        for bit in 0..length * 8 {
            let (mut dialer, mut acceptor) = both_sides();
            let mut frame = sealed(&mut dialer, b"pay/1");
            frame[bit / 8] ^= 1 << (bit % 8);
            check_refused(&mut acceptor, frame);
        }
    }

    #[test]
    fn a_frame_that_is_cut_is_noticed() {
        for length in 0..b"pay/1".len() + TAG_BYTES {
            let (mut dialer, mut acceptor) = both_sides();
            let mut frame = sealed(&mut dialer, b"pay/1");
            frame.truncate(length);
            check_refused(&mut acceptor, frame);
        }
    }

    #[test]
    fn a_frame_opens_only_in_its_own_place() {
        let (mut dialer, mut acceptor) = both_sides();
        let first = sealed(&mut dialer, b"first");
        let second = sealed(&mut dialer, b"second");
        let third = sealed(&mut dialer, b"third");
        assert_eq!(acceptor.open(first.clone()).unwrap(), &b"first"[..]);
        check_refused(&mut acceptor, first);
        let (_, mut acceptor) = both_sides();
        check_refused(&mut acceptor, second);
        check_refused(&mut acceptor, third);
    }
}
