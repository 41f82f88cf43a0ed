//! `deploy/compose.yaml` as it is, with a real container engine: three containers, clients outside.
//!
//! Not run by default: it needs an engine, the image `ticketing-runtime:local` (the target
//! `runtime` of the Dockerfile, everything of the final image but the binary) and the ports that
//! the file publishes. `.ci/run` sees to that. The binary is the one under test, and then
//! the next version.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::clients::Clients;
use crate::harness::container::portable;
use crate::harness::process::{binary, detached_shell, output};
use crate::harness::raw::Received;
use crate::harness::{Frame, PATIENCE, Raw, SETTLE, acquire, eventually, gate};
use crate::http::Caller;

/// The images of the test, and the project that keeps its containers apart from others.
const IMAGE: &str = "ticketing:test";
const NEXT_IMAGE: &str = "ticketing:test-next";
const PROJECT: &str = "ticketing-test";

/// How long a call of the engine may take; stopping three containers is the longest.
const CALL_MAX: Duration = Duration::from_secs(120);

/// Containers, counted from 1, and the client port of the first.
const NODES: usize = 3;
const FIRST_PORT: usize = 5225;

/// The peer port of each container.
const PEER_PORT: usize = 6225;

/// The tests publish the same ports.
static PORTS: Mutex<()> = Mutex::new(());

#[test]
#[ignore = "needs a container engine"]
fn containers_from_init_serve_over_tls_and_reload_renewed_certificates() {
    let _ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let _gate = gate::shared();
    let _image = Image::build(IMAGE, "ticketing");
    let dir = TempDir::new().expect("a temporary directory");
    let cluster = dir.path().join("cluster");
    let init = |flag| {
        let mut command = binary();
        command.args(["init", flag, "--dir"]).arg(&cluster);
        said(command)
    };
    init("--compose");
    let project = Project::start(dir, "compose.tls.yaml", String::new());
    project.await_healthy();
    let mut lock = detached_shell(". ./env.sh; \"$0\" lock --wait 60 demo -- echo held");
    lock.current_dir(cluster.join("clients"));
    assert_eq!(said(lock), "held");
    let mut status = detached_shell(". ./env.sh; \"$0\" status");
    status.current_dir(cluster.join("operator"));
    assert_eq!(said(status).matches(" yes ").count(), NODES);

    init("--renew");
    eventually("three nodes reload for clients and peers", SETTLE, || {
        (project.compose(&["logs"]).matches("\"reloaded\"").count() == 2 * NODES).then_some(())
    });
}

