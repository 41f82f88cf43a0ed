//! A server of either kind, calls whose work ends on command, outages, and a clock that can jump.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use client::{
    Client, ClientBuilder, Error, MemoryFuture, MemoryNetwork, MemoryStream, Once, OnceOutcome,
    RunOutcome, Ticket, Token, blocking, testing,
};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time;

use crate::harness::{SETTLE, Server};

/// The longest lease, so that no pause of the machine decides a case.
pub(super) const LEASE: Duration = Duration::from_secs(250);

/// The way in which work is run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    Block,
    Job,
    BlockingBlock,
    BlockingJob,
}

impl Form {
    pub(super) fn is_job(self) -> bool {
        matches!(self, Self::Job | Self::BlockingJob)
    }
}

#[derive(Clone)]
enum Upstream {
    InMemory(testing::Server),
    Real(String),
}

/// A proxy between one client and the server. An outage ends its connections, and refuses new ones.
struct Proxy {
    upstream: Upstream,
    is_down: watch::Sender<bool>,
}

impl MemoryNetwork for Proxy {
    fn resolve<'a>(&'a self, name: &'a str) -> MemoryFuture<'a, Vec<String>> {
        Box::pin(async { vec![name.to_owned()] })
    }

    fn connect<'a>(&'a self, to: &'a str) -> MemoryFuture<'a, io::Result<Box<dyn MemoryStream>>> {
        Box::pin(async move {
            match &self.upstream {
                _ if *self.is_down.borrow() => Err(io::ErrorKind::ConnectionRefused.into()),
                Upstream::InMemory(server) => Ok(self.carry(server.connect(to).await?)),
                Upstream::Real(address) => Ok(self.carry(TcpStream::connect(address).await?)),
            }
        })
    }
}

impl Proxy {
    fn carry(
        &self,
        mut server: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Box<dyn MemoryStream> {
        let ((client, mut own), mut is_down) = (tokio::io::duplex(4096), self.is_down.subscribe());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = is_down.wait_for(|is_down| *is_down) => {}
                _ = copy_bidirectional(&mut own, &mut server) => {}
            }
        });
        Box::new(client)
    }
}

/// One server, and a client of its own that looks at the results.
pub(super) struct Stage {
    upstream: Upstream,
    pub(super) observer: Client,
}

/// Runs a case in a runtime of one thread, whose clock the clients count their leases with.
pub(super) fn play(is_real: bool, case: impl AsyncFnOnce(&Stage)) {
    let server = is_real.then(|| Server::single(&[]));
    let upstream = match &server {
        Some(server) => Upstream::Real(server.address.clone()),
        None => Upstream::InMemory(testing::Server::new()),
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let (observer, _) = connect(&upstream);
        case(&Stage { upstream, observer }).await;
    });
}

fn builder(address: &str) -> ClientBuilder {
    Client::builder().addresses([address])
}

fn connect(upstream: &Upstream) -> (Client, watch::Sender<bool>) {
    let (upstream, is_down) = (upstream.clone(), watch::Sender::new(false));
    let proxy = Proxy {
        upstream,
        is_down: is_down.clone(),
    };
    let client = builder("proxy:1").build_simulated(Arc::new(proxy));
    (client.expect("valid settings"), is_down)
}

/// The last step of a call's work.
type End = Box<dyn FnOnce(&Ticket) -> Result<u8, Error> + Send>;

enum Caller {
    Async(Client, watch::Sender<bool>),
    Blocking(blocking::Client),
}

/// A call whose work has begun, with a client and a key of its own.
pub(super) struct Call {
    pub(super) key: String,
    pub(super) token: Token,
    pub(super) task: JoinHandle<Result<u8, Error>>,
    end: Option<oneshot::Sender<End>>,
    caller: Caller,
}

fn by_id() -> Once {
    Once::id("1").remember(100 * LEASE).lease(LEASE)
}

fn ran(outcome: OnceOutcome<u8>) -> u8 {
    match outcome {
        OnceOutcome::Ran(value) => value,
        OnceOutcome::Skipped(record) => panic!("the run has the record {record}"),
    }
}

impl Stage {
    pub(super) fn client(&self) -> Client {
        connect(&self.upstream).0
    }

