//! A lock in each service, made as that service's own documents advise.

use std::rc::Rc;
use std::time::Duration;

use zookeeper_client::{Acls, CreateMode, LockPrefix};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const LEASE: Duration = Duration::from_secs(30);

/// One connection to a lock service. Clones share it.
pub trait LockService: Clone + 'static {
    type Grant;

    async fn connect(addresses: &str) -> Result<Self>;

    /// Makes what the keys need before they are measured.
    async fn prepare(&self, _keys: Vec<&str>) -> Result<()> {
        Ok(())
    }

    /// Returns the client of one task.
    async fn for_task(&self) -> Result<Self> {
        Ok(self.clone())
    }

    async fn acquire(&mut self, key: &str) -> Result<Self::Grant>;

    /// Returns when the service has acknowledged the release.
    async fn release(&mut self, key: &str, grant: Self::Grant) -> Result<()>;
}

#[derive(Clone)]
pub struct Ticketing(ticketing_client::Client);

impl LockService for Ticketing {
    type Grant = ticketing_client::Ticket;

    async fn connect(addresses: &str) -> Result<Self> {
        let builder = ticketing_client::Client::builder();
        let client = builder.addresses(addresses.split(',')).build()?;
        client.wait_ready(LEASE).await?;
        Ok(Self(client))
    }

    async fn acquire(&mut self, key: &str) -> Result<Self::Grant> {
        Ok(self
            .0
            .lock(key, Duration::ZERO)
            .wait(LEASE)
            .lease(LEASE)
            .await?)
    }

    async fn release(&mut self, _key: &str, ticket: Self::Grant) -> Result<()> {
        Ok(ticket.release().await.map(drop)?)
    }
}

/// `SET NX` with a random value, and a script that deletes the key if it has that value. Redis has
/// no queue, so a client asks again: at once, or with `PAUSES` at the next full millisecond.
#[derive(Clone)]
pub struct Redis<const PAUSES: bool> {
    connection: redis::aio::MultiplexedConnection,
    release: Rc<redis::Script>,
}

impl<const PAUSES: bool> LockService for Redis<PAUSES> {
    type Grant = u64;

    async fn connect(address: &str) -> Result<Self> {
        let client = redis::Client::open(format!("redis://{address}"))?;
        let settings = redis::AsyncConnectionConfig::new().set_response_timeout(None);
        let script = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])";
        Ok(Self {
            connection: client
                .get_multiplexed_async_connection_with_config(&settings)
                .await?,
            release: Rc::new(redis::Script::new(script)),
        })
    }

    async fn acquire(&mut self, key: &str) -> Result<u64> {
        let value = fastrand::u64(..);
        let mut set = redis::cmd("SET");
        set.arg((key, value, "NX", "EX", LEASE.as_secs()));
        while !set.query_async::<bool>(&mut self.connection).await? {
            if PAUSES {
                tokio::time::sleep(Duration::from_micros(1)).await;
            }
        }
        Ok(value)
    }

    async fn release(&mut self, key: &str, value: u64) -> Result<()> {
        Ok(self
            .release
            .key(key)
            .arg(value)
            .invoke_async(&mut self.connection)
            .await?)
    }
}

/// The server's own lock service. Each task has one lease for all of its locks.
#[derive(Clone)]
pub struct Etcd {
    client: etcd_client::Client,
    lease: i64,
}

impl LockService for Etcd {
    type Grant = Vec<u8>;

    async fn connect(address: &str) -> Result<Self> {
        let client = etcd_client::Client::connect([address], None).await?;
        Ok(Self { client, lease: 0 })
    }

    async fn for_task(&self) -> Result<Self> {
        let mut client = self.client.clone();
        // So long that no lease ends while another service is measured.
        let lease = client.lease_grant(3600, None).await?.id();
        Ok(Self { client, lease })
    }

    async fn acquire(&mut self, key: &str) -> Result<Vec<u8>> {
        let options = etcd_client::LockOptions::new().with_lease(self.lease);
        Ok(self.client.lock(key, Some(options)).await?.key().to_vec())
    }

    async fn release(&mut self, _key: &str, own: Vec<u8>) -> Result<()> {
        Ok(self.client.unlock(own).await.map(drop)?)
    }
}

/// An ephemeral sequential node that watches the one before it.
#[derive(Clone)]
pub struct Zookeeper(zookeeper_client::Client);

impl LockService for Zookeeper {
    type Grant = String;

    async fn connect(address: &str) -> Result<Self> {
        Ok(Self(zookeeper_client::Client::connect(address).await?))
    }

    async fn prepare(&self, keys: Vec<&str>) -> Result<()> {
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        for key in keys {
            self.0.mkdir(key, &options).await?;
        }
        Ok(())
    }

    async fn acquire(&mut self, key: &str) -> Result<String> {
        let prefix = LockPrefix::new_curator(key, "lock-")?;
        let lock = self.0.lock(prefix, b"", Acls::anyone_all()).await?;
        let node = lock.lock_path().to_owned();
        // Dropping it would delete the node without an acknowledgement.
        std::mem::forget(lock);
        Ok(node)
    }

    async fn release(&mut self, _key: &str, node: String) -> Result<()> {
        Ok(self.0.delete(&node, None).await?)
    }
}
