//! Named tokens: what each may do at the client port and at the admin endpoint.

use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::harness::http::{get, request, try_get};
use crate::harness::metrics::Page;
use crate::harness::process::{binary, output};
use crate::harness::raw::Received;
use crate::harness::{
    Cluster, Frame, PATIENCE, Raw, SETTLE, Server, acquire, eventually, gate, release,
};

const PAY: &str = "secret-of-pay-new";
const PAY_OLD: &str = "secret-of-pay-old";
const WEB: &str = "secret-of-the-web";
const ON_CALL: &str = "secret-of-on-call";
const PLATFORM: &str = "secret-of-platform";

const FILE: &str = r#"
[[identity]]
name = "pay"
tokens = ["secret-of-pay-new", "secret-of-pay-old"]
prefixes = ["pay/"]
rights = ["acquire", "release"]

[[identity]]
name = "web"
tokens = ["secret-of-the-web"]
prefixes = ["cache/", "web/"]
rights = ["acquire", "release"]
max_keys = 1
max_waiters = 1

[[identity]]
name = "on-call"
tokens = ["secret-of-on-call"]
prefixes = ["pay/"]
rights = ["read", "force_release"]

[[identity]]
name = "platform"
tokens = ["secret-of-platform"]
prefixes = [""]
rights = ["read", "members"]
"#;

pub(super) struct IdentitiesFile {
    dir: TempDir,
    path: String,
}

impl IdentitiesFile {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let path = dir.path().join("identities.toml").display().to_string();
        let file = Self { dir, path };
        file.write(FILE);
        file
    }

    pub(super) fn write(&self, text: &str) {
        let new = self.dir.path().join("new");
        support::secret::write(&new, text).expect("it can be written");
        std::fs::rename(new, &self.path).expect("it can be renamed");
    }

    pub(super) fn flags(&self) -> [&str; 2] {
        ["--identities-file", &self.path]
    }
}

fn hash(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))[..16].to_owned()
}

fn is_busy(session: &mut Raw, key: &str) -> bool {
    session.ask(acquire(key, 250, 250, 9)) == Frame::busy(9, key)
}

