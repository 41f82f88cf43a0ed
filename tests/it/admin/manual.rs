//! The manual and the program say the same.

use std::collections::BTreeSet;
use std::fmt::Write;

use ticketing_server::config::SETTINGS;

use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::metrics::{PREFIXES, Page};
use crate::harness::{Cluster, SETTLE, eventually, gate};

fn manual(page: &str) -> String {
    let path = format!("{}/docs/{page}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("the page is there")
}

#[test]
fn the_manual_lists_every_setting_as_it_is() {
    let mut table = String::from("| flag | environment | default | what |\n|---|---|---|---|\n");
    for setting in SETTINGS {
        let value = match setting.placeholder() {
            "" => String::new(),
            value => format!(" {}", value.replace('|', "\\|")),
        };
        let default = match setting.default {
            "" => "–".to_owned(),
            default => format!("`{default}`"),
        };
        let (flag, env, help) = (setting.flag, setting.env, setting.description());
        writeln!(
            table,
            "| `--{flag}{value}` | `{env}` | {default} | {help} |"
        )
        .expect("a string takes everything");
    }
    assert!(
        manual("reference/SETTINGS.md").contains(&table),
        "docs/reference/SETTINGS.md must hold this table of settings:\n\n{table}"
    );
}

#[test]
fn the_manual_says_how_large_a_disk_must_be() {
    let mebibytes = raft::node::DATA_BYTES_MAX.div_ceil(1 << 20);
    let sentence = format!("A data directory takes up to {mebibytes} MiB");
    assert!(
        manual("operations/DISKS.md").contains(&sentence),
        "{sentence}"
    );
}

#[test]
fn an_empty_variable_counts_as_not_set() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    let node = &mut cluster.nodes[0];
    // Where the endpoint is must be said: at its default it would be in another test's way.
    let others = SETTINGS
        .iter()
        .filter(|setting| setting.env != "ADMIN_BIND");
    for variable in others.map(|setting| setting.env).chain(["RUST_LOG"]) {
        node.set_variable(variable, "");
    }
    node.start();
    eventually("it says what it does", SETTLE, || {
        node.log().contains(" INFO ").then_some(())
    });
}

/// The metrics that the manual names, without those that need an identities file.
fn documented() -> BTreeSet<String> {
    let manual = manual("reference/METRICS.md");
    let (general, _) = manual.split_once("\n## Identities\n").expect("a heading");
    let quoted = general.split('`').skip(1).step_by(2);
    let names = quoted.filter_map(|code| code.split('{').next());
    let is_metric = |name: &&str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let names: Vec<String> = names.filter(is_metric).map(str::to_owned).collect();
    let set: BTreeSet<String> = names.iter().cloned().collect();
    assert_eq!(set.len(), names.len(), "each is named once");
    set
}

#[test]
fn the_manual_names_every_metric_and_no_other() {
    // A leader that has made a snapshot and purged its log shows everything that there is.
    let tls = TlsFiles::new(&Authority::new());
    let flags = [&tls.for_peers("require")[..], &["--snapshot-entries", "16"]].concat();
    let mut cluster = Cluster::start_with(3, &flags);
    for owner in 0..48 {
        cluster.ask(&crate::harness::acquire(format!("k{owner}"), 0, 250, owner));
    }
    super::jobs::run_one(&cluster);
    let known = documented();
    let shown = eventually("the whole page", SETTLE, || {
        let leader = cluster.leader();
        let page = Page::of(&cluster.nodes[leader].admin);
        let shown: BTreeSet<String> = page.families.into_keys().collect();
        let whole = ["ticketing_snapshot_index", "ticketing_log_purged_index"];
        whole
            .iter()
            .all(|name| shown.contains(*name))
            .then_some(shown)
    });
    let missing: Vec<_> = shown.difference(&known).collect();
    let gone: Vec<_> = known.difference(&shown).collect();
    assert!(
        missing.is_empty() && gone.is_empty(),
        "not in the manual: {missing:?}; only in the manual: {gone:?}"
    );
}
