//! The client and its builder. Building a client starts its tasks: one connector for each address,
//! and the dispatcher. The client's methods check their arguments, and pass the call to the
//! dispatcher, or return a request that does so when it is awaited.

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Claim, Holder, Key, Token, is_address};

#[cfg(feature = "tls-no-provider")]
use crate::Tls;
use crate::api::acquire::{check_key, check_lease, invalid};
use crate::api::ticket_set::order_keys;
use crate::call::backlog::EndingClaim;
use crate::call::carrier::Carrier as _;
use crate::call::limits::{ACQUIRES_DEFAULT, ACQUIRES_MAX};
use crate::call::request::RELEASE_TIMEOUT;
use crate::clock::{Clock, LONG_TIME};
use crate::connection::credentials::{CredentialSetting, read_token};
use crate::connection::dial::{Dialer, Transport};
use crate::connection::dispatcher::{ClientSettings, Dispatcher};
use crate::connection::handles::{DispatcherHandle, TaskGuard};
use crate::connection::poller;
use crate::connection::reconnect::{keep_connected, keep_followed, random};
use crate::lease::renewal::RenewableGrant;
use crate::{Acquire, Elect, Error, Leaders, Obstacle, ReleaseOutcome, Ticket, TicketSet, Watch};

/// The maximum number of addresses that a client can have.
pub const ADDRESSES_MAX: usize = 16;

/// The maximum number of announced leaders that a client dials besides the configured addresses.
const FOLLOWED_MAX: usize = 8;

/// Where `ticketing dev` listens.
pub(super) const DEV_ADDRESSES: [&str; 3] = ["127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"];

/// A client of one server or cluster. It is cheap to clone. When the last clone and the last ticket
/// are dropped, it finishes the releases in flight and closes its connections. A drop cannot wait
/// for those releases, so await [`close`](Self::close) before `main` returns.
#[derive(Clone)]
pub struct Client(pub(crate) DispatcherHandle);

/// The settings of a [`Client`] that is to be built.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    pub(super) addresses: Vec<String>,
    pub(super) auth_token: CredentialSetting<Vec<u8>>,
    #[cfg(feature = "tls-no-provider")]
    pub(super) tls: CredentialSetting<Tls>,
    pub(super) follow_leader: Option<bool>,
    probing: bool,
    acquires_max: usize,
}

impl ClientBuilder {
    /// Sets the addresses of the nodes: 1 to [`ADDRESSES_MAX`], each as `host:port` and spelled as
    /// in the cluster's own configuration. No other address is dialled without
    /// [`follow_leader`](Self::follow_leader). A name is resolved again for each dial.
    ///
    /// Several addresses must be those of a cluster. If a single server answers an acquire at one
    /// of them, the call fails with [`Error::InvalidInput`].
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.addresses = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Lets the client dial a leader whose address a node names and [`addresses`](Self::addresses)
    /// does not. Unless set, it is on with TLS and off without. The client keeps 8 such addresses;
    /// a further one replaces one that is not connected.
    ///
    /// The nodes then decide where the client connects and answers a challenge for its auth token.
    /// Without TLS, so can an attacker on the path to a node. With TLS, the server there must have
    /// a certificate for that address.
    pub fn follow_leader(mut self, follow: bool) -> Self {
        self.follow_leader = Some(follow);
        self
    }

    /// Sets the auth token. It is empty unless set.
    pub fn token(mut self, token: impl Into<Vec<u8>>) -> Self {
        self.auth_token = CredentialSetting::of(Some(token.into()));
        self
    }

