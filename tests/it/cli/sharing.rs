//! Readers and writers, permits, several keys, and a `lock` inside another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ::client::Client;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Running, client, code, code_of, lock, ran};
use crate::harness::http::get;
use crate::harness::process::{binary, output};
use crate::harness::{PATIENCE, SETTLE, Server, eventually};

fn connect(server: &Server) -> Client {
    let builder = Client::builder().addresses([server.address.clone()]);
    builder.build().expect("valid settings")
}

#[test]
fn readers_and_permits_share_a_key_up_to_their_limit() {
    let server = Server::single(&[]);
    for (kind, admitted) in [(&["--shared", "a"][..], 3), (&["--permits", "2", "b"], 2)] {
        let try_for = |rest: &[&str]| {
            let rest = [&["--wait", "0", "--lease", "250"], rest].concat();
            code_of(client("acquire", &server.address, &rest))
        };
        assert_eq!((0..3).filter(|_| try_for(kind) == 0).count(), admitted);
        assert_eq!(
            try_for(&kind[kind.len() - 1..]),
            code::NOT_ACQUIRED,
            "a writer"
        );
    }
    for wrong in [
        &["--permits", "0"][..],
        &["--permits", "1025"],
        &["--shared", "--permits", "2"],
    ] {
        let rest = [wrong, &["job", "--", "true"]].concat();
        assert_eq!(code_of(lock(&server.address, &rest)), code::USAGE);
    }
}

