//! The process of the client under test: instructions to its standard input, reports from its
//! standard output. Its standard error is that of this process.

use std::ffi::OsString;
use std::io;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinSet;

use super::event::Event;
use super::network::NetworkEvent;
use super::nodes::AUTH_TOKEN;

/// Variables that would tell the client of other servers.
const OTHER_VARIABLES: [&str; 3] = [
    "TICKETING_AUTH_TOKEN_FILE",
    "TICKETING_CA",
    "TICKETING_FOLLOW",
];

/// The standard input of the client. Its drop asks the client to end.
pub(super) struct Instructions(Option<ChildStdin>);

/// Starts the client. It is killed when `tasks` is dropped.
pub(super) fn start(
    command: &[OsString],
    addresses: &[String],
    events: UnboundedSender<NetworkEvent>,
    tasks: &mut JoinSet<()>,
) -> io::Result<Instructions> {
    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| io::Error::other("there is no command"))?;
    let mut process = Command::new(program);
    process
        .args(arguments)
        .env("TICKETING_ADDRS", addresses.join(","))
        .env("TICKETING_AUTH_TOKEN", AUTH_TOKEN)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    for name in OTHER_VARIABLES {
        process.env_remove(name);
    }
    let mut child = process.spawn().map_err(|error| {
        let program = program.to_string_lossy();
        io::Error::new(error.kind(), format!("{program:?}: {error}"))
    })?;
    let stdin = child.stdin.take();
    if let Some(stdout) = child.stdout.take() {
        tasks.spawn(watch(child, stdout, events));
    }
    Ok(Instructions(stdin))
}

async fn watch(mut child: Child, stdout: ChildStdout, events: UnboundedSender<NetworkEvent>) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let _ = events.send((Event::Said(line), None));
    }
    let status = child.wait().await;
    let event = Event::Exited {
        success: status.as_ref().is_ok_and(|status| status.success()),
        status: status.map_or_else(|error| error.to_string(), |status| status.to_string()),
    };
    let _ = events.send((event, None));
}

impl Instructions {
    /// Writes one line.
    pub(super) async fn tell(&mut self, mut line: String) {
        line.push('\n');
        if let Some(stdin) = &mut self.0 {
            // A client that does not read has ended, which is an event of its own.
            let _ = stdin.write_all(line.as_bytes()).await;
            let _ = stdin.flush().await;
        }
    }

    /// Asks the client to end.
    pub(super) fn close(&mut self) {
        self.0 = None;
    }
}
