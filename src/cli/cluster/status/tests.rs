//! The text about clusters in typical states.

use support::format_version::VERSION_MAX;
use ticketing_server::admin::{MemberKind, MemberStatus, Mode, NodeRole};

use super::*;

fn member(number: u64, contact: Option<u64>, lag: u64) -> MemberStatus {
    MemberStatus {
        node_id: format!("{number:016x}"),
        address: format!("127.0.0.1:522{number}"),
        peer_address: format!("127.0.0.1:622{number}"),
        kind: MemberKind::Voter,
        last_contact_ms: contact,
        lag_entries: Some(lag),
        format_version_read: Some(VERSION_MAX),
    }
}

fn node(number: u64, role: NodeRole) -> NodeAnswer {
    let leads = role == NodeRole::Leader;
    let members = vec![
        member(5, None, 0),
        member(6, Some(12), 3),
        member(7, Some(61_500), 40_000),
    ];
    let status = NodeStatus {
        version: "0.1.0".to_owned(),
        commit: None,
        mode: Mode::Cluster,
        address: format!("127.0.0.1:522{number}"),
        node_id: format!("{number:016x}"),
        cluster_id: Some("3f2a90b1c4d5e6f73f2a90b1c4d5e6f7".to_owned()),
        format_version_written: Some(VERSION_MAX),
        protocol_level: Some(3),
        role: Some(role),
        active: leads,
        ready: true,
        notices: Default::default(),
        term: Some(7),
        leader: Some("127.0.0.1:5225".to_owned()),
        members: Some(members),
        applied_index: Some(1_234_567),
        last_log_index: Some(1_234_570),
        snapshot_index: None,
        purged_index: None,
        cluster_time_ms: 5,
        now_unix_ms: 0,
        active_keys: 19,
        records: 7,
        waiters: if leads { 3 } else { 0 },
        tokens_granted: 98_765,
        connections: 340,
        identities_hash: None,
        state_hash: "00f00d0000f00d00".to_owned(),
    };
    NodeAnswer {
        admin: format!("127.0.0.1:722{number}"),
        status: Some(status),
        error: None,
        during: Instant::now()..Instant::now(),
    }
}

fn gone(number: u64) -> NodeAnswer {
    NodeAnswer {
        admin: format!("127.0.0.1:722{number}"),
        status: None,
        error: Some("Connection refused (os error 111)".to_owned()),
        during: Instant::now()..Instant::now(),
    }
}

fn shown(nodes: &[NodeAnswer]) -> String {
    let lines = report::lines(nodes);
    let lines: Vec<String> = lines.iter().map(|line| line.text(false)).collect();
    assert!(
        lines.iter().all(|line| line.chars().count() <= 80),
        "80 columns: {lines:#?}"
    );
    lines.join("\n")
}

#[test]
fn a_cluster_with_a_node_that_is_gone_fits_a_terminal() {
    let asked = [
        node(5, NodeRole::Leader),
        node(6, NodeRole::Follower),
        gone(7),
    ];
    let expected = "\
cluster 3f2a90b1, term 7, version 0.1.0, 127.0.0.1:5225 leads

  NODE            ROLE      READY    APPLIED     LAG  CONTACT  WAITERS  CONNS
* 127.0.0.1:5225  leader    yes    1,234,567       -        -        3    340
  127.0.0.1:5226  follower  yes    1,234,567       3    12 ms        0    340
  127.0.0.1:5227  (voter)   ?              -  40,000   61.5 s        -      -
  admin 127.0.0.1:7227  unreachable: Connection refused (os error 111)
the leader cannot reach 127.0.0.1:5227 at its peer address 127.0.0.1:6227:
  start the node, or if it is running, open that port in the firewall
  if it is far away, raise CLUSTER_HEARTBEAT_MS to twice the round trip

locks held 12, waiters 3, last token 98765, state 00f00d0000f00d00
protocol level 3";
    assert_eq!(shown(&asked), expected);
}

#[test]
fn a_default_address_counts_only_if_a_member_has_its_port() {
    let mut nodes = vec![node(5, NodeRole::Leader), gone(6), gone(7)];
    verdict::drop_unused_defaults(&mut nodes);
    assert!(nodes.len() == 3 && !verdict::are_healthy(&nodes));

    let members = nodes[0].status.as_mut().unwrap().members.as_mut().unwrap();
    members[1].address = "in-contact:5225".to_owned();
    members[2].address = "silent:5225".to_owned();
    verdict::drop_unused_defaults(&mut nodes);
    assert!(nodes.len() == 1 && verdict::are_healthy(&nodes));
    assert_eq!(verdict::missing_member(&nodes), Some("silent:5225"));
    nodes[0]
        .status
        .as_mut()
        .unwrap()
        .members
        .as_mut()
        .unwrap()
        .pop();
    assert_eq!(verdict::missing_member(&nodes), None);

    let mut nodes = vec![gone(5)];
    verdict::drop_unused_defaults(&mut nodes);
    assert!(!verdict::are_healthy(&nodes));
}