#[test]
fn scripts_and_commands_get_their_slots() {
    let server = Server::single(&[]);
    let call = |subcommand, words| ran(subcommand, &server.address, words).1;
    assert!(!call("acquire", "exclusive").contains("slot"));
    assert!(call("acquire", "--permits 3 --lease 250 b").ends_with("\nslot 0\n"));
    assert!(call("acquire", "--permits 3 --lease 1h --holder me b").ends_with("\nslot 1\n"));
    assert!(call("renew", "--holder me --json b").contains(r#""slot":1"#));
    let both = "--permits 3 b --also a -- printenv TICKETING_SLOT TICKETING_SLOTS";
    assert_eq!(call("lock", both), "2\n2 0\n");
}

#[test]
fn an_urgent_freeze_passes_a_queued_deploy() {
    let server = Server::single(&[]);
    assert_eq!(ran("acquire", &server.address, "--lease 250 k").0, 0);
    let queue = |subcommand, words: &str, urgent: bool| {
        let words = Vec::from_iter(words.split(' '));
        let running = Running::start(client(subcommand, &server.address, &words));
        eventually("it is first in the queue", SETTLE, || {
            let first = &get(&server.admin, "/v1/locks").json()["locks"][0]["queue"][0];
            (first["urgent"] == urgent && first["endless"] == !urgent).then_some(())
        });
        running
    };
    let mut deploy = queue(
        "lock",
        "--wait forever k -- printenv TICKETING_TOKEN",
        false,
    );
    let mut freeze = queue(
        "acquire",
        "--wait 1h --urgent --holder ops --lease 1m k",
        true,
    );
    assert_eq!(ran("release", &server.address, "k 1").0, 0);
    assert_eq!((freeze.code(), freeze.count("token 2")), (0, 1));
    assert_eq!(ran("release", &server.address, "--holder ops k").0, 0);
    assert_eq!((deploy.code(), deploy.count("3")), (0, 1));
}

#[test]
fn a_refusal_names_the_holder_and_a_disagreement_about_permits() {
    let server = Server::single(&[]);
    let held = "--lease 250 --permits 1 --label first job";
    assert_eq!(ran("acquire", &server.address, held).0, 0);
    for (subcommand, words, disagrees) in [
        ("acquire", "--wait 0 job", false),
        ("acquire", "--wait 0 --holder me --lease 1m job", false),
        ("lock", "--wait 0 free --also job -- true", false),
        ("once", "--wait 0 --id 1 --remember 1d job -- true", false),
        ("acquire", "--wait 0 --permits 1 job", false),
        ("acquire", "--wait 0 --permits 3 job", true),
    ] {
        let (code, _, said) = ran(subcommand, &server.address, words);
        assert_eq!(code, code::NOT_ACQUIRED, "{said}");
        assert!(
            said.contains(r#""job" is held under token 1 by "first""#),
            "{said}"
        );
        assert_eq!(said.contains("number of permits"), disagrees, "{said}");
    }
}

#[test]
fn the_command_gets_every_token_in_the_order_of_its_flags() {
    let server = Server::single(&[]);
    let script = "echo $TICKETING_KEY $TICKETING_TOKEN, $TICKETING_KEYS, $TICKETING_TOKENS";
    let rest = [
        "b", "--also", "c", "--also", "a", "--also", "b", "--", "sh", "-c", script,
    ];
    let said = output(lock(&server.address, &rest), PATIENCE);
    assert_eq!(
        String::from_utf8_lossy(&said.stdout),
        "b 2, b c a b, 2 3 1 2\n",
        "{said:?}"
    );

    assert_eq!(
        code_of(client("acquire", &server.address, &["--lease", "250", "c"])),
        0
    );
    let rest = [
        "--wait", "0", "--lease", "250", "a", "--also", "c", "--", "true",
    ];
    assert_eq!(code_of(lock(&server.address, &rest)), code::NOT_ACQUIRED);
    let again = client("acquire", &server.address, &["--wait", "0", "a"]);
    assert_eq!(code_of(again), 0, "the first key was released");
}

#[test]
fn a_nested_lock_fails_at_once_unless_it_can_be_granted() {
    let server = Server::single(&[]);
    let nested = |outer: &[&str], inner: &str| {
        let rest = [&["--lease", "250"], outer, &["--", "sh", "-c", inner]].concat();
        let mut command = lock(&server.address, &rest);
        let inner = format!("lock --addrs {} --wait forever", server.address);
        command
            .env("BINARY", binary().get_program())
            .env("LOCK", inner);
        Running::start(command)
    };
    let mut same = nested(
        &["a", "--also", "b"],
        "\"$BINARY\" $LOCK c -- \"$BINARY\" $LOCK b -- true",
    );
    assert_eq!(same.code(), code::NOT_ACQUIRED);
    same.said("ticketing: the lock \"b\" is held by the `ticketing lock` that runs this command");
    assert_eq!(
        nested(&["--shared", "a"], "\"$BINARY\" $LOCK --shared a -- true").code(),
        0
    );
    // No one waits for a daemon, so it can wait for its parent.
    let daemon = nested(
        &["a"],
        "setsid \"$BINARY\" $LOCK a -- echo inherited & sleep 3",
    );
    daemon.said("inherited");
}

#[tokio::test]
async fn programs_that_take_the_same_keys_in_opposite_orders_never_deadlock() {
    let server = Server::single(&[]);
    let inside = Arc::new(AtomicUsize::new(0));
    let mut programs = JoinSet::new();
    for keys in [["a", "b"], ["b", "a"]] {
        let (client, inside) = (connect(&server), Arc::clone(&inside));
        programs.spawn(async move {
            for _ in 0..1000 {
                let request = client.lock_all(keys, Duration::ZERO).wait(SETTLE);
                let tickets = request.await.expect("no deadlock");
                assert_eq!(inside.fetch_add(1, SeqCst), 0);
                tokio::task::yield_now().await;
                inside.fetch_sub(1, SeqCst);
                let _ = tickets.release().await.expect("an answer");
            }
        });
    }
    programs.join_all().await;
}

#[tokio::test]
async fn a_writer_behind_a_steady_stream_of_readers_is_served() {
    let server = Server::single(&[]);
    let (client, reading) = (connect(&server), Arc::new(AtomicUsize::new(0)));
    let mut readers = JoinSet::new();
    // Holds of different lengths overlap, so the key is never free by chance.
    for millis in 20..36 {
        let (request, reading) = (
            client.lock("k", Duration::ZERO).shared(),
            Arc::clone(&reading),
        );
        readers.spawn(async move {
            while let Ok(ticket) = request.clone().wait(SETTLE).await {
                reading.fetch_add(1, SeqCst);
                sleep(Duration::from_millis(millis)).await;
                reading.fetch_sub(1, SeqCst);
                drop(ticket);
            }
        });
    }
    for _ in 0..5 {
        let crowd = async {
            while reading.load(SeqCst) < 8 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(SETTLE, crowd).await.expect("readers share the key");
        let writer = client.lock("k", Duration::ZERO).wait(SETTLE).await;
        let _writer = writer.expect("it is served");
        sleep(Duration::from_millis(50)).await;
        assert_eq!(reading.load(SeqCst), 0);
    }
}
