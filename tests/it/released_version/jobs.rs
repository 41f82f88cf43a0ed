//! The state of jobs through a rolling upgrade, with callers of both releases at every stage.

use std::process::Command;

use serde_json::Value;

use super::{await_equal_states, await_format_5, restart_with, start_released, transfer};
use crate::harness::Cluster;
use crate::harness::process::{binary, clean, older_format, released_version};
use crate::recovery::jobs::{await_jobs, call};
use crate::recovery::{Ended, await_ready, await_status, kill_all};

fn released() -> Command {
    clean(Command::new(released_version()))
}

/// Returns a caller of a daily job. Its tick was hours ago, so all calls name the same run.
fn daily() -> impl Fn(Command, &Cluster, &str, &str) -> Ended {
    let hour = (jiff::Timestamp::now() - jiff::SignedDuration::from_hours(3)).strftime("%H");
    let flags = format!("--quiet --tz UTC --schedule 0\t{hour}\t*\t*\t*");
    move |program, cluster, key, command| {
        call(
            program,
            cluster,
            &format!("once {flags} {key} -- {command}"),
        )
    }
}

fn assert_kept(before: &[Value], after: &[Value]) {
    let kept =
        |job: &Value| ["key", "run", "last_success", "due_unix_ms"].map(|it| job[it].clone());
    let mut pairs = before.iter().zip(after);
    assert!(pairs.all(|(old, new)| kept(old) == kept(new)), "{after:?}");
}

#[test]
#[ignore = "needs the released version"]
fn the_command_lines_of_both_releases_skip_each_other_on_the_servers_of_both() {
    let (mut cluster, daily) = (start_released(&released_version()), daily());
    let mut states = Vec::new();
    let mut stage = |cluster: &Cluster, keys: [&'static str; 2]| {
        let ran = |program, key: &str| {
            let end = daily(program, cluster, key, "echo ran");
            assert_eq!(end.code, 0, "{end:?}");
            !end.output.is_empty()
        };
        assert!(ran(binary(), keys[0]) && ran(released(), keys[1]));
        states.extend(keys.map(|key| [key, "ok"]));
        for [key, _] in &states {
            assert!(!ran(released(), key) && !ran(binary(), key), "{key}");
        }
        for (first, second) in [
            (released as fn() -> Command, binary as fn() -> Command),
            (binary, released),
        ] {
            let lock = |program| call(program, cluster, "lock --wait 0 k -- true").code;
            let acquire = "acquire --holder me --lease 1h k";
            assert_eq!(call(first(), cluster, acquire).code, 0);
            assert_eq!(lock(second()), 75);
            assert_eq!(call(second(), cluster, "release --holder me k").code, 0);
            assert_eq!(lock(first()), 0);
        }
        await_equal_states(cluster);
        await_jobs(cluster, &states)
    };
    let before = stage(&cluster, ["c1", "c2"]);
    (0..2).for_each(|index| restart_with(&mut cluster.nodes[index], None));
    for (leader, keys) in [(2, ["d1", "d2"]), (0, ["e1", "e2"])] {
        transfer(&mut cluster, leader);
        stage(&cluster, keys);
    }
    restart_with(&mut cluster.nodes[2], None);
    assert_kept(&before, &stage(&cluster, ["f1", "f2"]));
}

#[test]
#[ignore = "needs the released version"]
fn once_names_the_member_that_blocks_format_5_and_works_when_that_is_upgraded() {
    let (mut cluster, daily) = (start_released(&older_format(4)), daily());
    // Only a run with an id can do without the attributes of format version 5.
    let by_id = |program, cluster: &Cluster, rest: &str| {
        let line = format!("once --quiet --id 1 --remember 1d {rest}");
        call(program, cluster, &line)
    };
    assert_eq!(by_id(released(), &cluster, "bad -- false").code, 1);
    assert_eq!(by_id(released(), &cluster, "good -- true").code, 0);
    let mut states = vec![["bad", "failed"], ["good", "ok"]];
    let before = await_jobs(&cluster, &states);
    (0..2).for_each(|index| restart_with(&mut cluster.nodes[index], None));
    transfer(&mut cluster, 0);
    let assert_blocked = |cluster: &Cluster, cause: &str| {
        let end = daily(binary(), cluster, "new", "echo ran");
        let is_named = format!("{end:?}").contains("a member is down or runs an older");
        assert!(
            end.code != 0 && end.output.is_empty() && is_named,
            "{end:?}"
        );
        await_status(cluster, &format!("{} {cause}", cluster.nodes[2].address));
    };
    assert_blocked(&cluster, "runs an older version");
    cluster.nodes[2].kill();
    assert_blocked(&cluster, "does not answer");

    cluster.nodes[2].set_binary(None);
    cluster.nodes[2].start();
    await_format_5(&cluster);
    kill_all(&mut cluster);
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    let skipped = by_id(binary(), &cluster, "good -- echo ran");
    assert_eq!((skipped.code, skipped.output.as_str()), (0, ""));
    assert_eq!(daily(binary(), &cluster, "new", "echo ran").output, "ran\n");
    states.push(["new", "ok"]);
    await_equal_states(&cluster);
    let after = await_jobs(&cluster, &states);
    assert_kept(&before, &after);
    assert_eq!(after[0]["failure"]["reason"], "failed");
}
