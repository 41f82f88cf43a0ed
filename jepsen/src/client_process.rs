//! `jepsen client`: the product's client in a process of its own, which can be stopped.
//!
//! All other clients are tasks of the run's process, which keeps the history and its clock and so
//! can't be stopped. This one does one call after the other, as the lines of its standard input
//! say, and answers each with a line.
//!
//! The run's process takes the calls down. There each begins before it does here, and ends after
//! it, so the history is true however long this process stood still. The end of a ticket is a time
//! of the clock that all processes share.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use client::{Client, Ticket};
use serde::{Deserialize, Serialize};
use support::clock::{Clock, MonotonicClock};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout};

use crate::cluster::Process;
use crate::credentials::AUTH_TOKEN;
use crate::dial;
use crate::launch;
use crate::network::Host;
use callers::{Clients, Session, Worker, official};
use checker::Error;
use checker::history::{Answer, Outcome, Refusal};

/// The key of the client in the process and of the clients that want it, too.
const KEY: &str = "stopped";

/// Clients that ask for the key of the one that is stopped.
const OTHERS: u32 = 2;

#[derive(clap::Args, Debug)]
pub(crate) struct ClientArgs {
    /// The addresses of all nodes
    #[arg(long, value_delimiter = ',', required = true)]
    nodes: Vec<String>,
    /// The certificate that is trusted
    #[arg(long)]
    certificate: Option<PathBuf>,
}

/// A line of the standard input.
#[derive(Serialize, Deserialize)]
enum Request {
    Acquire {
        wait_s: u8,
        lease_s: u8,
    },
    /// Gives back what was acquired last.
    Release,
}

/// Does what the standard input says, until its end.
pub(crate) fn run(args: &ClientArgs) -> Result<(), Error> {
    let pem = args
        .certificate
        .as_ref()
        .map(fs::read_to_string)
        .transpose();
    let pem = pem.map_err(|error| Error::of("reading the certificate", error))?;
    // Its other threads serve the connections while this one reads.
    let runtime = launch::runtime()?;
    let builder = Client::builder().token(AUTH_TOKEN);
    let official_client =
        runtime.block_on(async { dial::official_client(builder, &args.nodes, pem.as_deref()) })?;
    let mut ticket: Option<Ticket> = None;
    for line in io::stdin().lines() {
        let failed = |error: io::Error| Error::of("reading a request", error);
        let request = serde_json::from_str(&line.map_err(failed)?);
        let outcome = match request.map_err(|error| failed(error.into()))? {
            Request::Acquire { wait_s, lease_s } => {
                let acquired =
                    runtime.block_on(official::ask(&official_client, KEY, (wait_s, lease_s)));
                let outcome = official::acquired(&acquired, || MonotonicClock.now());
                ticket = acquired.ok();
                outcome
            }
            Request::Release => match ticket.take() {
                Some(ticket) => runtime.block_on(official::give_back(ticket)),
                None => Outcome::Fail(Refusal::Unsent),
            },
        };
        println!("{}", to_line(&outcome));
    }
    Ok(())
}

/// The process of a client.
pub(crate) struct ClientProcess {
    process: Process,
}

/// The requests and the answers of a process.
struct Pipes {
    requests: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl ClientProcess {
    /// Starts the process, a client that has it make its calls, and others that want the same key.
    pub(crate) fn start(
        clients: &mut Clients,
        certificate: Option<&Path>,
    ) -> Result<Arc<Self>, Error> {
        let mut command = Host::Clients.own_command("client")?;
        command.args(["--nodes", &clients.setup.nodes.join(",")]);
        if let Some(file) = certificate {
            command.arg("--certificate").arg(file);
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| Error::of("starting a client", error))?;
        let (Some(requests), Some(answers)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Error("a client has no pipes".into()));
        };
        let answers = BufReader::new(answers).lines();
        let mut pipes = Pipes { requests, answers };
        clients.spawn(|mut worker| async move {
            while worker.goes_on() {
                if let Some(token) = pipes.acquire(&mut worker).await {
                    worker.pause_for(1..1500).await;
                    pipes.release(&worker, token).await;
                }
                worker.pause_for(1..100).await;
            }
        });
        for _ in 0..OTHERS {
            clients.spawn(|mut worker| async move {
                let mut slot: Option<Session> = None;
                while worker.goes_on() {
                    if let Some(session) = worker.session(&mut slot).await
                        && let Some(token) = session.acquire(KEY, 8, 2).await.token()
                    {
                        worker.pause_for(1..100).await;
                        session.release(KEY, token).await;
                    }
                    worker.pause_for(1..100).await;
                }
            });
        }
        let process = Process::new(child);
        Ok(Arc::new(Self { process }))
    }

    /// Sends SIGSTOP. Returns true when the process stands still.
    pub(crate) async fn pause(&self) -> bool {
        self.process.pause().await
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&self) {
        self.process.resume();
    }
}

impl Pipes {
    /// Returns the token of a grant.
    async fn acquire(&mut self, worker: &mut Worker) -> Option<u64> {
        let (wait_s, lease_s) = (worker.random.u8(2..9), worker.random.u8(2..5));
        let recorder = &worker.setup.connector.recorder;
        let op = recorder.invoke(worker.id, official::acquire_call(KEY, (wait_s, lease_s)));
        let mut outcome = self.ask(&Request::Acquire { wait_s, lease_s }).await;
        if let Outcome::Ok(Answer::Granted { valid_until, .. }) = &mut outcome {
            *valid_until = valid_until.map(|time| recorder.since_begin(time));
        }
        recorder.finish(op, outcome);
        outcome.token()
    }

    async fn release(&mut self, worker: &Worker, token: u64) {
        let recorder = &worker.setup.connector.recorder;
        let op = recorder.invoke(worker.id, official::release_call(KEY, token));
        let outcome = self.ask(&Request::Release).await;
        recorder.finish(op, outcome);
    }

    /// The process lives as long as the run does: a failure is one of the harness.
    async fn ask(&mut self, request: &Request) -> Outcome {
        let line = to_line(request) + "\n";
        let written = self.requests.write_all(line.as_bytes()).await;
        written.expect("the client's process reads requests");
        let answer = self.answers.next_line().await;
        let answer = answer.ok().flatten().expect("the client's process answers");
        serde_json::from_str(&answer).expect("the client's process answers with outcomes")
    }
}

fn to_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("requests and outcomes have string keys")
}
