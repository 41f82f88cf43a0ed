//! Clients that follow the holders of a key. They record each list that they get, and also the list
//! that they kept while they waited for it: a watch that is never woken leaves a stale one.

use std::time::Duration;

use checker::history::{EventKind, Name, Recorder, S, Sighting};
use client::Client;
use tokio::time::timeout;
use wire::{Holder, Version};

use crate::raw_client::claim_in_label;
use crate::worker::{Clients, Worker};

/// The wait of one poll, in seconds.
pub(super) const WAIT_S: u8 = 4;

/// A list that was kept for less than this, in nanoseconds, is not recorded a second time.
pub(super) const KEPT_NS_MIN: u64 = 2 * S;

/// How long a poll of the official client may stay on a dead connection, in nanoseconds.
const OFFICIAL_POLL_NS_MAX: u64 = 40 * S;

/// Starts a raw watcher and an official one.
pub(super) fn start(clients: &mut Clients, client: &Client, key: &str) {
    clients.spawn(|worker| watch_raw(worker, key.into()));
    clients.spawn(|worker| watch_officially(worker, client.clone(), key.into()));
}

/// Keeps its version from one leader to the next.
async fn watch_raw(mut worker: Worker, key: Name) {
    let (mut slot, mut known) = (None, None::<(Version, Vec<Holder>)>);
    while worker.goes_on() {
        if let Some(session) = worker.negotiated_session(&mut slot).await {
            let recorder = &worker.setup.connector.recorder;
            let since = recorder.now();
            let after = known
                .as_ref()
                .map_or(Version::NONE, |(version, _)| *version);
            let answer = session.poll(&key, after, WAIT_S).await;
            if let Some((_, kept)) = known
                .as_ref()
                .filter(|_| recorder.now() - since >= KEPT_NS_MIN)
            {
                record(recorder, &key, session.node(), since, kept);
            }
            if let Some(state) = answer {
                record(recorder, &key, session.node(), since, &state.to_vec());
                known = Some((state.version(), state.to_vec()));
            }
        }
        worker.pause_for(1..300).await;
    }
}

async fn watch_officially(mut worker: Worker, client: Client, key: Name) {
    let mut watch = client.watch(key.as_str());
    let mut known = None;
    while worker.goes_on() {
        let recorder = &worker.setup.connector.recorder;
        match timeout(Duration::from_secs(WAIT_S.into()), watch.next()).await {
            Ok(Ok(holders)) => known = Some(holders),
            // The cluster is still at level 1.
            Ok(Err(_)) => known = None,
            Err(_) => {}
        }
        if let Some(holders) = &known {
            let since = recorder.now().saturating_sub(OFFICIAL_POLL_NS_MAX);
            record(recorder, &key, "", since, holders);
        }
        worker.pause_for(1..300).await;
    }
}

fn record(recorder: &Recorder, key: &Name, node: &str, since: u64, holders: &[Holder]) {
    let holders = holders.iter();
    let holders = holders.map(|holder| (holder.token.get(), claim_in_label(holder.label.as_str())));
    recorder.write(EventKind::Saw(Sighting {
        key: key.clone(),
        node: node.into(),
        since,
        holders: holders.collect(),
    }));
}
