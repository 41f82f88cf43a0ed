//! Requests that a web page can make a browser send to the admin endpoint.

use crate::harness::Server;
use crate::harness::http::send;

#[test]
fn foreign_hosts_and_origins_are_refused_and_probes_and_scrapers_are_not() {
    let server = Server::single(&["--admin-hosts", "a, lock.example", "--admin-token", "t"]);
    // The answers about health, and all others.
    for (fields, health, others) in [
        ("Host: 10.1.2.3:7225", 200, 200),
        ("Host: [fd00::1]:7225", 200, 200),
        ("Host: localhost", 200, 200),
        ("Host: Lock.Example.:80", 200, 200),
        ("Accept: */*", 200, 200),
        ("Host: evil.example:7225", 200, 403),
        ("Host: localhost.evil.example", 200, 403),
        ("Host: 127.0.0.1.evil.example", 200, 403),
        ("Host: evil.example\r\nAuthorization: Bearer x", 200, 403),
        ("Host: other.example\r\nAuthorization: Bearer t", 200, 200),
        ("Host: localhost\r\nOrigin: http://evil.example", 403, 403),
        ("Origin: null\r\nAuthorization: Bearer t", 403, 403),
    ] {
        let ask = |path| {
            let head = format!("GET {path} HTTP/1.1\r\n{fields}\r\n\r\n");
            send(&server.admin, &head).expect("an answer").status
        };
        assert_eq!(ask("/livez"), health, "{fields}");
        assert_eq!(["/metrics", "/v1/status"].map(ask), [others; 2], "{fields}");
        assert_eq!(ask("/v1/locks") == 403, others == 403, "{fields}");
    }
}
