//! Certificates from other issuers than `init`: other algorithms, short lives and wrong renewals.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P521_SHA512, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::site::{Site, await_log};
use super::{NODE, await_line, check, reload};
use crate::harness::certificates::{Authority, TlsFiles, VALID};
use crate::harness::http::get;
use crate::harness::process::{detached, output};
use crate::harness::{SETTLE, Server, eventually, gate};

const HOUR: Duration = Duration::from_secs(60 * 60);
const LOCK: &str = ". ticketing-cluster/clients/env.sh; ticketing lock --wait 60 demo -- true";

type Ca = CertifiedIssuer<'static, KeyPair>;

fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key")
}

fn ca_params(name: &str, end_year: i32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(end_year, 1, 1);
    params
}

fn root(name: &str) -> Ca {
    Ca::self_signed(ca_params(name, VALID.end), new_key()).expect("a CA")
}

/// Describes a certificate that is valid from now, for an hour.
fn for_host(host: &str) -> CertificateParams {
    let mut params = CertificateParams::new([host.to_owned()]).expect("a valid name");
    params.not_before = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("after 1970");
    params.not_after = params.not_before + HOUR;
    params
}

/// Returns a new certificate and its key, as PEM.
fn sign(params: &CertificateParams, ca: &Ca) -> (String, String) {
    let key = new_key();
    (
        params.signed_by(&key, ca).expect("the CA signs").pem(),
        key.serialize_pem(),
    )
}

fn write(path: impl AsRef<std::path::Path>, content: impl AsRef<[u8]>) {
    fs::write(path, content).expect("the folder is writable");
}

fn install(files: &TlsFiles, params: &CertificateParams, ca: &Ca, issuers: &str) {
    let (certificate, key) = sign(params, ca);
    write(&files.cert, certificate + issuers);
    write(&files.key, key);
}

fn files_under(ca: &Ca) -> TlsFiles {
    let files = TlsFiles::new(&Authority::new());
    write(&files.ca, ca.pem());
    install(&files, &for_host("127.0.0.1"), ca, "");
    files
}

/// Runs `ticketing lock`, and returns its standard error.
fn lock(server: &Server, files: &TlsFiles) -> String {
    let mut command = detached();
    command.args(["lock", "--addrs", &server.address, "--ca", &files.ca]);
    command.args(["--wait", "20", "job", "--", "true"]);
    String::from_utf8_lossy(&output(command, SETTLE).stderr).into_owned()
}

fn as_peer(files: &TlsFiles) -> Result<String, String> {
    check(&[&NODE[..], &files.for_peers("require")].concat())
}

/// Writes three nodes under `ca`, each with `node.pem` for peers and `served.pem` for clients.
fn site_under(ca: &Ca) -> Site {
    let site = Site::new();
    site.init("");
    write(site.path("clients/ca.pem"), ca.pem());
    for number in 1..=3 {
        let (folder, own) = (site.folder(number), for_host(&format!("127.0.0.{number}")));
        let (certificate, key) = sign(&own, ca);
        write(folder.join("node.pem"), certificate);
        write(folder.join("node.key"), key);
        write(folder.join("ca.pem"), ca.pem());
        serve(&site, number, &own, ca);
        let settings = fs::read_to_string(folder.join("ticketing.env")).expect("init wrote it");
        write(
            folder.join("ticketing.env"),
            settings + "TLS_CERT=served.pem\nTLS_KEY=served.key\n",
        );
    }
    site
}

fn serve(site: &Site, number: u8, params: &CertificateParams, ca: &Ca) {
    let (certificate, key) = sign(params, ca);
    write(site.folder(number).join("served.pem"), certificate);
    write(site.folder(number).join("served.key"), key);
}

/// Waits until `status --check` on the first node reports `problem`, or with "", passes.
fn await_check(site: &Site, problem: &str) {
    let line = format!("ticketing status --check --admin {}", site.admin(1));
    site.await_output(&line, i32::from(!problem.is_empty()), |text| {
        text.contains(problem)
    });
}

