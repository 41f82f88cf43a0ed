//! Requests under a claim are counted, and the claim itself is shown nowhere.

use std::fs;
use std::time::Duration;

use super::holders::{ADMIN_TOKEN, LONG_LEASE, blocking_client, operate};
use crate::harness::http::get;
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Raw, SETTLE, Server, eventually, gate};

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[test]
fn renewals_replacements_withdrawals_and_watches_are_counted() {
    let frame = |parts: &[&[u8]]| [&parts.concat()[..], b"job\n"].concat();
    let (owner, claim) = (&1u64.to_be_bytes()[..], &[7; 16][..]);
    let acquire = |attempt: u8| frame(&[b"a\0\xfa", owner, &[0, 1], claim, &[0, 0, 0, attempt]]);
    let renew = |token: u64| frame(&[b"r\xfa", owner, &token.to_be_bytes(), claim]);
    let server = Server::single(&[]);
    let mut session = Raw::connect(&server.address);
    session.send(b"R\0\0\0\0\0\0\0\0\0level2\n");
    let await_value = |series: &str, value: f64| {
        eventually(&format!("{series} is {value}"), SETTLE, || {
            (Page::of(&server.admin).get(series) == value).then_some(())
        });
    };
    let (renewed, refused) = (
        r#"ticketing_renewals_total{outcome="renewed"}"#,
        r#"ticketing_renewals_total{outcome="refused"}"#,
    );
    let withdraw = frame(&[b"w", owner, &[0; 8], claim]);
    for (request, series) in [
        (acquire(1), "ticketing_active_keys"),
        (renew(1), renewed),
        (acquire(2), "ticketing_replacements_total"),
        (renew(1), refused),
        (withdraw, "ticketing_withdrawals_total"),
    ] {
        assert_eq!(Page::of(&server.admin).get(series), 0.0, "{series}");
        session.send(request);
        await_value(series, 1.0);
    }
    await_value("ticketing_protocol_level", 4.0);
    await_value(r#"ticketing_lock_hold_seconds_bucket{le="86400"}"#, 2.0);

    await_value("ticketing_watches", 0.0);
    let client = blocking_client(&[&server], "");
    let mut watch = client.watch("job");
    assert_eq!(watch.next().expect("the first list"), []);
    let watcher = std::thread::spawn(move || watch.next());
    await_value("ticketing_watches", 1.0);
    session.send(acquire(3));
    assert_eq!(watcher.join().expect("no panic").expect("a list").len(), 1);

    // With a token, a withdrawal is a release.
    for outcome in ["released", "not_current"] {
        let series = format!(r#"ticketing_releases_total{{outcome="{outcome}"}}"#);
        await_value(&series, 0.0);
        session.send(frame(&[b"w", owner, &3u64.to_be_bytes(), claim]));
        await_value(&series, 1.0);
    }
    await_value("ticketing_withdrawals_total", 1.0);
}

#[test]
fn no_page_log_or_backup_contains_a_claim() {
    const LABEL: &str = "the label beside the claim";
    let mut cluster = Cluster::prepare(gate::shared(), 1, &["--admin-token", ADMIN_TOKEN]);
    cluster.nodes[0].set_variable("RUST_LOG", "trace");
    cluster.start_all();
    let node = &cluster.nodes[0];
    let client = blocking_client(&[node], "");
    let asked = client.lock("job", Duration::ZERO).label(LABEL);
    let ticket = asked.lease(LONG_LEASE).acquire().expect("it is free");
    ticket.renew().expect("it is current");
    let claim = ticket.claim().expect("level 2").to_bytes();

    let path = cluster.dir().join("backup");
    let saved = operate(node, &["snapshot", "save", path.to_str().expect("UTF-8")]);
    assert_eq!(saved.0, 0, "{saved:?}");
    let backup = fs::read(&path).expect("it was written");
    assert!(contains(&backup, LABEL.as_bytes()) && !contains(&backup, &claim));
    // The search finds the claim where it must be.
    let segments = fs::read_dir(node.data_dir().join("wal")).expect("there is a log");
    let mut segments = segments.filter_map(|entry| fs::read(entry.ok()?.path()).ok());
    assert!(segments.any(|segment| contains(&segment, &claim)));

    let pages = ["/v1/locks", "/v1/top", "/v1/status", "/metrics"];
    let mut shown = pages.map(|path| get(&node.admin, path).body).concat();
    shown += &operate(node, &["inspect", "--json", "job"]).1;
    let force = ["release", "--force", "job", "--reason", "test", "--yes"];
    shown += &operate(node, &force).1;
    assert!(ticket.renew().is_err());
    node.logs(&["by force"]);
    shown += &node.log();
    assert!(shown.contains(LABEL));
    let shown = shown.to_lowercase().replace([' ', '\n'], "");
    for form in [
        claim.map(|byte| format!("{byte:02x}")).concat(),
        claim.map(|byte| byte.to_string()).join(","),
        u128::from_be_bytes(claim).to_string(),
        u128::from_le_bytes(claim).to_string(),
    ] {
        assert!(!shown.contains(&form), "{form}");
    }
}
