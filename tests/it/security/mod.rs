//! Secrets and certificates: how they are changed, and whom they keep out.

mod bootstrap;
mod escaping;
mod file_notices;
mod init;
mod issuers;
mod open_admin;
mod peer_ports;
mod peers;
mod pem_files;
mod reload;
mod routine_logs;
mod secrets;
mod site;
mod token_files;
mod volatile_state;
mod web_pages;

use rustix::process::Signal;

use crate::harness::process::{binary, output};
use crate::harness::{SETTLE, Server, eventually};

/// The flags of a node that is only checked.
const NODE: [&str; 4] = [
    "--cluster-peers=127.0.0.1:1",
    "--cluster-self=127.0.0.1:1",
    "--data-dir=/nowhere",
    "--admin-bind=127.0.0.1:2",
];

/// Waits until the server has logged `text`.
fn await_line(server: &Server, text: &str) {
    eventually(text, SETTLE, || server.log().contains(text).then_some(()));
}

/// Sends SIGHUP, and waits until the server has looked at all its files: it has when it answers a
/// second signal.
fn reload(server: &Server) {
    let answers = || server.log().matches("SIGHUP").count();
    for _ in 0..2 {
        let before = answers();
        server.process().signal(Signal::HUP);
        eventually("an answer to SIGHUP", SETTLE, || {
            (answers() > before).then_some(())
        });
    }
}

/// Runs `config check`. Returns what it prints, or the line with which it refuses.
fn check(flags: &[&str]) -> Result<String, String> {
    let mut command = binary();
    command.args(["config", "check"]).args(flags);
    let said = output(command, SETTLE);
    match said.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&said.stdout).into_owned()),
        Some(64) => Err(String::from_utf8_lossy(&said.stderr).into_owned()),
        _ => panic!("{said:?}"),
    }
}

/// Makes a file that only its owner can read. Returns it with its path.
fn secret_file(content: &str) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, content).expect("it can be written");
    let path = file.path().display().to_string();
    (file, path)
}
