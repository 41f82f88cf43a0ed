//! Every example of the documents is typed into a shell, as a reader would, and does what its text
//! says.
//!
//! Each `sh` block of a document has a row in [`EXAMPLES`]: how it is run here, or which other part
//! of the gate runs it. A block without a row, and a row without a block, fail the test. The shell
//! stops at the first command that fails (`sh -eu`), except where a line names another exit code
//! itself. A block that takes a lock is run once more while another holds that lock: nothing may
//! then be done as if it were held. The runbooks have their own tests, in `tests/runbooks`.

use std::process::Command;

use super::code;
use crate::harness::process::{binary, clean, output};
use crate::harness::{Cluster, Frame, PATIENCE, SETTLE, acquire, release};

/// The two names of the program in the documents; both are the binary under test.
const PRELUDE: &str = r#"
ticketing() { "$BINARY" "$@"; }
cargo() { while [ "$1" != ticketing ]; do shift; done; shift; "$BINARY" "$@"; }
"#;

/// Pairs each path from the root of the repository with the text of its file.
macro_rules! documents {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../../../", $path))),)*] };
}

const DOCUMENTS: &[(&str, &str)] = documents![
    "README.md",
    "deploy/README.md",
    "docs/guide/RECIPES.md",
    "docs/internals/TESTING.md",
    "docs/reference/CLI.md",
    "docs/reference/CONFORMANCE.md",
    "docs/reference/HTTP.md",
    "docs/reference/SETTINGS.md",
];

/// How an example is tried.
enum Trial {
    /// It is run, with these words replaced by those of the cluster under test.
    Run {
        replaced: &'static [(&'static str, Word)],
        /// Something that it says when it works.
        says: &'static str,
        /// The lock that it takes first, if it takes one.
        takes: Option<&'static str>,
    },
    /// It is run elsewhere.
    Elsewhere(&'static str),
}