#[test]
fn nothing_is_hidden_when_no_node_answers_or_none_leads() {
    assert!(shown(&[gone(5)]).contains("unreachable"));
    let mut follower = node(6, NodeRole::Follower);
    assert!(shown(&[follower.clone()]).contains("127.0.0.1:5225 leads"));
    let status = follower.status.as_mut().expect("there");
    (status.ready, status.leader) = (false, None);
    let text = shown(&[follower]);
    assert!(
        text.contains("no leader") && text.contains("follower  no"),
        "{text}"
    );
}

#[test]
fn versions_that_differ_are_shown_with_their_nodes() {
    let mut updated = node(6, NodeRole::Follower);
    updated.status.as_mut().expect("there").version = "0.2.0".to_owned();
    let text = shown(&[node(5, NodeRole::Leader), updated]);
    let expected = "version 0.1.0 runs on 127.0.0.1:5225\nversion 0.2.0 runs on 127.0.0.1:5226";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn versions_are_ordered_by_their_numbers() {
    let running = |number, version: &str| {
        let mut node = node(number, NodeRole::Follower);
        node.status.as_mut().expect("there").version = version.to_owned();
        node
    };
    let text = shown(&[
        running(5, "0.10.1"),
        running(6, "0.9.0"),
        running(7, "0.10.0"),
    ]);
    let expected = "\
version 0.9.0 runs on 127.0.0.1:5226
version 0.10.0 runs on 127.0.0.1:5227
version 0.10.1 runs on 127.0.0.1:5225";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn two_builds_of_one_version_are_told_apart_by_their_commits() {
    let built = |number, commit: &str| {
        let mut node = node(number, NodeRole::Follower);
        node.status.as_mut().expect("there").commit = Some(commit.to_owned());
        node
    };
    let text = shown(&[built(5, "aaa"), built(6, "bbb"), built(7, "aaa")]);
    let expected = "\
version 0.1.0 (aaa) runs on 127.0.0.1:5225, 127.0.0.1:5227
version 0.1.0 (bbb) runs on 127.0.0.1:5226";
    assert!(text.ends_with(expected), "{text}");
    assert!(!shown(&[built(5, "aaa"), built(6, "aaa")]).contains("runs on"));
}

#[test]
fn each_switch_of_the_format_comes_with_what_delays_it() {
    // The last one is from a release that this program does not know.
    for old in 1..=VERSION_MAX {
        let new = old + 1;
        let with = |reads: [u8; 3], contact_ms: [u64; 3]| {
            let mut leader = node(5, NodeRole::Leader);
            let status = leader.status.as_mut().expect("there");
            status.format_version_written = Some(old);
            for (at, member) in status.members.iter_mut().flatten().enumerate() {
                member.format_version_read = Some(reads[at]);
                member.last_contact_ms = Some(contact_ms[at]);
            }
            shown(&[leader])
        };
        let heading = format!("protocol level 3, format version {old}: not switched to {new} yet");
        let expected = format!(
            "{heading}
  127.0.0.1:5226 runs an older version: upgrade it
  127.0.0.1:5227 does not answer: start it, or remove it from the cluster"
        );
        let text = with([new, old, new], [12, 12, 61_500]);
        assert!(text.ends_with(&expected), "{text}");
        let window = format!("{heading}\n  all members are upgraded, and a rollback is still");
        let text = with([new; 3], [12; 3]);
        let has_window = old >= support::format_version::ORDERED_RUNS;
        assert_eq!(text.contains(&window), has_window, "{text}");
    }
}

#[test]
fn nodes_that_miss_different_peers_each_get_a_line() {
    let nodes = [(5, "b"), (6, "a"), (7, "a")].map(|(number, text)| {
        let mut node = node(number, NodeRole::Starting);
        let notices = &mut node.status.as_mut().expect("there").notices;
        notices.insert("peers".into(), text.into());
        node
    });
    let expected = "\
peers (seen by 127.0.0.1:5226, 127.0.0.1:5227): a
peers (seen by 127.0.0.1:5225): b";
    assert!(shown(&nodes).ends_with(expected), "{}", shown(&nodes));
}

#[test]
fn of_two_that_say_they_lead_the_one_of_the_newer_term_does() {
    let mut deposed = node(5, NodeRole::Leader);
    deposed.status.as_mut().expect("there").term = Some(6);
    let text = shown(&[deposed, node(6, NodeRole::Leader)]);
    assert!(text.contains("127.0.0.1:5226 leads"), "{text}");
}

#[test]
fn diverged_replicas_and_strangers_are_named() {
    let mut astray = node(6, NodeRole::Follower);
    let status = astray.status.as_mut().expect("there");
    status.state_hash = "1".repeat(16);
    let text = shown(&[node(5, NodeRole::Leader), astray.clone()]);
    assert!(text.contains("DIVERGED"), "{text}");
    let status = astray.status.as_mut().expect("there");
    status.cluster_id = Some("0".repeat(32));
    let text = shown(&[node(5, NodeRole::Leader), astray]);
    assert!(
        text.contains("different clusters") && !text.contains("DIVERGED"),
        "{text}"
    );
}

#[test]
fn clocks_that_differ_are_named_and_slow_nodes_are_not() {
    let start = Instant::now();
    let timed = |number, clock_ms, [sent, received]: [u64; 2]| {
        let at = |ms| start + Duration::from_millis(ms);
        let mut node = node(number, NodeRole::Follower);
        node.status.as_mut().expect("there").now_unix_ms = clock_ms;
        node.during = at(sent)..at(received);
        node
    };
    let ahead = "the clock of 127.0.0.1:5226 is 4.0 s ahead of 127.0.0.1:5225:";
    let behind = "the clock of 127.0.0.1:5225 is 4.0 s ahead of 127.0.0.1:5226:";
    for (clock_ms, during, expected) in [
        (63_000, [0, 10], None),
        (64_010, [0, 10], Some(ahead)),
        (55_990, [0, 10], Some(behind)),
        // A slow node, which read its clock late or early.
        (80_000, [0, 20_000], None),
        (60_000, [0, 20_000], None),
        (84_000, [0, 20_000], Some(ahead)),
        // The leader is asked afterwards, through a follower.
        (69_000, [9_000, 9_010], None),
        (64_990, [9_000, 9_010], Some(behind)),
    ] {
        let nodes = [timed(5, 60_000, [0, 10]), timed(6, clock_ms, during)];
        let text = shown(&nodes);
        let line = text.lines().find(|line| line.contains("the clock of"));
        assert_eq!(line, expected, "{clock_ms:?} {during:?}");
        assert!(verdict::are_healthy(&nodes));
    }
}

/// Returns a leader that is in contact with all members, and one follower, after `change`.
fn changed(change: fn(&mut NodeStatus, &mut NodeStatus)) -> [NodeAnswer; 2] {
    let mut nodes = [node(5, NodeRole::Leader), node(6, NodeRole::Follower)];
    let [leader, follower] = nodes.each_mut().map(|node| node.status.as_mut().unwrap());
    seen(leader, 2).last_contact_ms = Some(12);
    change(leader, follower);
    nodes
}

fn seen(by: &mut NodeStatus, index: usize) -> &mut MemberStatus {
    &mut by.members.as_mut().unwrap()[index]
}

#[test]
fn the_check_finds_nothing_in_an_upgrade() {
    let nodes = changed(|leader, follower| {
        leader.format_version_written = Some(VERSION_MAX - 1);
        follower.version = "0.2.0".to_owned();
    });
    assert!(shown(&nodes).contains("runs on") && shown(&nodes).contains("not switched"));
    assert_eq!(problems::find(&nodes), [""; 0]);
}

#[test]
fn the_check_names_each_problem() {
    let finds = |expected: &str, nodes: &[NodeAnswer]| {
        let found = problems::find(nodes).join("\n");
        assert!(found.contains(expected), "{expected}: {found}");
    };
    finds("no status from 127.0.0.1:7225", &[gone(5)]);
    finds("5225 does not respond", &[node(6, NodeRole::Follower)]);
    finds("6227:\n  start the node", &[node(5, NodeRole::Leader)]);
    let after = |expected, change| finds(expected, &changed(change));
    after("5226 is not ready", |_, follower| follower.ready = false);
    after("DIVERGED", |_, follower| follower.state_hash.clear());
    after("5227 has no vote", |leader, _| {
        seen(leader, 2).kind = MemberKind::Learner;
    });
    after("novel (seen by 127.0.0.1:5226): text", |_, follower| {
        follower.notices.insert("novel".into(), "text".into());
    });
    after("the clock of", |leader, follower| {
        (leader.now_unix_ms, follower.now_unix_ms) = (0, 3_600_000);
    });
    after("6226:\n  the node is running", |leader, _| {
        seen(leader, 1).last_contact_ms = None;
    });
    after("5226 now runs without", |leader, emptied| {
        seen(leader, 1).last_contact_ms = None;
        emptied.node_id = "new".to_owned();
    });
}

#[test]
fn no_row_says_leader_without_a_quorum() {
    let nodes = changed(|leader, _| (leader.active, leader.leader) = (false, None));
    let text = shown(&nodes[..1]);
    assert!(
        text.contains("no leader") && text.contains("5225  inactive"),
        "{text}"
    );
    assert!(problems::find(&nodes[..1])[0].starts_with("no leader is known"));
}

#[test]
fn a_single_server_beside_any_other_is_a_problem() {
    let single = |number, id: &str| {
        let mut answer = node(number, NodeRole::Leader);
        let status = answer.status.as_mut().unwrap();
        (status.mode, status.cluster_id, status.members) = (Mode::Single, None, None);
        status.node_id = id.to_owned();
        answer
    };
    for (nodes, is_problem) in [
        ([single(5, "a"), single(5, "a")], false),
        ([single(5, "a"), single(5, "b")], true),
        ([node(5, NodeRole::Leader), single(5, "a")], true),
    ] {
        let found = problems::find(&nodes).concat();
        assert_eq!(found.contains("single mode"), is_problem, "{found}");
    }
}
