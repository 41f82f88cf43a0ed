//! Encodes and decodes watches, and the requests that carry a claim.

use crate::claim_types::{Claim, Label, Limit, Version};
use crate::framing::{Frame, encode};
use crate::reason::Reason;
use crate::types::{Key, Lease, Owner, Token, Wait};

/// The fields of an acquire under a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedAcquire {
    /// The longest time that the request may stay queued.
    pub wait: Wait,
    /// The duration of the grant.
    pub lease: Lease,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The number of holders that it accepts.
    pub limit: Limit,
    /// The id of the call.
    pub claim: Claim,
    /// Grows each time that the call repeats its request.
    pub attempt: u32,
    /// The lock's name.
    pub key: Key,
    /// The holder's description of itself.
    pub label: Label,
}

/// The fields of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renew {
    /// The time for which the grant is to last from now on.
    pub lease: Lease,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The grant.
    pub token: Token,
    /// The claim that it was made under.
    pub claim: Claim,
    /// The lock's name.
    pub key: Key,
}

/// The fields of a withdrawal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdraw {
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// With a token, only that grant is released and the queue is left alone. The frame has 0 for
    /// `None`.
    pub token: Option<Token>,
    /// The id of the call.
    pub claim: Claim,
    /// The lock's name.
    pub key: Key,
}

/// The fields of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The time after which it is answered even without a change.
    pub wait: Wait,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The version that the client has seen.
    pub after: Version,
    /// The lock's name.
    pub key: Key,
}

impl ClaimedAcquire {
    pub(crate) fn decode(frame: Frame<'_>) -> Result<Self, Reason> {
        let body = |frame: &Frame<'_>| frame.key_and_label().map(|(key, label)| (key, label, ()));
        Self::decode_with(frame, body).map(|(acquire, ())| acquire)
    }

    /// Reads the header of an acquire. `body` reads the key, the label and whatever else the op
    /// has.
    pub(crate) fn decode_with<T>(
        mut frame: Frame<'_>,
        body: impl FnOnce(&Frame<'_>) -> Result<(Key, Label, T), Reason>,
    ) -> Result<(Self, T), Reason> {
        let (wait, lease, owner) = (Wait(frame.byte()), frame.lease()?, frame.owner());
        let limit = Limit::new(u16::from_be_bytes(frame.bytes())).map_err(|_| Reason::BadLimit)?;
        let (claim, attempt) = (frame.claim()?, u32::from_be_bytes(frame.bytes()));
        let (key, label, rest) = body(&frame)?;
        let acquire = Self {
            wait,
            lease,
            owner,
            limit,
            claim,
            attempt,
            key,
            label,
        };
        Ok((acquire, rest))
    }

    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(b'a', [b"", b""], out);
    }

    /// Appends a frame with `op` to `out`, in which `after_key` precedes the label.
    pub(crate) fn encode_with(&self, op: u8, after_key: [&[u8]; 2], out: &mut Vec<u8>) {
        let label = self.label.as_str().as_bytes();
        let parts: [&[u8]; 10] = [
            &[self.wait.0, self.lease.seconds()],
            &self.owner.0.to_be_bytes(),
            &self.limit.get().to_be_bytes(),
            &self.claim.to_bytes(),
            &self.attempt.to_be_bytes(),
            self.key.as_bytes(),
            after_key[0],
            after_key[1],
            if label.is_empty() { b"" } else { b" " },
            label,
        ];
        encode(op, &parts, out);
    }
}

impl Renew {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        Ok(Self {
            lease: frame.lease()?,
            owner: frame.owner(),
            token: frame.token(),
            claim: frame.claim()?,
            key: frame.key()?,
        })
    }

    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 5] = [
            &[self.lease.seconds()],
            &self.owner.0.to_be_bytes(),
            &self.token.get().to_be_bytes(),
            &self.claim.to_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'r', &parts, out);
    }
}

impl Withdraw {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        Ok(Self {
            owner: frame.owner(),
            token: frame.issued_token().ok(),
            claim: frame.claim()?,
            key: frame.key()?,
        })
    }

    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 4] = [
            &self.owner.0.to_be_bytes(),
            &self.token.map_or(0, Token::get).to_be_bytes(),
            &self.claim.to_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'w', &parts, out);
    }
}

impl Watch {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        Ok(Self {
            wait: Wait(frame.byte()),
            owner: frame.owner(),
            after: Version(frame.number()),
            key: frame.key()?,
        })
    }

    /// Appends its frame to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 4] = [
            &[self.wait.0],
            &self.owner.0.to_be_bytes(),
            &self.after.0.to_be_bytes(),
            self.key.as_bytes(),
        ];
        encode(b'o', &parts, out);
    }
}