/// The value of a placeholder in an example.
#[derive(Clone, Copy)]
enum Word {
    /// Another word.
    Text(&'static str),
    /// A directory for this run.
    Directory,
    /// The process id of the leader.
    LeadersProcess,
    /// The token of a lock `deploy` that was just granted to another script.
    LastToken,
}

/// All examples: document, begin of the first line, trial.
const EXAMPLES: &[(&str, &str, Trial)] = &[
    (
        "README.md",
        "cargo ticketing dev",
        Trial::Elsewhere("cli::dev"),
    ),
    (
        "README.md",
        "for host in a b c",
        Trial::Run {
            replaced: &[],
            says: "the backup runs on ",
            takes: None,
        },
    ),
    (
        "README.md",
        "cargo ticketing lock demo",
        Trial::Run {
            replaced: &[
                (
                    "sleep 30 &",
                    Word::Text("sh -c 'echo begun; sleep 5' & wait_for begun"),
                ),
                ("PROCESS-OF-THE-LEADER", Word::LeadersProcess),
            ],
            says: "mine",
            takes: None,
        },
    ),
    (
        "README.md",
        "cargo test",
        Trial::Elsewhere("the gate itself"),
    ),
    (
        "README.md",
        "ticketing lock nightly-report",
        Trial::Run {
            replaced: &[("./report.sh", Word::Text("true")), ("42", Word::LastToken)],
            says: "token ",
            takes: Some("nightly-report"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "ticketing lock --wait 0 --lease 120 --hold-at-least",
        Trial::Run {
            replaced: &[
                ("--hold-at-least 60", Word::Text("--hold-at-least 1")),
                ("./report.sh", Word::Text("echo reported")),
            ],
            says: "reported",
            takes: None,
        },
    ),
    (
        "docs/reference/CLI.md",
        "ticketing once --schedule",
        Trial::Run {
            // An id, so that the example also works across a tick.
            replaced: &[
                (
                    "--schedule '30 1 * * *' --tz Europe/Berlin",
                    Word::Text("--id today --remember 1d"),
                ),
                ("./report.sh", Word::Text("true")),
            ],
            says: "nightly-report@today ",
            takes: None,
        },
    ),
    (
        "docs/reference/CLI.md",
        "token=$(ticketing acquire --holder",
        Trial::Run {
            replaced: &[],
            says: "remaining-seconds 7",
            takes: Some("deploy"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "token=$(ticketing acquire --lease",
        Trial::Run {
            replaced: &[("./deploy.sh", Word::Text("echo the work, with token"))],
            says: "the work, with token ",
            takes: Some("deploy"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "claim=$(mktemp)",
        Trial::Run {
            replaced: &[("./import.sh", Word::Text("echo step"))],
            says: "step 3 ",
            takes: Some("import"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "ticketing completions bash",
        Trial::Run {
            replaced: &[
                ("/etc/bash_completion.d", Word::Directory),
                ("/usr/local/share/man/man1", Word::Directory),
            ],
            says: "",
            takes: None,
        },
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing acquire --holder freeze",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing acquire --urgent",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        ". ticketing-cluster",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "sudo install",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "set -eu",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing once --schedule '30 1 * * *' --tz Europe/Berlin --max-hold 30m --wait 1h \
         cron/report",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "sudo --preserve-env",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "docker exec app",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing once --schedule '30 1 * * *' --tz Europe/Berlin cron/report --forget",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing once --schedule '30 1 * * *' --tz Europe/Berlin --max-hold 40m",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing acquire --holder pause",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing jobs --check cron/report",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "problems=",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --renew --wait 30m",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --renew --wait 10m",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --max-hold",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "while :; do",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing once --schedule '30 1 * * *' --tz Europe/Berlin --max-hold 30m --wait 1h \
         cron/import",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "list=",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing watch --once",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --shared",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --permits 3 ",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock --permits 32",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "ticketing lock account/",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/guide/RECIPES.md",
        "until ./all-done.sh",
        Trial::Elsewhere("tests/documents"),
    ),
    (
        "docs/reference/CONFORMANCE.md",
        "ticketing conformance client",
        Trial::Elsewhere("cli::conformance"),
    ),
    (
        "docs/reference/CONFORMANCE.md",
        "ticketing conformance server",
        Trial::Run {
            // Without the flag the addresses come from the environment.
            replaced: &[(
                "--addrs 127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227",
                Word::Text(""),
            )],
            says: " cases, 0 failed",
            takes: None,
        },
    ),
    (
        "docs/reference/HTTP.md",
        "api=http://127.0.0.1:8225\ngrant=$(curl -fsS $api/v1/acquire -d '{\"key\": \"nightly",
        Trial::Elsewhere("http::locks"),
    ),
    (
        "docs/reference/HTTP.md",
        "api=http://127.0.0.1:8225\ngrant=$(curl -fsS $api/v1/acquire -d '{\"key\": \"maint",
        Trial::Elsewhere("http::locks"),
    ),
    (
        "docs/reference/HTTP.md",
        "api=http://127.0.0.1:8225\nclaim",
        Trial::Elsewhere("http::locks"),
    ),
    (
        "docs/reference/SETTINGS.md",
        "ticketing config check",
        Trial::Run {
            replaced: &[],
            says: "a single server, which keeps nothing",
            takes: None,
        },
    ),
    (
        "docs/internals/TESTING.md",
        "SIMULATION_SECONDS=600",
        Trial::Elsewhere("the tests of `engine` do it for less long"),
    ),
    (
        "docs/internals/TESTING.md",
        "cargo run --profile simulation -p simulation",
        Trial::Elsewhere("its own tests run some seeds"),
    ),
    (
        "docs/internals/TESTING.md",
        "cargo run --release -p jepsen -- run",
        Trial::Elsewhere("the gate runs jepsen"),
    ),
    (
        "docs/internals/TESTING.md",
        "jepsen/bugs/run --simulated",
        Trial::Elsewhere("the full gate plays the planted bugs"),
    ),
    (
        "deploy/README.md",
        "ticketing init lock1",
        Trial::Elsewhere("security::init"),
    ),
    (
        "deploy/README.md",
        "sudo install",
        Trial::Elsewhere("deploy/test/debian.sh"),
    ),
    (
        "deploy/README.md",
        ". ticketing-cluster/clients",
        Trial::Elsewhere("security::init"),
    ),
    (
        "deploy/README.md",
        "cargo ticketing init --compose\n",
        Trial::Elsewhere("deploy::compose"),
    ),
    (
        "deploy/README.md",
        "cargo ticketing init --compose ticketing-1",
        Trial::Elsewhere("tests/runbooks/machines_compose.py"),
    ),
    (
        "deploy/README.md",
        "docker compose --file shop.yaml",
        Trial::Elsewhere("tests/runbooks/machines_compose.py"),
    ),
    (
        "deploy/README.md",
        ". ticketing-cluster/operator",
        Trial::Elsewhere("deploy::compose"),
    ),
    (
        "deploy/README.md",
        "ticketing lock demo",
        Trial::Elsewhere("deploy::compose kills a leader under held locks"),
    ),
    (
        "deploy/README.md",
        "docker pull",
        Trial::Elsewhere("tests/release"),
    ),
    (
        "deploy/README.md",
        "deploy/secrets.sh",
        Trial::Elsewhere("deploy::compose"),
    ),
    (
        "deploy/README.md",
        "docker compose --file deploy/compose.yaml build",
        Trial::Elsewhere("deploy::compose"),
    ),
    (
        "deploy/README.md",
        "deploy/bases.sh",
        Trial::Elsewhere("the gate makes the bases"),
    ),
];

/// The `sh` blocks of a document.
pub(super) fn blocks(text: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut lines = text.lines();
    while lines.any(|line| line == "```sh") {
        let block: Vec<_> = lines.by_ref().take_while(|line| *line != "```").collect();
        blocks.push(block.join("\n"));
    }
    blocks
}

/// A block as a script that a shell stops in at the first failure. Where a line says "exit code N"
/// that is what it has to end with.
fn script(block: &str) -> String {
    let line = |line: &str| match line.split_once("exit code ") {
        None => format!("{line}\n"),
        Some((_, rest)) => {
            let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
            let (command, _) = line.split_once('#').expect("exit codes stand in comments");
            format!("code=0; {command} || code=$?; [ \"$code\" = {digits} ]\n")
        }
    };
    block.lines().map(line).collect()
}

struct Setting {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Setting {
    fn word(&mut self, word: Word) -> String {
        let leader = self.cluster.settle();
        match word {
            Word::Text(text) => text.to_owned(),
            Word::Directory => self.dir.path().to_string_lossy().into_owned(),
            Word::LeadersProcess => self.cluster.nodes[leader].process().pid().to_string(),
            // Two grants go before it in its script; nothing else asks meanwhile.
            Word::LastToken => {
                let token = self.cluster.ask(&acquire("probe", 0, 1, 1)).token();
                (token + 2).to_string()
            }
        }
    }

    fn admins(&self) -> String {
        let nodes = self.cluster.nodes.iter();
        let admins: Vec<_> = nodes.map(|node| node.admin.as_str()).collect();
        admins.join(",")
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = clean(Command::new("sh"));
        let wait_for = "wait_for() { until grep -q \"$1\" \"$OUTPUT\"; do sleep 0.05; done; }";
        let script = format!("{PRELUDE}{wait_for}\nexec > \"$OUTPUT\"\n{script}");
        let binary = binary();
        shell
            .args(["-eu", "-c", &script])
            .current_dir(self.dir.path())
            .env("BINARY", binary.get_program())
            .env("OUTPUT", self.output())
            .env("TICKETING_ADMIN_ADDRS", self.admins())
            .env("TICKETING_ADDRS", super::addresses_of(&self.cluster));
        shell
    }

    fn output(&self) -> std::path::PathBuf {
        self.dir.path().join("output")
    }

    fn said(&self) -> String {
        std::fs::read_to_string(self.output()).expect("it was written")
    }

    /// Runs a block as it stands; it must succeed.
    fn run(&mut self, block: &str, replaced: &[(&str, Word)], says: &str) {
        let mut text = script(block);
        for (from, to) in replaced {
            assert!(text.contains(from), "{from:?} is not in {block}");
            text = text.replace(from, &self.word(*to));
        }
        // The longest one plays all conformance cases to the servers, one after the other.
        let ended = output(self.shell(&text), 4 * SETTLE);
        let said = self.said();
        assert!(ended.status.success(), "{text}\n{said}\n{ended:?}");
        assert!(said.contains(says), "{text}\n{said}");
        // One that the example killed.
        for node in &mut self.cluster.nodes {
            if node.has_ended() {
                node.kill();
                node.start();
                crate::recovery::await_ready(node);
            }
        }
    }

    /// Runs a block while another holds the lock that it takes: it must end at that, with nothing
    /// said by what it would have done under the lock.
    fn run_without_the_lock(&mut self, block: &str, key: &str, says: &str) {
        let token = self.cluster.ask(&acquire(key, 5, 60, 1)).token();
        let text = script(block)
            .replace(" acquire ", " acquire --wait 0 ")
            .replace(" lock ", " lock --wait 0 ");
        let ended = output(self.shell(&text), PATIENCE);
        assert_eq!(ended.status.code(), Some(code::NOT_ACQUIRED), "{ended:?}");
        let said = self.said();
        assert!(!said.contains(says), "{text}\n{said}");
        let released = Frame::released(token, key);
        assert_eq!(self.cluster.ask(&release(key, token)), released);
    }
}

#[test]
fn every_example_has_a_trial_and_every_trial_an_example() {
    let mut found = Vec::new();
    for &(document, text) in DOCUMENTS {
        for block in blocks(text) {
            let rows = EXAMPLES.iter().enumerate();
            let mut rows = rows.filter(|(_, (in_document, start, _))| {
                *in_document == document && block.starts_with(start)
            });
            let (row, _) = rows
                .next()
                .unwrap_or_else(|| panic!("{document}: no trial for\n{block}"));
            assert!(rows.next().is_none(), "{document}: two trials for\n{block}");
            found.push(row);
        }
    }
    found.sort_unstable();
    let rows: Vec<_> = (0..EXAMPLES.len()).collect();
    assert_eq!(found, rows, "each trial is of one example");
    for (_, _, trial) in EXAMPLES {
        if let Trial::Elsewhere(place) = trial {
            assert!(!place.is_empty());
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_example_of_the_command_line_does_what_it_says() {
    let mut setting = Setting {
        cluster: Cluster::start_with(3, &[]),
        dir: tempfile::tempdir().expect("a temporary directory"),
    };
    setting
        .cluster
        .nodes
        .iter()
        .for_each(crate::recovery::await_ready);
    let dir = setting.dir.path().to_owned();
    for &(document, text) in DOCUMENTS {
        for block in blocks(text) {
            let row = EXAMPLES.iter().find(|(in_document, start, _)| {
                *in_document == document && block.starts_with(start)
            });
            let Some((
                _,
                _,
                Trial::Run {
                    replaced,
                    says,
                    takes,
                },
            )) = row
            else {
                continue;
            };
            setting.run(&block, replaced, says);
            if let Some(key) = takes {
                setting.run_without_the_lock(&block, key, says);
            }
        }
    }
    let files = ["ticketing", "ticketing-lock.1"];
    assert!(files.iter().all(|name| dir.join(name).exists()));
}
