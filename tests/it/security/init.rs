//! From `ticketing init` to a lock over TLS, and the later steps that it prints.

use std::fs;

use rustix::process::Signal;
use rustls::client::verify_server_name;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::site::{Site, await_log};
use super::{check, secret_file};
use crate::harness::process::Process;
use crate::harness::{SETTLE, eventually, gate};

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

/// tests/runbooks has the other cases. Its local nodes share one host, so a new one accepts the
/// certificate of a leader that it does not list.
#[test]
fn the_printed_steps_replace_a_host_that_leads() {
    let _gate = gate::shared();
    let site = Site::new();
    let [old, new] = [3, 4].map(|number| site.host(number));
    site.init("");
    let _nodes = site.start_all();
    eventually("the old host leads", SETTLE, || {
        if site.operate(1, "members").contains(&format!("* {old}")) {
            return Some(());
        }
        let token = site.folder(1).join("admin-token");
        site.run(&format!(
            "ticketing leader transfer --to {old} --yes --admin {} --admin-token-file '{}'",
            site.admin(1),
            token.display()
        ));
        None
    });
    let printed = site.succeed(&format!("ticketing init --add {new} --replace {old}"));
    let _fourth = site.start(4);

    let step = printed.lines().skip_while(|line| !line.starts_with("2. "));
    let lines = step.skip(1).map_while(|line| line.strip_prefix("    "));
    let (exports, commands): (Vec<_>, Vec<_>) = lines.partition(|it| it.starts_with("export "));
    let folder = format!("'{}'", site.folder(1).display());
    let settings = exports.join("; ").replace("/etc/ticketing/node", &folder);
    for command in commands {
        // On a busy machine, an election may make a command fail once.
        site.await_output(&format!("{settings}; {command}"), 0, |_| true);
    }
    let members = site.operate(1, "members");
    assert_eq!(members.matches("voter").count(), 3, "{members}");
    assert!(
        members.contains(&new) && !members.contains(&old),
        "{members}"
    );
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
#[ignore = "needs git"]
fn git_stages_nothing_that_init_or_the_script_for_secrets_has_written() {
    let site = Site::new();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/secrets.sh");
    let staged = site.succeed(&format!(
        "set -e; exec 3>&1 >/dev/null; git init --quiet; echo '*.log' >.gitignore; \
         ticketing init a b c; ticketing init --open-admin; ticketing init --renew; \
         ticketing init --dir . --compose; cp clients/ca.pem .; \
         cp '{script}' .; ./secrets.sh; git add .; git ls-files >&3"
    ));
    assert_eq!(staged, ".gitignore\nca.pem\nsecrets.sh\n");
}

#[test]
fn the_script_for_secrets_closes_a_folder_that_existed() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/secrets.sh");
    let open = Site::new().succeed(&format!(
        "cp '{script}' . && mkdir -m 755 secrets && ./secrets.sh >/dev/null && \
         test -s secrets/admin-token && find secrets -prune -perm /077"
    ));
    assert_eq!(open, "");
}

#[test]
fn the_steps_name_the_node_that_bootstraps_and_the_web_page() {
    let site = Site::new();
    for (arguments, expected) in [
        ("c a b", "on a:\n    sudo ticketing bootstrap\n"),
        ("c a b", "http://127.0.0.1:7225/"),
        ("--open-admin", "https://a:7225/"),
        (
            "--dir other --compose b a c",
            "exec ticketing-2 ticketing bootstrap",
        ),
    ] {
        let steps = site.succeed(&format!("ticketing init {arguments}"));
        assert!(steps.contains(expected), "{steps}");
    }
    site.succeed("! grep -r CLUSTER_BOOTSTRAP .");
}

