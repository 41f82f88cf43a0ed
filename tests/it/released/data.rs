//! The data directories and backups of the releases open with everything in them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use client::Token;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::jobs::{Jobs, call};
use super::{ADMIN_TOKEN, releases, run};
use crate::harness::claims::{Claiming, Session, renew, watch};
use crate::harness::holder::Holder;
use crate::harness::http::try_get;
use crate::harness::loop_disk;
use crate::harness::process::binary_path;
use crate::harness::{
    Cluster, DEFAULT_TIMERS, Frame, Raw, SETTLE, Server, acquire, eventually, gate, programs,
    release,
};

/// The only member of each stored cluster. A node refuses data with another address than its own,
/// but may listen elsewhere.
const MEMBER: &str = "127.77.0.1:9225";

/// The longest lease. Cluster time stands still while no node runs, so the locks are still held.
const LEASE_SECONDS: u8 = 250;

/// The time from the start of a node in which `once` must work, whatever the format of its data.
const ONCE_WITHIN: Duration = Duration::from_secs(10);

/// The key that readers share, since the release that has level 2.
const READ_KEY: &str = "read";

/// The holder name of the sticky locks, and the key of the runs, since the release with level 3.
const HOLDER: &str = "ops";
const JOB: &str = "job";

/// The content of a stored data directory.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) node_id: String,
    pub(super) cluster_id: String,
    term: u64,
    pub(super) tokens_granted: u64,
    /// The tokens of the held locks, by key.
    pub(super) locks: BTreeMap<String, u64>,
    /// The tokens of the holders of [`READ_KEY`], by label. A label is the number of its claim.
    #[serde(default)]
    readers: BTreeMap<u64, u64>,
    /// The tokens of the sticky locks of [`HOLDER`], by key.
    #[serde(default)]
    sticky: BTreeMap<String, u64>,
    /// The ids of the recorded runs of [`JOB`].
    #[serde(default)]
    runs: Vec<String>,
    /// The rest is there since the release with level 4.
    #[serde(default)]
    jobs: Jobs,
}

impl State {
    pub(super) fn of(release: &Path) -> Self {
        let text = fs::read(release.join("state.json")).expect("each release has it");
        serde_json::from_slice(&text).expect("`record` wrote it")
    }
}

/// Prepares a node with the address of the stored clusters.
pub(super) fn prepare() -> Cluster {
    let flags = [DEFAULT_TIMERS, &["--snapshot-entries", "64"]].concat();
    let mut cluster = Cluster::prepare(gate::shared(), 1, &flags);
    let node = &mut cluster.nodes[0];
    // The peer port is fixed, so each test takes a loopback address of its own.
    let (_, port) = node.address.split_once(':').expect("it has a port");
    let port: u16 = port.parse().expect("a number");
    let ip = format!("127.77.{}.{}", port >> 8, port & 0xff);
    node.address = format!("{ip}:{port}");
    node.set_variable("SOCKET_BIND", &ip);
    node.set_variable("ADMIN_TOKEN", ADMIN_TOKEN);
    node.set_flag("--cluster-self", MEMBER);
    node.set_flag("--cluster-peers", &format!("{MEMBER}=127.77.0.1:9226"));
    cluster
}

/// Unpacks the data directory of a release as `dir`.
pub(super) fn unpack(release: &Path, dir: &Path) {
    programs::require(&["tar", "gzip"]);
    fs::create_dir_all(dir).expect("it can be made");
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"]);
    loop_disk::run(tar.arg(release.join("data.tar.gz")).current_dir(dir));
}

fn status(node: &Server) -> Value {
    try_get(&node.admin, "/v1/status").map_or(Value::Null, |answer| answer.json())
}

/// Starts the node, and returns a session once it serves.
fn start(node: &mut Server) -> Raw {
    node.start();
    eventually("the node serves", SETTLE, || {
        node.assert_running();
        let status = status(node);
        (status["ready"] == true && status["active"] == true).then_some(())
    });
    Raw::connect(&node.address)
}

fn ask(session: &mut Raw, request: Vec<u8>) -> Frame {
    session.send(request);
    session.reply_within(SETTLE)
}

