//! One workload against any of four lock services. `benches/run compare` starts it.
//!
//! `load SERVICE ADDRESSES CONNECTIONS TASKS shared|own` prints one JSON object.
//! `load crowd SERVICE ADDRESSES FIRST END LEASE_SECONDS` runs a [crowd] of holders instead.

mod crowd;
mod http;
mod services;
mod workload;

use std::time::Duration;

use rustix::net::sockopt::set_tcp_nodelay;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};

use crowd::Crowd;
use http::TicketingHttp;
use services::{Etcd, LockService, Redis, Result, Ticketing, Zookeeper};
use workload::Workload;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let [mode, service, addresses, first, end, lease] = &arguments[..]
        && mode == "crowd"
    {
        let crowd = Crowd::new(addresses, Duration::from_secs(lease.parse()?));
        return crowd.run(service, first.parse()?..end.parse()?).await;
    }
    let [service, addresses, connections, tasks, keys] = &arguments[..] else {
        return Err("usage: load SERVICE ADDRESSES CONNECTIONS TASKS shared|own".into());
    };
    let workload = Workload::new(tasks.parse()?, keys == "shared");
    let connections = connections.parse()?;
    match service.as_str() {
        "ticketing" => run::<Ticketing>(addresses, connections, workload).await,
        "ticketing-http" => run::<TicketingHttp>(addresses, connections, workload).await,
        "redis" => run::<Redis<false>>(addresses, connections, workload).await,
        "redis-pausing" => run::<Redis<true>>(addresses, connections, workload).await,
        "etcd" => run::<Etcd>(addresses, connections, workload).await,
        "zookeeper" => run::<Zookeeper>(addresses, connections, workload).await,
        other => Err(format!("no service is called {other}").into()),
    }
}

async fn run<S: LockService>(
    addresses: &str,
    connections: usize,
    workload: Workload,
) -> Result<()> {
    let mut clients = Vec::new();
    for _ in 0..connections {
        clients.push(S::connect(addresses).await?);
    }
    clients[0].prepare(workload.keys()).await?;
    let mut tasks = Vec::new();
    for client in clients.iter().cycle().take(workload.tasks) {
        tasks.push(client.for_task().await?);
    }
    send_without_delay()?;
    println!("{}", workload.run(tasks).await?);
    Ok(())
}

/// Turns Nagle's algorithm off on every socket of this process. It would slow a service down, and
/// not every library has a setting for it.
fn send_without_delay() -> Result<()> {
    let process = pidfd_open(getpid(), PidfdFlags::empty())?;
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let number = entry?.file_name().to_string_lossy().parse()?;
        let file = pidfd_getfd(&process, number, PidfdGetfdFlags::empty())?;
        // It fails for files that are no sockets.
        let _ = set_tcp_nodelay(file, true);
    }
    Ok(())
}
