//! `--version`, from what the build script finds out to what is shown.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::http::get;
use crate::harness::process::{binary, output};
use crate::harness::{PATIENCE, Server};

/// The text of the build script in place of an unknown commit.
const UNKNOWN: &str = "unknown commit";

#[test]
fn the_command_line_and_the_status_name_the_same_build() {
    let mut command = binary();
    command.arg("--version");
    let said = output(command, PATIENCE);
    let said = String::from_utf8_lossy(&said.stdout);
    let server = Server::single(&[]);
    let status = get(&server.admin, "/v1/status").json();
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(status["version"], version);
    let commit = status.get("commit").expect("the status has the field");
    let start = format!(
        "ticketing {version} ({}, ",
        commit.as_str().unwrap_or(UNKNOWN)
    );
    let target = said.strip_prefix(&start).expect(&said);
    assert!(target.contains('-') && target.ends_with(")\n"), "{said}");
}

/// The build script by itself.
struct BuildScript(TempDir);

impl BuildScript {
    fn compile() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("server/build.rs");
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition", "2024", "-o"]);
        rustc.arg(dir.path().join("script")).arg(source);
        let said = output(rustc, 6 * PATIENCE);
        assert!(said.status.success(), "{said:?}");
        Self(dir)
    }

    /// Returns its commit for the sources in `root`.
    fn commit(&self, root: &Path, profile: &str, more: &[(&str, &str)]) -> String {
        let package = root.join("server");
        std::fs::create_dir_all(&package).expect("it can be made");
        let mut script = inside(&package, self.0.path().join("script"));
        script
            .env_remove("TICKETING_COMMIT")
            .env_remove("CARGO_CFG_DEBUG_ASSERTIONS")
            .env("CARGO_MANIFEST_DIR", &package)
            .envs((profile == "debug").then_some(("CARGO_CFG_DEBUG_ASSERTIONS", "")))
            .env("TARGET", "here")
            .envs(more.iter().copied());
        let said = output(script, PATIENCE);
        assert!(said.status.success(), "{said:?}");
        let text = String::from_utf8_lossy(&said.stdout);
        let start = "cargo::rustc-env=TICKETING_BUILD=";
        let line = text.lines().find_map(|line| line.strip_prefix(start));
        let commit = line.and_then(|build| build.strip_suffix(", here"));
        let commit = commit.expect("it names the build");
        let known = commit.replace(UNKNOWN, "");
        let for_status = format!("cargo::rustc-env=TICKETING_COMMIT={known}\n");
        assert!(text.contains(&for_status), "{text}");
        commit.to_owned()
    }
}

/// A command in `root` that looks for the repository there, also when the tests are run by a hook
/// of another one.
fn inside(root: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(root)
        .env_remove("GIT_DIR")
        .env_remove("GIT_WORK_TREE")
        .env_remove("GIT_INDEX_FILE");
    command
}

fn git(root: &Path, arguments: &[&str]) -> String {
    let mut git = inside(root, "git");
    // The user's settings may sign commits, or have hooks for every repository.
    git.env("GIT_CONFIG_GLOBAL", "/dev/null");
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"])
        .args(["-c", "commit.gpgsign=false"])
        .args(arguments);
    let said = output(git, PATIENCE);
    assert!(said.status.success(), "{said:?}");
    String::from_utf8_lossy(&said.stdout).trim().to_owned()
}

#[test]
fn a_build_is_named_by_its_own_commit_or_by_none() {
    let script = BuildScript::compile();
    let dir = TempDir::new().expect("a temporary directory");
    let root = dir.path();
    assert_eq!(
        script.commit(root, "release", &[]),
        UNKNOWN,
        "no repository"
    );
    git(root, &["init", "--quiet"]);
    assert_eq!(script.commit(root, "release", &[]), UNKNOWN, "no commit");
    git(root, &["commit", "--quiet", "--allow-empty", "-m", "one"]);
    let head = git(root, &["rev-parse", "HEAD"]);
    let commit = script.commit(root, "release", &[]);
    assert!(commit.len() >= 12 && head.starts_with(&commit), "{commit}");
    // What changes while it is built is no commit.
    assert_eq!(script.commit(root, "debug", &[]), UNKNOWN);
    // Sources inside of another repository.
    let inside = root.join("vendor");
    std::fs::create_dir(&inside).expect("it can be made");
    assert_eq!(script.commit(&inside, "release", &[]), UNKNOWN);
    assert_eq!(
        script.commit(root, "release", &[("PATH", "")]),
        UNKNOWN,
        "no git"
    );
    // The variable wins in every build; an empty one counts as not set.
    for profile in ["release", "debug"] {
        let told = [("TICKETING_COMMIT", "abc")];
        assert_eq!(script.commit(&inside, profile, &told), "abc");
    }
    let empty = [("TICKETING_COMMIT", "")];
    assert_eq!(script.commit(root, "release", &empty), commit);
}