#[test]
#[ignore = "needs a container engine"]
fn containers_lose_no_lock_when_the_leader_is_cut_off_or_killed_and_when_all_restart_or_update() {
    let _ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let _gate = gate::shared();
    let image = Image::build(IMAGE, "ticketing");
    let next = Image::build(NEXT_IMAGE, "ticketing-next");
    assert!(
        !image.runs("/bin/sh") && image.runs("/usr/local/bin/ticketing"),
        "there is a shell in the image"
    );
    let mut project = Project::up();
    project.await_healthy();
    let addresses: Vec<_> = (1..=NODES).map(address).collect();
    let clients = Clients::start(&addresses, &project.auth_token);
    clients.check("after the start");

    for node in 1..=NODES {
        let caller = Caller::connect(&format!("127.0.0.1:{}", FIRST_PORT + 3000 + node - 1));
        caller
            .with_token(&project.auth_token)
            .hold(&format!("over-http-{node}"));
    }

    let on_clients = format!("(index .NetworkSettings.Networks \"{PROJECT}_clients\").IPAddress");
    let on_clients = project.inspect(1, &format!("{{{{{on_clients}}}}}"));
    let is_open = |port| Raw::open(&format!("{on_clients}:{port}")).is_ok();
    assert!(
        is_open(FIRST_PORT) && !is_open(PEER_PORT),
        "the network of clients has their port alone"
    );

    let cut = project.leader();
    let started = project.inspect(cut, "{{.State.StartedAt}}");
    docker(&["network", "disconnect", &project.peers(), project.id(cut)]);
    clients.check("while the leader is cut off from its peers");
    project.assert_refuses(cut);
    eventually("the cut off node is unhealthy", SETTLE, || {
        (project.health(cut) == "unhealthy").then_some(())
    });
    let alias = format!("peer-{cut}");
    let (network, id) = (project.peers(), project.id(cut));
    docker(&["network", "connect", "--alias", &alias, &network, id]);
    project.await_healthy();
    assert_eq!(project.inspect(cut, "{{.State.StartedAt}}"), started);
    clients.check("after the cut is healed");

    let killed = project.leader();
    docker(&["kill", project.id(killed)]);
    clients.check("while the leader is dead");
    docker(&["start", project.id(killed)]);
    project.await_healthy();
    clients.check("after the leader came back");

    project.compose(&["restart"]);
    project.await_healthy();
    clients.check("after all were restarted");

    for node in 1..=NODES {
        project.update(node, &next);
        project.await_healthy();
        clients.check("during the update");
        assert_eq!(project.inspect(node, "{{.Config.Image}}"), NEXT_IMAGE);
    }
    clients.finish();

    project.compose(&["stop"]);
    for node in 1..=NODES {
        assert_eq!(project.inspect(node, "{{.State.ExitCode}}"), "0");
    }
}

fn copy_shipped(name: &str, to: &TempDir) {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy");
    fs::copy(deploy.join(name), to.path().join(name)).expect("the file is there");
}

/// Where clients on this machine find a node.
fn address(node: usize) -> String {
    format!("127.0.0.1:{}", FIRST_PORT + node - 1)
}

/// Runs a command of the engine, which must succeed; gives back what it said.
fn docker(arguments: &[&str]) -> String {
    let mut command = Command::new("docker");
    command.args(arguments);
    said(command)
}

