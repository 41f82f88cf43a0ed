//! The examples of the command line are typed into a shell, as a reader would, and do what their
//! text says.
//!
//! A row in [`EXAMPLES`] says how one `sh` block is run. The shell stops at the first command that
//! fails (`sh -eu`), except where a line names another exit code itself. A block that takes a lock
//! is run once more while another holds that lock: nothing may then be done as if it were held.
//! The guides and the runbooks have their own tests, in `tests/documents` and `tests/runbooks`.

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
    "docs/reference/CLI.md",
    "docs/reference/CONFORMANCE.md",
    "docs/reference/SETTINGS.md",
];

/// The documents whose every block needs a row.
const COMPLETE: [&str; 2] = ["docs/reference/CLI.md", "docs/reference/SETTINGS.md"];

/// How an example is run.
struct Trial {
    /// These words are replaced by those of the cluster under test.
    replaced: &'static [(&'static str, Word)],
    /// Something that it says when it works.
    says: &'static str,
    /// The lock that it takes first, if it takes one.
    takes: Option<&'static str>,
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
}

/// The examples: document, begin of the first line, trial.
const EXAMPLES: &[(&str, &str, Trial)] = &[
    (
        "README.md",
        "for host in a b c",
        Trial {
            replaced: &[],
            says: "the backup runs on ",
            takes: None,
        },
    ),
    (
        "README.md",
        "cargo ticketing lock demo",
        Trial {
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
        "docs/reference/CLI.md",
        "ticketing lock --wait 0 --lease 120 --hold-at-least",
        Trial {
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
        Trial {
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
        Trial {
            replaced: &[],
            says: "remaining-seconds 7",
            takes: Some("deploy"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "token=$(ticketing acquire --lease",
        Trial {
            replaced: &[("./deploy.sh", Word::Text("echo the work, with token"))],
            says: "the work, with token ",
            takes: Some("deploy"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "claim=$(mktemp)",
        Trial {
            replaced: &[("./import.sh", Word::Text("echo step"))],
            says: "step 3 ",
            takes: Some("import"),
        },
    ),
    (
        "docs/reference/CLI.md",
        "ticketing completions bash",
        Trial {
            replaced: &[
                ("/etc/bash_completion.d", Word::Directory),
                ("/usr/local/share/man/man1", Word::Directory),
            ],
            says: "",
            takes: None,
        },
    ),
    (
        "docs/reference/CONFORMANCE.md",
        "ticketing conformance server",
        Trial {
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
        "docs/reference/SETTINGS.md",
        "ticketing config check",
        Trial {
            replaced: &[],
            says: "a single server, which keeps nothing",
            takes: None,
        },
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

/// Returns the one block of `document` that begins with `start`.
fn block_of(document: &str, start: &str) -> String {
    let texts = DOCUMENTS.iter().filter(|(name, _)| *name == document);
    let mut found = Vec::from_iter(texts.flat_map(|(_, text)| blocks(text)));
    found.retain(|block| block.starts_with(start));
    assert_eq!(found.len(), 1, "{document}: blocks that begin with {start}");
    found.remove(0)
}

#[test]
fn every_trial_has_an_example_and_every_example_of_the_reference_a_trial() {
    let tried = EXAMPLES
        .iter()
        .map(|(name, start, _)| block_of(name, start));
    let tried = Vec::from_iter(tried);
    for (document, text) in DOCUMENTS.iter().filter(|(name, _)| COMPLETE.contains(name)) {
        for block in blocks(text) {
            assert!(tried.contains(&block), "{document}: no trial for\n{block}");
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
    for (document, start, trial) in EXAMPLES {
        let block = block_of(document, start);
        setting.run(&block, trial.replaced, trial.says);
        if let Some(key) = trial.takes {
            setting.run_without_the_lock(&block, key, trial.says);
        }
    }
    let files = ["ticketing", "ticketing-lock.1"];
    assert!(files.iter().all(|name| dir.join(name).exists()));
}
