//! Token files and variables as people write them, at the start, on reload and in the command line.

use std::fs;

use super::{NODE, check, reload, secret_file};
use crate::harness::http::request;
use crate::harness::process::{detached, output};
use crate::harness::{Frame, Raw, SETTLE, Server, release};

const COMMENT: &str = "# rotated in December";

/// Returns whether `token` is valid at the client port, and at the admin endpoint.
fn is_valid(server: &Server, token: &str) -> [bool; 2] {
    let answer = Raw::connect_with(&server.address, token).ask(release("k", 0));
    let shown = format!("Bearer {token}");
    let status = request("POST", &server.admin, "/v1/leader/transfer", &shown).status;
    [answer != Frame::error("auth_failed"), status != 401]
}

fn locks_with(server: &Server, variable: &str, value: &str) -> bool {
    let mut command = detached();
    command.args(["lock", "--addrs", &server.address, "job", "--", "true"]);
    command.env(variable, value);
    output(command, SETTLE).status.success()
}

#[test]
fn a_comment_or_a_blank_line_is_never_a_token() {
    let (_file, path) = secret_file(&format!("first\n{COMMENT}\n"));
    let server = Server::single(&["--auth-token-file", &path, "--admin-token-file", &path]);
    assert_eq!(is_valid(&server, COMMENT), [false; 2]);
    for (content, token) in [
        (format!("{COMMENT}\n   \nsecond\nfirst\n"), "second"),
        (
            format!("{COMMENT}\n'#k3J9x!qT7&vLm2Rb8'\n"),
            "#k3J9x!qT7&vLm2Rb8",
        ),
        // This file is refused, so the token before it stays.
        (format!("{COMMENT}\n   \n"), "#k3J9x!qT7&vLm2Rb8"),
    ] {
        fs::write(&path, &content).unwrap();
        reload(&server);
        assert_eq!(is_valid(&server, token), [true; 2], "{content}");
        for no_token in [COMMENT, "   ", ""] {
            assert_eq!(is_valid(&server, no_token), [false; 2], "{content}");
        }
        let has_token = content.contains(token);
        assert_eq!(
            locks_with(&server, "TICKETING_AUTH_TOKEN_FILE", &path),
            has_token
        );
    }
    let refused = check(&[&NODE[..], &["--cluster-secret-file", &path]].concat());
    assert!(refused.unwrap_err().contains("contains no token or secret"));
}

#[test]
fn the_token_is_the_one_that_its_file_or_variable_shows() {
    let (_file, path) = secret_file("\u{feff}zero\r\n");
    let server = Server::single(&["--auth-token-file", &path, "--admin-token-file", &path]);
    assert_eq!(is_valid(&server, "zero"), [true; 2]);
    let utf16 = "\u{feff}one\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    for (content, token) in [
        (utf16.collect(), "one"),
        (b"\"two\"\n".to_vec(), "two"),
        (b"three \n".to_vec(), "three"),
    ] {
        fs::write(&path, content).unwrap();
        reload(&server);
        assert_eq!(is_valid(&server, token), [true; 2], "{token}");
        assert!(locks_with(&server, "TICKETING_AUTH_TOKEN_FILE", &path));
        assert!(locks_with(
            &server,
            "TICKETING_AUTH_TOKEN",
            &format!("{token}\n")
        ));
    }
    assert!(!is_valid(&server, "three ")[0], "an untrimmed spelling");
}

#[test]
fn config_check_reports_a_file_that_would_need_a_guess() {
    let (_file, path) = secret_file("");
    for (content, cure) in [
        (&b"\x9c\x01\xff\x85raw bytes of a secret"[..], "raw bytes"),
        (b"t\0o\0k\0e\0n\0\n\0", "save the file as UTF-8"),
        (b"#k3J9x!qT7&vLm2Rb8\n", "a secret in quotes"),
        (b"token # the new one\n", "a comment on its own line"),
        (b"```\ntoken\n```\n", "fence of a code block"),
    ] {
        fs::write(&path, content).unwrap();
        for secret in ["auth-token", "admin-token", "cluster-secret"] {
            let flag = format!("--{secret}-file={path}");
            let line = check(&[&NODE[..], &[&flag]].concat()).unwrap_err();
            assert!(line.contains("line 1") && line.contains(cure), "{line}");
        }
    }
}
