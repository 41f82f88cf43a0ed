//! Keys and answers that try to steer an operator's terminal.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::Value;

use crate::harness::http::get;
use crate::harness::process::{binary, output};
use crate::harness::{Raw, SETTLE, Server, acquire, eventually};

const HOSTILE: &str = "evil\u{1b}[2J\u{9b}\u{202e}\u{2066}\u{7f}";

fn assert_escaped(text: &str) {
    let is_plain = |c: char| c.is_ascii_graphic() || c == ' ' || c == '\n';
    assert!(
        text.contains("evil\\") && text.chars().all(is_plain),
        "{text:?}"
    );
}

/// Runs a command until it prints the hostile text, which must be escaped.
fn shown(arguments: &[&str]) -> String {
    let text = eventually(&format!("{arguments:?} shows it"), SETTLE, || {
        let mut command = binary();
        command.args(arguments);
        let said = output(command, SETTLE);
        let text = String::from_utf8([said.stdout, said.stderr].concat()).expect("UTF-8");
        text.contains("evil").then_some(text)
    });
    assert_escaped(&text);
    text
}

/// Answers every request with this status and body. Returns its address.
fn impostor(status: u16, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}", body.len());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let request = BufReader::new(&stream).lines();
            request.map_while(Result::ok).find(String::is_empty);
            let _ = write!(stream, "{head}\r\n\r\n{body}");
        }
    });
    address
}

#[test]
fn a_key_is_escaped_wherever_it_is_shown_and_json_keeps_its_meaning() {
    let server = Server::single(&[]);
    let (address, admin) = (&server.address, &server.admin);
    // Only the wire protocol accepts such a key.
    shown(&["acquire", "--addrs", address, "--lease", "250", HOSTILE]);
    let granted = Raw::connect(address).ask(acquire(HOSTILE, 0, 250, 1));
    assert_eq!(granted.token(), 1);
    shown(&["locks", "--admin", admin]);
    shown(&["inspect", "--admin", admin, HOSTILE]);
    let json = shown(&["locks", "--admin", admin, "--json"]);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["locks"][0]["key"], HOSTILE);
    assert_escaped(&get(admin, "/v1/locks").body);
}

#[test]
fn all_that_a_server_says_is_escaped() {
    let refusing = impostor(500, HOSTILE.to_owned());
    for command in ["status", "locks", "members", "health"] {
        shown(&[command, "--admin", &refusing]);
    }
    let mut status = get(&Server::single(&[]).admin, "/v1/status").json();
    status["version"] = HOSTILE.into();
    status["address"] = HOSTILE.into();
    let lying = impostor(200, status.to_string());
    shown(&["status", "--admin", &lying]);
    shown(&["status", "--admin", &lying, "--json"]);
}
