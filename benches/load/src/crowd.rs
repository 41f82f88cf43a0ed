//! Many clients that each hold one lock and renew its lease. `benches/run crowd` starts this.
//!
//! It prints a line for each grant. For each line of its input, it prints how many clients have
//! lost their lock so far. A lock is lost when its holder can no longer rely on it: the service
//! refused a renewal, or confirmed none before the lease ran out.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use etcd_client::LockOptions;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::services::Result;

/// The number of clients that connect at the same time.
const CONNECTING_MAX: usize = 16;

/// The time limit for connecting, and for waiting for the lock.
const WAIT: Duration = Duration::from_secs(60);

/// The longest pause after an error, before a client of etcd tries the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The settings that all clients of this process share.
pub struct Crowd {
    addresses: Vec<String>,
    lease: Duration,
    connecting: Semaphore,
}

impl Crowd {
    pub fn new(addresses: &str, lease: Duration) -> Self {
        Self {
            addresses: addresses.split(',').map(str::to_owned).collect(),
            lease,
            connecting: Semaphore::new(CONNECTING_MAX),
        }
    }

    /// Runs a client for each number until the input ends, or one of them fails to get its lock.
    pub async fn run(self, service: &str, numbers: Range<u32>) -> Result<()> {
        let is_etcd = match service {
            "ticketing" => false,
            "etcd" => true,
            other => return Err(format!("{other} has no crowd").into()),
        };
        let (crowd, lost) = (Rc::new(self), Rc::new(Cell::new(0)));
        let (thread, mut clients) = (LocalSet::new(), JoinSet::new());
        // The clients start one after the other, so that a fault meets every phase of renewal.
        let spacing = crowd.period() / (numbers.end - numbers.start);
        for (place, number) in (0..).zip(numbers) {
            let (crowd, lost) = (Rc::clone(&crowd), Rc::clone(&lost));
            let client = async move {
                sleep(spacing * place).await;
                let key = format!("crowd-{number}");
                match is_etcd {
                    true => crowd.hold_in_etcd(&key, number as usize).await?,
                    false => crowd.hold_in_ticketing(&key).await?,
                }
                lost.set(lost.get() + 1);
                Result::Ok(())
            };
            clients.spawn_local_on(client, &thread);
        }
        let (sender, mut lines) = mpsc::channel(1);
        std::thread::spawn(move || {
            (std::io::stdin().lines()).all(|_| sender.blocking_send(()).is_ok())
        });
        let answer = async {
            loop {
                tokio::select! {
                    Some(ended) = clients.join_next() => ended??,
                    line = lines.recv() => match line {
                        Some(()) => println!("{}", lost.get()),
                        None => return Ok(()),
                    },
                }
            }
        };
        thread.run_until(answer).await
    }

    /// Returns the time between renewals, which is the same in the official clients of both.
    fn period(&self) -> Duration {
        self.lease / 3
    }

    /// Returns when the lock is lost.
    async fn hold_in_ticketing(&self, key: &str) -> Result<()> {
        let turn = self.connecting.acquire().await?;
        let builder = ticketing_client::Client::builder();
        let client = builder.addresses(&self.addresses).build()?;
        client.wait_ready(WAIT).await?;
        drop(turn);
        let acquire = client.lock(key, Duration::ZERO).wait(WAIT);
        let ticket = acquire.lease(self.lease).renew().await?;
        println!("granted");
        ticket.lost().await;
        Ok(())
    }

    /// Returns when the lock is lost. The clients are spread evenly over the nodes.
    async fn hold_in_etcd(&self, key: &str, node: usize) -> Result<()> {
        let turn = self.connecting.acquire().await?;
        let mut client = self.connect_to_etcd(node).await?;
        let seconds = self.lease.as_secs().try_into()?;
        let id = client.lease_grant(seconds, None).await?.id();
        drop(turn);
        let mut kept = std::pin::pin!(self.keep_alive(client.clone(), id, node));
        tokio::select! {
            () = &mut kept => return Err(format!("{key} lost its lease too early").into()),
            locked = client.lock(key, Some(LockOptions::new().with_lease(id))) => locked?,
        };
        drop(client);
        println!("granted");
        kept.await;
        Ok(())
    }

    async fn connect_to_etcd(&self, node: usize) -> Result<etcd_client::Client> {
        let address = &self.addresses[node % self.addresses.len()];
        Ok(etcd_client::Client::connect([address], None).await?)
    }

    /// Renews a lease until it is lost. `etcd-client` leaves this loop to its user. After an error,
    /// or half a period without a reply, it moves to the next node. The lease counts from the
    /// reply, which favours etcd: Ticketing's clients count it from the request.
    async fn keep_alive(&self, client: etcd_client::Client, id: i64, mut node: usize) {
        let (mut client, mut stream) = (Some(client), None);
        let mut renewed = Instant::now();
        loop {
            sleep_until(renewed + self.period()).await;
            let renewal = async {
                loop {
                    let attempt = async {
                        let client = match &mut client {
                            Some(client) => client,
                            None => client.insert(self.connect_to_etcd(node).await?),
                        };
                        match &mut stream {
                            // Opening the stream is a renewal too.
                            None => stream = Some(client.lease_keep_alive(id).await?),
                            Some((requests, replies)) => {
                                requests.keep_alive().await?;
                                let reply = replies.message().await?;
                                let renewed = reply.filter(|reply| reply.ttl() > 0);
                                renewed.ok_or("the lease or its stream has ended")?;
                            }
                        }
                        Result::Ok(())
                    };
                    match timeout(self.period() / 2, attempt).await {
                        Ok(Ok(())) => return,
                        Ok(Err(_)) => sleep(RETRY_PAUSE.mul_f64(fastrand::f64())).await,
                        Err(_) => {}
                    }
                    (client, stream, node) = (None, None, node + 1);
                }
            };
            if timeout_at(renewed + self.lease, renewal).await.is_err() {
                return;
            }
            renewed = Instant::now();
        }
    }
}
