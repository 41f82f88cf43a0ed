//! An acquire by name gets what it asks for or fails, and no sticky lock is orphaned in silence.

use std::path::Path;

use super::{client, code, ran, result_of};
use crate::harness::http::{get, request};
use crate::harness::{Cluster, SETTLE, Server, eventually, gate};

const NEW_TOKEN: &str = "the-token-of-deploys";
const NARROW_TOKEN: &str = "the-token-of-a-narrow-reader";

/// Writes a file with the identities `deploys`, which also has the lines `rest`, and `narrow`.
fn write_identities(dir: &Path, rest: &str) -> String {
    let text = format!(
        "[[identity]]\nname = \"narrow\"\ntokens = [\"{NARROW_TOKEN}\"]\nprefixes = [\"x/\"]\n\
         rights = [\"read\"]\n\
         [[identity]]\nname = \"deploys\"\ntokens = [\"{NEW_TOKEN}\"]\nprefixes = [\"\"]\n\
         rights = [\"acquire\", \"release\", \"read\", \"sticky\", \"force_release\"]\n{rest}\n"
    );
    let file = dir.join("identities");
    support::secret::write(&file, &text).expect("it can be written");
    file.to_str().expect("it is text").to_owned()
}

fn as_deploys(subcommand: &str, address: &str, words: &str) -> (i32, String, String) {
    let mut command = client(subcommand, address, &Vec::from_iter(words.split(' ')));
    command.env("TICKETING_AUTH_TOKEN", NEW_TOKEN);
    command.env("TICKETING_ADMIN_TOKEN", NEW_TOKEN);
    result_of(command)
}

#[test]
fn an_acquire_that_is_stricter_than_the_names_grant_is_refused_at_once() {
    let server = Server::single(&[]);
    let acquire = |words: &str| {
        ran(
            "acquire",
            &server.address,
            &format!("--wait forever {words}"),
        )
    };
    for name in ["run-1", "run-2"] {
        assert_eq!(
            acquire(&format!("--holder {name} --shared --lease 2h staging")).0,
            0
        );
    }
    assert_eq!(acquire("--holder run-1 --lease 1m --permits 3 pool").0, 0);
    for words in [
        "--holder run-1 --lease 1m staging",
        "--holder run-2 --lease 1m --label mine --conflict-exit-code 0 staging",
        "--holder run-1 --lease 1m --permits 2 pool",
    ] {
        let (exit, out, error) = acquire(words);
        assert_eq!((exit, &*out), (code::NOT_ALLOWED, ""), "{words}");
        assert!(error.contains("less strict mode"), "{error}");
    }
    assert!(
        !ran("watch", &server.address, "--once staging")
            .1
            .contains("mine")
    );
    assert!(
        acquire("--holder run-1 --lease 1m --permits 4 pool")
            .1
            .contains("token 3\n")
    );
}

#[test]
fn a_repeated_acquire_whose_lease_would_outlast_the_maximum_hold_fails() {
    let dir = tempfile::tempdir().unwrap();
    let file = write_identities(dir.path(), "max_hold_seconds = 3600");
    let server = Server::single(&["--identities-file", &file]);
    let run = |subcommand, words| as_deploys(subcommand, &server.address, words);
    assert_eq!(run("acquire", "--holder a --lease 1h job").0, 0);
    let (exit, out, error) = run("acquire", "--holder a --lease 1h job");
    assert_eq!((exit, &*out), (code::NOT_ALLOWED, ""));
    assert_eq!(error.matches("maximum hold").count(), 1, "{error}");
    assert!(
        run("acquire", "--holder a --lease 1m job")
            .1
            .contains("token 1\n")
    );
    assert_eq!(run("renew", "--holder a --lease 1h job").0, 0);
}

#[test]
fn a_sticky_lock_from_before_the_identities_is_reported_until_it_is_released() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    cluster.start_all();
    let file = write_identities(cluster.dir(), "");
    let node = &mut cluster.nodes[0];
    let words = "--holder host-7 --lease forever --wait 60 reboots";
    assert_eq!(ran("acquire", &node.address, words).0, 0);
    node.kill();
    node.set_variable("IDENTITIES_FILE", &file);
    node.start();

    let notice = || get(&node.admin, "/v1/status").json()["notices"]["orphaned_locks"].clone();
    let text = eventually("a notice", SETTLE, || notice().as_str().map(str::to_owned));
    assert!(text.contains(r#"("default"): 1."#), "{text}");
    assert!(text.ends_with(r#""reboots""#), "{text}");
    let remote = format!("Bearer {NARROW_TOKEN}\r\nticketing-remote-client: 1");
    let narrow = request("GET", &node.admin, "/v1/status", &remote).body;
    assert!(
        narrow.contains("orphaned_locks") && !narrow.contains("reboots"),
        "{narrow}"
    );

    let error = eventually("an answer to the release", SETTLE, || {
        let (exit, _, error) = as_deploys("release", &node.address, "--holder host-7 reboots");
        (exit == code::NOT_CURRENT).then_some(error)
    });
    assert!(error.contains("under another identity"), "{error}");
    let force = format!(
        "--force --reason moved --yes --admin {} reboots",
        node.admin
    );
    assert_eq!(as_deploys("release", &node.address, &force).0, 0);
    eventually("the notice ends", SETTLE, || {
        notice().is_null().then_some(())
    });
}
