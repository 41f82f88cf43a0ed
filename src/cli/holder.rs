//! The line that tells a waiting `lock` or `acquire` for whom it waits.
//!
//! The client protocol does not name holders, so an admin endpoint is asked, if one is known. That
//! runs beside the wait and changes nothing about it.

use super::admin_client::AdminClient;
use super::answering_nodes::AnsweringNodes;
use super::connect::ConnectArgs;
use super::inspect::{describe, find};

/// Returns a line about the holder of `key`, or about why it is not known; `None` if it is free.
pub(super) async fn line(connect: &ConnectArgs, key: &str) -> Option<String> {
    let found = async {
        let client = AdminClient::from_environment(connect.is_dev());
        let client = client.ok_or("TICKETING_ADMIN_ADDRS is not set")??;
        let node = AnsweringNodes::up_to_date(&client).await?;
        find(&client, &node.or_its_leader(&client).await, key).await
    };
    match found.await {
        Ok(lock) => lock.as_ref().map(describe),
        Err(reason) => Some(format!("its holder can't be looked up: {reason}")),
    }
}
