//! Sticky locks, which belong to a name and outlive their process.
//!
//! Handles: a long lease that no caller knows of. The call first waits for an ordinary *short
//! grant* of 10 s, which is withdrawn like any other. Only a caller that has received that grant
//! *converts* it into a sticky one. Dropping the short grant releases it by its claim, which a
//! converted grant no longer has. So the drop is safe whether or not the conversion took effect.
//!
//! Handles: a release that reaches the server after its caller has given up and acquired again.
//! A release first looks the token up, and then ends only the grant with that token.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{
    Attributes, Cause, Envelope, HolderName, Key, Owner, Reply, Request, STICKY_SECONDS_MAX, Stick,
    StickForm, StickyLease, Token, Unstick, name,
};

use crate::api::acquire::{Renewal, check_key, invalid};
use crate::call::carrier::Carrier as _;
use crate::call::limits::Permit;
use crate::call::request::{RELEASE_TIMEOUT, Repeatable, StickyAnswer, whole_seconds};
use crate::connection::dispatcher::Dispatcher;
use crate::{Acquire, AcquireError, Client, Error, ReleaseOutcome, logging};

/// The lease of a sticky lock that lasts until it is released.
pub const FOREVER: Duration = Duration::MAX;

/// The lease of the grant that is converted. A caller that dies before the conversion blocks the
/// key for this long.
const SHORT_LEASE: Duration = Duration::from_secs(10);

/// A lock that a name holds. It is a plain value: nothing renews it, and its drop releases nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StickyGrant {
    /// The fencing token. It stays the same for as long as the name holds the key.
    pub token: Token,
    /// The time for which the lock was surely still held when the call returned, or `None` if it
    /// has no end.
    pub remaining: Option<Duration>,
    /// The number of its permit; see [`Ticket::slot`](crate::Ticket::slot).
    pub slot: Option<u16>,
}

