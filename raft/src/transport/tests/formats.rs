//! The bytes of Raft's types in format version 1, on disk and between peers.
//!
//! Released builds read and write exactly these. A test that fails here needs a new format version,
//! not new bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership, StoredMembership};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::raft_formats::Formatted;
use support::codec;

use crate::state_machine::META_FORMAT;
use crate::transport::append_entries::{decode_append, divide};
use crate::transport::messages::{Answer, Denial, SnapshotBegin, SnapshotChunk};
use crate::transport::raft_messages::{
    AppendAnswer, Candidacy, ChunkAnswer, Transfer, TransferAnswer, VoteAnswer,
};
use crate::type_config::{LogEntry, LogId, Payload, Peer, SnapshotMeta, TypeConfig, Vote};

/// Node 7 leads term 3.
const LEADER_VOTE: &str = "0300000000000000 01 0700000000000000 01";

/// Node 8 campaigns in term 4.
const CANDIDATE_VOTE: &str = "0400000000000000 01 0800000000000000 00";

/// Term 3, index 9.
const ID_9: &str = "0300000000000000 0900000000000000";
const ID_10: &str = "0300000000000000 0a00000000000000";

/// The voters {7} and {7, 8}; node 7 at "a" and "b", node 8 at "c" and "d".
const MEMBERSHIP: &str = "0200000000000000 \
    0100000000000000 0700000000000000 \
    0200000000000000 0700000000000000 0800000000000000 \
    0200000000000000 \
    0700000000000000 0100000000000000 61 0100000000000000 62 \
    0800000000000000 0100000000000000 63 0100000000000000 64";

/// The payload "hi".
const DATA: &str = "01000000 0200000000000000 6869";

const NO_SNAPSHOT_ID: &str = "0000000000000000";

fn leader_vote() -> Vote {
    Vote::new_committed(3, 7)
}

fn candidate_vote() -> Vote {
    Vote::new(4, 8)
}

fn id(index: u64) -> LogId {
    LogId::new_term_index(3, index)
}

fn membership() -> Membership<u64, Peer> {
    let peer = |client: &str, raft: &str| Peer {
        client: client.to_owned(),
        raft: raft.to_owned(),
    };
    let voters = vec![BTreeSet::from([7]), BTreeSet::from([7, 8])];
    let nodes = BTreeMap::from([(7, peer("a", "b")), (8, peer("c", "d"))]);
    Membership::new(voters, nodes).unwrap()
}

fn data_entry() -> LogEntry {
    LogEntry {
        log_id: id(10),
        payload: EntryPayload::Normal(Payload("hi".into())),
    }
}

fn snapshot_meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(id(10)),
        last_membership: StoredMembership::new(Some(id(9)), membership()),
    }
}