#[test]
fn a_cluster_under_a_ca_with_p521_and_sha512_grants_locks() {
    let _gate = gate::shared();
    let key = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).unwrap();
    let site = site_under(&Ca::self_signed(ca_params("company", VALID.end), key).unwrap());
    let _nodes = site.start_all();
    site.succeed(LOCK);
}

#[test]
fn short_lived_certificates_fail_the_check_only_if_a_renewal_is_wrong_or_late() {
    let _gate = gate::shared();
    let ca = root("company");
    let site = site_under(&ca);
    let _nodes = site.start_all();
    await_check(&site, "");

    let [good, mut for_clients, mut late] = ["127.0.0.2"; 3].map(for_host);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    late.not_before -= 24 * HOUR;
    for (params, problem) in [
        (for_host("elsewhere.example"), "is not for that host"),
        (for_clients, "is not for servers"),
        (late, "expires within a day"),
    ] {
        serve(&site, 2, &params, &ca);
        await_check(&site, &format!("{} {problem}", site.host(2)));
    }
    serve(&site, 2, &good, &ca);
    await_check(&site, "");
    site.succeed(LOCK);
}

#[test]
fn a_node_without_its_own_name_is_reported_if_it_is_new_or_a_client_refuses_it() {
    let _gate = gate::shared();
    let ca = root("company");
    let site = site_under(&ca);
    serve(&site, 1, &for_host("localhost"), &ca);
    let mut nodes = site.start_all();
    await_log(&nodes[0], "unless all clients use another name");
    await_check(&site, "certificate_mismatch");

    // Another member's notice shows that the restarted node has received the others' files.
    nodes[0].kill();
    let mut late = for_host("127.0.0.2");
    late.not_before -= 24 * HOUR;
    serve(&site, 2, &late, &ca);
    nodes[0] = site.start(1);
    await_check(&site, "certificate_expiring");
    serve(&site, 2, &for_host("127.0.0.2"), &ca);
    await_check(&site, "");

    let lock_at = |address: &str| site.run(&LOCK.replace("60", &format!("1 --addrs {address}")));
    let has_notice = || {
        get(&site.admin(1), "/v1/status")
            .body
            .contains("certificate_mismatch")
    };
    eventually("a refusal raises the notice", SETTLE, || {
        assert!(!lock_at(&site.host(1)).status.success());
        has_notice().then_some(())
    });
    eventually("a client with the right name clears it", SETTLE, || {
        lock_at(&site.host(1).replace("127.0.0.1", "localhost"));
        (!has_notice()).then_some(())
    });
}

#[test]
fn config_check_warns_of_what_clients_refuse_and_accepts_a_wildcard() {
    let ca = root("company");
    let files = files_under(&ca);
    let [good, mut for_clients, mut early] = ["*.peers.example"; 3].map(for_host);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    early.not_before += HOUR / 2;
    let node = [
        "--cluster-peers=a.peers.example:1=127.0.0.1:3",
        "--cluster-self=a.peers.example:1",
        "--cluster-secret=long-enough-for-a-cluster",
        "--data-dir=/nowhere",
    ];
    for (params, warning) in [
        (good, ""),
        (for_host("*.other.example"), "not for the host of a.peers"),
        (for_clients, "extendedKeyUsage=serverAuth"),
        (early, "is not valid before"),
    ] {
        install(&files, &params, &ca, "");
        let said = check(&[node, files.for_clients()].concat()).unwrap();
        assert_eq!(said.contains("--tls-cert"), !warning.is_empty(), "{said}");
        assert!(said.contains(warning), "{said}");
    }
}

#[test]
fn a_renewal_is_loaded_only_once_it_is_valid() {
    let ca = root("company");
    let files = files_under(&ca);
    let server = Server::single(&files.for_clients());
    let mut early = for_host("127.0.0.1");
    early.not_before += HOUR / 2;
    install(&files, &early, &ca, "");
    await_line(&server, "and will be loaded then");
    assert_eq!(lock(&server, &files), "");

    let mut soon = for_host("elsewhere.example");
    soon.not_before += Duration::from_secs(4);
    install(&files, &soon, &ca, "");
    await_line(&server, "has none of the names of the one that it replaced");
    assert!(lock(&server, &files).contains("is for elsewhere.example"));
}

