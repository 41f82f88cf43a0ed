//! The clients of a run: those of `jepsen`, official and raw, on the simulated network.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use callers::{
    ClientSetup, Clients, Connecting, Connection, Dialer, Workload, answer_challenge, once,
};
use checker::Error;
use client::Client;
use support::machine::SimulatedMachine;
use wire::AuthToken;

use crate::network::Network;
use crate::tokens::{PERMANENT, TokenFile};

impl Dialer for Network {
    fn connect<'a>(&'a self, node: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let address = node.parse().map_err(io::Error::other)?;
            let stream = SimulatedMachine::connect(self, address).await?;
            answer_challenge(Box::pin(stream), &AuthToken::new(PERMANENT)).await
        })
    }

    fn connect_http<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let address = address.parse().map_err(io::Error::other)?;
            Ok(Box::pin(SimulatedMachine::connect(self, address).await?) as Connection)
        })
    }

    fn bearer_token(&self) -> Option<&str> {
        Some(PERMANENT)
    }

    fn official_client(&self, nodes: &[String]) -> Result<Client, Error> {
        let builder = Client::builder()
            .addresses(nodes)
            .token_file(TokenFile::path());
        let built = builder.build_simulated(Arc::new(self.clone()));
        built.map_err(|error| Error::of("making a client", error))
    }
}

/// Runs a workload until all of its clients have come to their end.
pub(crate) async fn run(mut clients: Clients, workload: Workload) {
    let started = workload.start(&mut clients);
    started.expect("the addresses are valid");
    // The run has the time limit, and notices panics.
    clients.finish(Duration::MAX).await;
}

/// Runs the jobs of one host until its last period has a record.
pub(crate) async fn run_jobs(mut clients: Clients, host: usize, periods: u64) {
    let client = clients
        .setup
        .official_client()
        .expect("the addresses are valid");
    once::start_host(&mut clients, &client, once::CLOCKS_BEHIND_MS[host], periods);
    clients.finish(Duration::MAX).await;
}

/// Takes every key that was ever asked for.
pub(crate) async fn run_last(setup: ClientSetup) {
    let ended = callers::acquire_every_key(&setup).await;
    ended.expect("the addresses are valid");
}
