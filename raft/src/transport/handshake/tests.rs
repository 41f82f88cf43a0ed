//! Tests the handshake without sockets, against each fault that it handles.

use std::collections::BTreeSet;

use support::format_version::VERSION_MAX;

use super::*;
use crate::format_version::Versions;
use crate::incarnation::KnownIncarnations;

const CLUSTER: u128 = 77;
const SECRET: &[u8] = b"the secret";

fn versions(writes: u8, reads: u8) -> Versions {
    Versions { writes, reads }
}

fn node(id: u64) -> Identity {
    Identity::new(id, Some(CLUSTER), &[SECRET])
}

fn hello(own: &Identity) -> Hello {
    Hello::new(own, ConnectionKind::Raft, Some(2), Nonce::random().unwrap())
}

fn challenge(own: &Identity, hello: &Hello) -> Challenge {
    Challenge::answer(own, hello, Nonce::random().unwrap()).unwrap()
}

#[test]
fn both_sides_accept_each_other_with_the_same_secret() {
    let (dialer, acceptor) = (node(1), node(2));
    let hello = hello(&dialer);
    let challenge = challenge(&acceptor, &hello);
    check_acceptor(&hello, &challenge).unwrap();
    let proof = Proof::new(&dialer, SECRET, Role::Dialer, &hello, &challenge);
    assert!(proof.is_valid(SECRET, Role::Dialer, &hello, &challenge));
    assert_eq!(check_dialer(&hello, &challenge, true), Ok(()));
    let proof = Proof::new(&acceptor, SECRET, Role::Acceptor, &hello, &challenge);
    assert!(proof.is_valid(SECRET, Role::Acceptor, &hello, &challenge));
}

#[test]
fn a_proof_under_another_secret_is_not_valid() {
    let (dialer, acceptor) = (node(1), node(2));
    let hello = hello(&dialer);
    let challenge = challenge(&acceptor, &hello);
    for role in [Role::Dialer, Role::Acceptor] {
        let proof = Proof::new(&dialer, b"the Secret", role, &hello, &challenge);
        assert!(!proof.is_valid(SECRET, role, &hello, &challenge));
    }
}

#[test]
fn a_reflected_proof_is_not_valid() {
    let (dialer, acceptor) = (node(1), node(2));
    let hello = hello(&dialer);
    let challenge = challenge(&acceptor, &hello);
    let own = Proof::new(&dialer, SECRET, Role::Dialer, &hello, &challenge);
    assert!(!own.is_valid(SECRET, Role::Acceptor, &hello, &challenge));
}

#[test]
fn a_replayed_proof_is_not_valid_with_a_fresh_nonce_of_either_side() {
    let (dialer, acceptor) = (node(1), node(2));
    let first = hello(&dialer);
    let recorded = challenge(&acceptor, &first);
    let proof = Proof::new(&dialer, SECRET, Role::Dialer, &first, &recorded);
    assert!(!proof.is_valid(SECRET, Role::Dialer, &first, &challenge(&acceptor, &first)));
    let proof = Proof::new(&acceptor, SECRET, Role::Acceptor, &first, &recorded);
    assert!(!proof.is_valid(SECRET, Role::Acceptor, &hello(&dialer), &recorded));
}

#[test]
fn every_field_is_part_of_the_proof() {
    let (dialer, acceptor) = (node(1), node(2));
    let hello = hello(&dialer);
    let challenge = challenge(&acceptor, &hello);
    let proof = Proof::new(&dialer, SECRET, Role::Dialer, &hello, &challenge);
    let newer = Proof {
        incarnation: begun(1, &[5]).own(),
        ..proof
    };
    assert!(!newer.is_valid(SECRET, Role::Dialer, &hello, &challenge));
    let hellos = [
        Hello {
            versions: versions(0, VERSION_MAX),
            ..hello.clone()
        },
        Hello {
            kind: ConnectionKind::Snapshot,
            ..hello.clone()
        },
        Hello {
            node_id: 3,
            ..hello.clone()
        },
        Hello {
            expected_node_id: None,
            ..hello.clone()
        },
        Hello {
            cluster_id: None,
            ..hello.clone()
        },
    ];
    for changed in hellos {
        assert!(
            !proof.is_valid(SECRET, Role::Dialer, &changed, &challenge),
            "{changed:?}"
        );
    }
    let challenges = [
        Challenge {
            versions: versions(0, VERSION_MAX),
            ..challenge.clone()
        },
        Challenge {
            version: 9,
            ..challenge.clone()
        },
        Challenge {
            node_id: 3,
            ..challenge.clone()
        },
        Challenge {
            cluster_id: None,
            ..challenge.clone()
        },
    ];
    for changed in challenges {
        assert!(
            !proof.is_valid(SECRET, Role::Dialer, &hello, &changed),
            "{changed:?}"
        );
    }
}

