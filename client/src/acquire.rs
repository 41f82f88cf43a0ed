//! Asking for a lock: the arguments are checked, the call gets its one deadline, and its caller
//! waits for the answer.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{Key, LEASE_SECONDS_MAX, Lease, Owner};

use crate::acquire_state::check_grant;
use crate::call::{AcquireCall, Call, Grant, whole_seconds};
use crate::dispatcher::Dispatcher;
use crate::handles::DispatcherHandle;
use crate::semaphore::{first_grant, permit_keys};
use crate::{Error, ReleaseOutcome, Ticket};

/// The wait of an acquire unless it is set: 10 s.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// The lease of an acquire unless it is set: 30 s.
pub const DEFAULT_LEASE: Duration = Duration::from_secs(30);

/// The time limit of an immediate try, which the server answers at once.
const IMMEDIATE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time by which a server's wait can end after the call's. The server counts whole
/// seconds.
const ROUNDING_MAX: Duration = Duration::from_secs(1);

/// A request for a lock, made by [`Client::lock`](crate::Client::lock). Awaiting it sends it and
/// returns the [`Ticket`]. It borrows nothing, and a clone asks for the same once more.
///
/// Dropping the future withdraws the request. If it was sent already, its answer is awaited in
/// the background, and a grant is released.
///
/// # Errors
///
/// - The arguments are invalid, and nothing was sent: [`Error::InvalidInput`],
///   [`Error::UnsupportedDuration`], [`Error::InsufficientLease`].
/// - The lock was not acquired: [`Error::Timeout`], [`Error::Busy`],
///   [`Error::InsufficientLease`] (there was a grant, and it is released).
/// - No server that leads took the request: [`Error::NoLeader`], [`Error::NotConnected`],
///   [`Error::ClientCapacity`], [`Error::Auth`], [`Error::Protocol`], [`Error::Closed`].
/// - The outcome is unknown: [`Error::Indeterminate`].
/// - The server refused for a reason that this version does not know:
///   [`Error::UnknownReason`], which tells whether the outcome is unknown.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before the request is awaited"]
pub struct Acquire {
    dispatcher: DispatcherHandle,
    /// The key, or the reason why the caller's value is none.
    key: Result<Key, String>,
    /// The number of permits, if the key names a semaphore.
    permits: Option<usize>,
    budget: Duration,
    wait: Duration,
    lease: Duration,
    await_answer: bool,
    ask_again: Option<fn()>,
}

/// The arguments of a request, checked.
struct CheckedAcquire {
    key: Key,
    lease: Lease,
    immediate: bool,
    await_answer: bool,
    deadline: Instant,
}

impl CheckedAcquire {
    /// Returns the latest time at which the caller takes a grant.
    fn grant_deadline(&self) -> Instant {
        if self.await_answer {
            self.deadline + ROUNDING_MAX
        } else {
            self.deadline
        }
    }
}

impl Acquire {
    pub(crate) fn new(
        dispatcher: DispatcherHandle,
        key: Result<Key, String>,
        permits: Option<usize>,
        budget: Duration,
    ) -> Self {
        Self {
            dispatcher,
            key,
            permits,
            budget,
            wait: DEFAULT_WAIT,
            lease: DEFAULT_LEASE,
            await_answer: false,
            ask_again: None,
        }
    }

    /// Sets the time limit of the whole call, connecting and queueing included: 0 to 255 s,
    /// fractions of a second rounded up. 0 is one immediate try, whose answer may take 5 s.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.wait(Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets the longest duration of the grant: 1 to 250 s, fractions of a second rounded up.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.lease(Duration::from_secs(15)).await?;
    /// # Ok(()) }
    /// ```
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Lets the call end with the server's wait, which can be up to a second after its own.
    ///
    /// A server counts whole seconds from when it gets the request. So after a late connection or a
    /// change of leader, its answer that the wait is over comes after the call's own end, which is
    /// then [`Error::Indeterminate`]. With this the call ends with that answer, or with a grant
    /// that comes before it.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.await_answer().await?;
    /// # Ok(()) }
    /// ```
    pub fn await_answer(mut self) -> Self {
        self.await_answer = true;
        self
    }

