//! A server whose standard error takes no more bytes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::http::{request, try_get};
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::process::binary;
use crate::harness::{Raw, SETTLE, acquire, eventually, gate};

/// A single server whose standard error is a full socket, as to a journal that hangs.
struct StalledServer {
    child: Child,
    /// The other end of its standard error.
    log: UnixStream,
}

impl StalledServer {
    fn spawn(port: u16, admin: &str) -> Self {
        let (log, mut stderr) = UnixStream::pair().expect("two sockets");
        stderr.set_nonblocking(true).expect("it is open");
        while stderr.write(b"\n").is_ok() {}
        stderr.set_nonblocking(false).expect("it is open");
        let mut command = binary();
        command.args(["serve", "--port", &port.to_string(), "--admin-bind", admin]);
        command
            .env("ADMIN_TOKEN", "t")
            .stderr(OwnedFd::from(stderr));
        let child = command.spawn().expect("the binary starts");
        Self { child, log }
    }

    fn serving(ports: &mut Ports) -> (Self, Raw, String) {
        let (port, admin) = (ports.next(), format!("127.0.0.1:{}", ports.next()));
        let server = Self::spawn(port, &admin);
        eventually("it is live", SETTLE, || try_get(&admin, "/livez"));
        (server, Raw::connect(&format!("127.0.0.1:{port}")), admin)
    }

    fn end(&mut self) -> ExitStatus {
        eventually("its end", SETTLE, || {
            self.child.try_wait().expect("a child")
        })
    }
}

impl Drop for StalledServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn it_grants_and_stops_on_sigterm() {
    let (_gate, mut ports) = (gate::shared(), Ports::reserve(2));
    let (mut server, mut session, _) = StalledServer::serving(&mut ports);
    session.ask(acquire("job", 0, 30, 1)).token();
    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn it_exits_after_a_fatal_error() {
    let _gate = gate::shared();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = StalledServer::spawn(taken.local_addr().unwrap().port(), "off");
    assert_eq!(server.end().code(), Some(1));
}

#[test]
#[ignore = "heavy: fills a queue"]
fn it_counts_the_lines_that_it_drops_and_reports_them_when_it_can() {
    let (_gate, mut ports) = (gate::shared(), Ports::reserve(2));
    let (server, mut session, admin) = StalledServer::serving(&mut ports);
    let dropped = || Page::of(&admin).get("ticketing_log_lines_dropped_total");
    // The audit lines have no rate limit, and escaping makes this one long.
    let (key, reason) = ("k".repeat(128), "%7f".repeat(256));
    eventually("a line is dropped", SETTLE, || {
        for _ in 0..100 {
            let token = session.ask(acquire(&key, 0, 250, 1)).token();
            let path = format!("/v1/locks/release?key={key}&token={token}&reason={reason}");
            assert_eq!(request("POST", &admin, &path, "Bearer t").status, 200);
        }
        (dropped() > 0.0).then_some(())
    });
    server.log.set_read_timeout(Some(SETTLE)).unwrap();
    let mut lines = BufReader::new(&server.log).lines().map(Result::unwrap);
    let report = lines.find(|line| line.contains("log lines were dropped"));
    assert!(report.unwrap().ends_with(&format!("lines={}", dropped())));
}
