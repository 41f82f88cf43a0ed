//! The handle of a grant: everything that a renewal or a release needs, as one string.
//!
//! The string is URL-safe base64 of a layout byte, the fencing token, the claim and the key.
//!
//! The server keeps no record of handles, so each is valid on every node. A handle needs no
//! signature either: the lock table acts only if both the token and the claim match, and the claim
//! is a secret.
//!
//! The handle of a run also contains the [`RunTerms`]. The caller sends the handle back when its
//! work has finished, and the run's record is then written from those terms. A caller gains nothing
//! by altering them, because the leader checks them as it does for any client.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use wire::{Claim, Key, Label, RunKey, StickyLease, Token};

/// The first byte of a lock's handle. It allows the layout to change later.
const LAYOUT: u8 = 1;

/// The first byte of a run's handle. The key is followed by the run's id, the record's lifetime and
/// the runner's label, each after a space.
const RUN_LAYOUT: u8 = 2;

/// The values with which a holder identifies its grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Handle {
    pub(super) token: Token,
    pub(super) claim: Claim,
    pub(super) key: Key,
}

/// The values from which a run's record is written when the run finishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunTerms {
    /// The job's key and the run's id.
    pub(super) key: RunKey,
    /// How long the record is kept.
    pub(super) remember: StickyLease,
    /// The label of the caller that does the work.
    pub(super) runner: Label,
}

impl Handle {
    pub(super) fn encode(&self) -> String {
        self.encode_as(LAYOUT, b"")
    }

    pub(super) fn encode_run(&self, run: &RunTerms) -> String {
        let (id, seconds) = (run.key.id(), u32::from(run.remember));
        let terms = format!(" {id} {seconds} {}", run.runner.as_str());
        self.encode_as(RUN_LAYOUT, terms.as_bytes())
    }

    fn encode_as(&self, layout: u8, terms: &[u8]) -> String {
        let (token, claim) = (self.token.get().to_be_bytes(), self.claim.to_bytes());
        URL_SAFE_NO_PAD.encode([&[layout], &token[..], &claim, self.key.as_bytes(), terms].concat())
    }

    /// Reads a handle of either layout.
    pub(super) fn decode(text: &str) -> Option<(Self, Option<RunTerms>)> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (layout, rest) = bytes.split_first()?;
        let (token, rest) = rest.split_first_chunk()?;
        let (claim, rest) = rest.split_first_chunk()?;
        // The rest is the key. For a run, it is followed by the id, the lifetime and the label. The
        // label is last, so it may contain spaces.
        let mut words = str::from_utf8(rest).ok()?.splitn(4, ' ');
        // Refuse token 0. In the request that releases a grant, 0 means any token. So a handle with
        // token 0 could end a newer grant of the same claim.
        let token = Some(u64::from_be_bytes(*token)).filter(|token| *token != 0)?;
        let handle = Self {
            token: Token::new(token),
            claim: Claim::new(*claim)?,
            key: words.next()?.parse().ok()?,
        };
        let run = match (*layout, words.next()) {
            (LAYOUT, None) => None,
            (RUN_LAYOUT, Some(id)) => Some(RunTerms {
                key: RunKey::new(handle.key.clone(), id).ok()?,
                remember: StickyLease::from_seconds(words.next()?.parse().ok()?).ok()?,
                runner: words.next()?.parse().ok()?,
            }),
            _ => return None,
        };
        Some((handle, run))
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
        assert_eq!(Handle::decode(text), Some((handle(7), None)));
        let run = RunTerms {
            key: RunKey::new(handle(7).key, "42").unwrap(),
            remember: StickyLease::from_seconds(300).unwrap(),
            runner: "a b".parse().unwrap(),
        };
        let text = "AgAAAAAAAAAH-_v7-_v7-_v7-_v7-_v7-2EvYiA0MiAzMDAgYSBi";
        assert_eq!(handle(7).encode_run(&run), text);
        assert_eq!(Handle::decode(text), Some((handle(7), Some(run))));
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
