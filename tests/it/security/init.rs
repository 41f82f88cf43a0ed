//! From `ticketing init` to a lock over TLS, and the later steps that it prints.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{check, secret_file};
use crate::harness::ports::Ports;
use crate::harness::process::{Process, binary, detached_shell, output, show};
use crate::harness::{SETTLE, eventually, gate};

/// A working directory, whose host number N is 127.0.0.N.
struct Site {
    dir: TempDir,
    port: u16,
    _ports: Ports,
}

impl Site {
    fn new() -> Self {
        let mut ports = Ports::with_default_offsets(1);
        Self {
            dir: TempDir::new().expect("a directory"),
            port: ports.next(),
            _ports: ports,
        }
    }

    fn host(&self, number: u8) -> String {
        format!("127.0.0.{number}:{}", self.port)
    }

    fn folder(&self, number: u8) -> PathBuf {
        let name = format!("ticketing-cluster/nodes/127.0.0.{number}_{}", self.port);
        self.dir.path().join(name)
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = detached_shell(&line.replace("ticketing ", "\"$0\" "));
        shell.current_dir(&self.dir);
        shell
    }

    fn run(&self, line: &str) -> Output {
        output(self.shell(line), 2 * SETTLE)
    }

    fn succeed(&self, line: &str) -> String {
        let said = self.run(line);
        assert!(said.status.success(), "{line}: {said:?}");
        String::from_utf8_lossy(&said.stdout).into_owned()
    }

    /// Runs an operator's command at a node until it succeeds, which an election may delay.
    fn operate(&self, number: u8, command: &str) -> String {
        let line = format!(
            "ticketing {command} --admin 127.0.0.{number}:{} --admin-token-file {}/admin-token",
            self.port + 2000,
            self.folder(number).display()
        );
        eventually(command, 2 * SETTLE, || {
            let said = self.run(&line);
            eprint!("{}", String::from_utf8_lossy(&said.stderr));
            let text = String::from_utf8_lossy(&said.stdout).into_owned();
            said.status.success().then_some(text)
        })
    }

    /// Starts a node in its folder, with its settings as they are.
    fn start(&self, number: u8) -> Process {
        let settings = fs::read_to_string(self.folder(number).join("ticketing.env"));
        let settings = settings.expect("init wrote the settings");
        let lines = settings.lines().filter(|line| !line.starts_with('#'));
        let mut command = binary();
        command
            .arg("serve")
            .current_dir(self.folder(number))
            .envs(lines.filter_map(|line| line.split_once('=')))
            .env("DATA_DIR", self.dir.path().join(format!("data-{number}")));
        let log = self.dir.path().join(format!("{number}.log"));
        Process::spawn(&self.host(number), command, &log)
    }

    fn await_ready(&self, number: u8) {
        let port = self.port + 2000;
        let line = format!("ticketing health --admin 127.0.0.{number}:{port}");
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

fn await_log(process: &Process, text: &str) {
    eventually(text, SETTLE, || process.log().contains(text).then_some(()));
}

#[test]
fn a_dead_host_is_replaced_by_a_new_name_while_a_lock_is_held() {
    let _gate = gate::shared();
    let site = Site::new();
    let [one, two, dead, new] = [1, 2, 3, 4].map(|number| site.host(number));
    site.succeed(&format!("ticketing init {one} {two} {dead}"));
    let [mut first, mut second, mut third] = [1, 2, 3].map(|number| site.start(number));
    (1..=3).for_each(|number| site.await_ready(number));
    let hold = ". ticketing-cluster/clients/env.sh; exec ticketing lock --renew --lease 30 \
                --wait 60 job -- sh -c 'echo held; until [ -e done ]; do sleep 0.2; done'";
    let log = site.dir.path().join("holder.log");
    let mut holder = Process::spawn("the holder", site.shell(hold), &log);
    await_log(&holder, "held");

    third.kill();
    site.succeed(&format!("ticketing init --add {new} --replace {dead}"));
    let fourth = site.start(4);
    await_log(&fourth, "`ticketing members admit` has not admitted");
    assert!(!site.operate(1, "members").contains(&new));
    site.operate(1, &format!("members admit {new} --yes"));
    site.operate(1, &format!("members add {new} --yes"));
    site.operate(1, &format!("members remove {dead} --yes"));
    assert!(first.ended().is_none() && second.ended().is_none());

    site.succeed("ticketing init --renew");
    for node in [&first, &second, &fourth] {
        await_log(node, "reloaded");
    }

    // The settings of the first node still lack the new host. Without its log, it learns from the
    // second that this host may be its leader.
    first.signal(Signal::TERM);
    first.wait(SETTLE);
    fs::remove_dir_all(site.dir.path().join("data-1")).unwrap();
    eventually("the new host leads", SETTLE, || {
        if site.operate(2, "members").contains(&format!("* {new}")) {
            return Some(());
        }
        site.operate(2, "leader transfer --yes");
        None
    });
    let _first = site.start(1);
    eventually("the empty node is a learner", SETTLE, || {
        site.operate(2, "members").contains("learner").then_some(())
    });

    fs::write(site.dir.path().join("done"), "").unwrap();
    assert!(holder.wait(SETTLE).success(), "{}", holder.log());
}

#[test]
fn a_second_run_changes_nothing_and_no_node_gets_the_key_of_the_ca() {
    let site = Site::new();
    assert_eq!(site.run("ticketing init a b").status.code(), Some(64));
    assert_eq!(site.run("ticketing init --renew").status.code(), Some(1));
    assert_eq!(site.succeed("ls -A"), "");

    site.succeed("umask 0; ticketing init a 192.0.2.1 2001:db8::1");
    let contents = || site.succeed("find . -type f | sort | xargs sha256sum");
    let before = contents();
    site.succeed("ticketing init a 192.0.2.1 2001:db8::1");
    assert_eq!(site.run("ticketing init a b c").status.code(), Some(1));
    assert_eq!(contents(), before);

    let key = before
        .lines()
        .find(|line| line.ends_with("ca.key"))
        .unwrap();
    assert_eq!(before.matches(&key[..64]).count(), 1);
    let open = "find ticketing-cluster -perm /077 ! -name '*.pem' ! -name env.sh";
    assert_eq!(site.succeed(open), "");

    site.succeed("ticketing init --add d");
    let checked = site.succeed(
        "for node in ticketing-cluster/nodes/*; do (cd $node; set -a; . ./ticketing.env; \
         DATA_DIR=data ticketing config check) || exit; done",
    );
    assert!(checked.contains("d:5225 of a cluster of 4"), "{checked}");
    assert!(!checked.contains("warning"), "{checked}");
}

#[test]
#[ignore = "needs openssl"]
fn openssl_accepts_new_and_renewed_certificates() {
    Site::new().succeed(
        "set -e; ticketing init --dir . a.example; for round in 1 2; do openssl verify \
         -x509_strict -purpose sslserver -verify_hostname a.example -CAfile clients/ca.pem \
         nodes/a.example/node.pem; ticketing init --dir . --renew; done",
    );
}

#[test]
fn the_example_tokens_of_the_manual_cause_a_warning() {
    let page = include_str!("../../../docs/operations/IDENTITIES.md");
    let example = page.split("```").find_map(|part| part.strip_prefix("toml"));
    let (_identities, identities) = secret_file(example.unwrap());
    let (_token, token) = secret_file("replace-with-a-random-token-1\n");
    for (flags, count) in [
        (["--identities-file", &identities], 2),
        (["--auth-token-file", &token], 1),
    ] {
        let said = check(&flags).unwrap();
        assert_eq!(said.matches("example from the manual").count(), count);
    }
}
