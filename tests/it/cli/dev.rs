//! `ticketing dev`: three nodes in one command, and nothing left of them afterwards.

use std::net::TcpListener;
use std::time::UNIX_EPOCH;

use rustix::fs::statvfs;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::harness::ports::Ports;
use crate::harness::process::{
    Process, children, detached, detached_shell, is_alive, output, show,
};
use crate::harness::{Cluster, PATIENCE, SETTLE, eventually, gate};

/// Room for the clusters of all these tests at once. A container's `/dev/shm` often has less.
const MEMORY_BYTES_MIN: u64 = 1 << 30;

/// Makes a directory in memory if there is room. The timers of `dev` can't be set, and a disk that
/// other programs write to can stall for longer than they allow.
fn steady_directory() -> TempDir {
    let has_room = |dir: &TempDir| {
        statvfs(dir.path()).is_ok_and(|space| space.f_bavail * space.f_frsize >= MEMORY_BYTES_MIN)
    };
    let in_memory = TempDir::new_in("/dev/shm").ok().filter(has_room);
    in_memory.unwrap_or_else(|| TempDir::new().expect("a temporary directory"))
}

/// The command, in the background.
struct Dev {
    process: Process,
    port: u16,
    _dir: TempDir,
    _ports: Ports,
    _gate: gate::Gate,
}

impl Dev {
    /// Starts it and waits until it has introduced itself.
    fn start() -> Self {
        Self::start_with(&[], &[])
    }

    fn start_with(environment: &[(&str, &str)], flags: &[&str]) -> Self {
        let mut ports = Ports::with_default_offsets(3);
        let port = ports.next();
        let gate = gate::shared();
        let dir = steady_directory();
        let mut dev = Self {
            process: spawn(port, &dir, environment, flags),
            port,
            _dir: dir,
            _ports: ports,
            _gate: gate,
        };
        dev.until(" leads");
        dev
    }

    /// Waits for a line.
    fn until(&mut self, part: &str) -> String {
        eventually(&format!("a line with {part:?}"), SETTLE, || {
            let ended = self.process.ended();
            assert!(ended.is_none(), "dev has ended: {ended:?}");
            let log = self.process.log();
            log.lines()
                .find(|line| line.contains(part))
                .map(str::to_owned)
        })
    }

    /// The nodes' process ids.
    fn nodes(&self) -> Vec<u32> {
        children(self.process.pid())
    }

    /// Where it keeps the temporary data.
    fn leftovers(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self._dir.path()).expect("the directory is there");
        let names = entries.map(|entry| entry.expect("it can be read").file_name());
        names
            .map(|name| name.to_string_lossy().into_owned())
            .filter(|name| name != "log")
            .collect()
    }
}

