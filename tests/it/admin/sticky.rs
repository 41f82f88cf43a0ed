//! Sticky locks and the records of runs, as the operators' commands show them.

use std::time::{Duration, Instant};

use client::{Error, FOREVER, Once};
use serde_json::json;

use super::holders::{blocking_client, inspect, operate};
use crate::harness::http::get;
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Raw, SETTLE, Server, acquire, eventually};

#[test]
fn the_blocking_age_is_that_of_an_endless_grant_with_waiters() {
    let server = Server::single(&[]);
    let client = blocking_client(&[&server], "");
    let take = |key, lease| {
        client
            .acquire_sticky(key, "ops", lease)
            .wait(SETTLE)
            .acquire()
            .unwrap()
    };
    let mut session = Raw::connect_with(&server.address, "");
    let mut age_with_waiter = |key: &str, count: u8| {
        session
            .try_send(acquire(key, 250, 1, count.into()))
            .unwrap();
        eventually("the waiter is queued", SETTLE, || {
            let page = Page::of(&server.admin);
            let age = page
                .series
                .get("ticketing_endless_lock_blocking_age_seconds")?;
            (page.get("ticketing_waiters") == f64::from(count)).then_some(*age)
        })
    };
    take("old", FOREVER);
    let old_since = Instant::now();
    take("ends", Duration::from_secs(3600));
    assert_eq!(age_with_waiter("ends", 1), 0.0);

    let young_since = Instant::now();
    take("young", FOREVER);
    let age = age_with_waiter("young", 2);
    assert!(
        age > 0.0 && age <= young_since.elapsed().as_secs_f64(),
        "{age}"
    );

    let at_least = old_since.elapsed().as_secs_f64();
    assert!(age_with_waiter("old", 3) >= at_least);
}

#[test]
fn names_real_ends_and_records_are_shown_after_a_failover() {
    let mut cluster = Cluster::start(3);
    let client = blocking_client(&Vec::from_iter(&cluster.nodes), "");
    let hours = |count: u64| Duration::from_secs(count * 3600);
    // A shorter lease that follows must not hide the real end.
    for (key, name, lease) in [
        ("freeze", "ops\u{1b}", FOREVER),
        ("freeze", "ops\u{1b}", hours(1)),
        ("host", "db-1", hours(5)),
        ("host", "db-1", hours(1)),
    ] {
        let asked = client.acquire_sticky(key, name, lease).wait(SETTLE);
        asked.acquire().expect("it is free");
    }
    let run = Once::id("7").label("web-1").remember(hours(9));
    let ran = client.once("job", run, |_| Ok::<_, Error>(()));
    ran.expect("it is recorded");

    let leader = cluster.settle();
    cluster.nodes[leader].kill();
    let node = &cluster.nodes[cluster.others(leader)[0]];
    let rows = eventually("the job's own grant has ended", SETTLE, || {
        let rows = get(&node.admin, "/v1/locks").json()["locks"].clone();
        (rows[2]["key"] == "job@7").then_some(rows)
    });
    let expected = [
        ("ops\u{1b}", true, false, u64::from(u32::MAX)),
        ("db-1", false, false, 5 * 3600),
        ("once", false, true, 9 * 3600),
    ];
    for (index, (name, endless, record, lease)) in expected.into_iter().enumerate() {
        let row = &rows[index];
        let sticky = json!({"name": name, "endless": endless, "record": record});
        assert_eq!(row["sticky"], sticky);
        assert_eq!(row["lease_seconds"], lease);
        let left = row["remaining_ms"].as_u64().expect("a number") / 1000;
        assert!((lease - 3000..=lease).contains(&left), "{row}");
    }

    let shown = |command: &str| {
        eventually("there is a quorum", SETTLE, || {
            let (code, shown) = operate(node, &Vec::from_iter(command.split(' ')));
            // `top` also succeeds during an election, but then lists no jobs.
            (code == 0 && !shown.contains("the state of the jobs is unknown")).then_some(shown)
        })
    };
    for (command, parts) in [
        ("inspect freeze", [r#"as "ops\u{1b}""#, "without an end"]),
        ("inspect host", [r#"as "db-1""#, "lease of 5 h 0 min"]),
        ("inspect job@7", ["the record of a run", "web-1 ok"]),
        ("locks", [r"ops\u{1b}", "forever"]),
        ("locks", ["db-1", "5 h 0 min"]),
        ("locks", ["record", "web-1 ok"]),
        ("top", [r"ops\u{1b}", "forever"]),
        ("top", ["db-1", "h "]),
        ("top", [" ok ", "web-1"]),
    ] {
        let shown = shown(command);
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(shown.lines().any(has_all), "{parts:?}: {shown}");
    }
    assert!(!shown("top").contains("job@7"));
    assert_eq!(shown("locks").matches("forever").count(), 2);
    let inspected = eventually("the new leader serves", SETTLE, || inspect(node, "host"));
    for grant in [&inspected, &inspected["holders"][0]] {
        assert_eq!(grant["sticky"], rows[1]["sticky"]);
    }
}
