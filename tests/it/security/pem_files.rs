//! Certificates and keys as tools and people leave them.

use std::fs;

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

#[test]
fn an_expired_authority_gets_a_warning_unless_the_node_needs_it() {
    let files = TlsFiles::new(&Authority::new());
    let expired = Authority::until(2000);
    fs::write(&files.ca, expired.pem() + &read(&files.ca)).unwrap();
    let line = "the certificate in line 1 expired at 2000-01-01T00:00:00Z";
    let said = as_peer(&files).unwrap();
    assert!(
        said.contains("warning: --peer-tls-ca") && said.contains(line),
        "{said}"
    );

    files.issue(&expired, 4000);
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
    assert!(line.contains("does not match any certificate"), "{line}");
}

#[test]
fn an_authority_that_serves_as_its_own_certificate_is_explained_at_both_ends() {
    let (files, authority) = (TlsFiles::new(&Authority::new()), Authority::until(4000));
    let pem = authority.pem();
    for (path, content) in [
        (&files.cert, &pem),
        (&files.ca, &pem),
        (&files.key, &authority.key_pem()),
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
