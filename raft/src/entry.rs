//! The content of a log entry.
//!
//! An entry is encoded once, by the process that proposes it; log, network and `apply` share those
//! bytes. They carry a format version: a node that meets an entry of an unknown version stops with
//! a clear line, because a replica that skips an entry has diverged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::type_config::Payload;
use engine::LeaderEpoch;
use engine::lock_table::{Batch, TokenFloor};
use support::codec::{self, Format};

const FORMAT: Format = Format {
    what: "a log entry",
};

/// The content of a log entry that this crate proposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryContent {
    /// Commands to the lock table.
    Batch(Batch),
    /// The entry with which a leader epoch begins. When the leader has applied it, it has applied
    /// everything that was committed before, and may serve.
    Activate {
        /// The random number of the proposing process.
        origin: u64,
        /// The epoch that begins.
        epoch: LeaderEpoch,
        /// The cap on active keys that the proposing build has. The first one in the log counts
        /// for good.
        active_keys_max: u32,
        /// The floor that the proposing node was started with.
        token_floor: TokenFloor,
    },
    /// From here on the log may have entries in this format version. See
    /// [`format_version`](crate::format_version).
    FormatVersion(u8),
}

impl EntryContent {
    /// Returns the bytes for the log, in this format version.
    pub fn encode(&self, version: u8) -> Payload {
        Payload(Bytes::from(FORMAT.encode(version, self)))
    }

    /// Reads what [`encode`](Self::encode) wrote. Any other bytes are an error, never a panic.
    pub fn decode(payload: &Payload) -> Result<Self, codec::Error> {
        let (version, body) = FORMAT.split(&payload.0)?;
        match version {
            1 => FORMAT.decode_body(body),
            _ => Err(FORMAT.unknown(version)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use support::format_version::VERSION_MAX;
    use wire::{Key, Lease, Token};

    use super::*;
    use engine::lock_table::{Command, Stamp};

    fn activate() -> EntryContent {
        EntryContent::Activate {
            origin: 7,
            epoch: LeaderEpoch(3),
            active_keys_max: 65_536,
            token_floor: TokenFloor::default(),
        }
    }

    fn batch() -> EntryContent {
        let key: Key = "job".parse().unwrap();
        let lease = Lease::from_seconds(30).unwrap();
        let commands = vec![
            Command::Acquire {
                key: key.clone(),
                lease,
            },
            Command::Release {
                key: key.clone(),
                token: Token::new(9),
                next: Some(lease),
            },
            Command::Release {
                key,
                token: Token::new(0),
                next: None,
            },
        ];
        EntryContent::Batch(Batch {
            origin: u64::MAX,
            sequence: 1,
            stamp: Stamp(5),
            commands,
        })
    }

    #[test]
    fn entries_come_back_as_they_were() {
        for entry in [activate(), batch(), EntryContent::FormatVersion(7)] {
            assert_eq!(EntryContent::decode(&entry.encode(VERSION_MAX)), Ok(entry));
        }
    }

    #[test]
    fn an_unknown_version_is_named() {
        let mut bytes = activate().encode(VERSION_MAX).0.to_vec();
        bytes[0] = 9;
        let error = EntryContent::decode(&Payload(bytes.into())).unwrap_err();
        assert_eq!(
            error.to_string(),
            "a log entry has format version 9, and this build reads up to 1: \
             start the newer build again"
        );
    }

    #[test]
    fn an_entry_cut_short_or_grown_is_damaged() {
        let whole = batch().encode(VERSION_MAX).0;
        for length in 0..whole.len() {
            let error = EntryContent::decode(&Payload(whole.slice(..length))).unwrap_err();
            assert!(
                matches!(error, codec::Error::Damaged { .. }),
                "{length} bytes: {error}"
            );
        }
        let grown = Payload([whole.as_ref(), b"x"].concat().into());
        assert!(matches!(
            EntryContent::decode(&grown),
            Err(codec::Error::Damaged { .. })
        ));
    }

    #[test]
    fn a_lease_of_zero_does_not_come_out_of_the_log() {
        let whole = batch().encode(VERSION_MAX).0.to_vec();
        let mut found = 0;
        for position in 0..whole.len() {
            if whole[position] == 30 {
                let mut bytes = whole.clone();
                bytes[position] = 0;
                assert!(EntryContent::decode(&Payload(bytes.into())).is_err());
                found += 1;
            }
        }
        assert_eq!(found, 2, "both leases were tried");
    }

    proptest! {
        #[test]
        fn random_bytes_are_refused_or_read_but_never_panic(mut bytes: Vec<u8>) {
            let _ = EntryContent::decode(&Payload(bytes.clone().into()));
            bytes.insert(0, VERSION_MAX);
            let _ = EntryContent::decode(&Payload(bytes.into()));
        }
    }
}
