//! The places that a secret must not get to.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::ExitStatusExt as _;

use rustix::process::{Resource, Rlimit, Signal, geteuid, getrlimit, prlimit};
use ticketing_server::config::{Config, Setting, Source};

use super::{NODE, check, reload, secret_file};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::http::request;
use crate::harness::{Cluster, Raw, SETTLE, Server, gate, release};

const SECRET: &str = "hunter2-hunter2-hunter2";

fn assert_hidden(text: &str) {
    let as_numbers = format!("{:?}", SECRET.as_bytes());
    assert!(!text.contains(SECRET) && !text.contains(as_numbers.trim_matches(['[', ']'])));
}

#[test]
fn a_file_with_a_secret_is_refused_if_all_users_can_get_at_it() {
    let (_file, token) = secret_file(SECRET);
    let tls = TlsFiles::new(&Authority::new());
    for (flags, path) in [
        (&["--auth-token-file", &token][..], &token),
        (&["--admin-token-file", &token], &token),
        (&["--cluster-secret-file", &token], &token),
        (&tls.for_clients(), &tls.key),
        (&tls.for_peers("require"), &tls.key),
    ] {
        let flags = [&NODE, flags].concat();
        for mode in [0o644, 0o602] {
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
            let line = check(&flags).unwrap_err();
            assert!(line.contains(path) && line.contains("chmod o="), "{line}");
        }
        check(&[&flags[..], &["--allow-readable-secrets"]].concat()).unwrap();
        // The mode of a secret in a pod with `fsGroup`.
        fs::set_permissions(path, Permissions::from_mode(0o440)).unwrap();
        check(&flags).unwrap();
    }
}

#[test]
fn a_placeholder_is_refused_as_any_secret_beyond_loopback() {
    let (_file, path) = secret_file("");
    let (_other, other) = secret_file(SECRET);
    let token = format!("--auth-token-file={other}");
    // The setting of the secret, and what exposes it.
    let cases: [(&str, &[&str]); 6] = [
        ("auth-token", &["--bind=0.0.0.0"]),
        (
            "auth-token",
            &["--http-bind=0.0.0.0:3", "--allow-plain-http"],
        ),
        ("admin-token", &["--admin-bind=0.0.0.0:2"]),
        ("cluster-secret", &["--peer-bind=0.0.0.0", &token]),
        ("identities", &["--bind=0.0.0.0"]),
        ("identities", &["--admin-bind=0.0.0.0:2"]),
    ];
    for (secret, fault) in [
        ("replace-with-a-random-token-1", Some("an example")),
        ("${CLUSTER_SECRET}", Some("not expanded")),
        ("k3J9x${qT7&vLm2Rb8", None),
    ] {
        for (setting, exposure) in cases {
            let identity = "[[identity]]\nname = 'a'\nprefixes = ['']\nrights = []";
            let identities = format!("{identity}\ntokens = ['{secret}']");
            let is_identities = setting == "identities";
            fs::write(&path, if is_identities { &identities } else { secret }).unwrap();
            let flag = format!("--{setting}-file={path}");
            let mut local = vec![&*flag];
            local.extend(NODE[..3].iter().filter(|_| setting == "cluster-secret"));
            assert!(!check(&local).unwrap().contains("warning"), "{flag}");
            match (check(&[&local[..], exposure].concat()), fault) {
                (Err(line), Some(fault)) => {
                    assert!(line.contains(fault) && !line.contains(secret), "{line}");
                }
                (Ok(_), None) => {}
                (checked, _) => panic!("{secret} in {flag} {exposure:?}: {checked:?}"),
            }
        }
    }
}

#[test]
fn a_secret_in_a_flag_gets_a_warning_that_says_why() {
    for flag in ["--auth-token", "--admin-token", "--cluster-secret"] {
        let said = check(&[&NODE[..], &[flag, SECRET]].concat()).unwrap();
        let warning = format!("in the list of processes: use {flag}-file");
        assert!(said.contains(&warning), "{said}");
        assert_hidden(&said);
    }
}

#[test]
fn no_secret_is_in_the_debug_form_or_in_the_most_detailed_log() {
    let (_file, path) = secret_file(SECRET);
    let files = ["auth-token", "admin-token", "cluster-secret"];
    let files = files.map(|name| format!("--{name}-file={path}"));
    let files = files.each_ref().map(String::as_str);
    let lookup = |setting: &Setting| {
        let flag = format!("--{}=", setting.flag);
        let value = NODE
            .iter()
            .chain(&files)
            .find_map(|one| one.strip_prefix(&flag))?;
        Some((Source::Flag, value.to_owned()))
    };
    assert_hidden(&format!("{:?}", Config::resolve(&lookup).unwrap()));

    let mut cluster = Cluster::prepare(gate::shared(), 1, &files);
    let node = &mut cluster.nodes[0];
    node.set_variable("RUST_LOG", "trace");
    node.start();
    Raw::connect_with(&node.address, SECRET).ask(release("k", 0));
    request(
        "GET",
        &node.admin,
        "/v1/status",
        &format!("Bearer {SECRET}"),
    );
    reload(node);
    assert_hidden(&node.log());
}

#[test]
fn a_server_that_aborts_dumps_no_core() {
    let mut server = Server::single(&["--auth-token", SECRET]);
    let maximum = getrlimit(Resource::Core).maximum;
    let limit = Rlimit {
        current: maximum,
        maximum,
    };
    prlimit(Some(server.process().id()), Resource::Core, limit).unwrap();
    server.process().signal(Signal::ABORT);
    let status = server.wait(SETTLE);
    assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
    assert!(!status.core_dumped());
}

#[test]
fn the_data_directory_is_its_owners_alone() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    let node = &mut cluster.nodes[0];
    let dir = node.data_dir().to_owned();
    let open = || fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(&dir).unwrap();
    open();
    node.start();
    for name in [".", "wal", "meta"] {
        let mode = fs::metadata(dir.join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{name}");
    }
    node.kill();
    open();
    node.start();
    node.stop();
    assert_eq!(node.log().matches("chmod 700").count(), 1);
    // Like a pod's volume, which the node can't change. Only root can give a directory away.
    if geteuid().is_root() {
        chown(&dir, Some(65_534), None).unwrap();
        node.start();
        node.stop();
        assert_eq!(node.log().matches("chmod 700").count(), 1);
    }
}

#[test]
fn the_http_api_takes_tokens_in_plain_text_only_on_loopback_or_on_request() {
    let (_file, path) = secret_file(SECRET);
    let (token, public) = (format!("--auth-token-file={path}"), "--http-bind=0.0.0.0:3");
    let refusal = check(&[&token, public]).unwrap_err();
    assert!(refusal.contains("ALLOW_PLAIN_HTTP=true"), "{refusal}");
    check(&[&token, public, "--allow-plain-http"]).unwrap();
    check(&[&token, "--http-bind=127.0.0.1:3", "--bind=0.0.0.0"]).unwrap();
    check(&["--allow-no-auth", public]).unwrap();

    let site = super::site::Site::new();
    site.succeed("ticketing init lock1");
    let settings = "cd ticketing-cluster/nodes/lock1; set -a; . ./ticketing.env; DATA_DIR=data";
    let said = site.succeed(&format!("{settings}; ticketing config check"));
    assert!(said.contains("the HTTP API at 0.0.0.0:8225"), "{said}");
}
