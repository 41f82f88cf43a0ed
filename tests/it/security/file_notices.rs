//! Certificates that expire and identities files that differ, on a cluster from `init`.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustix::process::Signal;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::site::{OPERATORS_STATUS, Site, await_log};
use crate::harness::http::{get, request};
use crate::harness::metrics::Page;
use crate::harness::process::Process;
use crate::harness::{SETTLE, eventually, gate};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns the time since 1970.
fn now() -> Duration {
    UNIX_EPOCH.elapsed().expect("it is after 1970")
}

/// Returns the CA of `init` with another end, and its key.
fn authority(site: &Site, end: Duration) -> (CertificateParams, KeyPair) {
    let key =
        KeyPair::from_pem(&fs::read_to_string(site.path("ca/ca.key")).expect("init wrote it"))
            .expect("a key");
    let mut params = CertificateParams::default();
    let id = u32::from_be_bytes(
        params.key_identifier(&key)[..4]
            .try_into()
            .expect("four bytes"),
    );
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Ticketing CA {id:08x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    (params, key)
}

fn authority_pem(site: &Site, end: Duration) -> String {
    let (params, key) = authority(site, end);
    params.self_signed(&key).expect("the CA signs").pem()
}

/// Gives a node a certificate with another end.
fn reissue(site: &Site, number: u8, end: Duration) {
    let (ca, ca_key) = authority(site, end);
    let key = fs::read_to_string(site.folder(number).join("node.key")).expect("init wrote it");
    let mut params = CertificateParams::new([format!("127.0.0.{number}")]).expect("a valid name");
    params.not_after = ca.not_after;
    let signed = params.signed_by(
        &KeyPair::from_pem(&key).expect("a key"),
        &Issuer::new(ca, ca_key),
    );
    fs::write(
        site.folder(number).join("node.pem"),
        signed.expect("the CA signs").pem(),
    )
    .expect("the folder is writable");
}

fn follower(site: &Site) -> u8 {
    let follows =
        |&number: &u8| get(&site.admin(number), "/v1/status").json()["role"] == "follower";
    eventually("a follower", SETTLE, || (1..=3).find(follows))
}

fn status(site: &Site, number: u8) -> String {
    format!("ticketing status --admin {}", site.admin(number))
}

/// Waits until every node has `text` in its own dashboard, its log and `status`, which succeeds.
fn await_warning(site: &Site, nodes: &[Process], text: &str) {
    for (number, node) in (1..).zip(nodes) {
        await_log(node, text);
        site.await_output(&status(site, number), 0, |shown| shown.contains(text));
        eventually("the dashboard warns", SETTLE, || {
            get(&site.admin(number), "/v1/top")
                .body
                .contains(text)
                .then_some(())
        });
    }
}

#[test]
fn an_expiry_is_announced_then_fails_status_but_no_probe_and_a_renewal_ends_it() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("--open-admin");
    let nodes = site.start_all();
    let number = follower(&site);
    reissue(&site, number, now() + 30 * DAY - DAY / 2);
    let warning = format!(
        "the certificate of {} expires within 30 days",
        site.host(number)
    );
    await_warning(&site, &nodes, &warning);
    let check = format!("{OPERATORS_STATUS} --check");
    site.await_output(&check, 1, |text| text.contains(&warning));

    // A node refuses a certificate that has expired already, so a slow one gets another.
    let mut end = Duration::ZERO;
    eventually("a certificate that is about to expire", SETTLE, || {
        let page = Page::of(&site.admin(number));
        if page.get("ticketing_certificate_remaining_seconds{file=\"tls-cert\"}") < 60.0 {
            return Some(());
        }
        if end < now() {
            end = now() + Duration::from_secs(3);
            reissue(&site, number, end);
            nodes[usize::from(number) - 1].signal(Signal::HUP);
        }
        None
    });
    let names_the_cure = |text: &str| text.contains("expired") && text.contains("init --renew`");
    site.await_output(&status(&site, number), 1, names_the_cure);
    site.await_output(OPERATORS_STATUS, 1, names_the_cure);
    assert_eq!(get(&site.admin(number), "/livez").status, 200);
    assert!(
        !get(&site.admin(number), "/readyz?verbose")
            .body
            .contains("certificate")
    );

    site.succeed("ticketing init --renew");
    site.await_output(OPERATORS_STATUS, 0, |text| !text.contains("certificate"));
    site.succeed(". ticketing-cluster/clients/env.sh; ticketing lock --wait 60 demo -- true");
}

