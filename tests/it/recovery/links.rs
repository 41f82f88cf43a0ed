//! Commands that replace a file which is a symbolic link. The links are the tests' own, because a
//! bug would replace the machine's `/dev/stdout`.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use super::{Ended, TOKEN, finish, prepare, run, run_until_done};
use crate::harness::Cluster;
use crate::harness::process::{binary, detached_shell};

const WARNING: &str = "was not changed";

fn started() -> Cluster {
    let mut cluster = prepare(1, &[]);
    cluster.start_all();
    run_until_done(&cluster, &["snapshot", "save", "first"]);
    cluster
}

/// Runs `snapshot save` with these words of a shell.
fn save(cluster: &Cluster, words: &str) -> Ended {
    let mut command = detached_shell(&format!("\"$0\" snapshot save {words}"));
    command
        .current_dir(cluster.dir())
        .env("TICKETING_ADMIN_ADDRS", &cluster.nodes[0].admin)
        .env("TICKETING_ADMIN_TOKEN", TOKEN);
    finish(command)
}

fn link(path: &Path, target: &str) {
    let _ = fs::remove_file(path);
    symlink(target, path).expect("a link");
}

fn assert_backup(cluster: &Cluster, file: &str) {
    run(cluster, &["snapshot", "inspect", file, "--json"]).json();
}

#[test]
fn a_link_to_standard_output_gets_the_backup() {
    let cluster = started();
    let out = cluster.dir().join("out");
    link(&cluster.dir().join("further"), "/proc/thread-self/fd/1");
    for target in ["/proc/self/fd/1", "/dev/fd/1", "further"] {
        for words in ["out >backup", "out | cat >backup"] {
            link(&out, target);
            let saved = save(&cluster, words);
            assert_eq!((saved.code, saved.errors.as_str()), (0, ""), "{target}");
            assert_backup(&cluster, "backup");
            assert!(out.is_symlink());
        }
    }
}

#[test]
fn a_link_to_another_descriptor_or_to_no_regular_file_is_refused() {
    let cluster = started();
    let out = cluster.dir().join("out");
    let foreign = format!("/proc/{}/fd/1", cluster.nodes[0].process().pid());
    for target in ["/dev/fd/3", "/proc/self/fd/999", &foreign, "/dev/null", "."] {
        link(&out, target);
        save(&cluster, "out 3>other >/dev/null").assert_refused(1, "pass -");
        assert!(out.is_symlink(), "{target}");
        assert_eq!(fs::read(cluster.dir().join("other")).unwrap(), b"");
    }
}

#[test]
fn any_other_link_is_replaced_with_a_warning_and_a_linked_folder_needs_none() {
    let cluster = started();
    let path = |name| cluster.dir().join(name);
    fs::write(path("yesterday"), "old").unwrap();
    for target in ["yesterday", "deleted", "latest"] {
        link(&path("latest"), target);
        let saved = save(&cluster, "latest");
        assert!(
            saved.code == 0 && saved.errors.contains(WARNING),
            "{saved:?}"
        );
        assert_backup(&cluster, "latest");
        let mode = path("latest").symlink_metadata().unwrap().permissions();
        assert_eq!(mode.mode(), 0o100_600);
    }
    assert_eq!(fs::read(path("yesterday")).unwrap(), b"old");
    assert!(!path("deleted").exists());

    fs::create_dir(path("fd")).unwrap();
    link(&path("folder"), "fd");
    let saved = save(&cluster, "folder/1");
    assert_eq!((saved.code, saved.errors.as_str()), (0, ""));
    assert_backup(&cluster, "fd/1");
}

#[test]
fn a_renewal_warns_of_a_linked_certificate_or_refuses_before_any_change() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let init = |words: &[&str]| {
        let mut command = binary();
        command.args(["init", "--dir"]).arg(dir.path()).args(words);
        finish(command)
    };
    assert_eq!(init(&["a.test", "b.test", "c.test"]).code, 0);
    let (first, last) = (path("nodes/a.test/node.pem"), path("nodes/c.test/node.pem"));
    fs::rename(&last, path("installed")).unwrap();
    let contents = || [&first, &path("installed")].map(|file| fs::read(file).unwrap());
    let before = contents();
    for target in ["/dev/null", "/proc/self/fd/1", "/proc/self/fd/999"] {
        link(&last, target);
        init(&["--renew"]).assert_refused(1, "is a link to");
        assert!(last.is_symlink() && !path("ca/replaced-1").exists());
        assert_eq!(contents(), before);
    }

    link(&last, "../../installed");
    let renewed = init(&["--renew"]);
    let warnings = renewed.errors.matches(WARNING).count();
    assert_eq!((renewed.code, warnings), (0, 1), "{renewed:?}");
    assert!(!last.is_symlink());
    assert_ne!(fs::read(&last).unwrap(), before[1]);
    assert_eq!(contents()[1], before[1]);
}
