//! The web page of the admin endpoint.

use std::time::Duration;

use serde_json::json;

use super::holders::{LONG_LEASE, blocking_client};
use super::identities::IdentitiesFile;
use super::jobs::{hourly, run};
use super::own_keys::{ALL, PAY, identities};
use crate::harness::browser::Browser;
use crate::harness::http::get;
use crate::harness::process::{detached, output};
use crate::harness::{Cluster, Raw, SETTLE, Server, acquire, eventually};

const TOKEN: &str = "the-admin-token-of-this-test";

fn server() -> Server {
    Server::single_with_open_admin(&["--admin-token", TOKEN])
}

#[test]
fn the_page_is_open_to_all_and_its_data_is_not() {
    let server = server();
    for path in ["/", "/top.js", "/history.js", "/top.css"] {
        let file = get(&server.admin, path);
        assert_eq!(file.status, 200);
        assert!(file.head.contains("default-src 'none'"), "{file:?}");
        assert!(!file.body.contains("://"), "{path} names another site");
    }
    assert_eq!(get(&server.admin, "/v1/top").status, 401);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_browser_asks_for_the_token_shows_keys_as_text_and_notices_changes() {
    let mut server = server();
    let browser = Browser::open(&format!("http://{}/", server.admin));
    eventually("the first answer", SETTLE, || {
        (browser.evaluate("document.title") == "⚠ Token needed – Ticketing").then_some(())
    });
    let greeting = browser.shows("admin token");
    assert!(
        !greeting.contains("Rates") && !greeting.contains("Authorization"),
        "{greeting}"
    );
    browser.enter("#token", "wrong");
    browser.shows("neither an identity's nor the admin token");
    browser.enter("#token", &format!(" {TOKEN} "));
    let shown = browser.shows("in single mode: locks held 0");
    assert!(shown.starts_with("Ticketing\n\nNo job is known. The server is healthy."));
    assert!(!shown.contains("Rates"), "{shown}");
    assert_eq!(browser.evaluate("document.title"), "Ticketing");
    browser.evaluate("document.querySelector('summary').click()");
    let shown = browser.shows("Rates");
    for title in [
        "Members",
        "Last failovers",
        "Rates",
        "Latencies",
        "Busiest keys",
    ] {
        assert!(shown.contains(title), "{shown}");
    }
    assert!(!shown.contains("admin token"), "{shown}");

    let key = "<img/src=x>\u{202e}";
    let mut session = Raw::connect(&server.address);
    session.ask(acquire(key, 0, 250, 1)).token();
    session.send([acquire(key, 250, 30, 2), acquire(key, 250, 30, 3)].concat());
    browser.shows("waiters\n<img/src=x>\\u{202e}\t2");
    let client = blocking_client(&[&server], "");
    let labelled = client.lock("labelled", Duration::ZERO).lease(LONG_LEASE);
    let _ticket = labelled.label("<img src=x>\u{1b}").acquire().expect("free");
    browser.shows("\t<img src=x>\\u{1b}\tdefault\texclusive");
    let freeze = client.acquire_sticky("freeze", "<img/src=y>", client::FOREVER);
    freeze.acquire().expect("free");
    assert!(browser.shows("\t<img/src=y>\t").contains("\tforever\t"));
    assert_eq!(browser.evaluate("document.images.length"), 0);
    assert_eq!(browser.evaluate("getComputedStyle(panels).display"), "grid");

    let url = format!("https://ci.example.com/{}/runs/4711", "x".repeat(67));
    let (long_key, name) = (format!("jobs/{}", "在".repeat(40)), "n".repeat(64));
    let long = client.acquire_sticky(&long_key, &name, client::FOREVER);
    long.label(&url).acquire().expect("free");
    browser.shows(&url);
    browser.enter("#key", &long_key);
    browser.shows(&format!("still held\t-\tdefault as {name}\t{url}"));
    // No table is wider than its box, and the long texts have not squeezed a short key.
    let overflows = "s => s.scrollWidth > s.clientWidth";
    let overflows = format!("[...document.querySelectorAll('section')].some({overflows})");
    browser.evaluate("document.body.style.width = '1400px'");
    assert_eq!(browser.evaluate(&overflows), false);
    let lines = "(text => (text.selectNodeContents([...document.querySelectorAll('a')].findLast(\
                 cell => cell.textContent == 'labelled')), \
                 text.getClientRects().length))(new Range)";
    assert_eq!(browser.evaluate(lines), 1);

    run(&client, "a-good-job", hourly("1"), true);
    run(&client, "<img/src=z>&#", hourly("<b>"), false);
    let shown = browser.shows("jobs that need attention: 1 failed");
    let order = [
        "1 failed",
        "<img/src=z>&#\tfailed",
        "a-good-job\tok",
        "Held locks",
        "Members",
    ];
    assert!(
        order.map(|text| shown.find(text).expect(text)).is_sorted(),
        "{shown}"
    );
    assert!(!shown.contains("a-good-job@"), "{shown}");
    browser.evaluate("document.querySelector('#jobs a').click()");
    let shown = browser.shows("\n<b>\tfailed\t");
    let order = ["<img/src=z>&#\tfailed", "\n<b>\tfailed\t", "a-good-job\tok"];
    assert!(
        order.map(|text| shown.find(text).expect(text)).is_sorted(),
        "{shown}"
    );
    let title = "⚠ 1 job needs attention. The server is healthy. – Ticketing";
    assert_eq!(browser.evaluate("document.title"), title);
    browser.evaluate("document.querySelector('#jobs a').click()");
    assert_eq!(
        browser.evaluate("document.querySelector('.opened')"),
        json!(null)
    );
    browser.enter("#prefix", "a-");
    assert!(!browser.shows("runner\na-good-job").contains("forever"));
    assert_eq!(browser.evaluate("document.images.length"), 0);

    server.kill();
    browser.shows("The node does not answer");
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn the_page_of_a_follower_has_the_held_locks_and_flags_a_dead_voter() {
    let mut cluster = Cluster::start(3);
    cluster.ask(&acquire("held", 0, 250, 1));
    let leader = cluster.settle();
    let (follower, dead) = (cluster.others(leader)[0], cluster.others(leader)[1]);
    let browser = Browser::open(&format!("http://{}/", cluster.nodes[follower].admin));
    browser.shows(" leads in term ");
    browser.shows("mode\nheld\t1\t");
    cluster.nodes[dead].kill();
    let shown = browser.shows(&format!("{} has not answered", cluster.nodes[dead].address));
    assert!(shown.contains("The cluster needs attention.") && shown.contains("Members"));
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn an_identity_gets_its_own_jobs_with_their_reasons_in_rows_that_do_not_wrap() {
    let file = IdentitiesFile::new();
    file.write(&identities("all"));
    let server = Server::single_with_open_admin(&file.flags());
    let runner = "billing@app-2.fra.example.net pid 3141592";
    for key in ["pay/send-monthly-invoices", "hidden"] {
        let mut once = detached();
        once.args([
            "once",
            "--addrs",
            &server.address,
            "--schedule",
            "@yearly",
            "--tz",
            "UTC",
        ]);
        once.args(["--label", runner, key, "-c", "exit 3"]);
        once.env("TICKETING_AUTH_TOKEN", ALL);
        assert_eq!(output(once, SETTLE).status.code(), Some(3));
    }
    let link = "#key=pay%2Fsend-monthly-invoices";
    let browser = Browser::open(&format!("http://{}/{link}", server.admin));
    browser.shows("admin token");
    browser.enter("#token", PAY);
    let shown = browser.shows("Z\tfailed\texit 3\t");
    assert!(shown.contains("invoices\tfailed\texit 3\t"), "{shown}");
    assert!(shown.contains("1 job needs attention.") && !shown.contains("hidden"));
    // A window of 1,440 pixels, less its scroll bar and the padding.
    browser.evaluate("document.body.style.width = '1396px'");
    let fits = "jobs.scrollWidth <= jobs.clientWidth && \
                [...jobs.querySelectorAll('td > :is(a, span)')]\
                .every(text => text.getClientRects().length == 1)";
    assert_eq!(browser.evaluate(fits), true);
}
