//! The content of a log entry.
//!
//! An entry is encoded once, by the process that proposes it. The log, the network and the state
//! machine then share those bytes. They include a format version. A node that finds an unknown
//! version stops with a clear error, because a replica that skipped an entry would diverge.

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
    /// The entry with which a leader epoch begins. When the leader has applied it, the leader has
    /// also applied everything that was committed before, and may serve.
    Activate {
        /// A random number that identifies the proposing process. A node that applies the entry
        /// compares it with its own, to learn whether the epoch is its own.
        origin: u64,
        /// The epoch that begins.
        epoch: LeaderEpoch,
        /// The proposing build's limit on the grants in the lock table. All nodes must use the same
        /// limit, so only the value in the log's first `Activate` takes effect.
        active_keys_max: u32,
        /// The token above which the cluster must grant, as the proposing node was given it at
        /// startup. It has no effect if the cluster's tokens have already reached it.
        token_floor: TokenFloor,
    },
    /// From here on the log may have entries in this format version. See
    /// [`format_version`](crate::format_version).
    FormatVersion(u8),
}

impl EntryContent {
    /// Returns the bytes for the log, in this format version.
    ///
    /// # Panics
    ///
    /// Panics if the entry has a command that `version` does not have. [`decode`](Self::decode)
    /// refuses such an entry, so writing it would stop every node.
    pub fn encode(&self, version: u8) -> Payload {
        assert!(self.is_in(version), "a command before its format switch");
        Payload(Bytes::from(FORMAT.encode(version, self)))
    }

    /// Reads what [`encode`](Self::encode) wrote. Any other bytes are an error, never a panic.
    pub fn decode(payload: &Payload) -> Result<Self, codec::Error> {
        let (version, body) = FORMAT.split(&payload.0)?;
        // All versions so far have the same encoding. Later ones only add commands.
        let entry: Self = match version {
            1..=5 => FORMAT.decode_body(body)?,
            _ => return Err(FORMAT.unknown(version)),
        };
        // The shared encoding can hold a command that `version` lacks. `encode` never writes one.
        let is_valid = entry.is_in(version);
        let newer = || FORMAT.damaged("it has a command of a newer version");
        is_valid.then_some(entry).ok_or_else(newer)
    }

    /// Returns the format version in which an entry was written.
    pub(crate) fn version(payload: &Payload) -> Result<u8, codec::Error> {
        FORMAT.split(&payload.0).map(|(version, _)| version)
    }