#[test]
fn an_expired_cross_signature_is_reported_until_a_client_does_without_it() {
    let (ca, old) = (root("company"), root("old"));
    let cross = ca_params("company", 2000)
        .signed_by(ca.key(), &old)
        .unwrap();
    let issuing = Ca::signed_by(ca_params("issuing", VALID.end), new_key(), &ca).unwrap();
    let files = files_under(&ca);
    for (issuer, chain) in [(&ca, cross.pem()), (&issuing, issuing.pem() + &cross.pem())] {
        install(&files, &for_host("127.0.0.1"), issuer, &chain);
        assert!(as_peer(&files).unwrap().contains("old cross-signature"));
        let server = Server::single(&files.for_clients());
        server.logs(&["WARN", "expired at 2000"]);
        await_line(&server, "has an expired issuer");
        install(&files, &for_host("127.0.0.1"), issuer, &chain);
        await_line(&server, "reloaded files=");
        await_accepted(&server, &files);
        assert!(
            !server.log().contains("certificate_exp"),
            "{}",
            server.log()
        );
    }
}

#[test]
fn the_check_fails_before_any_client_has_refused_an_expired_higher_intermediate() {
    let ca = root("company");
    let files = files_under(&ca);
    for (end_year, code, said) in [(2000, 1, "has an expired issuer"), (VALID.end, 0, "")] {
        let higher = Ca::signed_by(ca_params("higher", end_year), new_key(), &ca).unwrap();
        let lower = Ca::signed_by(ca_params("lower", VALID.end), new_key(), &higher).unwrap();
        let chain = lower.pem() + &higher.pem();
        install(&files, &for_host("127.0.0.1"), &lower, &chain);
        let server = Server::single(&files.for_clients());
        let check = format!("ticketing status --check --admin {}", server.admin);
        Site::new().await_output(&check, code, |text| text.contains(said));
        assert_eq!(lock(&server, &files).contains("expired"), code == 1);
    }
}

fn notices(server: &Server) -> String {
    get(&server.admin, "/v1/status").json()["notices"].to_string()
}

fn await_accepted(server: &Server, files: &TlsFiles) {
    eventually("a client clears the notices", SETTLE, || {
        assert_eq!(lock(server, files), "");
        (notices(server) == "{}").then_some(())
    });
}

/// Describes a CA that lasts just long enough for nodes to start on a busy machine.
fn expiring(name: &str) -> CertificateParams {
    let mut params = ca_params(name, VALID.end);
    params.not_after = for_host("unused").not_before + Duration::from_secs(20);
    params
}

#[test]
fn an_issuer_that_expires_stays_reported_over_reloads_unless_clients_do_without_it() {
    let _gate = gate::shared();
    let ca = root("company");
    let below = |ca| Ca::signed_by(ca_params("issuing", VALID.end), new_key(), ca).unwrap();
    let brief = Ca::signed_by(expiring("brief"), new_key(), &ca).unwrap();
    let cross = expiring("company")
        .signed_by(ca.key(), &root("old"))
        .unwrap();
    let (lower, issuing) = (below(&brief), below(&ca));
    let rows = [
        (&brief, brief.pem(), "certificate_expired", true),
        (&lower, lower.pem() + &brief.pem(), "expired issuer", true),
        (
            &issuing,
            issuing.pem() + &cross.pem(),
            "expired issuer",
            false,
        ),
    ];
    let started = rows.each_ref().map(|(issuer, chain, ..)| {
        let files = files_under(&ca);
        install(&files, &for_host("127.0.0.1"), issuer, chain);
        (Server::single(&files.for_clients()), files)
    });
    for ((issuer, chain, notice, is_needed), (server, files)) in rows.iter().zip(&started) {
        let await_notice = |text| {
            eventually(text, SETTLE, || {
                notices(server).contains(text).then_some(())
            });
        };
        await_notice(notice);
        install(files, &for_host("127.0.0.1"), issuer, chain);
        await_line(server, "reloaded files=");
        // This notice shows that the others have been updated since the reload.
        write(&files.key, "");
        await_notice("reload_failed");
        assert!(notices(server).contains(notice), "{}", notices(server));

        assert_eq!(lock(server, files).contains("expired"), *is_needed);
        match is_needed {
            true => install(files, &for_host("127.0.0.1"), &ca, ""),
            false => install(files, &for_host("127.0.0.1"), issuer, chain),
        }
        let is_loaded = || (!notices(server).contains("reload_failed")).then_some(());
        eventually("the new files are loaded", SETTLE, is_loaded);
        await_accepted(server, files);
    }
}

