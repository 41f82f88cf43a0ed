//! The messages in a *tunnel*, the connection on which a follower relays HTTP requests to the
//! leader. Tunnels exist from format version 2 on. The requests and replies inside the messages are
//! frames of the client protocol.
//!
//! Format version 4 adds two things:
//!
//! - Requests and replies may have attributes.
//! - A list of holders is followed by each holder's *slot*, its number among the key's holders, in
//!   16 bits.
//!
//! Neither is sent before the cluster has switched to that version, so a node of an earlier release
//! receives only bytes that it knows.

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use support::codec;
use wire::{
    AuthToken, Decode, Envelope, HOLDERS_MAX, Holders, Level, REPLY_BYTES_MAX, Reply, Request,
};

use crate::driver::ProvenClient;

/// The maximum size of a message. It has room for the longest reply, a slot for each holder, and
/// 1024 bytes for the fields around them. A request is smaller, even with the longest auth token
/// that fits into an HTTP header.
const MESSAGE_BYTES_MAX: usize = REPLY_BYTES_MAX + HOLDERS_MAX as usize * size_of::<u16>() + 1024;

/// The HTTP client that sent a request, and its auth token. The node that received the request has
/// already accepted that token.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::http) struct Caller {
    pub(in crate::http) address: SocketAddr,
    pub(in crate::http) token: Vec<u8>,
}

impl Caller {
    /// Converts the caller to the form in which the driver expects an authenticated client.
    pub(in crate::http) fn proven(&self) -> ProvenClient {
        ProvenClient {
            address: self.address,
            token: AuthToken::new(self.token.as_slice()),
        }
    }
}

/// A follower's message.
#[derive(Serialize, Deserialize)]
pub(super) enum ToLeader {
    /// A request. Its id is unique within the tunnel.
    Call {
        id: u64,
        caller: Caller,
        request: Vec<u8>,
    },
    /// The caller of this request has disconnected, so the leader should drop it.
    Cancel { id: u64 },
    /// The grant in this reply arrived after its caller had gone, so the leader should release it.
    GiveBack { reply: Vec<u8> },
}

/// The leader's response to the [`ToLeader::Call`] with the same id.
#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) id: u64,
    /// `None` if the outcome is unknown.
    pub(super) reply: Option<Vec<u8>>,
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    codec::encode(message).expect("plain data always encodes")
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode(bytes, MESSAGE_BYTES_MAX).ok()
}

pub(super) fn encode_request(request: &Envelope<Request>) -> Vec<u8> {
    let mut frame = Vec::new();
    wire::envelope::encode_request(request, &mut frame);
    frame
}

pub(super) fn decode_request(frame: &[u8]) -> Option<Envelope<Request>> {
    // Decode the frames of all levels. The coordinator checks which ones the cluster offers.
    match wire::envelope::decode_request(frame, Level::Four) {
        Decode::Complete(request, _) => Some(request),
        _ => None,
    }
}

pub(super) fn encode_reply(reply: &Envelope<Reply>) -> Vec<u8> {
    let mut frame = Vec::new();
    wire::envelope::encode_reply(reply, &mut frame);
    if let Reply::Holders { holders, .. } = &reply.message {
        frame.extend(holders.slots().iter().flat_map(|slot| slot.to_be_bytes()));
    }
    frame
}

pub(super) fn decode_reply(frame: &[u8]) -> Option<Envelope<Reply>> {
    let Decode::Complete(mut reply, used) = wire::envelope::decode_reply(frame) else {
        return None;
    };
    // Any bytes after the frame are the holders' slots. There are none before format version 4.
    let (slots, _) = frame[used..].as_chunks();
    if let Reply::Holders { holders, .. } = &mut reply.message
        && slots.len() == holders.len()
    {
        let slots = slots.iter().copied().map(u16::from_be_bytes).collect();
        *holders = Holders::clone(holders).with_slots(slots).into();
    }
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_format_version_2_do_not_change() {
        let caller = Caller {
            address: "10.0.0.1:80".parse().unwrap(),
            token: b"t".to_vec(),
        };
        let (id, request, reply) = (7, b"a".to_vec(), b"g".to_vec());
        let answer = encode(&Answer {
            id,
            reply: Some(reply.clone()),
        });
        let call = ToLeader::Call {
            id,
            caller,
            request,
        };
        let to_leader = [call, ToLeader::Cancel { id }, ToLeader::GiveBack { reply }];
        let hex = |bytes: Vec<u8>| String::from_iter(bytes.iter().map(|b| format!("{b:02x}")));
        assert_eq!(hex(answer), "070000000000000001010000000000000067");
        assert_eq!(
            to_leader.map(|message| hex(encode(&message))),
            [
                "000000000700000000000000000000000a0000015000010000000000000074010000000000000061",
                "010000000700000000000000",
                "02000000010000000000000067",
            ]
        );
    }
}