    /// Returns true if format version `version` has all commands of this entry.
    fn is_in(&self, version: u8) -> bool {
        match self {
            Self::Batch(batch) => batch.version_needed() <= version,
            Self::Activate { .. } | Self::FormatVersion(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use support::format_version::VERSION_MAX;
    use wire::{Claim, Key, Lease, Token};

    use super::*;
    use engine::lock_table::{
        Applicant, Command, Due, DueChange, RunCommand, RunDetails, Stamp, StickCommand, WallTime,
    };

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

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn run() -> RunCommand {
        RunCommand {
            step: wire::RunStep::Finish,
            job: "j".parse().unwrap(),
            token: Token::new(9),
            claim: Claim::new([7; 16]).unwrap(),
            identity: "w".to_owned(),
            record: "j@1".parse().unwrap(),
            remember: 300.try_into().unwrap(),
            label: "l".parse().unwrap(),
            hold_seconds_max: None,
        }
    }

    fn batch_of_version_2() -> EntryContent {
        let (key, token): (Key, _) = ("job".parse().unwrap(), Token::new(9));
        let (lease, claim) = (
            Lease::from_seconds(30).unwrap(),
            Claim::new([7; 16]).unwrap(),
        );
        let commands = vec![
            Command::AcquireAs {
                key: key.clone(),
                lease,
                applicant: Applicant::exclusive("web").into(),
                hold_seconds_max: None,
            },
            Command::Renew {
                key: key.clone(),
                token,
                claim,
                lease,
                hold_seconds_max: Some(60),
            },
            Command::Withdraw {
                key,
                token: Some(token),
                claim,
            },
        ];
        EntryContent::Batch(Batch {
            origin: 1,
            sequence: 2,
            stamp: Stamp(3),
            commands,
        })
    }

    #[test]
    fn the_commands_of_version_2_keep_their_bytes() {
        let payload = batch_of_version_2().encode(2);
        let hex = hex(&payload.0);
        let expected = "02 00000000 0100000000000000 0200000000000000 0300000000000000 \
            0300000000000000 \
            02000000 0300000000000000 6a6f62 1e 0100 00 00000000 00 0300000000000000 776562 00 \
            03000000 0300000000000000 6a6f62 0900000000000000 07070707070707070707070707070707 \
            1e 01 3c000000 \
            04000000 0300000000000000 6a6f62 01 0900000000000000 07070707070707070707070707070707";
        assert_eq!(hex, expected.replace(' ', ""));
        assert_eq!(EntryContent::decode(&payload), Ok(batch_of_version_2()));
    }

    #[test]
    fn a_command_of_version_2_does_not_come_out_of_an_older_entry() {
        let mut bytes = batch_of_version_2().encode(2).0.to_vec();
        bytes[0] = 1;
        assert!(EntryContent::decode(&Payload(bytes.into())).is_err());
    }

    #[test]
    #[should_panic(expected = "before its format switch")]
    fn a_command_of_version_2_does_not_get_into_an_older_entry() {
        batch_of_version_2().encode(1);
    }

    #[test]
    fn the_commands_of_version_3_keep_their_bytes_and_need_that_version() {
        let (key, token): (Key, _) = ("j".parse().unwrap(), Token::new(9));
        let (lease, claim) = (300.try_into().unwrap(), Claim::new([7; 16]).unwrap());
        let stick = StickCommand {
            key: key.clone(),
            holder: "h".parse().unwrap(),
            identity: "w".to_owned(),
            lease: Some(lease),
            short: Some((token, claim)),
            label: None,
            hold_seconds_max: None,
        };
        let run = run();
        let (token, holder) = (None, Box::new((stick.holder.clone(), "w".to_owned())));
        let force = Command::Force {
            key: key.clone(),
            token: run.token,
        };
        let commands = vec![
            Command::Stick(stick.into()),
            Command::Unstick { key, token, holder },
            Command::Run(run.into()),
            force,
        ];
        let entry = EntryContent::Batch(Batch {
            origin: 1,
            sequence: 2,
            stamp: Stamp(3),
            commands,
        });
        let mut bytes = entry.encode(3).0.to_vec();
        let hex = hex(&bytes);
        let expected = "03 00000000 0100000000000000 0200000000000000 0300000000000000 \
            0400000000000000 \
            05000000 0100000000000000 6a 0100000000000000 68 0100000000000000 77 01 2c010000 \
            01 0900000000000000 07070707070707070707070707070707 00 00 \
            06000000 0100000000000000 6a 00 0100000000000000 68 0100000000000000 77 \
            07000000 02000000 0100000000000000 6a 0900000000000000 \
            07070707070707070707070707070707 0100000000000000 77 0300000000000000 6a4031 \
            2c010000 0100000000000000 6c 00 \
            08000000 0100000000000000 6a 0900000000000000";
        assert_eq!(hex, expected.replace(' ', ""));
        assert_eq!(
            EntryContent::decode(&Payload(bytes.clone().into())),
            Ok(entry)
        );
        bytes[0] = 2;
        assert!(EntryContent::decode(&Payload(bytes.into())).is_err());
    }

    #[test]
    fn the_commands_of_version_4_keep_their_bytes_and_need_that_version() {
        let (at, grace_seconds) = (WallTime(6), 7);
        let details = RunDetails {
            at: Some(WallTime(5)),
            due: DueChange::Set(Due { at, grace_seconds }),
            max_attempts: 8,
            outcome: Some(wire::RunOutcome::Failed),
            retry: true,
        };
        let step = hex(&codec::encode(&run()).unwrap());
        let step = format!(
            "09000000 {step} 01 0500000000000000 02000000 0600000000000000 07000000 0800 \
             01 01000000 01"
        );
        let key = run().job;
        for (command, expected) in [
            (Command::RunWith(run().into(), details.into()), &*step),
            (Command::Retire { key }, "0a000000 0100000000000000 6a"),
        ] {
            let entry = EntryContent::Batch(Batch {
                origin: 1,
                sequence: 2,
                stamp: Stamp(3),
                commands: vec![command],
            });
            let payload = entry.encode(4);
            assert!(hex(&payload.0).ends_with(&expected.replace(' ', "")));
            assert!(!entry.is_in(3));
            assert_eq!(EntryContent::decode(&payload), Ok(entry));
        }
    }

    #[test]
    fn an_unknown_version_is_named() {
        let mut bytes = activate().encode(VERSION_MAX).0.to_vec();
        bytes[0] = 9;
        let error = EntryContent::decode(&Payload(bytes.into())).unwrap_err();
        assert_eq!(
            error.to_string(),
            "a log entry has format version 9, and this build reads up to 5: \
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