#[test]
fn a_peer_that_writes_what_this_build_does_not_read_is_refused_in_one_line() {
    let newer = Hello {
        versions: versions(VERSION_MAX + 1, VERSION_MAX + 1),
        ..hello(&node(1))
    };
    let refusal = Challenge::answer(&node(2), &newer, Nonce::random().unwrap()).unwrap_err();
    let line = format!(
        "one of the nodes reads format versions up to {VERSION_MAX}, and the other one writes {}: \
         start the newer build on the first",
        VERSION_MAX + 1
    );
    assert_eq!(refusal.to_string(), line);
}

#[test]
fn a_version_that_was_not_offered_is_not_trusted() {
    let hello = hello(&node(1));
    let chosen = Challenge {
        version: 9,
        ..challenge(&node(2), &hello)
    };
    assert!(matches!(
        check_acceptor(&hello, &chosen),
        Err(Error::Untrusted(_))
    ));
}

#[test]
fn another_cluster_is_refused_on_every_kind_of_connection_by_both_sides() {
    let other = Identity::new(2, Some(CLUSTER + 1), &[SECRET]);
    for kind in [
        ConnectionKind::Control,
        ConnectionKind::Raft,
        ConnectionKind::Snapshot,
    ] {
        let hello = Hello {
            kind,
            ..hello(&node(1))
        };
        let challenge = challenge(&other, &hello);
        assert_eq!(
            check_dialer(&hello, &challenge, true),
            Err(Refusal::OtherCluster)
        );
        let checked = check_acceptor(&hello, &challenge);
        assert!(matches!(
            checked,
            Err(Error::Refused(Refusal::OtherCluster))
        ));
    }
}

#[test]
fn without_a_cluster_id_only_control_requests_are_allowed() {
    let newcomer = Identity::new(2, None, &[SECRET]);
    for (kind, expected) in [
        (ConnectionKind::Control, Ok(())),
        (ConnectionKind::Raft, Err(Refusal::NoCluster)),
        (ConnectionKind::Snapshot, Err(Refusal::NoCluster)),
    ] {
        let hello = Hello {
            kind,
            ..hello(&node(1))
        };
        assert_eq!(
            check_dialer(&hello, &challenge(&newcomer, &hello), true),
            expected
        );
    }
}

#[test]
fn a_node_under_another_id_is_not_the_one_that_is_expected() {
    let hello = hello(&node(1));
    let challenge = challenge(&node(5), &hello);
    let refusal = Refusal::OtherNode { node_id: 5 };
    assert_eq!(check_dialer(&hello, &challenge, true), Err(refusal.clone()));
    assert!(matches!(check_acceptor(&hello, &challenge), Err(Error::Refused(r)) if r == refusal));
}

/// Returns what a node knows that has begun incarnations with these random ids.
fn begun(id: u64, random_ids: &[u64]) -> KnownIncarnations {
    let mut incarnations = KnownIncarnations::new(id);
    for &random_id in random_ids {
        incarnations.begin_next(random_id);
    }
    incarnations
}

#[test]
fn an_old_copy_may_send_and_answer_control_requests_only() {
    let copy = node(1).starting(begun(1, &[5]));
    let mut incarnations = KnownIncarnations::new(2);
    incarnations.learn(1, begun(1, &[5, 6]).by_node(), &BTreeSet::new());
    let peer = node(2).starting(incarnations);
    let hello = hello(&copy);
    let proof = Proof::new(
        &copy,
        SECRET,
        Role::Dialer,
        &hello,
        &challenge(&peer, &hello),
    );
    let refused = Err(Refusal::OldCopy { node_id: 1 });
    for (kind, expected) in [
        (ConnectionKind::Raft, refused.clone()),
        (ConnectionKind::Snapshot, refused),
        (ConnectionKind::Control, Ok(())),
    ] {
        assert_eq!(proof.check_incarnation(&peer, kind, 1), expected);
    }
}

#[test]
fn a_starting_node_answers_control_requests_only() {
    let hello = hello(&node(1));
    let challenge = challenge(&node(2), &hello);
    assert_eq!(
        check_dialer(&hello, &challenge, false),
        Err(Refusal::NotReady)
    );
    let control = Hello {
        kind: ConnectionKind::Control,
        ..hello
    };
    assert_eq!(check_dialer(&control, &challenge, false), Ok(()));
}

#[test]
fn bytes_that_are_no_hello_are_refused() {
    let own = node(1);
    let bytes = codec::encode(&hello(&own)).unwrap();
    assert!(Hello::decode(&bytes).is_ok());
    assert!(Hello::decode(b"GET / HTTP/1.1\r\n\r\n").is_err());
    for cut in 0..bytes.len() {
        assert!(Hello::decode(&bytes[..cut]).is_err(), "cut at {cut}");
    }
}