fn spawn(port: u16, dir: &TempDir, environment: &[(&str, &str)], flags: &[&str]) -> Process {
    let mut command = detached();
    command
        .args(["dev", "--port", &port.to_string()])
        .args(flags)
        .envs(environment.iter().copied())
        .env("TMPDIR", dir.path())
        .current_dir(dir);
    Process::spawn("dev", command, &dir.path().join("log"))
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            show("dev", "in the end", &self.process.log());
        }
        // Its nodes end with it; those that do not would be found by the next test's ports.
        for node in self.nodes() {
            if let Some(pid) = i32::try_from(node).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

fn all_gone(nodes: &[u32]) {
    eventually("no node is left", 2 * PATIENCE, || {
        nodes.iter().all(|&pid| !is_alive(pid)).then_some(())
    });
}

#[test]
fn it_starts_three_nodes_reports_an_end_and_stops_all_on_interrupt() {
    let mut dev = Dev::start_with(&[("TEST_SMALL_FILES", "0")], &[]);
    let nodes = dev.nodes();
    assert_eq!(nodes.len(), 3);
    dev.until(&format!("  http://127.0.0.1:{}/", dev.port + 2000));
    // The command that it shows works as it is.
    let shown = dev.until("ticketing lock ");
    assert!(
        shown.contains(&format!("127.0.0.1:{}", dev.port)),
        "{shown}"
    );
    let shell = detached_shell(&shown.replacen("ticketing", "\"$0\"", 1));
    let said = output(shell, SETTLE);
    assert!(said.status.success(), "{said:?}");
    assert!(said.stdout.starts_with(b"token "), "{said:?}");

    let victim = i32::try_from(nodes[1])
        .ok()
        .and_then(Pid::from_raw)
        .expect("a process id");
    kill_process(victim, Signal::KILL).expect("the node is there");
    let reported = dev.until("has ended");
    assert!(reported.contains("signal: 9"), "{reported}");

    dev.process.signal(Signal::INT);
    assert_eq!(dev.process.wait(2 * PATIENCE).code(), Some(0));
    all_gone(&nodes);
    assert_eq!(dev.leftovers(), Vec::<String>::new());
}

/// Takes a lock, and returns its token.
fn token(dev: &Dev) -> u128 {
    let lock = format!("\"$0\" lock --addrs 127.0.0.1:{} --wait 1m k", dev.port);
    let script = format!("{lock} -- printenv TICKETING_TOKEN");
    let said = output(detached_shell(&script), SETTLE);
    let token = String::from_utf8_lossy(&said.stdout).trim().parse::<u128>();
    token.unwrap_or_else(|_| panic!("{said:?}"))
}

fn clock() -> u128 {
    UNIX_EPOCH.elapsed().expect("it is after 1970").as_micros()
}

#[test]
fn data_from_a_start_that_was_interrupted_still_takes_the_clock() {
    // A node that never had a leader, as after Ctrl-C in the first second.
    let mut stopped = Cluster::prepare(gate::shared(), 3, &[]);
    stopped.nodes[0].start();
    stopped.nodes[0].stop();
    let data = steady_directory();
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a").arg(stopped.nodes[0].data_dir());
    assert!(copy.arg(data.path()).status().unwrap().success());

    let (flag, before) = (format!("--data-dir={}", data.path().display()), clock());
    let first = token(&Dev::start_with(&[], &["--nodes=1", &flag]));
    assert!((before..clock()).contains(&first), "{first}");
}

#[test]
fn a_directory_that_cannot_be_created_is_named() {
    let mut ports = Ports::with_default_offsets(3);
    let port = ports.next().to_string();
    // Not even root can create a directory in /proc.
    for (flags, path, setting) in [
        (&[][..], "/proc/ticketing-dev-", "TMPDIR or --data-dir"),
        (&["--data-dir=/proc/data"], "/proc/data/", "--data-dir"),
    ] {
        let mut command = detached();
        command.args(["dev", "--port", &port]).args(flags);
        command.env("TMPDIR", "/proc");
        let output = output(command, SETTLE);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&format!("cannot create {path}")), "{said}");
        assert!(said.contains(&format!("set {setting} to")), "{said}");
    }
}

#[test]
fn new_tokens_start_at_the_clock_and_a_data_directory_keeps_its_counter() {
    let (flags, before) = (["--nodes=1", "--data-dir=data"], clock());
    let mut dev = Dev::start_with(&[], &flags);
    let first = token(&dev);
    assert!((before..clock()).contains(&first), "{first}");

    dev.process.signal(Signal::INT);
    assert_eq!(dev.process.wait(2 * PATIENCE).code(), Some(0));
    std::fs::remove_file(dev._dir.path().join("log")).unwrap();
    dev.process = spawn(dev.port, &dev._dir, &[], &flags);
    dev.until(" leads");
    assert_eq!(token(&dev), first + 1);
}

#[test]
#[ignore = "needs curl"]
fn it_shows_a_request_over_http_that_works() {
    let mut dev = Dev::start();
    let shown = dev.until("curl ");
    eventually("the command that it shows gets a lock", SETTLE, || {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &shown]).env("no_proxy", "*");
        let printed = output(shell, SETTLE).stdout;
        String::from_utf8_lossy(&printed)
            .contains("\"handle\"")
            .then_some(())
    });
}