    /// Takes the first auth token in this file, as the command line does: blank lines, comments,
    /// and whitespace or quotes around the token are ignored. The file is read by
    /// [`build`](Self::build), and again whenever a server refuses the token, so a rotation costs
    /// no lock. A file that is unreadable or has no token then leaves the old token in use.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.auth_token.file = Some(path.into());
        self
    }

    /// Calls `source` for a new auth token whenever a server refuses the old one, and for the first
    /// one unless [`token`](Self::token) was called before. `None` keeps the old token. It runs in
    /// the client's runtime, so it must not block for long.
    pub fn token_source(
        mut self,
        source: impl Fn() -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        self.auth_token.source = Some(Arc::new(source));
        self.auth_token.file = None;
        self
    }

    /// Connects with TLS. Connections are plain TCP unless set.
    #[cfg(feature = "tls-no-provider")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = CredentialSetting::of(Some(tls));
        self
    }

    /// Connects with TLS, and trusts the certificate authorities in this PEM file. Like a
    /// [`token_file`](Self::token_file), it is read again whenever a certificate fails the check.
    #[cfg(feature = "tls-no-provider")]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.file = Some(path.into());
        self
    }

    /// Connects with TLS, and calls `source` for new settings whenever a certificate fails the
    /// check. Otherwise it works like [`token_source`](Self::token_source).
    #[cfg(feature = "tls-no-provider")]
    pub fn tls_source(mut self, source: impl Fn() -> Option<Tls> + Send + Sync + 'static) -> Self {
        self.tls.source = Some(Arc::new(source));
        self.tls.file = None;
        self
    }

    /// Sets the number of acquires that may be in flight at once: 1 to 16,384. It is 1,024 unless
    /// set. Further ones wait for a place, within their own time limit.
    pub fn acquires_max(mut self, acquires: usize) -> Self {
        self.acquires_max = acquires;
        self
    }

    /// Turns probing on or off; it is on unless set. It matters only at protocol level 1.
    ///
    /// With probing, the client sends a release of token 0 each second while an acquire waits. Such
    /// a probe changes nothing, but the lease can be counted from the newest probe whose reply came
    /// before the grant. Without probing, the lease counts from when the acquire was sent, so a
    /// long wait can use it up. Probing is safe only with servers that reply in the order in which
    /// they decide, as those of this project do.
    pub fn probing(mut self, probing: bool) -> Self {
        self.probing = probing;
        self
    }

    /// Builds the client, which begins to connect. Its tasks run in the tokio runtime in which this
    /// is called.
    ///
    /// When that runtime ends, the client is closed, and calls fail with [`Error::RuntimeEnded`].
    /// So tests with a runtime each need a client each. Calls can also be awaited in other runtimes
    /// and outside of tokio, as long as the client's runtime runs.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`]: an address is not valid, there are none or too many, the limit is
    /// out of its range, a file cannot be used, or this is called outside of a tokio runtime.
    pub fn build(self) -> Result<Client, Error> {
        let transport = Transport::Tcp;
        #[cfg(feature = "tls-no-provider")]
        let transport = self
            .tls
            .clone()
            .load(Tls::read)
            .map_err(invalid)?
            .map_or(transport, Transport::Tls);
        self.start(transport, Clock::System, random)
    }

    /// Builds the client for servers in the same process. Leases are counted with the clock of the
    /// runtime, which may be paused.
    ///
    /// # Errors
    ///
    /// Those of [`build`](Self::build).
    #[cfg(feature = "__internal-simulation")]
    #[doc(hidden)]
    pub fn build_simulated(self, network: Arc<dyn crate::MemoryNetwork>) -> Result<Client, Error> {
        let clock = Clock::Paused(Instant::now());
        self.start(Transport::Memory(network), clock, random)
    }

    /// Checks the settings, and spawns the client's tasks in the current runtime. Tests pass their
    /// own `transport`, `clock` and source of jitter.
    pub(crate) fn start(
        self,
        transport: Transport,
        clock: Clock,
        random: fn() -> u32,
    ) -> Result<Client, Error> {
        let mut addresses: Vec<String> = Vec::new();
        for address in self.addresses {
            check_address(&address)?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if addresses.is_empty() || addresses.len() > ADDRESSES_MAX {
            return Err(invalid(format!(
                "1 to {ADDRESSES_MAX} addresses are needed"
            )));
        }
        if !(1..=ACQUIRES_MAX).contains(&self.acquires_max) {
            return Err(invalid(format!(
                "1 to {ACQUIRES_MAX} acquires can be under way, not {}",
                self.acquires_max
            )));
        }
        let runtime = tokio::runtime::Handle::try_current()
            .map_err(|_| invalid("a client is built inside a tokio runtime"))?;
        let count = addresses.len();
        let auth_token = self.auth_token.load(read_token).map_err(invalid)?;
        // A certificate proves that the announced address belongs to the cluster.
        let follows = self.follow_leader.unwrap_or(transport.is_verified());
        let followed_max = if follows { FOLLOWED_MAX } else { 0 };
        // Several addresses normally require a cluster. The default list is exempt, so that it also
        // works for a developer who starts one single server.
        let is_default = count == DEV_ADDRESSES.len()
            && addresses
                .iter()
                .all(|address| DEV_ADDRESSES.contains(&address.as_str()));
        let settings = ClientSettings {
            dialer: Dialer {
                transport,
                auth_token: auth_token.unwrap_or_default(),
                generation: AtomicU64::new(0),
                last_error: Default::default(),
                mute_address: Default::default(),
                has_logged_hint: Default::default(),
            },
            followed_max,
            probing: self.probing,
            requires_cluster: count > 1 && !is_default,
            acquires_max: self.acquires_max,
            clock,
            random,
            runtime: runtime.clone(),
        };
        let dispatcher = Arc::new(Dispatcher::new(addresses, settings));
        for index in 0..count {
            runtime.spawn(keep_connected(TaskGuard::new(&dispatcher), index));
        }
        for index in count..count + followed_max {
            runtime.spawn(keep_followed(TaskGuard::new(&dispatcher), index));
        }
        let task = TaskGuard::new(&dispatcher);
        runtime.spawn(async move { task.dispatcher().run().await });
        Ok(Client(DispatcherHandle::new(dispatcher)))
    }
}

