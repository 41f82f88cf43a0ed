//! Servers under test: a single one, or a cluster of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use super::gate::{self, Gate};
use super::http::get;
use super::ports::Ports;
use super::process::{self, Process, binary_path, clean};
use super::raw::{Frame, Raw, Received, acquire};
use super::{DEFAULT_TIMERS, PATIENCE, SETTLE, STEADY, eventually};

/// How long one node may take to say whom it follows, while all are being asked in turn.
const GLANCE: Duration = Duration::from_secs(1);

/// One server process and what it takes to start it again.
#[derive(Debug)]
pub(crate) struct Server {
    /// Client address, `host:port`.
    pub(crate) address: String,
    /// Peer address; empty in single mode.
    pub(crate) peer_address: String,
    /// Where its admin endpoint is asked, `host:port`.
    pub(crate) admin: String,
    name: String,
    /// Another build than the one under test.
    binary: Option<PathBuf>,
    /// The hard limit on open files, if it is lower than that of the tests.
    open_files: Option<usize>,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
    data_dir: PathBuf,
    log: PathBuf,
    process: Option<Process>,
    _single: Option<(TempDir, Ports, Gate)>,
}

impl Server {
    /// A single server that accepts connections.
    pub(crate) fn single(flags: &[&str]) -> Self {
        Self::single_behind(gate::shared(), "127.0.0.1", flags)
    }

    /// A single server in a test that has the machine alone.
    pub(crate) fn single_alone(flags: &[&str]) -> Self {
        Self::single_behind(gate::alone(), "127.0.0.1", flags)
    }

    /// A single server whose admin endpoint is open beyond loopback.
    pub(crate) fn single_with_open_admin(flags: &[&str]) -> Self {
        Self::single_behind(gate::shared(), "0.0.0.0", flags)
    }

    fn single_behind(gate: Gate, admin_ip: &str, flags: &[&str]) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let mut ports = Ports::reserve(2);
        let (port, admin) = (ports.next(), ports.next());
        let flags = flags.iter().map(|flag| (*flag).to_owned());
        let mut server = Self {
            address: format!("127.0.0.1:{port}"),
            peer_address: String::new(),
            admin: format!("127.0.0.1:{admin}"),
            name: "single server".to_owned(),
            binary: None,
            open_files: None,
            flags: flags
                .chain(["--port".to_owned(), port.to_string()])
                .collect(),
            environment: admin_bind(&format!("{admin_ip}:{admin}")),
            data_dir: dir.path().join("data"),
            log: dir.path().join("log"),
            process: None,
            _single: Some((dir, ports, gate)),
        };
        server.set_variable("ALLOW_VOLATILE_STATE", "true");
        server.start();
        server
    }

    /// Starts the process and waits until it listens on all of its ports, and has logged its start.
    pub(crate) fn start(&mut self) {
        let before = self.log().len();
        self.spawn();
        let what = format!("{} has started", self.name);
        eventually(&what, SETTLE, || {
            self.assert_running();
            self.log()[before..]
                .contains("serving clients")
                .then_some(())
        });
    }

    /// Starts the process, no more.
    pub(crate) fn spawn(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let path = self.binary.clone().unwrap_or_else(binary_path);
        let mut command = clean(match self.open_files {
            None => Command::new(path),
            Some(limit) => {
                let mut shell = Command::new("sh");
                let line = format!(r#"ulimit -n {limit} && exec "$0" "$@""#);
                shell.args(["-c", &line]).arg(path);
                shell
            }
        });
        command
            .arg("serve")
            .args(&self.flags)
            .envs(self.environment.iter().cloned());
        self.process = Some(Process::spawn(&self.name, command, &self.log));
    }

    /// The running process.
    pub(crate) fn process(&self) -> &Process {
        self.process
            .as_ref()
            .unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    fn process_mut(&mut self) -> &mut Process {
        self.process
            .as_mut()
            .unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    /// Fails when the process has ended by itself.
    pub(crate) fn assert_running(&mut self) {
        let ended = self.process_mut().ended();
        assert!(ended.is_none(), "{} has ended: {ended:?}", self.name);
    }

    /// True when the process was started and has ended by itself, or by another's doing.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.process_mut().ended().is_some()
    }

    /// True between a start and the end that the harness gave it.
    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// `kill -9`, and its end.
    pub(crate) fn kill(&mut self) {
        self.process_mut().kill();
        self.process = None;
    }

    /// SIGSTOP: it is there, and silent.
    pub(crate) fn pause(&self) {
        self.process().signal(Signal::STOP);
    }

    /// SIGCONT.
    pub(crate) fn resume(&self) {
        self.process().signal(Signal::CONT);
    }

    /// SIGTERM, without waiting.
    pub(crate) fn ask_to_stop(&self) {
        self.process().signal(Signal::TERM);
    }

    /// Waits for the end of a process that was asked to stop or has a reason of its own.
    pub(crate) fn wait(&mut self, within: Duration) -> ExitStatus {
        let status = self.process_mut().wait(within);
        self.process = None;
        status
    }

    /// SIGTERM, and how it ended.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.ask_to_stop();
        self.wait(PATIENCE)
    }

    /// Everything it has said in all its lives.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits until a line of its log has all of `parts`.
    pub(crate) fn logs(&self, parts: &[&str]) {
        eventually(&format!("{} logs {parts:?}", self.name), SETTLE, || {
            let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
            self.log().lines().any(has_all).then_some(())
        });
    }

    /// Where it keeps its data.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Deletes its data; it must not run.
    pub(crate) fn wipe(&self) {
        assert!(self.process.is_none(), "{} runs", self.name);
        fs::remove_dir_all(&self.data_dir).expect("the data directory is there");
    }

    /// The command line it is started with.
    pub(crate) fn flags(&self) -> &[String] {
        &self.flags
    }

    /// Replaces a flag's value for the next start.
    pub(crate) fn set_flag(&mut self, flag: &str, value: &str) {
        let at = self.flags.iter().position(|known| known == flag);
        let at = at.unwrap_or_else(|| panic!("{flag} is not among {:?}", self.flags));
        value.clone_into(&mut self.flags[at + 1]);
    }

    /// Uses another build from the next start on; `None` is the one under test.
    pub(crate) fn set_binary(&mut self, path: Option<&Path>) {
        self.binary = path.map(Path::to_owned);
    }

    /// Sets the hard limit on open files from the next start on.
    pub(crate) fn set_open_files(&mut self, limit: usize) {
        self.open_files = Some(limit);
    }

    /// Sets an environment variable for the next start.
    pub(crate) fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Whom a new session is told to be the leader within a short time.
    pub(crate) fn names_leader(&self) -> Option<String> {
        let mut session = Raw::try_connect(&self.address, b"").ok()?;
        match session.receive(GLANCE) {
            Received::Frame(Frame::Leads(address)) => Some(address),
            _ => None,
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = match self.process.as_mut().map(Process::ended) {
                Some(None) => "was running".to_owned(),
                Some(Some(status)) => format!("had ended by itself ({status})"),
                None => "did not run".to_owned(),
            };
            let name = format!("{} ({})", self.name, self.address);
            process::show(&name, &state, &self.log());
        }
    }
}