/// Runs the admin commands in a shell that has the exports which `dev` shows, and then `setup`.
fn administer(dev: &mut Dev, setup: &str) {
    let exports =
        ["ADDRS", "TOKEN"].map(|name| dev.until(&format!("export TICKETING_ADMIN_{name}")));
    let run = |script: &str| {
        let mut shell = detached_shell(&["set -e", &exports.join("\n"), setup, script].join("\n"));
        shell.current_dir(&dev._dir);
        output(shell, SETTLE)
    };
    let said = run(&format!(
        "token=$(\"$0\" acquire --addrs 127.0.0.1:{} --follow --lease 250 --output token job)
        for command in locks members 'inspect job' 'release --force job --reason test --yes'; do
            \"$0\" $command
        done
        \"$0\" snapshot save - | \"$0\" snapshot inspect - | grep \"last token *$token\"",
        dev.port
    ));
    assert!(said.status.success(), "{said:?}");
    assert!(!dev._dir.path().join("-").exists());
    // A transfer fails if the machine stalls for an election timeout or two.
    eventually("leadership is transferred", SETTLE, || {
        let said = run("\"$0\" leader transfer --yes");
        eprint!("{}", String::from_utf8_lossy(&said.stderr));
        said.status.success().then_some(())
    });
}

#[test]
fn admin_commands_work_with_the_token_that_it_makes_or_is_given() {
    administer(&mut Dev::start(), "");
    let mut dev = Dev::start_with(&[("ADMIN_TOKEN", "given")], &[]);
    administer(&mut dev, "export TICKETING_ADMIN_TOKEN=given");
}

#[test]
fn it_stops_in_order_with_its_terminal() {
    let mut dev = Dev::start();
    let nodes = dev.nodes();
    dev.process.signal(Signal::HUP);
    assert_eq!(dev.process.wait(2 * PATIENCE).code(), Some(0));
    all_gone(&nodes);
    assert_eq!(dev.leftovers(), Vec::<String>::new());
}

#[test]
fn its_nodes_do_not_outlive_a_killed_command() {
    let mut dev = Dev::start();
    let nodes = dev.nodes();
    assert_eq!(nodes.len(), 3);
    dev.process.kill();
    all_gone(&nodes);
}

#[test]
fn a_port_that_is_taken_is_named_and_nothing_is_announced() {
    let dir = TempDir::new().expect("a temporary directory");
    for (node, offset, purpose) in [
        (0, 0, "clients"),
        (1, 1_000, "peers"),
        (2, 2_000, "the admin endpoint"),
        (0, 3_000, "the HTTP API"),
    ] {
        let mut ports = Ports::with_default_offsets(3);
        let port = ports.next();
        let taken = port + offset + node;
        let _other = TcpListener::bind(("127.0.0.1", taken)).expect("it is free");
        let mut command = detached();
        command
            .args(["dev", "--port", &port.to_string()])
            .env("TMPDIR", dir.path());
        let output = output(command, SETTLE);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let expected = format!("ticketing: port {taken} ({purpose}) can't be used: ");
        assert!(said.starts_with(&expected), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        assert_eq!(output.stdout, b"", "{output:?}");
        let left = std::fs::read_dir(dir.path()).expect("it is there").count();
        assert_eq!(left, 0, "data is left");
    }
}

#[test]
fn a_node_that_can_not_start_ends_the_cluster_with_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let data = dir.path().join("data");
    // One of the nodes finds a file where it keeps its log.
    std::fs::create_dir_all(data.join("node-2")).expect("it can be made");
    std::fs::write(data.join("node-2/wal"), "").expect("it can be written");
    let mut ports = Ports::with_default_offsets(3);
    let mut command = detached();
    command
        .args(["dev", "--port", &ports.next().to_string(), "--data-dir"])
        .arg(&data);
    let output = output(command, SETTLE);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        said,
        "ticketing: node 2 ended before the cluster had a leader\n"
    );
}