impl Client {
    /// Returns the settings of a new client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            addresses: Vec::new(),
            auth_token: CredentialSetting::of(None),
            #[cfg(feature = "tls-no-provider")]
            tls: CredentialSetting::of(None),
            follow_leader: None,
            probing: true,
            acquires_max: ACQUIRES_DEFAULT,
        }
    }

    /// Returns a request for the lock `key`. Awaiting the request sends it.
    ///
    /// `budget` is the *work budget*, from 0 s to the lease: the longest time that the work needs
    /// to finish a step that cannot be interrupted, including pauses and a commit or rollback.
    ///
    /// - A lock that renews, as in [`Acquire::run`], is [lost](Ticket::lost) that long before its
    ///   lease would end, or half of the lease if that is less.
    /// - A ticket that does not renew has only its lease, so give the time of the whole work.
    ///
    /// If less than the budget is left of the lease when the grant arrives, the client releases
    /// the grant, and the call fails with [`Error::InsufficientLease`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let ticket = client.lock("order-1", Duration::from_secs(10)).await?;
    /// println!("working under token {}", ticket.token());
    /// ticket.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        let keys = check_key(key).map(|key| vec![key]);
        Acquire::new(self.0.clone(), keys, budget)
    }

    /// Returns a request for up to [`KEYS_MAX`](crate::KEYS_MAX) locks, all or none, within one
    /// wait. Its options apply to each key. Callers that name the same keys in different orders do
    /// not deadlock. An old server can lock only one key.
    ///
    /// If an earlier key is lost while a later one is awaited, the call ends with
    /// [`Error::InsufficientLease`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let tickets = client.lock_all(["account-1", "account-2"], Duration::from_secs(10)).await?;
    /// println!("debiting under {:?}", tickets.token("account-1"));
    /// tickets.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn lock_all(
        &self,
        keys: impl IntoIterator<Item = impl TryInto<Key, Error: Display>>,
        budget: Duration,
    ) -> Acquire<TicketSet> {
        let keys = order_keys(keys.into_iter().map(check_key));
        Acquire::new(self.0.clone(), keys, budget)
    }

    /// Returns a request that tries for the lock `key` once: if others hold the lock, it ends with
    /// [`Error::Timeout`] at once. It is the same as a wait of 0.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// match client.try_lock("report", Duration::from_secs(10)).await {
    ///     Ok(ticket) => println!("reporting under token {}", ticket.token()),
    ///     Err(Error::Timeout) => println!("another process writes the report"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        self.lock(key, budget).wait(Duration::ZERO)
    }

    /// Does `work` under the lock `key`, which renews meanwhile. See [`Acquire::run`].
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    pub async fn with_lock<T>(
        &self,
        key: impl TryInto<Key, Error: Display>,
        budget: Duration,
        work: impl AsyncFnOnce(&Ticket) -> T,
    ) -> Result<T, Error> {
        self.lock(key, budget).run(work).await
    }

    /// Returns a request to lead among all candidates for `key`. Awaiting it waits until this
    /// process leads, and returns the [`Leadership`](crate::Leadership), which renews itself.
    /// Others see `label` through [`leader`](Self::leader). [`Elect`] has the options and the
    /// errors.
    ///
    /// The wait has no time limit, and outlasts failovers and outages. Drop the future to end it.
    ///
    /// One call wins one term. By default, the term is lost when no renewal has succeeded for
    /// 6.7 s, and another candidate can lead 3.3 s later. Nothing cancels the leader's work for
    /// you, so select on [`Leadership::lost`](crate::Leadership::lost), and then call `elect`
    /// again.
    ///
    /// Dropping the leadership resigns in the background. Await [`close`](Self::close) before
    /// `main` returns, or the successor may have to wait for the rest of the lease.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # let (schedule, shutdown) = (async |_: Token| {}, async {});
    /// let lead = async {
    ///     loop {
    ///         let term = client.elect("scheduler", "10.0.0.7:8080").await?;
    ///         tokio::select! {
    ///             biased;
    ///             loss = term.lost() => eprintln!("stepping down: {loss}"),
    ///             () = schedule(term.token()) => return Ok(()),
    ///         }
    ///     }
    /// };
    /// let ended = tokio::select! {
    ///     ended = lead => ended,
    ///     () = shutdown => Ok(()),
    /// };
    /// client.close().await;
    /// ended
    /// # }
    /// ```
    pub fn elect(&self, key: impl TryInto<Key, Error: Display>, label: impl Into<String>) -> Elect {
        Elect::new(self.lock(key, Duration::ZERO).label(label))
    }

    /// Returns the leader of the election for `key`, if there is one.
    ///
    /// # Errors
    ///
    /// Those of [`holders`](Self::holders).
    pub async fn leader(
        &self,
        key: impl TryInto<Key, Error: Display>,
    ) -> Result<Option<Holder>, Error> {
        Ok(self.holders(key).await?.into_iter().next())
    }

    /// Follows the leaders of the election for `key`.
    pub fn leaders(&self, key: impl TryInto<Key, Error: Display>) -> Leaders {
        Leaders(self.watch(key))
    }

    /// Returns the holders of `key`, in order of token. It is tried for 5 s and needs the right
    /// `read`. The answer is advisory, see [`Watch`].
    ///
    /// # Errors
    ///
    /// Those of [`Watch::next`], and [`Error::Busy`], [`Error::NotConnected`], [`Error::NoLeader`],
    /// [`Error::ClientCapacity`], [`Error::UnknownReason`].
    pub async fn holders(
        &self,
        key: impl TryInto<Key, Error: Display>,
    ) -> Result<Vec<Holder>, Error> {
        let key = check_key(key).map_err(Error::InvalidInput)?;
        poller::holders(self.dispatcher(), key).await
    }

    /// Follows the holders of `key`. This needs the right `read`.
    pub fn watch(&self, key: impl TryInto<Key, Error: Display>) -> Watch {
        Watch::new(self.0.clone(), check_key(key))
    }

    /// Renews a grant by its token and [claim](Ticket::claim), for `lease` from now. Returns the
    /// time for which it is surely still held. It is tried for 5 s.
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::renew`], and [`Error::InvalidInput`] or [`Error::UnsupportedDuration`]
    /// for an invalid argument.
    pub async fn renew(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
        claim: Claim,
        lease: Duration,
    ) -> Result<Duration, Error> {
        let key = check_key(key).map_err(Error::InvalidInput)?;
        let lease = check_lease(lease)?;
        let grant = RenewableGrant {
            key,
            token,
            claim,
            lease,
        };
        let (dispatcher, permit) = (self.dispatcher(), self.0.limits.admit_renewal()?);
        let renewed = grant.request(dispatcher, lease, Duration::ZERO, RELEASE_TIMEOUT, permit);
        Ok(renewed.await?.remaining())
    }

    /// Releases a grant by its token, see [`Ticket::detach`]. The release is tried for 5 s. If the
    /// future is dropped, it is tried in the background. Prefer
    /// [`release_claimed`](Self::release_claimed): after a restart of a single server, another
    /// holder may have the same token.
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::release`], and [`Error::InvalidInput`] if `key` is not valid, and
    /// [`Error::ClientCapacity`] if 16,384 others were in flight for the whole time.
    pub async fn release(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
    ) -> Result<ReleaseOutcome, Error> {
        self.release_grant(check_key(key), token, None).await
    }

    /// Releases a grant by its token and [claim](Ticket::claim), which cannot end another holder's
    /// grant. Otherwise it is like [`release`](Self::release).
    ///
    /// # Errors
    ///
    /// Those of [`release`](Self::release), and [`Error::Unsupported`].
    pub async fn release_claimed(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
        claim: Claim,
    ) -> Result<ReleaseOutcome, Error> {
        self.release_grant(check_key(key), token, Some(claim)).await
    }

    /// Releases a grant that has no ticket, by its token and, if that is known, its claim.
    async fn release_grant(
        &self,
        key: Result<Key, String>,
        token: Token,
        claim: Option<Claim>,
    ) -> Result<ReleaseOutcome, Error> {
        let key = key.map_err(Error::InvalidInput)?;
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let permit = self.dispatcher().limits.admit_release(deadline).await?;
        let claim = claim.map(|secret| EndingClaim {
            secret,
            backlog: None,
        });
        self.dispatcher()
            .release(key, token, claim, deadline, permit)
            .await
    }

    /// Returns once a request could be sent: the client is connected to the node that it believes
    /// to lead. You need not call this before other calls.
    ///
    /// # Errors
    ///
    /// - When `timeout` has expired: [`Error::NotConnected`], [`Error::NoLeader`],
    ///   [`Error::UnknownReason`].
    /// - At once, as waiting does not help: [`Error::Auth`], [`Error::Protocol`],
    ///   [`Error::Closed`], [`Error::RuntimeEnded`].
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now + LONG_TIME);
        self.dispatcher().wait_ready(deadline).await
    }

    /// Returns whether any server is connected at the moment.
    pub fn is_connected(&self) -> bool {
        self.dispatcher().is_connected()
    }

    /// Returns the leader's address, if a node has redirected the client there, the address is not
    /// among the client's, and nothing newer is known. Calls fail until another node leads. To fix
    /// that, add the address, or turn on [`ClientBuilder::follow_leader`]. If that is already on
    /// and this keeps returning an address, the client cannot reach it.
    pub fn unlisted_leader(&self) -> Option<String> {
        self.dispatcher().unlisted_leader()
    }

    /// Returns why calls do not reach the leader at the moment, if it is something that an operator
    /// can fix. This explains an error, or a lock that could not be renewed.
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.dispatcher().obstacle()
    }

    /// Closes this client and its clones. This takes at most 5 s.
    ///
    /// Acquires end with [`Error::Closed`] or, if they may have been sent,
    /// [`Error::Indeterminate`]. Releases, withdrawals and the records of jobs that have ended are
    /// finished, over new connections if necessary. Then the connections are closed. Renewals stop,
    /// so locks that are still held end with their leases.
    ///
    /// A job that is running under [`once`](Self::once) keeps its lock. If it succeeds, its record
    /// is sent for ten minutes at most, and if it fails, its run is left to the next caller. This
    /// does not wait for it, and the connections stay open until the last such job has ended.
    pub async fn close(&self) {
        self.dispatcher().close();
        self.dispatcher().until_close_completes().await;
    }

    pub(crate) fn dispatcher(&self) -> &Dispatcher {
        &self.0
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client(..)")
    }
}

fn check_address(address: &str) -> Result<(), Error> {
    let port = address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse::<u16>().ok());
    if is_address(address) && port.is_some_and(|port| port != 0) {
        Ok(())
    } else {
        Err(invalid(format!(
            "not an address of the form host:port: {address:?}"
        )))
    }
}