#[test]
fn what_is_not_allowed_is_refused_counted_and_logged_and_nothing_else_is_lost() {
    let file = IdentitiesFile::new();
    let server = Server::single(&file.flags());
    let connect = |token| Raw::connect_with(&server.address, token);
    assert_eq!(connect("").frame(), Frame::error("auth_failed"));
    let victim = connect(PAY).ask(acquire("pay/victim", 0, 250, 1)).token();
    let mut web = connect(WEB);
    let own = web.ask(acquire("web/1", 0, 250, 1)).token();
    web.send(acquire("web/1", 250, 250, 2));

    for token in [victim, 0] {
        let answer = web.ask(release("pay/victim", token));
        assert_eq!(answer, Frame::not_released(token, "pay/victim"));
    }
    assert!(is_busy(&mut web, "pay/free"));
    assert!(is_busy(&mut web, "web/1"));
    assert!(is_busy(&mut connect(WEB), "cache/1"));
    assert!(is_busy(&mut connect(ON_CALL), "pay/free"));

    let page = Page::of(&server.admin);
    for (series, expected) in [
        (r#"denied_total{identity="web",reason="prefixes"}"#, 2.0),
        (r#"denied_total{identity="web",reason="max_waiters"}"#, 1.0),
        (r#"denied_total{identity="web",reason="max_keys"}"#, 1.0),
        (r#"denied_total{identity="on-call",reason="rights"}"#, 1.0),
        (r#"keys{identity="pay"}"#, 1.0),
        (r#"waiters{identity="web"}"#, 1.0),
    ] {
        let series = format!("ticketing_identity_{series}");
        assert_eq!(page.get(&series), expected, "{series}");
    }
    server.logs(&[
        r#"a request is denied identity="web" client=127.0.0.1:"#,
        r#"request=Release key="pay/victim" reason="prefixes""#,
    ]);

    assert_eq!(
        web.ask(release("web/1", own)),
        Frame::released(own, "web/1")
    );
    assert_eq!(web.reply(), Frame::granted(own + 1, 2, "web/1"));
    let answer = connect(PAY_OLD).ask(release("pay/victim", victim));
    assert_eq!(answer, Frame::released(victim, "pay/victim"));
}

#[test]
fn the_admin_endpoint_allows_an_identity_its_rights_within_its_prefixes() {
    let file = IdentitiesFile::new();
    let server = Server::single_with_open_admin(&file.flags());
    Raw::connect_with(&server.address, PAY).ask(acquire("pay/1", 0, 250, 1));
    Raw::connect_with(&server.address, WEB).ask(acquire("web/1", 0, 250, 1));
    let ask =
        |token, method, path| request(method, &server.admin, path, &format!("Bearer {token}"));
    let listed = ask(ON_CALL, "GET", "/v1/locks?prefix=pay/").json();
    assert_eq!(listed["locks"][0]["holder"]["identity"], "pay");

    let free_pay = "/v1/locks/release?key=pay/1&token=1&reason=gone";
    let free_web = "/v1/locks/release?key=web/1&token=2&reason=gone";
    for (token, method, path, expected) in [
        ("unknown", "GET", "/v1/status", 401),
        (PAY, "GET", "/v1/status", 403),
        (PAY, "GET", "/v1/locks?prefix=pay/", 403),
        (PAY, "POST", free_pay, 403),
        (PLATFORM, "GET", "/v1/locks", 200),
        (PLATFORM, "POST", free_pay, 403),
        // Allowed, but a single server has neither members nor backups.
        (PLATFORM, "POST", "/v1/members/1/remove", 409),
        (PLATFORM, "GET", "/v1/snapshot", 409),
        (ON_CALL, "GET", "/v1/snapshot", 403),
        (ON_CALL, "POST", "/v1/members/1/remove", 403),
        (ON_CALL, "POST", "/v1/leader/transfer", 403),
        (ON_CALL, "GET", "/v1/status", 200),
        (ON_CALL, "GET", "/v1/top", 200),
        (PAY, "GET", "/v1/top", 403),
        (ON_CALL, "GET", "/v1/locks?prefix=pay", 403),
        (PAY, "GET", "/leader/v1/status", 403),
        (ON_CALL, "GET", "/leader/v1/locks?prefix=pay", 403),
        (ON_CALL, "GET", "/leader/v1/locks?prefix=pay/", 409),
        (ON_CALL, "POST", free_web, 403),
        (ON_CALL, "POST", free_pay, 200),
    ] {
        assert_eq!(ask(token, method, path).status, expected, "{token} {path}");
    }
    server.logs(&["an admin request is denied", "identity=\"pay\""]);
    server.logs(&["by force", "identity=\"on-call\""]);
    let page = Page::of(&server.admin);
    assert_eq!(page.get("ticketing_compensating_releases_total"), 0.0);
    assert_eq!(page.get("ticketing_forced_releases_total"), 1.0);
}

#[test]
fn a_relayed_request_gains_no_right_at_a_leader_on_loopback() {
    let file = IdentitiesFile::new();
    let mut cluster = Cluster::prepare(gate::shared(), 3, &file.flags());
    cluster.nodes.iter_mut().for_each(Server::spawn);
    let ask = |node: &Server, token, path| {
        request("GET", &node.admin, path, &format!("Bearer {token}")).status
    };
    let follower = eventually("a follower", SETTLE, || {
        cluster.nodes.iter().position(|node| {
            try_get(&node.admin, "/v1/status").is_some_and(|answer| {
                let status = answer.json();
                status["ready"] == true && status["active"] == false
            })
        })
    });
    let node = &mut cluster.nodes[follower];
    eventually("a relay without a token", SETTLE, || {
        (get(&node.admin, "/leader/v1/top").status == 200).then_some(())
    });
    node.kill();
    node.set_variable("ADMIN_BIND", &node.admin.replace("127.0.0.1", "0.0.0.0"));
    node.start();
    for (token, path, expected) in [
        (PLATFORM, "/leader/v1/top", 200),
        (ON_CALL, "/leader/v1/status", 200),
        (ON_CALL, "/leader/v1/locks?prefix=pay/", 200),
        (PAY, "/leader/v1/top", 403),
        (ON_CALL, "/leader/v1/history?key=web/1", 403),
        (ON_CALL, "/leader/v1/locks", 403),
        (ON_CALL, "/leader/v1/snapshot", 403),
    ] {
        let status = eventually("an answer of the leader", SETTLE, || {
            Some(ask(node, token, path)).filter(|status| *status != 503)
        });
        assert_eq!(status, expected, "{token} {path}");
    }
}

#[test]
fn an_identity_gets_no_more_connections_than_its_quota() {
    let file = IdentitiesFile::new();
    file.write(&FILE.replace("max_keys = 1", "max_connections = 2"));
    let server = Server::single(&file.flags());
    let connect = |token| {
        let mut session = Raw::connect_with(&server.address, token);
        let answer = session.ask(release("k", 0));
        (session, answer == Frame::not_released(0, "k"), answer)
    };
    let [first, second, (mut third, _, answer)] = [WEB; 3].map(connect);
    assert!(first.1 && second.1 && connect(PAY).1);
    assert_eq!(answer, Frame::error("not_active"));
    third.expect_end();
    server.logs(&[
        r#"a connection is denied identity="web""#,
        "max_connections",
    ]);
    let page = Page::of(&server.admin);
    for (name, expected) in [("connections", 2.0), ("connections_denied_total", 1.0)] {
        let series = format!(r#"ticketing_identity_{name}{{identity="web"}}"#);
        assert_eq!(page.get(&series), expected, "{series}");
    }
    drop(first);
    eventually("its place is free", SETTLE, || connect(WEB).1.then_some(()));
}

#[test]
fn a_new_file_holds_for_open_sessions_and_a_wrong_one_changes_nothing() {
    let file = IdentitiesFile::new();
    let server = Server::single(&file.flags());
    let shown = || get(&server.admin, "/v1/status").json()["identities_hash"].clone();
    let [mut new, mut old] = [PAY, PAY_OLD].map(|token| Raw::connect_with(&server.address, token));
    assert!(is_busy(&mut new, "bank/1"));

    file.write(&FILE.replace("tokens = [", "tokens = "));
    server.logs(&["not reloaded", "line 4"]);
    assert_eq!(shown(), hash(FILE));
    old.ask(acquire("pay/1", 0, 250, 1)).token();

    let changed = FILE
        .replace(&format!(", {PAY_OLD:?}"), "")
        .replace("pay/", "bank/");
    file.write(&changed);
    assert_eq!(old.frame_within(SETTLE), Frame::error("auth_failed"));
    old.expect_end();
    assert_eq!(shown(), hash(&changed));
    new.ask(acquire("bank/1", 0, 250, 1)).token();
    assert!(is_busy(&mut new, "pay/2"));
    let locks = get(&server.admin, "/v1/locks?prefix=pay/").json();
    assert_eq!(locks["locks"][0]["token"], 1, "no lease ends early");
    assert!(!server.log().contains("secret-of"));
}

#[test]
fn a_new_leader_guards_old_grants_and_status_tells_of_files_that_differ() {
    let (file, other) = (IdentitiesFile::new(), IdentitiesFile::new());
    other.write(&format!("{FILE}# changed"));
    let mut cluster = Cluster::prepare(gate::shared(), 3, &file.flags());
    cluster.nodes[2].set_flag("--identities-file", &other.path);
    cluster.nodes.iter_mut().for_each(Server::spawn);
    // Returns the node that has decided the request, and its answer.
    let ask = |cluster: &Cluster, token: &str, request: &[u8]| {
        eventually("a node that leads", SETTLE, || {
            cluster.nodes.iter().enumerate().find_map(|(index, node)| {
                let mut session = Raw::try_connect(&node.address, token).ok()?;
                session.try_send(request).ok()?;
                match session.receive_reply(PATIENCE) {
                    Received::Frame(Frame::Moved(_) | Frame::Error(_)) => None,
                    Received::Frame(frame) => Some((index, frame)),
                    _ => None,
                }
            })
        })
    };
    let (leader, _) = ask(&cluster, PAY, &acquire("pay/1", 0, 250, 1));
    let admins: Vec<&str> = cluster.nodes.iter().map(|node| &*node.admin).collect();
    let first = format!("{} has {}", cluster.nodes[0].address, hash(FILE));
    eventually("status shows the difference", SETTLE, || {
        let mut status = binary();
        status.args(["status", "--admin", &admins.join(",")]);
        let shown = String::from_utf8(output(status, SETTLE).stdout).expect("UTF-8");
        (shown.contains("the identities files differ") && shown.contains(&first)).then_some(())
    });

    cluster.nodes[leader].kill();
    let (_, answer) = ask(&cluster, WEB, &release("pay/1", 1));
    assert_eq!(answer, Frame::not_released(1, "pay/1"));
    let (_, answer) = ask(&cluster, PAY, &acquire("pay/1", 0, 250, 2));
    assert_eq!(answer, Frame::wait_over(2, "pay/1"));
}

#[test]
fn an_auth_token_beside_the_file_is_an_error() {
    let file = IdentitiesFile::new();
    let mut check = binary();
    check.args(["config", "check"]).args(file.flags());
    check.env("AUTH_TOKEN", "all-rights");
    let said = output(check, SETTLE);
    let errors = String::from_utf8_lossy(&said.stderr);
    assert!(
        !said.status.success() && errors.contains("AUTH_TOKEN is also set"),
        "{said:?}"
    );
}