/// The setting that puts the admin endpoint there. In the environment, so that a test can say
/// otherwise with a flag.
fn admin_bind(address: &str) -> Vec<(String, String)> {
    vec![("ADMIN_BIND".to_owned(), address.to_owned())]
}

/// The variables that give a node the election timeout [`STEADY`]. The heartbeat grows too, because
/// it limits how late a follower's reply may be.
pub(crate) fn steady_timers() -> [(String, String); 2] {
    let timers = [
        ("CLUSTER_ELECTION_TIMEOUT_MS", STEADY),
        ("CLUSTER_HEARTBEAT_MS", STEADY / 8),
    ];
    timers.map(|(name, time)| (name.to_owned(), time.as_millis().to_string()))
}

/// A cluster of server processes with default settings, except that it bootstraps by itself, that
/// replacements do not wait, and that the election timeout is [`STEADY`] unless a flag sets it.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Its nodes, in the order of the peer list.
    pub(crate) nodes: Vec<Server>,
    dir: TempDir,
    _ports: Ports,
    _gate: Gate,
}

impl Cluster {
    /// Starts `size` nodes and waits until all of them name one leader.
    pub(crate) fn start(size: u16) -> Self {
        Self::start_with(size, &[])
    }

    /// Starts `size` nodes with more flags for each.
    pub(crate) fn start_with(size: u16, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(gate::shared(), size, flags);
        cluster.start_all();
        cluster
    }

    /// Likewise, with the machine for this test alone, and so with the default timers.
    pub(crate) fn start_alone(size: u16) -> Self {
        Self::start_alone_with(size, &[])
    }

    /// Likewise, with more flags for each node.
    pub(crate) fn start_alone_with(size: u16, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(gate::alone(), size, flags);
        for node in &mut cluster.nodes {
            node.environment
                .retain(|variable| !steady_timers().contains(variable));
        }
        cluster.start_all();
        cluster
    }

