//! The handle of a grant: everything that a renewal or a release needs, as one string.
//!
//! The server keeps no record of handles, so each is valid on every node. It needs no signature
//! either: the lock table acts only if token and claim both match, and the claim is a secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use wire::level3::Claim;
use wire::{Key, Token};

/// The first byte, so that the layout can change.
const LAYOUT: u8 = 1;

/// A grant, as its holder names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Handle {
    pub(super) token: Token,
    pub(super) claim: Claim,
    pub(super) key: Key,
}

impl Handle {
    pub(super) fn encode(&self) -> String {
        let (token, claim) = (self.token.get().to_be_bytes(), self.claim.to_bytes());
        URL_SAFE_NO_PAD.encode([&[LAYOUT], &token[..], &claim, self.key.as_bytes()].concat())
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (token, rest) = bytes.strip_prefix(&[LAYOUT])?.split_first_chunk()?;
        let (claim, key) = rest.split_first_chunk()?;
        // In a withdrawal, token 0 would mean any grant of the claim.
        let token = Some(u64::from_be_bytes(*token)).filter(|token| *token != 0)?;
        Some(Self {
            token: Token::new(token),
            claim: Claim::new(*claim)?,
            key: Key::from_bytes(key).ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handle(token: u64) -> Handle {
        Handle {
            token: Token::new(token),
            claim: Claim::new([0xfb; 16]).unwrap(),
            key: "a/b".parse().unwrap(),
        }
    }

    #[test]
    fn the_layout_is_fixed_because_handles_outlive_an_upgrade() {
        let text = "AQAAAAAAAAAH-_v7-_v7-_v7-_v7-_v7-2EvYg";
        assert_eq!(handle(7).encode(), text);
        assert_eq!(Handle::decode(text), Some(handle(7)));
    }

    #[test]
    fn token_zero_and_a_handle_without_a_key_are_rejected() {
        assert_eq!(Handle::decode(&handle(0).encode()), None);
        let text = handle(7).encode();
        for length in 0..35 {
            assert_eq!(Handle::decode(&text[..length]), None, "{length}");
        }
    }
}
