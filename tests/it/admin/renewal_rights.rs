//! Identities at protocol level 2, through the Rust client: rights, quotas and the maximum hold.

use std::time::Duration;

use client::blocking::{Client, Ticket};
use client::{BusyCause, Error, ReleaseOutcome};

use super::holders::{LONG_LEASE, blocking_client};
use super::identities::IdentitiesFile;
use crate::harness::http::{get, try_get};
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Raw, SETTLE, Server, eventually, gate};

/// Name, rights and limits of each identity. All have the prefix `job/`.
const IDENTITIES: [(&str, &str, &str); 5] = [
    ("all", "'acquire', 'release', 'read'", ""),
    ("reader", "'read'", ""),
    ("taker", "'acquire'", ""),
    ("brief", "'acquire', 'release'", "max_hold_seconds = 5"),
    ("batch", "'acquire'", "max_keys = 1\nmax_hold_seconds = 220"),
];

fn identities() -> IdentitiesFile {
    let file = IdentitiesFile::new();
    let tables = IDENTITIES.map(|(name, rights, limits)| {
        format!(
            "[[identity]]\nname = '{name}'\ntokens = ['the-secret-of-{name}']\n\
             prefixes = ['job/']\nrights = [{rights}]\n{limits}\n"
        )
    });
    file.write(&tables.concat());
    file
}

fn connect(nodes: &[&Server], name: &str) -> Client {
    blocking_client(nodes, &format!("the-secret-of-{name}"))
}

fn take(client: &Client, key: &str, lease_seconds: u64) -> Result<Ticket, Error> {
    let lease = Duration::from_secs(lease_seconds);
    client.lock(key, Duration::ZERO).lease(lease).acquire()
}

fn is_forbidden<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Forbidden))
}

#[test]
fn acquires_renewals_and_watches_each_need_their_right_and_prefix() {
    let file = identities();
    let server = Server::single(&file.flags());
    let [all, reader, taker] = ["all", "reader", "taker"].map(|name| connect(&[&server], name));
    assert!(is_forbidden(take(&reader, "job/1", 250)));
    assert!(is_forbidden(take(&all, "other", 250)));
    assert!(is_forbidden(taker.holders("job/1")));
    assert!(is_forbidden(reader.holders("other")));

    let ticket = take(&taker, "job/1", 250).expect("it is free");
    let (token, claim) = (ticket.token(), ticket.claim().expect("level 2"));
    assert!(is_forbidden(
        reader.renew("job/1", token, claim, LONG_LEASE)
    ));
    ticket.renew().expect("`acquire` is enough");
    assert_eq!(
        ticket.release().expect("an answer"),
        ReleaseOutcome::NotCurrent
    );

    // A withdrawal needs `release`, even with the right claim.
    let withdraw = [&b"w"[..], &[0; 16], &claim.to_bytes(), b"job/1\n"].concat();
    let denied = r#"ticketing_identity_denied_total{identity="reader",reason="rights"}"#;
    let before = Page::of(&server.admin).get(denied);
    for (name, series, value, holders) in [
        ("reader", denied, before + 1.0, 1),
        ("all", "ticketing_withdrawals_total", 1.0, 0),
    ] {
        let token = format!("the-secret-of-{name}");
        let mut session = Raw::connect_with(&server.address, token);
        session.send([&b"R\0\0\0\0\0\0\0\0\0level2\n"[..], &withdraw].concat());
        eventually(series, SETTLE, || {
            (Page::of(&server.admin).get(series) == value).then_some(())
        });
        assert_eq!(reader.holders("job/1").expect("a list").len(), holders);
    }
}

#[test]
fn a_holder_that_keeps_renewing_loses_its_key_at_the_maximum_hold() {
    let file = identities();
    let server = Server::single(&file.flags());
    let [all, brief] = ["all", "brief"].map(|name| connect(&[&server], name));
    assert!(is_forbidden(take(&brief, "job/1", 6)));
    server.logs(&[r#"identity="brief""#, r#"reason="max_hold_seconds""#]);

    let asked = brief.lock("job/1", Duration::ZERO).renew();
    let ticket = asked.lease(Duration::from_secs(5)).acquire();
    let ticket = ticket.expect("the lease is allowed");
    ticket.renew().expect("it is current");
    let next = all.lock("job/1", Duration::ZERO).wait(SETTLE).acquire();
    assert!(next.expect("the hold ends").token() > ticket.token());
    assert_eq!(ticket.remaining(), Duration::ZERO);
    let page = Page::of(&server.admin);
    assert_eq!(page.get("ticketing_renewed_leases_expired_total"), 1.0);
}

#[test]
fn a_new_leader_enforces_the_maximum_hold_and_counts_a_renewed_grant() {
    let file = identities();
    let mut cluster = Cluster::prepare(gate::shared(), 3, &file.flags());
    cluster.nodes.iter_mut().for_each(Server::spawn);
    let leader_among = |cluster: &Cluster, nodes: &[usize]| {
        let is_active = |node: &usize| {
            let status = try_get(&cluster.nodes[*node].admin, "/v1/status");
            status.is_some_and(|status| status.json()["active"] == true)
        };
        eventually("a leader", SETTLE, || nodes.iter().copied().find(is_active))
    };
    let first = leader_among(&cluster, &[0, 1, 2]);
    let batch = connect(&Vec::from_iter(&cluster.nodes), "batch");
    let ticket = take(&batch, "job/1", 150).expect("it is free");
    let (token, claim) = (ticket.token(), ticket.claim().expect("level 2"));
    ticket.renew().expect("it is current");

    cluster.nodes[first].kill();
    let leader = &cluster.nodes[leader_among(&cluster, &cluster.others(first))];
    let left = batch.renew("job/1", token, claim, LONG_LEASE);
    assert!(left.expect("it is current") < Duration::from_secs(220));
    let row = &get(&leader.admin, "/v1/locks").json()["locks"][0];
    let ms = |field: &str| row[field].as_u64().expect("a number");
    let hold = ms("held_ms") + ms("remaining_ms");
    assert!((219_999..=220_000).contains(&hold), "{row}");
    assert_eq!(row["identity"], "batch");

    let busy = batch.lock("job/2", Duration::ZERO).detailed();
    let busy = busy.expect_err("the quota is used up");
    assert!(matches!(busy.error, Error::Busy));
    assert_eq!(busy.busy_cause, Some(BusyCause::Limit));
    let page = Page::of(&leader.admin);
    assert_eq!(
        page.get(r#"ticketing_identity_keys{identity="batch"}"#),
        1.0
    );
}