    /// Asks again, within the same wait, if the connection is lost before the answer came. That
    /// happens when the leader crashes, and ends the call with [`Error::Indeterminate`] otherwise.
    /// `notice` is called before each new request.
    ///
    /// There are never two holders by this. The lost request may have been granted, or may yet be,
    /// but no client learns of that grant and uses it. At worst it keeps the lock taken until its
    /// lease ends, and the new request waits for that as for any other holder. To outlast it, ask
    /// for a wait that is longer than the lease.
    ///
    /// A call that has asked again and gets no grant ends with [`Error::Indeterminate`], also if a
    /// server says that the lock is held: the grant of the lost request may be what holds it.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.ask_again(|| eprintln!("asking the next leader")).await?;
    /// # Ok(()) }
    /// ```
    pub fn ask_again(mut self, notice: fn()) -> Self {
        self.ask_again = Some(notice);
        self
    }

    async fn send(self) -> Result<Ticket, Error> {
        let checked = self.check()?;
        match self.permits {
            None => self.ask_until_answered(checked).await,
            // Boxed, so that the future of an ordinary lock stays small.
            Some(permits) => Box::pin(self.ask_for_permit(checked, permits)).await,
        }
    }

    /// Asks for one of a semaphore's keys, see [`crate::semaphore`].
    async fn ask_for_permit(
        &self,
        checked: CheckedAcquire,
        permits: usize,
    ) -> Result<Ticket, Error> {
        let keys = permit_keys(&checked.key, permits, (self.dispatcher.settings.random)())?;
        let ask = |key: &Key, immediate: bool| {
            self.ask_until_answered(CheckedAcquire {
                key: key.clone(),
                immediate,
                // The tries took a part of a second, which the server's wait does not count.
                await_answer: !immediate,
                ..checked
            })
        };
        for key in &keys {
            match ask(key, true).await {
                Err(Error::Timeout) => {}
                outcome => return outcome,
            }
        }
        if checked.immediate {
            return Err(Error::Timeout);
        }
        let mut requests = Vec::new();
        for key in &keys {
            requests.push(Box::pin(ask(key, false)));
        }
        first_grant(requests).await
    }

    async fn ask_until_answered(&self, checked: CheckedAcquire) -> Result<Ticket, Error> {
        let mut is_unknown = false;
        loop {
            match (self.ask(&checked).await, self.ask_again) {
                (Err(error), Some(notice)) if error.is_unanswered() && self.is_open(&checked) => {
                    is_unknown = true;
                    notice();
                }
                // No answer to this request tells what became of the lost one.
                (Err(_), _) if is_unknown => return Err(Error::Indeterminate),
                (outcome, _) => return outcome,
            }
        }
    }

    /// Returns whether there is time to ask again, and a client to do it.
    fn is_open(&self, checked: &CheckedAcquire) -> bool {
        Instant::now() < checked.deadline && !self.dispatcher.is_closing()
    }

    async fn ask(&self, checked: &CheckedAcquire) -> Result<Ticket, Error> {
        let grant = self.request(checked).await?;
        let remaining = grant.validity.remaining();
        // If this fails, the grant is dropped, which releases it.
        check_grant(
            Instant::now(),
            checked.grant_deadline(),
            remaining,
            self.budget,
        )?;
        Ok(Ticket::new(grant, self.dispatcher.clone()))
    }