/// Checks that the node holds exactly the locks of `state`, and releases them.
fn assert_holds(node: &Server, session: &mut Raw, state: &State) {
    let grants = state.locks.len() + state.readers.len() + state.sticky.len() + state.runs.len();
    assert_eq!(status(node)["active_keys"], grants + state.jobs.grants());
    state.jobs.assert_kept(node);
    let holder = Holder::connect(std::slice::from_ref(node));
    for (key, token) in &state.sticky {
        assert_eq!(holder.token_of(key, HOLDER).map(Token::get), Some(*token));
        holder.release_as(key, HOLDER).expect("the node serves");
    }
    for id in &state.runs {
        assert!(!holder.try_run(JOB, id).expect("the node serves"), "{id}");
    }
    if !state.readers.is_empty() {
        let mut watcher = Session::connect(&node.address);
        assert_eq!(watcher.ask(watch(READ_KEY, 1, 0, 0)).op, 'h');
        for (label, token) in &state.readers {
            let holder = watcher.reply();
            assert_eq!((holder.fields[0], holder.body), (*token, label.to_string()));
        }
    }
    for (key, token) in &state.locks {
        assert_eq!(
            ask(session, acquire(key, 0, 1, 1)),
            Frame::wait_over(1, key)
        );
        assert_eq!(
            ask(session, release(key, *token)),
            Frame::released(*token, key)
        );
    }
}

#[test]
#[ignore = "heavy: repeats its work for each release"]
fn the_data_directory_of_each_release_opens_whole() {
    for release in releases() {
        println!("{}", release.display());
        let (state, mut cluster) = (State::of(&release), prepare());
        let node = &mut cluster.nodes[0];
        unpack(&release, node.data_dir());
        // The second start reads what the first one has written, also after a switch.
        start(node);
        eventually("the switch to format version 5", SETTLE, || {
            (status(node)["format_version_written"] == 5).then_some(())
        });
        assert!(status(node)["term"].as_u64() > Some(state.term), "the vote");
        node.kill();
        let mut session = start(node);

        let status = status(node);
        assert_eq!(status["node_id"], state.node_id);
        assert_eq!(status["cluster_id"], state.cluster_id);
        assert_eq!(status["members"][0]["address"], MEMBER);
        assert_eq!(status["members"][0]["kind"], "voter");
        for (claim, token) in &state.readers {
            let renewal = Session::connect(&node.address).ask(renew(READ_KEY, *claim, *token));
            assert_eq!(renewal.op, 'k');
        }
        assert_holds(node, &mut session, &state);
        let token = ask(&mut session, acquire("new", 0, 1, 1)).token();
        // Each run that was skipped or repeated has taken its job's key.
        let runs = state.runs.len() + state.jobs.unfinished_runs();
        assert_eq!(token, state.tokens_granted + runs as u64 + 1);
    }
}

/// Starts the node, and checks that it runs a scheduled job in time.
fn assert_runs_once(node: &mut Server) {
    node.spawn();
    eventually("`once` runs its command", ONCE_WITHIN, || {
        node.assert_running();
        let line = "once --schedule @daily --tz UTC --wait 1 new-job -- echo ran";
        (call(&binary_path(), node, line).stdout == b"ran\n").then_some(())
    });
}

#[test]
#[ignore = "heavy: repeats its work for each release"]
fn once_soon_works_on_the_data_and_the_backup_of_each_release() {
    for release in releases() {
        println!("{}", release.display());
        let mut cluster = prepare();
        unpack(&release, cluster.nodes[0].data_dir());
        assert_runs_once(&mut cluster.nodes[0]);
        drop(cluster);
        if release.join("backup").exists() {
            assert_runs_once(&mut restore(&release).nodes[0]);
        }
    }
}

/// Prepares a node from the backup of a release.
fn restore(release: &Path) -> Cluster {
    let cluster = prepare();
    let mut arguments = vec!["snapshot", "restore", "backup", "--quarantine=0", "--yes"];
    arguments.extend(cluster.nodes[0].flags().iter().map(String::as_str));
    let restored = run(&binary_path(), release, &arguments, &[]);
    assert!(restored.status.success(), "{restored:?}");
    cluster
}

