//! Decides whether a node that finds damage at its start may begin again from its peers.
//!
//! Such a node does not know what it has acknowledged or whom it has voted for, so it must not
//! speak under its id again. With an empty directory it has a new id, and joins like a node that
//! lost its disk ([`membership`](super::membership)). Faults answered:
//!
//! - *Damage on a majority*, or a defect that calls all data damaged. Empty nodes could then
//!   bootstrap a new cluster and grant tokens again. So a node gives its data up only on the word
//!   of a leader with a fresh quorum: that leader has every committed entry.
//! - *A quorum that this node was a part of*, just before it restarted. An acknowledgement counts
//!   for one election timeout, so the node waits for that long before it asks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::control::{ANSWER_TIMEOUT, Answer, KnownLeader, Request};
use crate::transport::{Dialer, Identity, PeerCredentials};
use crate::type_config::Peer;

/// The election timeouts for which the peers are asked. They may be starting, too.
const ELECTION_TIMEOUTS_MAX: u32 = 8;

const ASK_PAUSE: Duration = Duration::from_millis(200);

/// The id under which the node asks. Its own may be among what is damaged.
const NO_ID: u64 = 0;

/// Returns true if one of `peers` leads with a quorum that this node is no part of. Call it before
/// the node starts. It takes one to nine election timeouts.
pub async fn others_serve(
    peers: &[Peer],
    credentials: PeerCredentials,
    election_timeout: Duration,
) -> bool {
    let dialer = Dialer::new(Arc::new(Identity::with_credentials(
        NO_ID,
        None,
        credentials,
    )));
    let until_one_leads = async {
        while !join_all(peers.iter().map(|peer| leads(&dialer, peer)))
            .await
            .contains(&true)
        {
            sleep(ASK_PAUSE).await;
        }
    };
    sleep(election_timeout).await;
    timeout(election_timeout * ELECTION_TIMEOUTS_MAX, until_one_leads)
        .await
        .is_ok()
}

async fn leads(dialer: &Dialer, peer: &Peer) -> bool {
    let answer = dialer
        .control(&peer.raft, Request::WhoLeads.encode(), ANSWER_TIMEOUT)
        .await;
    answer.is_ok_and(|bytes| Answer::decode(&bytes) == Some(Answer::Leader(KnownLeader::Own)))
}