#[test]
fn a_run_inside_the_directory_of_a_cluster_gets_a_warning() {
    let site = Site::new();
    site.succeed("ticketing init a");
    let outer = site.path("").canonicalize().unwrap();
    let outer = outer.display().to_string();
    let quote = if outer.contains(' ') { "'" } else { "" };
    let advice = format!("pass --dir {quote}{outer}{quote}\n");
    for (folder, arguments, warns) in [
        ("", "--open-admin", true),
        ("", "--open-admin a", true),
        // By now the second cluster exists, and this would renew its certificates.
        ("", "--renew", true),
        ("nodes/a", "b", true),
        ("", "--renew --dir .", false),
        ("", "--dir ../other b", false),
        ("..", "--renew", false),
    ] {
        let line = format!("cd ticketing-cluster/{folder} && ticketing init {arguments}");
        let said = String::from_utf8(site.run(&line).stderr).unwrap();
        assert_eq!(said.contains(&advice), warns, "{line}: {said}");
    }
}

#[test]
fn shared_names_reach_every_certificate_and_outlast_later_runs() {
    let site = Site::new();
    let has = |host: &str, name: &str| {
        let path = site.path(&format!("nodes/{host}/node.pem"));
        let der = CertificateDer::from_pem_file(path).unwrap();
        verify_server_name(&(&der).try_into().unwrap(), &name.try_into().unwrap()).is_ok()
    };
    site.succeed("ticketing init a b c --name LB.example");
    assert!(has("a", "lb.example") && !has("a", "b"));
    site.succeed("ticketing init --renew --name 192.0.2.9 && ticketing init --renew a");
    site.succeed("ticketing init --add d");
    for host in ["a", "b", "c", "d"] {
        for name in [host, "nodes.ticketing.internal", "lb.example", "192.0.2.9"] {
            assert!(has(host, name), "{host} {name}");
        }
    }
    for (arguments, reason) in [
        ("--renew --name b", "could pose as"),
        ("--add lb.example", "could pose as"),
        ("--renew --name x:443", "no port"),
        ("--renew --name ''", "empty"),
        ("--renew a --name x", "without hosts"),
        ("--open-admin --name x", "with --renew"),
    ] {
        let said = site.succeed(&format!("! ticketing init {arguments} 2>&1"));
        assert!(said.contains(reason), "{arguments}: {said}");
    }
    site.succeed("rm ticketing-cluster/ca/names && ticketing init --renew");
    assert!(has("a", "nodes.ticketing.internal") && !has("a", "lb.example"));
}

#[test]
#[ignore = "needs openssl"]
fn openssl_accepts_new_and_renewed_certificates() {
    Site::new().succeed(
        "set -e; ticketing init --dir . a.example; cp clients/ca.pem first.pem; \
         for flag in --renew --renew-ca --renew; do for ca in first.pem clients/ca.pem; do \
         openssl verify -x509_strict -purpose sslserver -verify_hostname a.example -CAfile $ca \
         nodes/a.example/node.pem; done; ticketing init --dir . $flag; done",
    );
}

#[test]
fn the_example_tokens_of_the_manual_work_only_on_loopback() {
    let page = include_str!("../../../docs/operations/IDENTITIES.md");
    let example = page.split("```").find_map(|part| part.strip_prefix("toml"));
    let (_identities, identities) = secret_file(example.unwrap());
    let (_token, token) = secret_file("replace-with-a-random-token-1\n");
    for flags in [
        ["--identities-file", &identities],
        ["--auth-token-file", &token],
    ] {
        check(&flags).unwrap();
        let said = check(&[&flags[..], &["--bind=0.0.0.0"]].concat()).unwrap_err();
        assert!(said.contains("example"), "{said}");
    }
}

#[test]
fn an_underscore_in_a_name_for_clients_gets_a_warning() {
    let site = Site::new();
    for (arguments, name) in [
        ("a:5000=peer_a", None),
        ("--add lock_b", Some("lock_b")),
        ("--renew --name all_locks", Some("all_locks, lock_b")),
        ("--dir other lock_c", Some("lock_c")),
    ] {
        let said = site.succeed(&format!("ticketing init {arguments} 2>&1"));
        let rest = said.split("Java clients cannot connect to ").nth(1);
        assert_eq!(rest.and_then(|rest| rest.split(", because").next()), name);
    }
}

#[test]
fn all_keys_are_on_p256() {
    let site = Site::new();
    site.succeed("ticketing init a");
    for path in ["ca/ca.key", "nodes/a/node.key"] {
        let key = rcgen::KeyPair::from_pem(&fs::read_to_string(site.path(path)).unwrap());
        assert_eq!(key.unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
