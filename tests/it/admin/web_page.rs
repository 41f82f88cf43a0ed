//! The web page of the admin endpoint.

use std::time::Duration;

use super::holders::{LONG_LEASE, blocking_client};
use super::jobs::{hourly, run};
use crate::harness::browser::Browser;
use crate::harness::http::get;
use crate::harness::{Cluster, Raw, Server, acquire};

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
    assert!(!browser.shows("Admin token").contains("Rates"));
    browser.enter("#token", TOKEN);
    let shown = browser.shows("in single mode: locks held 0");
    for title in [
        "Members",
        "Last failovers",
        "Rates",
        "Latencies",
        "Busiest keys",
    ] {
        assert!(shown.contains(title), "{shown}");
    }
    assert!(!shown.contains("Admin token"), "{shown}");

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
    browser.evaluate("document.body.style.width = '72rem'");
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
    assert!(
        browser
            .shows("The history of <img/src=z>&# is")
            .contains("\t<b>\tfailed")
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
    browser.shows(&format!("{} has not answered", cluster.nodes[dead].address));
}
