//! Certificates and keys as tools and people leave them.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

use super::{NODE, check};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::process::{detached, output};
use crate::harness::{SETTLE, Server};

fn read(path: &str) -> String {
    fs::read_to_string(path).expect("the file is there")
}

fn as_peer(files: &TlsFiles) -> Result<String, String> {
    check(&[&NODE[..], &files.for_peers("require")].concat())
}

/// Runs `ticketing lock`, trusting the authorities of `files`. Returns its standard error.
fn lock(server: &Server, files: &TlsFiles) -> String {
    let mut command = detached();
    command.args(["lock", "--addrs", &server.address, "--ca", &files.ca]);
    command.args(["--wait", "2", "job", "--", "true"]);
    String::from_utf8_lossy(&output(command, SETTLE).stderr).into_owned()
}

/// Returns the parameters of an authority that expires when `year` begins.
fn authority_until(year: i32) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a valid name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(year, 1, 1);
    params
}

#[test]
fn an_expired_authority_gets_a_warning_unless_the_node_needs_it() {
    let files = TlsFiles::new(&Authority::new());
    let (params, key) = (authority_until(2000), KeyPair::generate().unwrap());
    let expired = params.self_signed(&key).unwrap().pem();
    fs::write(&files.ca, format!("{expired}{}", read(&files.ca))).unwrap();
    let line = "the certificate in line 1 expired at 2000-01-01T00:00:00Z";
    let said = as_peer(&files).unwrap();
    assert!(
        said.contains("warning: --peer-tls-ca") && said.contains(line),
        "{said}"
    );

    let own_key = KeyPair::from_pem(&read(&files.key)).unwrap();
    let own = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let own = own.signed_by(&own_key, &rcgen::Issuer::new(params, key));
    fs::write(&files.cert, own.unwrap().pem()).unwrap();
    let said = as_peer(&files).unwrap_err();
    assert!(said.contains(line), "{said}");
}

#[test]
fn no_authority_of_a_bundle_is_dropped() {
    let [files, other] = [(); 2].map(|()| TlsFiles::new(&Authority::new()));
    let server = Server::single(&files.for_clients());
    let (needed, other) = (read(&files.ca), read(&other.ca));
    for bundle in [
        format!("\u{feff}{needed}{other}"),
        format!("{}{needed}", other.trim_end()),
    ] {
        fs::write(&files.ca, bundle).unwrap();
        as_peer(&files).unwrap();
        assert_eq!(lock(&server, &files), "");
    }
}

#[test]
fn a_chain_in_the_wrong_order_and_a_foreign_key_are_told_apart() {
    let [files, other] = [(); 2].map(|()| TlsFiles::new(&Authority::new()));
    fs::write(&files.cert, read(&files.ca) + &read(&files.cert)).unwrap();
    let line = check(&files.for_clients()).unwrap_err();
    assert!(line.contains("wrong order"), "{line}");
    fs::write(&files.key, read(&other.key)).unwrap();
    let line = check(&files.for_clients()).unwrap_err();
    assert!(line.contains("belongs to no certificate"), "{line}");
}

#[test]
fn an_authority_that_serves_as_its_own_certificate_is_explained_at_both_ends() {
    let (files, key) = (
        TlsFiles::new(&Authority::new()),
        KeyPair::generate().unwrap(),
    );
    let pem = authority_until(4000).self_signed(&key).unwrap().pem();
    for (path, content) in [
        (&files.cert, &pem),
        (&files.ca, &pem),
        (&files.key, &key.serialize_pem()),
    ] {
        fs::write(path, content).unwrap();
    }
    let advice = "-addext basicConstraints=CA:FALSE";
    assert!(as_peer(&files).unwrap_err().contains(advice));
    let server = Server::single(&files.for_clients());
    server.logs(&["WARN", advice]);
    let line = lock(&server, &files);
    assert!(line.contains(advice), "{line}");
}
