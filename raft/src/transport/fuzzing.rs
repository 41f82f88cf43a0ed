//! The decoders of this folder without a connection, for the fuzzer in `tests/fuzz`.

use super::append_entries::decode_append;
use super::frame::{FRAME_BYTES_MAX, FrameDecoder};
use super::messages::{self, MessageKind, SnapshotChunk};

/// The id of the peer that sent the bytes.
const PEER: u64 = 0;

/// Divides `bytes` into frames, and decodes each as the request of an authenticated peer.
pub fn decode_frames(bytes: &[u8]) {
    let mut reader = FrameDecoder::new(FRAME_BYTES_MAX);
    reader.read_buffer().extend_from_slice(bytes);
    while let Ok(Some(frame)) = reader.next() {
        let Ok((kind, content)) = messages::split(&frame.freeze()) else {
            continue;
        };
        let _is_valid = match kind {
            MessageKind::Append => decode_append(PEER, &content).is_ok(),
            MessageKind::Vote | MessageKind::PreVote => {
                messages::decode_vote(PEER, &content).is_ok()
            }
            MessageKind::TransferLeader => messages::decode_transfer(PEER, &content).is_ok(),
            MessageKind::SnapshotBegin => messages::decode_snapshot_begin(PEER, &content).is_ok(),
            MessageKind::SnapshotChunk => messages::decode::<SnapshotChunk>(&content).is_ok(),
            MessageKind::Control => messages::decode::<bytes::Bytes>(&content).is_ok(),
        };
    }
}