#[test]
fn a_ca_is_announced_too_and_its_renewal_keeps_old_copies_and_other_cas_valid() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("--open-admin");
    site.succeed("cp -r ticketing-cluster/clients old && ticketing init --dir other a");
    site.succeed("cat other/ca/ca.pem >>ticketing-cluster/operator/ca.pem");
    fs::write(
        site.folder(2).join("ca.pem"),
        authority_pem(&site, now() + 9 * DAY),
    )
    .unwrap();
    let nodes = site.start_all();
    await_warning(&site, &nodes, "`ticketing init --renew-ca`");

    fs::write(site.path("ca/ca.pem"), authority_pem(&site, now() - DAY)).unwrap();
    site.await_output("ticketing init --renew", 1, |text| {
        text.contains("--renew-ca")
    });
    site.succeed("ticketing init --renew-ca");
    nodes.iter().for_each(|node| await_log(node, "reloaded"));
    site.await_output(OPERATORS_STATUS, 0, |text| !text.contains("certificate"));
    site.succeed("! cmp old/ca.pem ticketing-cluster/clients/ca.pem");
    site.succeed(
        ". ticketing-cluster/clients/env.sh; ticketing lock --ca old/ca.pem --wait 60 k -- true",
    );
    let bundle = CertificateDer::pem_file_iter(site.path("operator/ca.pem")).unwrap();
    let expected = ["clients/ca.pem", "../other/ca/ca.pem"]
        .map(|path| CertificateDer::from_pem_file(site.path(path)).unwrap());
    assert_eq!(Vec::from_iter(bundle.map(Result::unwrap)), expected);
}

#[test]
fn every_node_reports_a_follower_with_another_identities_file() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    let nodes = site.start_all();
    let path = site.folder(follower(&site)).join("identities.toml");
    let original = fs::read_to_string(&path).unwrap();
    fs::write(
        &path,
        original
            .replace("\"acquire\", ", "")
            .replace(", \"sticky\", \"urgent\"", ""),
    )
    .unwrap();
    await_warning(&site, &nodes, "the identities files differ");
    let notice =
        |number| Page::of(&site.admin(number)).get("ticketing_notice{topic=\"identities\"}");
    assert_eq!([1, 2, 3].map(notice), [1.0; 3]);

    // Only peers can report their files.
    for path in ["/peer/files/x", "/leader/peer/files/x"] {
        assert_eq!(request("POST", &site.admin(1), path, "").status, 404);
    }

    fs::write(&path, original).unwrap();
    eventually("the notices end", SETTLE, || {
        ([1, 2, 3].map(notice) == [0.0; 3]).then_some(())
    });
}

#[test]
fn the_check_on_one_node_reports_the_failed_reload_of_another_and_then_its_death() {
    let _gate = gate::shared();
    let site = Site::new();
    site.init("");
    let mut nodes = site.start_all();
    let number = follower(&site);
    let check = format!("{} --check", status(&site, number % 3 + 1));
    site.await_output(&check, 0, str::is_empty);

    let path = site.folder(number).join("identities.toml");
    let original = fs::read_to_string(&path).unwrap();
    fs::write(&path, original.replace("rights", "rihgts")).unwrap();
    let refused = format!("was refused on {}.", site.host(number));
    await_warning(&site, &nodes, &refused);
    site.await_output(&check, 1, |text| text.contains(&refused));
    fs::write(&path, original).unwrap();
    site.await_output(&check, 0, str::is_empty);

    nodes[usize::from(number) - 1].kill();
    let missed = format!("at its peer address {}", site.peer(number));
    site.await_output(&format!("{check} --json"), 1, |text| {
        text.starts_with('{') && text.contains(&missed)
    });
}
