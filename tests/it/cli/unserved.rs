//! Long waits without a server that serves: which end at once, and what the others report.

use super::{Running, addresses_of, client, code, ran};
use crate::harness::certificates::{Authority, TlsFiles, VALID};
use crate::harness::http::get;
use crate::harness::process::on_terminal;
use crate::harness::{Cluster, SETTLE, Server, eventually};

const REPORT: &str = "ticketing: still waiting for a server: ";

const ENDLESS: [(&str, &str); 3] = [
    ("once", "-q --id a --remember 1d job -- true"),
    ("lock", "-q --wait forever job -- true"),
    ("acquire", "-q --wait forever --lease 5 job"),
];

fn start(addresses: &str, (subcommand, words): (&str, &str)) -> Running {
    Running::start(client(
        subcommand,
        addresses,
        &Vec::from_iter(words.split(' ')),
    ))
}

fn typed(addresses: &str) -> Running {
    Running::start(on_terminal(&format!(
        "\"$0\" once --addrs {addresses} --id a --remember 1d job -- true"
    )))
}

#[test]
fn a_mistake_that_cannot_heal_ends_an_endless_wait() {
    let authority = Authority::new();
    let files = TlsFiles::new(&authority);
    files.write(&authority.sign(&["127.0.0.1"], VALID));
    let server = Server::single(&files.for_clients());
    for (address, reason) in [
        (&server.address, "requires TLS"),
        (&server.admin, "an HTTP port"),
    ] {
        for mut call in ENDLESS.map(|call| start(address, call)) {
            assert_eq!(call.code(), code::NO_SERVER);
            assert!(call.process.log().contains(reason));
        }
    }
}

#[test]
fn a_terminal_is_told_of_a_lost_quorum_and_of_a_quarantine() {
    let mut cluster = Cluster::start(3);
    cluster.hold("job");
    let waiting = typed(&addresses_of(&cluster));
    waiting.said("ticketing: waiting for the lock");
    let leader = cluster.leader();
    for other in cluster.others(leader) {
        cluster.nodes[other].kill();
    }
    assert!(waiting.said(REPORT).contains("connection refused"));
    drop((waiting, cluster));

    let flags = [
        "--cluster-token-floor",
        "9",
        "--cluster-quarantine-seconds",
        "250",
    ];
    let cluster = Cluster::start_with(1, &flags);
    assert!(
        typed(&addresses_of(&cluster))
            .said(REPORT)
            .contains("quarantine")
    );
}

#[test]
#[ignore = "waits for half a minute"]
fn an_outage_is_reported_once_and_outlasted_while_a_wait_for_a_holder_is_silent() {
    let healthy = Server::single(&[]);
    assert_eq!(ran("acquire", &healthy.address, "--lease 250 job").0, 0);
    let mut patient = start(&healthy.address, ENDLESS[0]);
    eventually("it waits", SETTLE, || {
        (get(&healthy.admin, "/v1/locks").json()["locks"][0]["waiters"] == 1).then_some(())
    });
    let mut cluster = Cluster::start(1);
    cluster.nodes[0].kill();
    // One wrong address does not end the wait for the right one.
    let addresses = format!("{},{}", addresses_of(&cluster), healthy.admin);
    let calls = ENDLESS.map(|call| start(&addresses, call));
    eventually("all report it", 2 * SETTLE, || {
        calls
            .iter()
            .all(|call| call.process.log().contains(REPORT))
            .then_some(())
    });
    cluster.start_all();
    for mut call in calls {
        assert!(call.said(REPORT).contains("connection refused"));
        assert_eq!(call.code(), 0);
        assert_eq!(call.process.log().matches(REPORT).count(), 1);
    }
    assert_eq!(ran("release", &healthy.address, "job 1").0, 0);
    assert_eq!((patient.code(), &*patient.process.log()), (0, ""));
}