    /// Asks for the lock, does `work` under it, and releases it.
    ///
    /// The work is cancelled (its future is dropped) when the lease is over by the client's own
    /// clock. So it never runs without the lock, unless it blocks its thread. What it has done by
    /// then is not undone: let its writes carry [`Ticket::token`].
    ///
    /// # Errors
    ///
    /// Those of [`Acquire`], and:
    /// - [`Error::LeaseOver`]: the work was cancelled.
    /// - [`Error::LockLost`]: the work was done, but another client may have held the lock before
    ///   its end. Its result is dropped, so store outside of it what is needed to repair the
    ///   damage.
    ///
    /// A release that fails after work within the lease is no error: the lease ends the grant.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let receipt = request.run(async |ticket| format!("paid under {}", ticket.token())).await?;
    /// # Ok(()) }
    /// ```
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Ticket) -> T) -> Result<T, Error> {
        let ticket = self.send().await?;
        let over = ticket.lease_over();
        let done = tokio::select! {
            biased;
            () = over => return Err(Error::LeaseOver),
            done = work(&ticket) => done,
        };
        release_after_work(ticket).await.map(|()| done)
    }

    fn check(&self) -> Result<CheckedAcquire, Error> {
        let started = Instant::now();
        let key = self.key.clone().map_err(Error::InvalidInput)?;
        let wait = seconds(self.wait, "wait", 0, u8::MAX)?;
        let lease = seconds(self.lease, "lease", 1, LEASE_SECONDS_MAX)?;
        let budget_seconds = seconds(self.budget, "work budget", 0, LEASE_SECONDS_MAX)?;
        if budget_seconds > lease {
            return Err(Error::InsufficientLease { granted: false });
        }
        let timeout = match wait {
            0 => IMMEDIATE_TIMEOUT,
            wait => Duration::from_secs(wait.into()),
        };
        Ok(CheckedAcquire {
            key,
            lease: Lease::from_seconds(lease).expect("its range was checked"),
            immediate: wait == 0,
            await_answer: self.await_answer && wait > 0,
            deadline: started + timeout,
        })
    }

    /// Makes one request and awaits its answer.
    async fn request(&self, checked: &CheckedAcquire) -> Result<Grant, Error> {
        let dispatcher: &Dispatcher = &self.dispatcher;
        let permit = dispatcher.limits.admit_acquire(checked.deadline).await?;
        let owner = dispatcher.next_owner().ok_or(Error::Closed)?;
        let (reply, answer) = oneshot::channel();
        let mut cancel = CancelOnDrop {
            dispatcher,
            owner,
            answered: false,
        };
        dispatcher.submit(Call::Acquire(AcquireCall {
            owner,
            key: checked.key.clone(),
            lease: checked.lease,
            immediate: checked.immediate,
            deadline: checked.deadline,
            await_answer: checked.await_answer,
            was_queued: false,
            reply,
            permit,
        }));
        let answer = dispatcher.receive(answer, checked.grant_deadline()).await;
        cancel.answered = true;
        answer
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Ticket, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// Releases the lock of work that has just ended. Fails if the lock may have been lost before.
pub(crate) async fn release_after_work(ticket: Ticket) -> Result<(), Error> {
    let within_lease = !ticket.remaining().is_zero();
    if was_lock_held(&ticket.release().await, within_lease) {
        Ok(())
    } else {
        Err(Error::LockLost)
    }
}

/// Returns whether the lock was held until the end of the work. The server's answer to the release
/// decides that. Without one the client's own clock does: `within_lease` is what it said at the end
/// of the work.
fn was_lock_held(released: &Result<ReleaseOutcome, Error>, within_lease: bool) -> bool {
    match released {
        Ok(ReleaseOutcome::Released) => true,
        Ok(ReleaseOutcome::NotCurrent) => false,
        Ok(ReleaseOutcome::Over) | Err(_) => within_lease,
    }
}

/// Cancels the request if the caller's future is dropped before the answer.
struct CancelOnDrop<'a> {
    dispatcher: &'a Dispatcher,
    owner: Owner,
    answered: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.dispatcher.cancel_acquire(self.owner);
        }
    }
}

/// Makes a key of the text. A carriage return is refused although the protocol allows it: it is
/// nearly always left over from the end of a line.
pub(crate) fn check_key(key: impl TryInto<Key, Error: Display>) -> Result<Key, String> {
    let key: Key = key.try_into().map_err(|error| error.to_string())?;
    if key.as_str().contains('\r') {
        return Err("a key must not contain a carriage return".into());
    }
    Ok(key)
}

/// Returns the duration in whole seconds, rounded up.
fn seconds(duration: Duration, what: &'static str, min: u8, max: u8) -> Result<u8, Error> {
    let whole = whole_seconds(duration).and_then(|seconds| u8::try_from(seconds).ok());
    whole
        .filter(|seconds| (min..=max).contains(seconds))
        .ok_or(Error::UnsupportedDuration {
            what,
            min: Duration::from_secs(min.into()),
            max: Duration::from_secs(max.into()),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_past_its_lease_had_the_lock_only_if_the_server_says_so() {
        for within_lease in [true, false] {
            let held = |released| was_lock_held(&released, within_lease);
            assert!(held(Ok(ReleaseOutcome::Released)));
            assert!(!held(Ok(ReleaseOutcome::NotCurrent)));
            assert_eq!(held(Ok(ReleaseOutcome::Over)), within_lease);
            assert_eq!(held(Err(Error::Indeterminate)), within_lease);
        }
    }
}
