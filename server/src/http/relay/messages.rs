//! The messages in a tunnel, which exist from format version 2 on. The requests and replies inside
//! them are frames of the client protocol.
//!
//! From version 4 on, they may have attributes, and a list of holders is followed by the holders'
//! slots. Neither is sent before the switch to that version, so an earlier release receives only
//! bytes that it knows.

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use support::codec;
use wire::{
    AuthToken, Decode, Envelope, HOLDERS_MAX, Holders, Level, REPLY_BYTES_MAX, Reply, Request,
};

use crate::driver::ProvenClient;

/// Room for the longest reply, and for the longest token that fits into the head of a request.
const MESSAGE_BYTES_MAX: usize = REPLY_BYTES_MAX + HOLDERS_MAX as usize * size_of::<u16>() + 1024;

/// The caller of a request. The node that received the request has accepted this token.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::http) struct Caller {
    pub(in crate::http) address: SocketAddr,
    pub(in crate::http) token: Vec<u8>,
}

impl Caller {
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
    /// The caller of this request is gone.
    Cancel { id: u64 },
    /// The grant in this reply came too late for its caller.
    GiveBack { reply: Vec<u8> },
}

/// The leader's message.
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
