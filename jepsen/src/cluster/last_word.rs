//! Listens to a node's planned stop with an [`IdleSession`], in bounded time.

use std::time::Duration;

use callers::IdleSession;
use tokio::time::timeout;

use crate::credentials::Certificate;
use crate::dial::authenticate;
use crate::network::{MONITOR_IP, connect_from};

const STEP_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens a session. Returns `None` if the node takes none now.
pub(super) async fn listen(
    address: &str,
    certificate: Option<&Certificate>,
) -> Option<IdleSession> {
    let tls = certificate
        .map(Certificate::client_config)
        .transpose()
        .ok()?;
    let open = async {
        let socket = connect_from(MONITOR_IP, address).await?;
        IdleSession::open(authenticate(tls.as_ref(), address, socket).await?).await
    };
    timeout(STEP_TIMEOUT, open).await.ok()?.ok()
}

/// Returns true if the node has closed the session without saying that it stops.
pub(super) async fn is_missing(session: IdleSession) -> bool {
    timeout(STEP_TIMEOUT, session.has_ended_silently()).await == Ok(true)
}
