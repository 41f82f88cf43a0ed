//! Connections that come and go: a new client for each lock, of either kind, sometimes leaving
//! while it holds.

use super::worker::Clients;
use crate::raw_client::Session;
use checker::Error;

pub(super) fn start(clients: &mut Clients) -> Result<(), Error> {
    clients.spawn(|mut worker| async move {
        while worker.goes_on() {
            if let Ok(official_client) = worker.setup.official_client() {
                let key = format!("churn-{}", worker.random.u8(0..3));
                if let (_, Some(ticket)) = worker.acquire(&official_client, &key, 3, 2).await {
                    worker.release(ticket).await;
                }
            }
            worker.pause_for(100..500).await;
        }
    });
    clients.spawn(|mut worker| async move {
        while worker.goes_on() {
            let mut slot: Option<Session> = None;
            if let Some(session) = worker.session(&mut slot).await {
                let key = format!("churn-{}", worker.random.u8(0..3));
                if let Some(token) = session.acquire(&key, 3, 2).await.token()
                    && worker.random.bool()
                {
                    session.release(&key, token).await;
                }
            }
            worker.pause_for(50..300).await;
        }
    });
    Ok(())
}