fn bytes(hex: &[&str]) -> Vec<u8> {
    let digits = hex.concat().replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Checks both directions, and returns the decoded value.
#[track_caller]
fn pinned<T: Serialize + DeserializeOwned + Debug>(value: T, hex: &[&str]) -> T {
    let bytes = bytes(hex);
    assert_eq!(codec::encode(&value).unwrap(), bytes, "{value:?}");
    let decoded: T = codec::decode(&bytes, bytes.len()).unwrap();
    assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
    decoded
}

/// The same for a type of openraft that is sent as a `Message`.
#[track_caller]
fn pinned_as<Message, T>(value: T, hex: &[&str])
where
    Message: Serialize + DeserializeOwned + Debug + From<T> + Into<T>,
    T: Clone + Debug + PartialEq,
{
    assert_eq!(pinned(Message::from(value.clone()), hex).into(), value);
}

#[test]
fn votes_log_ids_and_entries() {
    pinned(Formatted(leader_vote()), &[LEADER_VOTE]);
    pinned(Formatted(candidate_vote()), &[CANDIDATE_VOTE]);
    pinned(Formatted(id(9)), &[ID_9]);
    pinned(Formatted(data_entry()), &[ID_10, DATA]);
    let entry = |payload| {
        let log_id = id(9);
        Formatted(LogEntry { log_id, payload })
    };
    pinned(entry(EntryPayload::Blank), &[ID_9, "00000000"]);
    let members = entry(EntryPayload::Membership(membership()));
    pinned(members, &[ID_9, "02000000", MEMBERSHIP]);
}

#[test]
fn values_that_no_build_writes_are_refused() {
    let for_no_node = bytes(&["0300000000000000 00 01"]);
    let error = codec::decode::<Formatted<Vote>>(&for_no_node, 100).unwrap_err();
    assert!(error.to_string().contains("a vote for no node"), "{error}");

    let voter_7 = "0100000000000000 0100000000000000 0700000000000000";
    let no_nodes = bytes(&[ID_9, "02000000", voter_7, "0000000000000000"]);
    let error = codec::decode::<Formatted<LogEntry>>(&no_nodes, 100).unwrap_err();
    assert!(error.to_string().contains("not a member"), "{error}");

    let empty_set = "0100000000000000 0000000000000000";
    let no_voters = bytes(&[ID_9, "02000000", empty_set, "0000000000000000"]);
    let error = codec::decode::<Formatted<LogEntry>>(&no_voters, 100).unwrap_err();
    assert!(error.to_string().contains("an empty set"), "{error}");
}

#[test]
fn snapshots() {
    let meta = ["01", ID_10, "01", ID_9, MEMBERSHIP, NO_SNAPSHOT_ID].concat();
    let on_disk = bytes(&["01", &meta]);
    assert_eq!(META_FORMAT.encode(1, &snapshot_meta()), on_disk);
    assert_eq!(META_FORMAT.decode(&on_disk), Ok(snapshot_meta()));
    let empty = ["00 00 0000000000000000 0000000000000000", NO_SNAPSHOT_ID];
    pinned(Formatted(SnapshotMeta::default()), &empty);

    let begin = SnapshotBegin {
        vote: leader_vote(),
        meta: snapshot_meta(),
        bytes: 2,
    };
    pinned(begin, &[LEADER_VOTE, &meta, "0200000000000000"]);
    let (crc, data) = (5, Bytes::from("hi"));
    let chunk = ["05000000 0200000000000000 6869"];
    pinned(SnapshotChunk { crc, data }, &chunk);
    pinned(ChunkAnswer(None), &["00"]);
    pinned(ChunkAnswer(Some(leader_vote())), &["01", LEADER_VOTE]);
}

#[test]
fn appends() {
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: leader_vote(),
        prev_log_id: Some(id(9)),
        entries: vec![data_entry()],
        leader_commit: None,
    };
    let one = "0100000000000000";
    let sent = bytes(&[LEADER_VOTE, "01", ID_9, "00", one, ID_10, DATA]);
    assert_eq!(codec::encode(&divide(&request)[0]).unwrap(), sent);
    let received = decode_append(7, &sent).unwrap();
    assert_eq!(format!("{received:?}"), format!("{request:?}"));

    let (log_id, hint) = (id(9), None);
    let higher = AppendError::HigherVote(candidate_vote());
    for (response, hex) in [
        (Ok(Some(id(10))), &["00000000"][..]),
        (Err(AppendError::Conflict { log_id, hint }), &["02000000"]),
        (Err(higher), &["03000000", CANDIDATE_VOTE]),
    ] {
        pinned(AppendAnswer::from(response), hex);
    }
}

#[test]
fn elections() {
    let mut request = VoteRequest::<TypeConfig>::new(candidate_vote(), Some(id(9)));
    let pinned_request = |request: &VoteRequest<TypeConfig>, hex| {
        let received = pinned(Candidacy::from(request.clone()), hex);
        assert_eq!(received.into_request(Some(leader_vote())), *request);
    };
    pinned_request(&request, &[CANDIDATE_VOTE, "01", ID_9, "00"]);
    request.leadership_transfer_from = Some(leader_vote());
    pinned_request(&request, &[CANDIDATE_VOTE, "01", ID_9, "01"]);

    let granted = VoteResponse::<TypeConfig>::new(candidate_vote(), None, true);
    pinned_as::<VoteAnswer, _>(granted, &[CANDIDATE_VOTE, "01 00"]);
    let refused = VoteResponse::<TypeConfig>::new(leader_vote(), Some(id(9)), false);
    pinned_as::<VoteAnswer, _>(refused, &[LEADER_VOTE, "00 01", ID_9]);
}

#[test]
fn transfers_of_leadership() {
    let request = TransferLeaderRequest::<TypeConfig>::new(leader_vote(), 8, Some(id(9)));
    pinned_as::<Transfer, _>(request, &[LEADER_VOTE, "0800000000000000 01", ID_9]);

    let answer = pinned_as::<TransferAnswer, TransferLeaderResponse<TypeConfig>>;
    answer(Ok(()), &["00000000"]);
    let (expected, actual) = (leader_vote(), candidate_vote());
    let changed = TransferLeaderError::VoteChanged { expected, actual };
    let hex = ["01000000 00000000", LEADER_VOTE, CANDIDATE_VOTE];
    answer(Err(changed), &hex);
    let (expected, actual) = (Some(id(9)), None);
    let behind = TransferLeaderError::LogNotFlushed { expected, actual };
    answer(Err(behind), &["01000000 01000000 01", ID_9, "00"]);
}

#[test]
fn denials() {
    pinned::<Answer<()>>(Ok(()), &["00000000"]).unwrap();
    for (denial, hex) in [
        (Denial::NotAdmitted, "00000000"),
        (Denial::Busy, "01000000"),
        (Denial::Stopped, "02000000"),
        (Denial::NoRoom, "03000000"),
    ] {
        pinned::<Answer<()>>(Err(denial), &["01000000", hex]).unwrap_err();
    }
}
