//! Runs nodes in containers, for a real cap on their memory. The containers share this machine's
//! network and libraries, so they need no image but an empty one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::process::output;
use super::{Cluster, SETTLE};

/// Returns a server that the gate has linked against an old glibc. An image, or the engine's host,
/// may have an older one than the system that builds the tests.
pub(crate) fn portable(program: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_BIN_EXE_ticketing")).with_file_name("portable");
    let server = folder.join(program);
    assert!(server.exists(), "run this test with `.ci/run containers`");
    server
}

/// The containers of a cluster's nodes, which are removed with their image when this is dropped.
pub(crate) struct Containers {
    image: String,
    count: usize,
}

impl Containers {
    /// Has each node of a cluster that is not started yet run `binary` with this much memory.
    pub(crate) fn cap(cluster: &mut Cluster, binary: &Path, memory_bytes: u64) -> Self {
        let containers = Self {
            image: format!("ticketing-capped-{}", std::process::id()),
            count: cluster.nodes.len(),
        };
        let dir = cluster.dir().to_owned();
        let empty = dir.join("empty.tar");
        fs::write(&empty, [0; 1024]).expect("it can be written");
        docker(&["import", &empty.display().to_string(), &containers.image]);
        // The engine may see other mounts than this process, and another file at the binary's path.
        fs::copy(binary, dir.join("ticketing")).expect("it can be copied");
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            let (name, image) = (containers.name(index), &containers.image);
            let shown = dir.display();
            let script = format!(
                r#"#!/bin/sh
libraries=$(for path in /lib /lib64; do [ ! -e $path ] || echo --volume=$path:$path:ro; done)
exec docker run --name={name} --network=host --memory={memory_bytes} --memory-swap={memory_bytes} \
    --user="$(id -u)" --env=ADMIN_BIND --env=ADMIN_TOKEN --env=HTTP_BIND \
    --env=CLUSTER_BOOTSTRAP $libraries --volume='{shown}:{shown}' {image} '{shown}/ticketing' "$@"
"#
            );
            let path = dir.join(name);
            fs::write(&path, script).expect("it can be written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it is there");
            node.set_binary(Some(&path));
        }
        containers
    }

    /// Returns the highest resident memory that a node has had.
    pub(crate) fn peak_bytes(&self, index: usize) -> u64 {
        let pid = docker(&["inspect", "--format={{.State.Pid}}", &self.name(index)]);
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
        let mut words = status.split_whitespace();
        words.find(|word| *word == "VmHWM:");
        let kib: Option<u64> = words.next().and_then(|word| word.parse().ok());
        kib.expect("the kernel reports it") << 10
    }

    fn name(&self, index: usize) -> String {
        format!("{}-{index}", self.image)
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        // Errors are ignored: after a failure, some containers may not exist.
        let run = |arguments: &[&str]| Command::new("docker").args(arguments).output();
        for name in (0..self.count).map(|index| self.name(index)) {
            let state = run(&["inspect", "--format={{.State.OOMKilled}}", &name]);
            if state.is_ok_and(|state| state.stdout.starts_with(b"true")) {
                eprintln!("--- {name} was killed at its memory cap");
            }
            let _ = run(&["rm", "--force", &name]);
        }
        let _ = run(&["rmi", &self.image]);
    }
}

fn docker(arguments: &[&str]) -> String {
    let mut command = Command::new("docker");
    command.args(arguments);
    let ended = output(command, 2 * SETTLE);
    assert!(ended.status.success(), "docker {arguments:?}: {ended:?}");
    String::from_utf8_lossy(&ended.stdout).trim().to_owned()
}
