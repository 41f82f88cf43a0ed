//! Nodes that run from the folders of `ticketing init`, and a shell beside them.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::harness::cluster::steady_timers;
use crate::harness::ports::Ports;
use crate::harness::process::{Process, binary, detached_shell, output, show};
use crate::harness::{SETTLE, eventually};

/// `status` with the settings for operators.
pub(super) const OPERATORS_STATUS: &str = ". ticketing-cluster/operator/env.sh; ticketing status";

/// A working directory, whose host number N is 127.0.0.N.
pub(super) struct Site {
    pub(super) dir: TempDir,
    port: u16,
    _ports: Ports,
}

impl Site {
    pub(super) fn new() -> Self {
        let mut ports = Ports::with_default_offsets(1);
        Self {
            dir: TempDir::new().expect("a directory"),
            port: ports.next(),
            _ports: ports,
        }
    }

    pub(super) fn host(&self, number: u8) -> String {
        format!("127.0.0.{number}:{}", self.port)
    }

    pub(super) fn folder(&self, number: u8) -> PathBuf {
        let name = format!("ticketing-cluster/nodes/127.0.0.{number}_{}", self.port);
        self.dir.path().join(name)
    }

    pub(super) fn peer(&self, number: u8) -> String {
        format!("127.0.0.{number}:{}", self.port + 1000)
    }

    pub(super) fn admin(&self, number: u8) -> String {
        format!("127.0.0.{number}:{}", self.port + 2000)
    }

    /// Returns a path in the directory of `init`.
    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join("ticketing-cluster").join(relative)
    }

    /// Writes three nodes.
    pub(super) fn init(&self, flags: &str) {
        let hosts = [1, 2, 3].map(|number| self.host(number)).join(" ");
        self.succeed(&format!("ticketing init {flags} {hosts}"));
    }

    /// Starts three nodes, and waits until they are ready.
    pub(super) fn start_all(&self) -> [Process; 3] {
        let nodes = [1, 2, 3].map(|number| self.start(number));
        (1..=3).for_each(|number| self.await_ready(number));
        nodes
    }

    /// Repeats a line until it exits with `code` and its output is as expected.
    pub(super) fn await_output(&self, line: &str, code: i32, is_expected: impl Fn(&str) -> bool) {
        eventually(line, SETTLE, || {
            let said = self.run(&format!("{line} 2>&1"));
            let text = String::from_utf8_lossy(&said.stdout);
            eprint!("{text}");
            (said.status.code() == Some(code) && is_expected(&text)).then_some(())
        });
    }

    pub(super) fn shell(&self, line: &str) -> Command {
        let mut shell = detached_shell(&line.replace("ticketing ", "\"$0\" "));
        shell.current_dir(&self.dir);
        shell
    }

    pub(super) fn run(&self, line: &str) -> Output {
        output(self.shell(line), 2 * SETTLE)
    }

    pub(super) fn succeed(&self, line: &str) -> String {
        let said = self.run(line);
        assert!(said.status.success(), "{line}: {said:?}");
        String::from_utf8_lossy(&said.stdout).into_owned()
    }

    /// Runs an operator's command at a node until it succeeds, which an election may delay.
    pub(super) fn operate(&self, number: u8, command: &str) -> String {
        let line = format!(
            "ticketing {command} --admin {} --admin-token-file '{}/admin-token'",
            self.admin(number),
            self.folder(number).display()
        );
        eventually(command, 2 * SETTLE, || {
            let said = self.run(&line);
            eprint!("{}", String::from_utf8_lossy(&said.stderr));
            let text = String::from_utf8_lossy(&said.stdout).into_owned();
            said.status.success().then_some(text)
        })
    }

    /// Starts a node that bootstraps by itself, unless its settings forbid that.
    pub(super) fn start(&self, number: u8) -> Process {
        self.start_with(number, &[("CLUSTER_BOOTSTRAP", "auto")])
    }

    /// Starts a node in its folder, with its settings as they are on top of `defaults`.
    pub(super) fn start_with(&self, number: u8, defaults: &[(&str, &str)]) -> Process {
        let settings = fs::read_to_string(self.folder(number).join("ticketing.env"));
        let settings = settings.expect("init wrote the settings");
        let lines = settings.lines().filter(|line| !line.starts_with('#'));
        let mut command = binary();
        command
            .arg("serve")
            .current_dir(self.folder(number))
            .envs(steady_timers())
            .envs(defaults.iter().copied())
            .envs(lines.filter_map(|line| line.split_once('=')))
            .env("DATA_DIR", self.dir.path().join(format!("data-{number}")));
        let log = self.dir.path().join(format!("{number}.log"));
        Process::spawn(&self.host(number), command, &log)
    }

    pub(super) fn await_ready(&self, number: u8) {
        let line = format!("ticketing health --admin {}", self.admin(number));
        eventually(&line, SETTLE, || {
            self.run(&line).status.success().then_some(())
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for number in (1..=4).filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.dir.path().join(format!("{number}.log")));
            show(&self.host(number), "of init", &log.unwrap_or_default());
        }
    }
}

pub(super) fn await_log(process: &Process, text: &str) {
    eventually(text, SETTLE, || process.log().contains(text).then_some(()));
}