fn said(command: Command) -> String {
    let what = format!("{command:?}");
    let output = output(command, CALL_MAX);
    assert!(output.status.success(), "{what}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// An image by its name, removed at the end.
struct Image(&'static str);

impl Image {
    /// Puts a server where the Dockerfile puts the one that it builds.
    fn build(name: &'static str, program: &str) -> Self {
        let server = portable(program);
        let context = TempDir::new().expect("a temporary directory");
        let binary = context.path().join("ticketing");
        let mut strip = Command::new("objcopy");
        strip.arg("--strip-debug").args([&server, &binary]);
        said(strip);
        let steps = "FROM ticketing-runtime:local\nCOPY ticketing /usr/local/bin/ticketing\n";
        fs::write(context.path().join("Dockerfile"), steps).expect("the directory is writable");
        let path = context.path().display().to_string();
        docker(&["build", "--quiet", "--tag", name, &path]);
        Self(name)
    }

    /// True if there is a program at `path` that runs.
    fn runs(&self, path: &str) -> bool {
        let mut command = Command::new("docker");
        command.args(["run", "--rm", "--network", "none", "--entrypoint", path]);
        command.args([self.0, "--version"]);
        output(command, CALL_MAX).status.success()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        quietly(Command::new("docker").args(["rmi", "--force", self.0]));
    }
}

/// Cleaning up goes on when a step fails: what is left is named by the engine's own tools.
fn quietly(command: &mut Command) {
    let _ = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
}

/// The containers, their networks and volumes; all gone at the end.
struct Project {
    dir: TempDir,
    file: &'static str,
    auth_token: String,
    containers: Vec<String>,
}

impl Project {
    /// Starts everything from a copy of the files, with secrets of its own.
    fn up() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        copy_shipped("secrets.sh", &dir);
        said(Command::new(dir.path().join("secrets.sh")));
        let token = dir.path().join("secrets/auth-token");
        let token = fs::read_to_string(token).expect("the script made it");
        Self::start(dir, "compose.yaml", token.trim_end().to_owned())
    }

    fn start(dir: TempDir, file: &'static str, auth_token: String) -> Self {
        copy_shipped(file, &dir);
        let mut project = Self {
            dir,
            file,
            auth_token,
            containers: Vec::new(),
        };
        project.compose(&["up", "--detach", "--no-build"]);
        project.compose(&["exec", "-T", "ticketing-1", "ticketing", "bootstrap"]);
        for node in 1..=NODES {
            let id = project.compose(&["ps", "--quiet", &format!("ticketing-{node}")]);
            project.containers.push(id);
        }
        project
    }

    /// Compose 2 is a part of the engine's command line, Compose 1 is a program of its own.
    fn compose_command(&self, arguments: &[&str]) -> Command {
        let mut probe = Command::new("docker");
        probe.args(["compose", "version"]);
        let mut command = if output(probe, CALL_MAX).status.success() {
            let mut command = Command::new("docker");
            command.arg("compose");
            command
        } else {
            Command::new("docker-compose")
        };
        command
            .args(["--project-name", PROJECT, "--file"])
            .arg(self.dir.path().join(self.file))
            .args(arguments)
            .env("TICKETING_INIT_DIR", self.dir.path().join("cluster"))
            .env("TICKETING_IMAGE", IMAGE);
        command
    }

    fn compose(&self, arguments: &[&str]) -> String {
        said(self.compose_command(arguments))
    }

    /// Replaces a node's container as deploy/README.md says.
    fn update(&mut self, node: usize, image: &Image) {
        let service = format!("ticketing-{node}");
        let mut up = self.compose_command(&["up", "--detach", "--no-build", "--no-deps", &service]);
        up.env("TICKETING_IMAGE", image.0);
        said(up);
        self.containers[node - 1] = self.compose(&["ps", "--quiet", &service]);
    }

    /// The container of a node.
    fn id(&self, node: usize) -> &str {
        &self.containers[node - 1]
    }

    fn inspect(&self, node: usize, what: &str) -> String {
        docker(&["inspect", "--format", what, self.id(node)])
    }

    /// The result of a container's own check: starting, healthy, unhealthy.
    fn health(&self, node: usize) -> String {
        self.inspect(node, "{{.State.Health.Status}}")
    }

    fn await_healthy(&self) {
        for node in 1..=NODES {
            eventually(&format!("node {node} is healthy"), SETTLE, || {
                (self.health(node) == "healthy").then_some(())
            });
        }
    }

    /// The network that only nodes are on.
    fn peers(&self) -> String {
        format!("{PROJECT}_peers")
    }

    /// The node that names itself the leader.
    fn leader(&self) -> usize {
        eventually("a leader", SETTLE, || {
            (1..=NODES).find(|&node| {
                let session = Raw::try_connect(&address(node), &self.auth_token);
                session.is_ok_and(|mut session| {
                    session.receive(PATIENCE) == Received::Frame(Frame::Leads(address(node)))
                })
            })
        })
    }

    /// A node without a quorum can be reached, and grants nothing.
    fn assert_refuses(&self, node: usize) {
        eventually("the node refuses", SETTLE, || {
            let mut session = Raw::try_connect(&address(node), &self.auth_token).ok()?;
            session.try_send(acquire("cut", 0, 1, 1)).ok()?;
            match session.receive_reply(PATIENCE) {
                Received::Frame(Frame::Error(_)) => Some(()),
                Received::Frame(Frame::Granted { .. }) => panic!("granted without a quorum"),
                _ => None,
            }
        });
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = output(self.compose_command(&["logs", "--tail=80"]), CALL_MAX);
            eprintln!("{}", String::from_utf8_lossy(&logs.stdout));
        }
        quietly(&mut self.compose_command(&["down", "--volumes", "--timeout", "1"]));
    }
}