#[test]
fn an_issuer_that_expires_in_the_chain_for_peers_is_reported_if_they_need_it() {
    let _gate = gate::shared();
    let ca = root("company");
    let site = site_under(&ca);
    let cross = expiring("company")
        .signed_by(ca.key(), &root("old"))
        .unwrap();
    let brief = Ca::signed_by(expiring("brief"), new_key(), &ca).unwrap();
    for (number, upper, rest) in [(1, &brief, brief.pem()), (2, &ca, cross.pem())] {
        let issuing = Ca::signed_by(ca_params("issuing", VALID.end), new_key(), upper).unwrap();
        let (certificate, key) = sign(&for_host(&format!("127.0.0.{number}")), &issuing);
        write(
            site.folder(number).join("node.pem"),
            certificate + &issuing.pem() + &rest,
        );
        write(site.folder(number).join("node.key"), key);
    }
    let _nodes = [1, 2].map(|number| site.start(number));
    await_check(&site, &format!("certificate of {} expired", site.host(1)));
    let negative = r#"ticketing_certificate_remaining_seconds{file="peer-tls-cert"} -"#;
    let pages = [1, 2].map(|number| get(&site.admin(number), "/metrics").body);
    assert_eq!(pages.map(|page| page.contains(negative)), [true, false]);
}

#[test]
fn an_expired_issuer_that_is_needed_replaces_nothing_and_is_reported() {
    let ca = root("company");
    let issuing = Ca::signed_by(ca_params("issuing", 2000), new_key(), &ca).unwrap();
    let files = files_under(&ca);
    let running = Server::single(&files.for_clients());
    install(&files, &for_host("127.0.0.1"), &issuing, &issuing.pem());
    reload(&running);
    running.logs(&["not reloaded", "issuer expired at 2000"]);
    assert_eq!(lock(&running, &files), "");
    assert!(as_peer(&files).unwrap_err().contains("must be valid now"));

    let restarted = Server::single(&files.for_clients());
    await_line(&restarted, "certificate_mismatch");
    assert!(lock(&restarted, &files).contains("expired"));
}

#[test]
fn an_unsupported_signature_is_explained_on_both_ports() {
    // rcgen makes only supported ones, so ecdsa-with-SHA256 is relabelled as ecdsa-with-SHA224.
    const ALGORITHM: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let files = files_under(&root("company"));
    let mut der = CertificateDer::from_pem_file(&files.cert).unwrap().to_vec();
    while let Some(at) = der.windows(8).position(|part| part == ALGORITHM) {
        der[at + 7] = 1;
    }
    let body = BASE64_STANDARD.encode(der);
    write(
        &files.cert,
        format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"),
    );
    for said in [
        check(&files.for_clients()).unwrap(),
        as_peer(&files).unwrap_err(),
        lock(&Server::single(&files.for_clients()), &files),
    ] {
        // The random name of the certificate's folder may contain "0x".
        let said = said.replace(&files.cert, "cert.pem");
        assert!(said.contains("P-521") && !said.contains("0x"), "{said}");
    }
}
