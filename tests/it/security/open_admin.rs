//! The admin port that `init` opens, with the files for operators and Prometheus.

use super::site::{OPERATORS_STATUS, Site};
use crate::harness::http::{get, send};
use crate::harness::ports::Ports;
use crate::harness::process::Process;
use crate::harness::{SETTLE, Server, eventually, gate};

#[test]
fn an_operator_reaches_all_nodes_over_tls_with_the_token_and_the_ca() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    site.succeed("ticketing init --open-admin && ticketing init --dir other a");
    let _nodes = site.start_all();
    site.await_output(OPERATORS_STATUS, 0, |text| {
        text.matches(" yes ").count() == 3
    });
    let transfer = OPERATORS_STATUS.replace("status", "leader transfer --yes");
    site.await_output(&transfer, 0, |_| true);

    let status = format!("ticketing status --admin https://{}", site.admin(1));
    for (flags, code, reason) in [
        ("", 64, "set TICKETING_CA"),
        ("--admin-ca other/clients/ca.pem", 1, "UnknownIssuer"),
        ("--admin-ca ticketing-cluster/operator/ca.pem", 1, "401:"),
    ] {
        site.await_output(&format!("{status} {flags}"), code, |text| {
            text.contains(reason)
        });
    }
    assert_eq!(get(&site.admin(1), "/v1/status").status, 200);
}

#[test]
fn the_port_is_opened_on_request_and_never_without_tls() {
    let site = Site::new();
    let admin = |host: &str| {
        site.succeed(&format!(
            "grep -E '^ADMIN_(BIND|TLS)' ticketing-cluster/nodes/{host}/*.env"
        ))
    };
    site.succeed("ticketing init a b 2001:db8::1 && ! ticketing init --open-admin a b 2001:db8::1");
    assert_eq!(admin("a"), "ADMIN_BIND=127.0.0.1:7225\n");
    site.succeed("umask 0; ticketing init --open-admin && ticketing init --open-admin");
    assert_eq!(admin("a"), "ADMIN_BIND=0.0.0.0:7225\nADMIN_TLS=true\n");
    assert_eq!(admin("2001*"), "ADMIN_BIND=[::]:7225\nADMIN_TLS=true\n");
    assert_eq!(site.succeed("find . -name '*token' -perm /077"), "");
    let steps = site.succeed("ticketing init --add d");
    assert!(
        steps.contains(",https://d:7225") && steps.contains("'d:7225']"),
        "{steps}"
    );
    assert_eq!(admin("d"), admin("a"));
}

#[test]
fn the_scraper_gets_one_identity_however_often_the_port_is_opened() {
    let site = Site::new();
    let config = "ticketing-cluster/prometheus/prometheus.yml";
    let token = "ticketing-cluster/prometheus/token";
    let nodes_with_token = format!("cat ticketing-cluster/nodes/*/ident* | grep -cFf {token}");
    site.succeed("ticketing init a b c");
    for is_first in [true, false] {
        let steps = site.succeed("ticketing init --open-admin");
        for step in ["the new identity", "Do not copy", "the files token and"] {
            assert_eq!(steps.contains(step), is_first, "{steps}");
        }
        assert_eq!(site.succeed(&nodes_with_token), "3\n");
        site.succeed(&format!("grep 'credentials_file: token' {config}"));
    }
    site.succeed(&format!("rm {token}"));
    site.await_output("ticketing init --open-admin", 1, |text| {
        text.contains("write its token to")
    });
}

#[test]
fn the_token_goes_beyond_loopback_in_plain_text_only_on_request() {
    const TOKEN: &str = "long-enough-beyond-loopback";
    let (site, server) = (
        Site::new(),
        Server::single_with_open_admin(&["--admin-token", TOKEN]),
    );
    site.succeed("ticketing init a");
    // No name of loopback, though it leads to this machine.
    let beyond = server.admin.replace("127.0.0.1", "0.0.0.0");
    let ca = "TICKETING_CA=ticketing-cluster/clients/ca.pem";
    for (variable, address, code, said) in [
        (ca, beyond.clone(), 1, "begin the address with http://"),
        (ca, format!("http://{beyond}"), 0, "single mode"),
        (ca, server.admin.clone(), 0, "single mode"),
        ("", beyond.clone(), 64, "in plain text: set TICKETING_CA"),
        ("", format!("http://{beyond}"), 0, "single mode"),
        ("", server.admin.clone(), 0, "single mode"),
    ] {
        let line =
            format!("{variable} TICKETING_ADMIN_TOKEN={TOKEN} ticketing status --admin {address}");
        site.await_output(&line, code, |text| text.contains(said));
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn prometheus_scrapes_all_nodes_and_notices_each_failed_job_and_a_dead_node() {
    let _gate = gate::shared();
    let (site, mut ports) = (Site::new(), Ports::reserve(1));
    site.init("--open-admin");
    let mut nodes = site.start_all();
    for key in ["backup", "mail"] {
        let once = format!("ticketing once --per 1d {key} -- sh -c 'exit 3'");
        let line = format!(". ticketing-cluster/clients/env.sh; {once}");
        site.await_output(&line, 3, |_| true);
    }

    let page = include_str!("../../../docs/operations/WATCHING.md");
    let blocks = page
        .split("```")
        .filter_map(|part| part.strip_prefix("sh\n"));
    let steps = String::from_iter(blocks.filter(|block| block.contains("--config.file")));
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy");
    std::os::unix::fs::symlink(deploy, site.dir.path().join("deploy")).unwrap();
    let address = format!("127.0.0.1:{}", ports.next());
    let run = format!("\nexec prometheus --web.listen-address {address} ");
    let log = site.dir.path().join("prometheus.log");
    let _prometheus = Process::spawn(
        "Prometheus",
        site.shell(&steps.replace("\nprometheus ", &run)),
        &log,
    );

    let await_value = |query: &str, expected: &str| {
        eventually(query, 4 * SETTLE, || {
            let answer = send(
                &address,
                &format!("GET /api/v1/query?query={query} HTTP/1.0\r\n\r\n"),
            );
            let answer = answer.filter(|answer| answer.status == 200)?.json();
            (answer["data"]["result"][0]["value"][1] == expected).then_some(())
        });
    };
    await_value("sum(up)", "3");
    await_value("sum(ticketing_active)", "1");
    for key in ["backup", "mail"] {
        let labels = format!("alertname=%22TicketingJobFailed%22,key=%22{key}%22");
        await_value(&format!("ALERTS%7B{labels}%7D"), "1");
    }
    nodes[2].kill();
    await_value("sum(up)", "2");
    await_value("ALERTS%7Balertname=%22TicketingMemberMissing%22%7D", "1");
}
