//! Section 1: with a certificate the whole stream is TLS.

use std::time::{Duration, Instant};

use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::process::{binary, output};
use crate::harness::{Frame, PATIENCE, Raw, Server, acquire, release};

#[test]
fn the_whole_stream_is_tls() {
    let authority = Authority::new();
    let files = TlsFiles::new(&authority);
    let server = Server::single(&[
        "--tls-cert",
        &files.cert,
        "--tls-key",
        &files.key,
        "--auth-token",
        "secret",
    ]);
    let trusted = authority.client();
    let connect = |token: &str| {
        let mut raw = Raw::open_tls(&server.address, trusted.clone()).expect("TLS works");
        raw.authenticate(token).expect("a challenge comes");
        raw
    };

    let mut holder = connect("secret");
    let mut waiter = connect("secret");
    let token = holder.ask(acquire("k", 0, 30, 1)).token();
    waiter.send(acquire("k", 30, 30, 2));
    waiter.expect_nothing_pending();
    assert_eq!(holder.ask(release("k", token)), Frame::released(token, "k"));
    assert_eq!(waiter.reply(), Frame::granted(token + 1, 2, "k"));
    // The end of the stream is an orderly one of TLS as well.
    holder.send(b"X");
    assert_eq!(holder.reply(), Frame::error("bad_op"));
    holder.expect_end();

    let mut wrong = connect("wrong");
    assert_eq!(wrong.frame(), Frame::error("auth_failed"));
    wrong.expect_end();

    // A client that does not know the authority does not talk to this server.
    assert!(Raw::open_tls(&server.address, Authority::new().client()).is_err());

    // Plaintext is disconnected, without a challenge.
    let mut plain = Raw::open(&server.address).expect("the server listens");
    plain.send(b"GET / HTTP/1.0\r\n\r\n");
    plain_is_disconnected(&mut plain);
    waiter.expect_nothing_pending();

    // The command line trusts what it is told to trust.
    let mut command = binary();
    command
        .args(["lock", "--addrs", &server.address, "cli", "--", "true"])
        .env("TICKETING_AUTH_TOKEN", "secret")
        .env("TICKETING_CA", &files.ca);
    let output = output(command, PATIENCE);
    assert!(output.status.success(), "{output:?}");
}

/// TLS may send an alert before the end; what it never sends is `SHA-256 `.
fn plain_is_disconnected(plain: &mut Raw) {
    let start = Instant::now();
    let ended = plain.discard_until_end(Duration::from_secs(5), b"SHA-256 ");
    assert!(ended, "still connected after {:?}", start.elapsed());
}