impl Client {
    /// Returns a request for the lock `key` under the name `holder`: 1 to 64 bytes without a space
    /// or newline. The lock lasts for `lease`, which is 1 s to 366 days or [`FOREVER`], whatever
    /// becomes of this process. If the name holds the key already, the call returns the same token
    /// and never shortens the lease. So two processes that use one name both hold the lock.
    /// A request that is stricter than the name's lock, exclusive after shared or with fewer
    /// permits, fails with [`Error::HeldByName`].
    ///
    /// The request always [retries](Acquire::retry), and takes a wait, a label and permits. It
    /// cannot be [renewed](Acquire::renew) automatically. After [`Error::Indeterminate`], or if the
    /// future is dropped just after the wait, the name may hold the key: repeat the call, or
    /// [release by name](Self::release_sticky).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.acquire_sticky("reboot", "host-7", Duration::from_secs(7200));
    /// let grant = request.permits(2).wait_forever().await?;
    /// // Later, in this process or another:
    /// client.release_sticky("reboot", "host-7", Some(grant.token)).await?;
    /// # Ok(()) }
    /// ```
    pub fn acquire_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        lease: Duration,
    ) -> Acquire<StickyGrant> {
        let keys = check_key(key).map(|key| vec![key]);
        let mut acquire = Acquire::new(self.0.clone(), keys, Duration::ZERO);
        acquire.request.holder = Some(holder.to_owned());
        // The first request, by name, uses part of a second. The server's wait is rounded up to
        // seconds, so its timeout can come after the call's deadline, and must be awaited.
        acquire.lease(lease).retry().await_answer()
    }

    /// Lets the sticky lock of `holder` last at least `lease` from now; `None` stands for the lease
    /// that it has. It is tried for 5 s.
    ///
    /// # Errors
    ///
    /// [`Error::LockLost`] if the name does not hold the key, and those of [`Acquire`].
    pub async fn renew_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        lease: Option<Duration>,
    ) -> Result<StickyGrant, Error> {
        let request = Stick {
            lease: lease.map(check_lease).transpose()?,
            owner: Owner::default(),
            short: None,
            key: check_key(key).map_err(invalid)?,
            holder: holder.parse().map_err(invalid)?,
            label: None,
        };
        let renewed = stick(self.dispatcher(), request, Instant::now() + RELEASE_TIMEOUT);
        renewed.await?.ok_or(Error::LockLost)
    }

    /// Releases the sticky lock of `holder`; with a `token`, only if it has that one. It looks
    /// the token up and then releases that. Each step is tried for 5 s, and no longer once the
    /// future is dropped.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`]. The lock may still be held after each of them, and the request may
    /// still arrive. So repeat the call until it has an answer before you acquire under this name
    /// again.
    pub async fn release_sticky(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        token: Option<Token>,
    ) -> Result<ReleaseOutcome, Error> {
        let key = check_key(key).map_err(invalid)?;
        let released = self.release_sticky_explained(&key, holder, token).await;
        if released.as_ref().is_err_and(Error::is_unanswered) {
            logging::warn!(
                %key,
                holder,
                "the outcome of a release by name is unknown: repeat `release_sticky` until it \
                 has an answer, and only then acquire under that name again"
            );
        }
        let (outcome, is_foreign) = released?;
        if is_foreign {
            logging::warn!(
                "{holder:?} holds {:?} under another identity, so this release did nothing: \
                 use that identity's token, or release it by force",
                key.as_str()
            );
        }
        Ok(outcome)
    }

    /// Does what [`release_sticky`](Self::release_sticky) does, but logs nothing. The flag is true
    /// if the name holds the key under another identity. For the command line, and no part of the
    /// public API.
    #[doc(hidden)]
    pub async fn release_sticky_explained(
        &self,
        key: impl TryInto<Key, Error: Display>,
        holder: &str,
        token: Option<Token>,
    ) -> Result<(ReleaseOutcome, bool), Error> {
        if token == Some(Token::new(0)) {
            // In the frame, 0 stands for any token.
            return Err(invalid("no grant has the token 0"));
        }
        let key = check_key(key).map_err(invalid)?;
        let holder: HolderName = holder.parse().map_err(invalid)?;
        let (dispatcher, deadline) = (self.dispatcher(), Instant::now() + RELEASE_TIMEOUT);
        // Take both permits now: one for the two requests, and one that closing waits for. A
        // closing client admits no new request, and would otherwise stop the release between its
        // two steps.
        let permit = Arc::new(dispatcher.limits.admit_renewal()?);
        let _place = dispatcher.limits.admit_release(deadline).await?;
        let look_up = Request::Stick(Box::new(Stick {
            lease: StickyLease::from_seconds(1).ok(),
            owner: Owner::default(),
            short: StickForm::LookUp.short(),
            key: key.clone(),
            holder: holder.clone(),
            label: None,
        }));
        let found = send(dispatcher, key.clone(), look_up, deadline, permit.clone()).await;
        let token = match found.map(|answer| answer.reply) {
            Ok(Reply::Sticky { token: held, .. }) if token.is_none_or(|own| own == held) => held,
            Ok(_) => return Ok((ReleaseOutcome::NotCurrent, false)),
            Err(failure) => match failure.error {
                Error::HeldByName => return Ok((ReleaseOutcome::NotCurrent, true)),
                error => return Err(error),
            },
        };
        let unstick = Request::Unstick(Box::new(Unstick {
            owner: Owner::default(),
            token: Some(token),
            key: key.clone(),
            holder,
        }));
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let answer = send(dispatcher, key, unstick, deadline, permit).await?;
        let outcome = match answer.reply {
            Reply::Withdrawn { released: true, .. } => ReleaseOutcome::Released,
            _ if answer.is_repeat => ReleaseOutcome::Over,
            _ => ReleaseOutcome::NotCurrent,
        };
        Ok((outcome, false))
    }

    /// Returns true once a reply about a sticky lock or a run has shown that the server is in
    /// single mode, where a restart forgets both.
    pub fn is_volatile(&self) -> bool {
        self.dispatcher().volatile_warning.is_completed()
    }
}

impl Acquire<StickyGrant> {
    /// Gives the label only to a new grant. The command line's default label needs this.
    #[doc(hidden)]
    pub fn keep_label(mut self) -> Self {
        self.request.keeps_label = true;
        self
    }

    /// Sends the request, as awaiting it does, but an error comes with its causes.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`], [`Error::HeldByName`] and [`Error::StickyLimit`].
    pub async fn detailed(self) -> Result<StickyGrant, AcquireError> {
        let mut request = self.request;
        if request.renewal() != Renewal::Off {
            return Err(invalid("a sticky lock is not renewed automatically").into());
        }
        let lease = request.lease.replace(SHORT_LEASE);
        let lease = check_lease(lease.expect("it was made with one"))?;
        let (keys, checked) = request.check()?;
        let dispatcher = request.dispatcher.shared();
        let by_name = Stick {
            lease: Some(lease),
            owner: Owner::default(),
            short: StickForm::Acquire(checked.terms.limit).short(),
            key: keys[0].clone(),
            holder: checked.terms.holder.clone().expect("it was made with one"),
            // A conversion without a label keeps that of the short grant.
            label: (request.label.is_some() && !request.keeps_label)
                .then(|| checked.terms.label.clone()),
        };
        let mut deadline = checked.deadline;
        // Each round extends the name's grant if it has one. Otherwise it waits for a short grant,
        // and converts that. The deadline of that wait ends the loop.
        loop {
            if let Some(grant) = stick(dispatcher, by_name.clone(), deadline).await? {
                return Ok(grant);
            }
            let waited = request.grant(&by_name.key, &checked).await;
            // A wait that ends at its last moment still leaves time for the next step.
            deadline = deadline.max(Instant::now() + RELEASE_TIMEOUT);
            let mut short = match waited {
                // The name got the key during the wait, so the next round finds its grant.
                Err(failure) if failure.refusal == Some(Cause::HeldByName) => continue,
                waited => waited?,
            };
            let convert = Stick {
                short: short.claim.map(|claim| (short.token, claim)),
                ..by_name.clone()
            };
            if let Some(grant) = stick(dispatcher, convert, deadline).await? {
                short.disarm();
                return Ok(grant);
            }
        }
    }
}

