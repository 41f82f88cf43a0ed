//! The formats of Raft's votes, log ids, entries and snapshot descriptions, on disk and between
//! peers.
//!
//! openraft derives an encoding for its types, but that follows their fields, which change between
//! its releases. So each of its types is converted to a type of our own before it is encoded. A new
//! release of openraft then changes a conversion, and no bytes. Changing a type here needs a new
//! [format version](support::format_version); `raft/src/transport/tests/formats.rs` pins the bytes.

use std::collections::{BTreeMap, BTreeSet};

use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{AppData, EntryPayload, Node, RaftTypeConfig, StoredMembership};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

type Vote = openraft::Vote<LeaderId<u64, u64>>;
type LogId = openraft::LogId<CommittedLeaderId<u64>>;
type Membership<N> = openraft::Membership<u64, N>;
type Entry<D, N> = openraft::Entry<CommittedLeaderId<u64>, EntryPayload<D, Membership<N>>>;
type SnapshotMeta<N> = openraft::storage::SnapshotMeta<CommittedLeaderId<u64>, Membership<N>>;

/// The types of a Raft log that can be stored.
pub trait LogTypes:
    RaftTypeConfig<
        Term = u64,
        NodeId = u64,
        LeaderId = LeaderId<u64, u64>,
        Vote: HasFormat,
        Entry: HasFormat,
    >
{
}

impl<C> LogTypes for C where
    C: RaftTypeConfig<
            Term = u64,
            NodeId = u64,
            LeaderId = LeaderId<u64, u64>,
            Vote: HasFormat,
            Entry: HasFormat,
        >
{
}

/// A type of openraft that is encoded as a type of our own.
pub trait HasFormat: Sized {
    /// The type that is encoded.
    type Format: Serialize + DeserializeOwned;

    /// Converts the value for encoding.
    fn to_format(&self) -> Self::Format;

    /// Converts what was decoded. Fails for a value that no build writes.
    fn from_format(format: Self::Format) -> Result<Self, InvalidValue>;
}

/// A value that decodes, but that no build writes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(&'static str);

/// A value that is encoded and decoded in its format.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Formatted<T: HasFormat>(#[serde(with = "self")] pub T);

/// Encodes a field that has `#[serde(with = "raft_formats")]`.
pub fn serialize<T: HasFormat, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_format().serialize(serializer)
}

/// Decodes a field that has `#[serde(with = "raft_formats")]`.
pub fn deserialize<'de, T: HasFormat, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    T::from_format(T::Format::deserialize(input)?).map_err(D::Error::custom)
}

impl<T: HasFormat> HasFormat for Option<T> {
    type Format = Option<T::Format>;

    fn to_format(&self) -> Self::Format {
        self.as_ref().map(T::to_format)
    }

    fn from_format(format: Self::Format) -> Result<Self, InvalidValue> {
        format.map(T::from_format).transpose()
    }
}

/// The format of a vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteFormat {
    term: u64,
    /// Always present.
    voted_for: Option<u64>,
    is_committed: bool,
}

impl HasFormat for Vote {
    type Format = VoteFormat;

    fn to_format(&self) -> VoteFormat {
        VoteFormat {
            term: self.leader_id.term,
            voted_for: Some(self.leader_id.voted_for),
            is_committed: self.committed,
        }
    }

    fn from_format(format: VoteFormat) -> Result<Self, InvalidValue> {
        let voted_for = format.voted_for.ok_or(InvalidValue("a vote for no node"))?;
        Ok(Self {
            committed: format.is_committed,
            ..Self::new(format.term, voted_for)
        })
    }
}

/// The format of a log id.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogIdFormat {
    term: u64,
    index: u64,
}

impl HasFormat for LogId {
    type Format = LogIdFormat;

    fn to_format(&self) -> LogIdFormat {
        LogIdFormat {
            term: self.leader_id.term,
            index: self.index,
        }
    }

    fn from_format(LogIdFormat { term, index }: LogIdFormat) -> Result<Self, InvalidValue> {
        Ok(Self::new(CommittedLeaderId { term }, index))
    }
}

/// The format of a membership.
#[derive(Debug, Serialize, Deserialize)]
pub struct MembershipFormat<N> {
    /// One set of voters, or two during a change.
    voters: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    nodes: BTreeMap<u64, N>,
}

impl<N: Node> HasFormat for Membership<N> {
    type Format = MembershipFormat<N>;

    fn to_format(&self) -> Self::Format {
        let nodes = self.nodes().map(|(id, node)| (*id, node.clone()));
        MembershipFormat {
            voters: self.get_joint_config().clone(),
            nodes: nodes.collect(),
        }
    }

    fn from_format(format: Self::Format) -> Result<Self, InvalidValue> {
        if format.voters.iter().any(BTreeSet::is_empty) {
            return Err(InvalidValue("an empty set of voters"));
        }
        Self::new(format.voters, format.nodes)
            .map_err(|_| InvalidValue("a voter that is not a member"))
    }
}

/// The format of a log entry.
#[derive(Debug, Serialize, Deserialize)]
pub struct EntryFormat<D, N> {
    log_id: LogIdFormat,
    payload: PayloadFormat<D, N>,
}

#[derive(Debug, Serialize, Deserialize)]
enum PayloadFormat<D, N> {
    Blank,
    Data(D),
    Membership(MembershipFormat<N>),
}

impl<D: AppData + Clone, N: Node> HasFormat for Entry<D, N> {
    type Format = EntryFormat<D, N>;

    fn to_format(&self) -> Self::Format {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadFormat::Blank,
            EntryPayload::Normal(data) => PayloadFormat::Data(data.clone()),
            EntryPayload::Membership(members) => PayloadFormat::Membership(members.to_format()),
        };
        let log_id = self.log_id.to_format();
        EntryFormat { log_id, payload }
    }

    fn from_format(format: Self::Format) -> Result<Self, InvalidValue> {
        let payload = match format.payload {
            PayloadFormat::Blank => EntryPayload::Blank,
            PayloadFormat::Data(data) => EntryPayload::Normal(data),
            PayloadFormat::Membership(members) => {
                EntryPayload::Membership(Membership::from_format(members)?)
            }
        };
        let log_id = LogId::from_format(format.log_id)?;
        Ok(Self { log_id, payload })
    }
}

/// The format of a snapshot's description.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotMetaFormat<N> {
    last_log_id: Option<LogIdFormat>,
    membership_log_id: Option<LogIdFormat>,
    membership: MembershipFormat<N>,
    /// Written empty, and ignored.
    snapshot_id: String,
}

impl<N: Node> HasFormat for SnapshotMeta<N> {
    type Format = SnapshotMetaFormat<N>;

    fn to_format(&self) -> Self::Format {
        SnapshotMetaFormat {
            last_log_id: self.last_log_id.to_format(),
            membership_log_id: self.last_membership.log_id().to_format(),
            membership: self.last_membership.membership().to_format(),
            snapshot_id: String::new(),
        }
    }

    fn from_format(format: Self::Format) -> Result<Self, InvalidValue> {
        Ok(Self {
            last_log_id: HasFormat::from_format(format.last_log_id)?,
            last_membership: StoredMembership::new(
                HasFormat::from_format(format.membership_log_id)?,
                Membership::from_format(format.membership)?,
            ),
        })
    }
}