    /// Everything but the processes.
    pub(crate) fn prepare(gate: Gate, size: u16, flags: &[&str]) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let mut ports = Ports::reserve(3 * size);
        let addresses: Vec<_> = (0..size).map(|_| (ports.next(), ports.next())).collect();
        let mut admins = (0..size).map(|_| format!("127.0.0.1:{}", ports.next()));
        let peers: Vec<_> = addresses
            .iter()
            .map(|(client, peer)| format!("127.0.0.1:{client}=127.0.0.1:{peer}"))
            .collect();
        let node = |(index, (client, peer)): (usize, &(u16, u16))| {
            let admin = admins.next().expect("one for each node");
            let name = format!("node-{}", index + 1);
            let data_dir = dir.path().join(&name);
            let address = format!("127.0.0.1:{client}");
            let mut environment = admin_bind(&admin);
            if !flags.contains(&DEFAULT_TIMERS[0]) {
                environment.extend(steady_timers());
            }
            environment.push(("CLUSTER_BOOTSTRAP".to_owned(), "auto".to_owned()));
            environment.push(("CLUSTER_REPLACE_AFTER".to_owned(), "0".to_owned()));
            // A node that rebuilt itself would hide that a crash had damaged its data.
            environment.push(("CLUSTER_REBUILD".to_owned(), "never".to_owned()));
            let own = [
                ("--port", client.to_string()),
                ("--cluster-self", address.clone()),
                ("--cluster-peers", peers.join(",")),
                ("--data-dir", data_dir.display().to_string()),
            ];
            let own = own
                .into_iter()
                .flat_map(|(flag, value)| [flag.to_owned(), value]);
            Server {
                address,
                peer_address: format!("127.0.0.1:{peer}"),
                log: dir.path().join(format!("{name}.log")),
                name,
                binary: None,
                open_files: None,
                flags: own
                    .chain(flags.iter().map(|flag| (*flag).to_owned()))
                    .collect(),
                environment,
                admin,
                data_dir,
                process: None,
                _single: None,
            }
        };
        let nodes = addresses.iter().enumerate().map(node).collect();
        Self {
            nodes,
            dir,
            _ports: ports,
            _gate: gate,
        }
    }

    /// Gives the nodes files of the real sizes, for a test that is about disks.
    pub(crate) fn with_real_files(mut self) -> Self {
        for node in &mut self.nodes {
            node.set_variable("TEST_SMALL_FILES", "0");
        }
        self
    }

    /// Starts every node that does not run and waits until all name one leader.
    pub(crate) fn start_all(&mut self) {
        for node in &mut self.nodes {
            if !node.is_up() {
                node.spawn();
            }
        }
        self.settle();
    }

    /// Waits until every node that runs names the same leader; gives back which it is.
    pub(crate) fn settle(&mut self) -> usize {
        eventually("all nodes name one leader", SETTLE, || {
            let leader = self.look_for_leader()?;
            let up = self.nodes.iter().filter(|node| node.is_up());
            let address = Some(self.nodes[leader].address.clone());
            up.map(Server::names_leader)
                .all(|named| named == address)
                .then_some(leader)
        })
    }

    /// Waits until a node that runs names itself, which it does only once it can serve.
    pub(crate) fn leader(&mut self) -> usize {
        eventually("a node names itself the leader", SETTLE, || {
            self.look_for_leader()
        })
    }

    fn look_for_leader(&mut self) -> Option<usize> {
        for node in self.nodes.iter_mut().filter(|node| node.is_up()) {
            node.assert_running();
        }
        let leads =
            |node: &Server| node.is_up() && node.names_leader().as_ref() == Some(&node.address);
        self.nodes.iter().position(leads)
    }

    /// The nodes that run and are not `leader`.
    pub(crate) fn others(&self, leader: usize) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|&index| index != leader && self.nodes[index].is_up())
            .collect()
    }

    /// A session with the leader. It has been told who leads.
    pub(crate) fn leader_session(&mut self) -> Raw {
        let leader = self.leader();
        self.session(leader)
    }

    /// A session with one node.
    pub(crate) fn session(&self, index: usize) -> Raw {
        Raw::connect(&self.nodes[index].address)
    }

    /// Asks node after node until one gives a definitive answer to `request` that is no refusal,
    /// however often leadership moves meanwhile.
    pub(crate) fn ask(&mut self, request: &[u8]) -> Frame {
        self.ask_within(request, SETTLE)
    }

    /// Likewise, within a time. A request whose answer was lost is sent again: it must bear that.
    pub(crate) fn ask_within(&mut self, request: &[u8], within: Duration) -> Frame {
        self.ask_and_count(request, within).0
    }

    /// Acquires a free key for the longest lease, and returns the token.
    pub(crate) fn hold(&mut self, key: &str) -> u64 {
        match self.ask_and_count(&acquire(key, 0, 250, 1), SETTLE) {
            // A leader that lost its quorum for a moment has granted the first try in silence.
            (Frame::WaitOver { .. }, 2..) => eventually("the grant is listed", SETTLE, || {
                let leader = self.leader();
                let path = format!("/v1/locks?prefix={key}");
                get(&self.nodes[leader].admin, &path).json()["locks"][0]["token"].as_u64()
            }),
            (answer, _) => answer.token(),
        }
    }

    /// Returns the answer to `request`, and how many times it was sent.
    fn ask_and_count(&mut self, request: &[u8], within: Duration) -> (Frame, usize) {
        let (deadline, mut sent) = (Instant::now() + within, 0);
        eventually("a node that answers", within, || {
            let leader = self.look_for_leader()?;
            let mut session = Raw::try_connect(&self.nodes[leader].address, b"").ok()?;
            session.try_send(request).ok()?;
            sent += 1;
            let left = deadline.saturating_duration_since(Instant::now());
            match session.receive_reply(left) {
                Received::Frame(Frame::Moved(_) | Frame::Error(_)) => None,
                Received::Frame(frame) => Some((frame, sent)),
                _ => None,
            }
        })
    }

    /// A directory that lives as long as the cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }
}