impl IntoFuture for Acquire<StickyGrant> {
    type Output = Result<StickyGrant, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.detailed().await?) })
    }
}

/// Extends the name's sticky grant, or converts a short one. Returns `None` if there is no such
/// grant.
async fn stick(
    dispatcher: &Dispatcher,
    request: Stick,
    deadline: Instant,
) -> Result<Option<StickyGrant>, AcquireError> {
    let (key, request) = (request.key.clone(), Request::Stick(Box::new(request)));
    // Without an attribute, a grant would come without its slot, and a refusal without its message.
    let request = Envelope::new(request, Attributes::default().with(name::DETAILS, ""));
    let permit = dispatcher.limits.admit_renewal()?;
    let answer = send_and_warn(dispatcher, key, request, deadline, permit).await?;
    let Reply::Sticky { token, left_ms, .. } = answer.reply else {
        return Ok(None);
    };
    let elapsed = dispatcher.settings.clock.now().since(answer.since);
    let left = Duration::from_millis(left_ms).saturating_sub(elapsed);
    let remaining = (left_ms != Reply::NO_END).then_some(left);
    Ok(Some(StickyGrant {
        token,
        remaining,
        slot: answer.attributes.parse(name::SLOT),
    }))
}

/// Sends a request about a sticky lock or a run, as [`send`] does. Warns once if the server would
/// forget the result in a restart.
pub(super) async fn send_and_warn(
    dispatcher: &Dispatcher,
    key: Key,
    request: Envelope<Request>,
    deadline: Instant,
    permit: Permit,
) -> Result<StickyAnswer, AcquireError> {
    let answer = send(dispatcher, key, request, deadline, Arc::new(permit)).await?;
    if let Reply::Sticky { durable: false, .. } | Reply::Run { durable: false, .. } = answer.reply {
        dispatcher.volatile_warning.call_once(|| {
            logging::warn!(
                "a restart of this server forgets sticky locks and the records of runs; \
                 a cluster of one node keeps them"
            );
        });
    }
    Ok(answer)
}

/// Sends a request about a sticky lock or a run to whichever node leads. A refusal because the
/// grant has ended is returned as a reply. Every other refusal is an error.
async fn send(
    dispatcher: &Dispatcher,
    key: Key,
    request: impl Into<Envelope<Request>>,
    deadline: Instant,
    permit: Arc<Permit>,
) -> Result<StickyAnswer, AcquireError> {
    let (reply, answer) = oneshot::channel();
    let request = request.into();
    let request = Repeatable::Sticky {
        request: request.message,
        attributes: request.attributes,
        reply,
    };
    dispatcher.submit_repeatable(key, request, deadline, permit);
    let answer = dispatcher.receive(answer, deadline).await;
    let answer = answer.map_err(|error| AcquireError {
        obstacle: dispatcher.obstacle(),
        mute_address: dispatcher.settings.dialer.mute_address_for(&error),
        ..error.into()
    })?;
    let Reply::Refused { cause, .. } = answer.reply else {
        return Ok(answer);
    };
    if let Some(error) = Error::of_refusal(&answer.attributes) {
        return Err(error.into());
    }
    let error = match cause {
        Cause::Ended => return Ok(answer),
        // The name's grant is not the one that was asked for, whatever an earlier try did.
        Cause::HeldByName => Error::HeldByName,
        // The refusal of a repeat does not undo an earlier try.
        _ if answer.is_repeat => Error::Indeterminate,
        Cause::Forbidden => Error::Forbidden,
        _ => Error::Busy,
    };
    Err(AcquireError::new(error, Some(cause)))
}

fn check_lease(lease: Duration) -> Result<StickyLease, Error> {
    match lease {
        FOREVER => Ok(StickyLease::FOREVER),
        _ => check_finite(lease, "lease"),
    }
}

/// Returns the duration in whole seconds, rounded up: 1 s to 366 days.
pub(super) fn check_finite(duration: Duration, what: &'static str) -> Result<StickyLease, Error> {
    let lease = whole_seconds(duration).and_then(|whole| StickyLease::from_seconds(whole).ok());
    lease.ok_or(Error::UnsupportedDuration {
        what,
        min: Duration::from_secs(1),
        max: Duration::from_secs(STICKY_SECONDS_MAX.into()),
    })
}