    fn blocking_client(&self) -> blocking::Client {
        let client = match &self.upstream {
            Upstream::InMemory(server) => server.blocking_client(),
            Upstream::Real(address) => builder(address).build_blocking(),
        };
        client.expect("valid settings")
    }

    /// Starts a call, and returns once its work waits for [`Call::end`]. A block needs a budget,
    /// and gets a third of its lease if there is none.
    pub(super) async fn start(&self, form: Form, budget: Option<Duration>) -> Call {
        let key = format!("{form:?}-{}", fastrand::u64(..));
        let ((began, token), (end, ended)) = (oneshot::channel(), oneshot::channel::<End>());
        let once = budget.into_iter().fold(by_id(), Once::work_budget);
        let (name, budget) = (key.clone(), budget.unwrap_or(LEASE / 3));
        let (task, caller) = if let Form::Block | Form::Job = form {
            let (client, is_down) = connect(&self.upstream);
            let caller = Caller::Async(client.clone(), is_down);
            let work = async move |ticket: &Ticket| {
                began.send(ticket.token()).expect("the case waits");
                ended.await.expect("the case ends the work")(ticket)
            };
            let call = async move {
                match form.is_job() {
                    true => client.once(name.as_str(), once, work).await.map(ran),
                    false => {
                        client
                            .lock(name.as_str(), budget)
                            .lease(LEASE)
                            .renew()
                            .run(work)
                            .await?
                    }
                }
            };
            (tokio::spawn(call), caller)
        } else {
            let client = self.blocking_client();
            let caller = Caller::Blocking(client.clone());
            let work = move |ticket: &blocking::Ticket| {
                began.send(ticket.token()).expect("the case waits");
                ended.blocking_recv().expect("the case ends the work")(ticket)
            };
            let call = move || match form.is_job() {
                true => client.once(name.as_str(), once, work).map(ran),
                false => client
                    .lock(name.as_str(), budget)
                    .lease(LEASE)
                    .renew()
                    .run(work)?,
            };
            (spawn_blocking(call), caller)
        };
        let token = token.await.expect("the work begins");
        Call {
            key,
            token,
            task,
            end: Some(end),
            caller,
        }
    }

    /// Returns the outcome in the call's record, if there is one.
    pub(super) async fn record(&self, call: &Call) -> Option<RunOutcome> {
        let holders = self.observer.holders(format!("{}@1", call.key)).await;
        let record = holders.expect("an answer").pop()?;
        Some(RunOutcome::of_label(record.label.as_str()))
    }

    /// Expects that the call's key becomes free long before its lease would end.
    pub(super) async fn assert_released(&self, call: &Call) {
        let next = self
            .observer
            .lock(call.key.as_str(), Duration::ZERO)
            .wait(SETTLE);
        drop(next.retry().await.expect("the key is released"));
    }
}

impl Call {
    /// Lets the work take its last step, unless it has been cancelled.
    pub(super) fn end(&mut self, end: impl FnOnce(&Ticket) -> Result<u8, Error> + Send + 'static) {
        let _ = self.end.take().expect("it ends once").send(Box::new(end));
    }

    pub(super) async fn result(&mut self) -> Result<u8, Error> {
        let joined = time::timeout(10 * LEASE, &mut self.task).await;
        joined.expect("the call ends").expect("no panic")
    }

    pub(super) async fn close(&self) {
        match &self.caller {
            Caller::Async(client, _) => client.close().await,
            Caller::Blocking(client) => {
                let client = client.clone();
                let closed = spawn_blocking(move || client.close()).await;
                closed.expect("no panic").expect("it may block");
            }
        }
    }

    /// Begins or ends an outage.
    pub(super) fn set_down(&self, is_down: bool) {
        let Caller::Async(_, proxy) = &self.caller else {
            panic!("a blocking client has no proxy");
        };
        proxy.send_replace(is_down);
    }
}

/// Lets this time pass while no task runs.
pub(super) fn stall(time: Duration) {
    time::pause();
    // It moves the clock in its first poll, and then only yields.
    let _ = pin!(time::advance(time)).poll(&mut Context::from_waker(Waker::noop()));
    time::resume();
}

/// Awaits `future` during an outage, in which every timer fires without a real wait.
pub(super) async fn fast_forward<T>(future: impl Future<Output = T>) -> T {
    time::pause();
    let output = future.await;
    time::resume();
    output
}
