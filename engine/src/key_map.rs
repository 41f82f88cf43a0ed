//! The hash map of the lock table and the coordinator. In a cluster, one operation looks up its key
//! about thirty times, so hashing is a large part of its cost.
//!
//! Clients choose the keys, and must not be able to make them collide. So this uses SipHash-1-3
//! with a random secret, as the standard library does. The library's hasher is built to take its
//! input in pieces. This one hashes a key in a single call, which takes fewer instructions for a
//! short key.
//!
//! The secret differs between nodes. That affects no outcome, because no map is iterated.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher, RandomState};

use siphasher::sip::SipHasher13;
use wire::Key;

pub(crate) type KeyMap<V> = HashMap<Key, V, Secret>;

/// The secret of one map.
#[derive(Clone, Copy)]
pub(crate) struct Secret([u64; 2]);

impl Default for Secret {
    fn default() -> Self {
        // Derive the two halves from the standard library's random seed, by hashing 0 and 1.
        let random = RandomState::new();
        Self([0, 1].map(|half: u8| random.hash_one(half)))
    }
}

impl BuildHasher for Secret {
    type Hasher = KeyHasher;

    #[inline]
    fn build_hasher(&self) -> KeyHasher {
        KeyHasher(self.0)
    }
}

/// Hashes one key. The two words begin as the halves of the secret. `write` stores the hash in the
/// first word, and `finish` returns it from there.
pub(crate) struct KeyHasher([u64; 2]);

impl Hasher for KeyHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0[0] = SipHasher13::new_with_keys(self.0[0], self.0[1]).hash(bytes);
    }

    /// Skips the terminator that `str` writes after its bytes. A key is hashed alone, so there is
    /// no next field to separate it from.
    #[inline]
    fn write_u8(&mut self, _: u8) {}

    #[inline]
    fn finish(&self) -> u64 {
        self.0[0]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_hash_depends_on_the_whole_key_and_on_the_map() {
        let secrets = [Secret::default(), Secret::default()];
        let mut hashes = BTreeSet::new();
        for length in 1..=wire::KEY_BYTES_MAX {
            for last in ["a", "b"] {
                let key: Key = format!("{last:x>length$}").parse().unwrap();
                for secret in &secrets {
                    assert_eq!(secret.hash_one(&key), secret.hash_one(key.clone()));
                    assert!(hashes.insert(secret.hash_one(&key)), "{key}");
                }
            }
        }
    }
}