#[test]
#[ignore = "heavy: repeats its work for each release"]
fn the_backup_of_each_release_can_be_restored() {
    let mut releases = releases();
    releases.retain(|release| release.join("backup").exists());
    assert!(!releases.is_empty());
    for release in releases {
        println!("{}", release.display());
        let (state, mut cluster) = (State::of(&release), restore(&release));
        let node = &mut cluster.nodes[0];
        let mut session = start(node);
        assert_holds(node, &mut session, &state);
        assert!(ask(&mut session, acquire("new", 0, 1, 1)).token() > state.tokens_granted);
    }
}

/// Has `binary` write a data directory with a snapshot, a log tail and held locks into `folder`,
/// and a backup.
pub(super) fn record(binary: &Path, folder: &Path) {
    let mut cluster = prepare().with_real_files();
    let node = &mut cluster.nodes[0];
    node.set_binary(Some(binary));
    let mut session = start(node);
    let mut locks = BTreeMap::new();
    // Long keys, so that the snapshot is larger than a block.
    let mut grant = |session: &mut Raw, number: u64| {
        let key = format!("{number:k>120}");
        let token = ask(session, acquire(&key, 0, LEASE_SECONDS, 1)).token();
        if number.is_multiple_of(4) {
            assert_eq!(
                ask(session, release(&key, token)),
                Frame::released(token, &key)
            );
        } else {
            locks.insert(key, token);
        }
    };
    // One reader for the snapshot, and one for the tail.
    let mut readers = BTreeMap::new();
    let mut read = |node: &Server, claim: u64| {
        let mut session = Session::connect(&node.address);
        let token = session.hold(Claiming::reader(READ_KEY, claim, &claim.to_string()));
        assert_eq!(session.ask(renew(READ_KEY, claim, token)).op, 'k');
        readers.insert(claim, token);
    };
    // Likewise a sticky lock and a record for each.
    let (mut sticky, mut runs) = (BTreeMap::new(), Vec::new());
    let mut jobs = Jobs::default();
    let mut keep = |node: &Server, name: &str| {
        let holder = Holder::connect(std::slice::from_ref(node));
        let token = holder.try_hold_as(name, HOLDER).expect("it is free");
        sticky.insert(name.to_owned(), token.get());
        assert!(holder.try_run(JOB, name).expect("the node serves"));
        runs.push(name.to_owned());
        jobs.record(binary, node, name);
    };
    read(node, 1);
    keep(node, "snapshot");
    (1..=44).for_each(|number| grant(&mut session, number));
    eventually("the log is purged behind a snapshot", SETTLE, || {
        status(node)["purged_index"].as_u64()
    });
    // The tail gets the entries of a new term too. The last token is in no held lock.
    node.kill();
    let mut session = start(node);
    read(node, 2);
    keep(node, "tail");
    (45..=52).for_each(|number| grant(&mut session, number));

    let status = status(node);
    let number = |name: &str| status[name].as_u64().expect("the status has it");
    let text = |name: &str| status[name].as_str().expect("the status has it").to_owned();
    assert!(number("snapshot_index") + 10 < number("last_log_index"));
    let state = State {
        node_id: text("node_id"),
        cluster_id: text("cluster_id"),
        term: number("term"),
        tokens_granted: number("tokens_granted"),
        locks,
        readers,
        sticky,
        runs,
        jobs,
    };
    let json = serde_json::to_string_pretty(&state).expect("plain data");
    fs::write(folder.join("state.json"), json + "\n").expect("it can be written");

    let save = ["snapshot", "save", "backup", "--admin", &node.admin];
    assert!(run(binary, folder, &save, &[]).status.success());
    node.kill();
    pack(node.data_dir(), &folder.join("data.tar.gz"));
}

/// Packs a data directory without the zeros of its preallocated files.
fn pack(dir: &Path, archive: &Path) {
    let sparse = dir.with_extension("sparse");
    let mut copy = Command::new("cp");
    loop_disk::run(copy.args(["-r", "--sparse=always"]).args([dir, &sparse]));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sparse", "--sort=name", "--file"]);
    loop_disk::run(tar.arg(archive).arg(".").current_dir(sparse));
}
