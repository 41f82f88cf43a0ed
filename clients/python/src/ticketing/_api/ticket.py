"""Tickets, and the guard that runs a block under one.

A :class:`Hold` is the grants behind one ticket, from their delivery to their release or loss. ``_call/acquiring.py``
creates it as a :class:`Ticket`, a :class:`TicketSet` or a :class:`Leadership`. Each grant counts its own lease. The
hold starts their renewals, and releases them together.

A renewed lock counts as lost one *margin* before its lease ends, so that the work has time to stop. That is the *lost
signal*. After a stall of the process, a grant may *hold back* its signal while a renewal is tried. If the work *checks*
meanwhile, through this file's ``loss`` or ``remaining``, the lock is lost at once: ``is_check`` marks those calls. The
blocking client's checks wait for the renewal first.

Whichever comes first, the loss or the release, decides what the caller is told. A lease that expires after the release
has begun is no loss, because the work had already ended.

A *block* is the body of ``async with``. Its :class:`BlockGuard` cancels it at a loss, and releases the lock after it.
The blocking client wraps the same tickets, and reads their state from its callers' threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import os
import sys
from collections.abc import Awaitable, Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any

from .. import _eager
from .._backend import ReleaseOutcome
from .._call.job import Run
from .._call.request import Request
from .._connection.timers import Timer
from .._errors import Closed, Error, LockLost
from .._lease.alarm import Alarm
from .._lease.grant import Grant, Loss
from .._lease.renewal import RENEW_AFTER, WATCH_AFTER, Renewal
from .._lease.watchdog import Watchdog
from .binding import Binding

if TYPE_CHECKING:
    from typing_extensions import Self

#: Seconds for which a call of ``renew`` is tried.
RENEW_TIMEOUT = 5.0

_log = logging.getLogger("ticketing")


class Hold:
    """One or more locks that are held until :meth:`remaining` is 0."""

    #: True while a block or a job runs under it.
    _is_in_block = False
    #: True from :meth:`_start_renewing` until :meth:`_stop_renewing`.
    _is_renewing = False
    #: The timer that schedules the renewals of a block that renews by default. See :meth:`_start_renewing`.
    _renewal_delay: Timer | None = None
    #: True for the ticket of a running job, which is still renewed while the client closes.
    _outlasts_closing = False

    def __init__(self, binding: Binding, grants: list[Grant]) -> None:
        self._binding = binding
        self._grants = grants
        self._renewals: list[Renewal] = []
        #: The process that acquired the lock. A forked child must neither renew nor release it.
        self._process = os.getpid()
        #: True once the ticket is handed to its caller.
        self._is_delivered = False
        #: The first release, which decides whether the lock was held until the end of the work.
        self._release: asyncio.Future[ReleaseOutcome] | None = None
        #: The grant that was lost first, before any release.
        self._lost: Grant | None = None

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # Logs a ticket that was dropped without a release. `is_finalizing` is a default argument because the module's
        # globals may be gone at shutdown.
        if self._release is not None:
            return
        if is_finalizing() or not self._is_delivered or self._binding.is_closed or os.getpid() != self._process:
            return
        for grant in self._grants:
            grant.report("its ticket was garbage collected without a release, so it ends with its lease")

    def remaining(self) -> float:
        """Returns the seconds for which the lock is surely still held, including the work budget. The result is 0 once
        the lock is lost or a release has started. This checks for a loss, as :attr:`loss` does."""
        return self._lease_left(True) if self._release is None else 0.0

    @property
    def loss(self) -> Loss | None:
        """The reason why the lock was lost. It is None while the lock is held, and after a release in time.

        This check sends no request, so you can make one before every step. With the default lease of 30 s, it reports a
        loss once 20 s have passed since the last renewal, because the next step may need the whole work budget of 10 s.
        That holds even straight after a pause of the process, when the next renewal would have succeeded. A loss is
        final.
        """
        return self._loss_before_release(True)

    async def lost(self) -> Loss | None:
        """Waits until the lock is lost or released, and returns :attr:`loss`. This is the lost signal.

        A renewed lock is lost one work budget before its lease ends: by default, 20 s after the last renewal. A lock
        without renewal is lost when its lease ends. A block that has stated a ``work_budget`` always gets that long
        before the signal, and so does any work before ``max_hold``.

        Suppose that the process is paused, and resumes with 8 s of its lease left. With the default work budget, the
        client first tries to renew for half of that time, and gives the signal only if 4 s pass without an answer.
        """
        ended = asyncio.Event()
        alarm = Alarm(self._binding.call_later, self._grants, self._until_lost_or_released, ended.set)
        try:
            await ended.wait()
        finally:
            alarm.cancel()
        return self.loss

    async def renew(self) -> None:
        """Starts a new lease under the same token. It is tried for 5 s. :class:`LockLost` is raised if the lock is no
        longer held. After any other error the current lease still counts."""
        self._check_process("renew")
        if self._peek_remaining() > 0:
            backend = self._binding.backend()
            deadline = asyncio.get_running_loop().time() + min(RENEW_TIMEOUT, self._peek_remaining())
            renewals = (backend.renew(grant, deadline) for grant in self._grants)
            for error in await asyncio.gather(*renewals, return_exceptions=True):
                # If the lock was lost meanwhile, `LockLost` below takes the place of this error.
                if error is not None and self._peek_remaining() > 0:
                    raise error
            # A holder that renews by hand may want to lose the lock when it stalls. So the message of a loss must not
            # advise automatic renewal.
            for grant in self._grants:
                grant.is_renewed = True
        if self._peek_remaining() == 0:
            raise LockLost(self._explain("the lock is no longer held", ": it was released"))

    async def release(self) -> ReleaseOutcome:
        """Releases the lock. It is tried for 5 s, even if the caller is cancelled. After an error the lock ends
        with its lease, or with ``retry`` the release continues in the background. A lock that was already lost is
        ``NOT_CURRENT``, whatever the server replies. A forked child gets :class:`Closed`: to hand a lock over to it,
        let it release by key and token.

        Suppose that you release in time, but an outage delays the request until the lease has expired. The server's
        reply then says nothing about the time of your work, so the outcome is ``OVER``, and no loss is logged.

        While a block or a job runs under the ticket, this raises ``RuntimeError``, and the lock stays held."""
        self._check_release()
        return await self._release_unchecked()

    def _check_release(self) -> None:
        """Raises if the caller may not release: in a forked child, or while a block or a job owns the lock."""
        self._check_process("release")
        if self._is_in_block:
            raise RuntimeError(
                "this lock belongs to a block or a job, and ends with it: "
                "leave the block, cancel it, or use a bare acquire"
            )

    async def _release_unchecked(self) -> ReleaseOutcome:
        """Does the work of :meth:`release`, without its checks. A repeated call sends the release again."""
        has_ended = self._release is not None and _has_outcome(self._release)
        try:
            outcome = await (self._release_now() if self._release is None else asyncio.shield(self._release_all()))
        except Error:
            # If the lock was already lost, the outcome is known even without a reply.
            if not self._loss_before_release():
                raise
        # OVER leaves open whether the lock was held until this release. If an earlier release was answered
        # (`has_ended`), it surely was not. The outcome is then NOT_CURRENT, as after a loss.
        if self._loss_before_release() or (has_ended and outcome is ReleaseOutcome.OVER):
            return ReleaseOutcome.NOT_CURRENT
        return outcome

    def _enter_block(self) -> None:
        """Notes that a block or a job now owns the lock."""
        self._is_in_block = True
        for grant in self._grants:
            grant.has_block = True

    def _check_process(self, verb: str) -> None:
        # The forked workers of a web server inherit their master's tickets, and its exit handlers that release them.
        if os.getpid() != self._process:
            raise Closed(f"the ticket belongs to the parent process, which alone may {verb} it")

    def _loss_before_release(self, is_check: bool = False) -> Loss | None:
        """Returns the reason if a grant was lost before any release began, and otherwise None. With ``is_check``, a
        signal that is held back for a renewal counts as a loss."""
        if self._release is None and self._lost is None:
            for grant in self._grants:
                if grant.remaining(is_check) == 0:
                    self._lost = grant
                    break
        return None if self._lost is None else self._lost.loss()

    def _lease_left(self, is_check: bool = False) -> float:
        """Returns the seconds that are left of the shortest lease, whether or not a release has begun."""
        grants = self._grants
        return grants[0].remaining(is_check) if len(grants) == 1 else min(each.remaining(is_check) for each in grants)

    def _peek_remaining(self) -> float:
        """Like :meth:`remaining`, but it does not count as a check by the work. So a lost signal that is held back for
        a renewal stays held back."""
        return self._lease_left() if self._release is None else 0.0

    def _awaits_renewal(self) -> bool:
        """Returns whether the lost signal of any grant is due, but held back for a renewal."""
        return any(map(Grant.awaits_renewal, self._grants))

    def _until_lost(self) -> float:
        """Returns the seconds until the first lost signal, if no renewal succeeds."""
        grants = self._grants
        return grants[0].until_lost() if len(grants) == 1 else min(map(Grant.until_lost, grants))

    def _until_lost_or_released(self) -> float:
        return self._until_lost() if self._release is None else 0.0

    def _deliver(self) -> None:
        """Notes that the caller gets the ticket. From now on a loss is logged."""
        self._is_delivered = True
        for grant in self._grants:
            grant.in_use.append(None)

    @staticmethod
    def _lease_needed(request: Request) -> float:
        """Returns the seconds that must be left of the lease when the grant arrives."""
        return max(request.work_budget, 0)

    def _will_renew(self) -> bool:
        """Returns whether renewal is on, and possible in this process. Any thread may call this."""
        is_open = self._outlasts_closing or not self._binding.is_closing
        return self._is_renewing and is_open and os.getpid() == self._process

    def _wants_renewal(self) -> bool:
        """Like :meth:`_will_renew`, but False after a loss."""
        return self._will_renew() and not self._loss_before_release()

    def _start_renewing(self, request: Request) -> None:
        """Sets the margin and the maximum hold of each grant, and turns on its renewal. In the asyncio client, the
        *standby* thread also renews it whenever the application's loop is blocked."""
        self._is_renewing = True
        margin = request.margin
        for grant in self._grants:
            # With `will_renew`, the grant may hold back its signal. That is off if the caller chose the work budget,
            # because the work may need all of it.
            grant.will_renew = None if request.has_chosen_budget else self._will_renew
            grant.start_work(request.work_budget, margin, request.max_hold)
            if self._binding.standby is not None:
                self._binding.standby.add(grant, self._wants_renewal)
        # Only a block that renews by default has a `plain_budget`. Any other hold gets its renewals now, and so does
        # such a block if its first renewal is due within a second.
        is_due_soon = (request.lease_s - margin) * RENEW_AFTER <= WATCH_AFTER
        if request.plain_budget is None or is_due_soon:
            self._schedule_renewals(watch_after=WATCH_AFTER)
        else:
            # Most blocks end within a second, so their renewals are set up only after that. A short block then needs no
            # timer of the loop.
            self._renewal_delay = self._binding.call_later(WATCH_AFTER, self._schedule_renewals)

    def _schedule_renewals(self, watch_after: float = 0) -> None:
        """Creates the renewal of each grant. An exclusive lock is also watched, from ``watch_after`` seconds on."""
        if not self._wants_renewal():
            return
        backend = self._binding.backend()
        for grant in self._grants:
            self._renewals.append(Renewal(lambda: backend, grant, self._wants_renewal))
            if grant.limit == 1:
                self._renewals[-1].watch(watch_after)

    def _stop_renewing(self) -> None:
        if not self._is_renewing:
            return
        self._is_renewing = False
        for grant in self._grants:
            # This bound method would tie the ticket and its grant into a reference cycle.
            grant.will_renew = None
            if self._binding.standby is not None:
                self._binding.standby.discard(grant)
        if self._renewal_delay is not None:
            self._renewal_delay.cancel()
        while self._renewals:
            self._renewals.pop().stop()

    def _release_now(self) -> Awaitable[ReleaseOutcome]:
        """Like :meth:`_release_once`, for a caller that waits for the outcome. Await the result at once, because a new
        release may not start before that. Cancelling the wait does not stop the release."""
        # `shield` starts the release after `_release_once` has marked the ticket as released. So no other thread sees
        # the lock as held once the request has left.
        return _eager.shield(self._release_once(lambda: self._release_all(is_awaited=True)))

    def _release_once(
        self, release: Callable[[], asyncio.Future[ReleaseOutcome]] | None = None
    ) -> asyncio.Future[ReleaseOutcome]:
        """Returns the hold's first release. If there is none yet, this starts it, stops the renewals, and wakes
        whatever waits for the lost signal. A job passes ``release`` to have its finish take the place of the
        release."""
        if self._release is None:
            # Check for a loss now, because none is recorded once `_release` is set.
            is_lost = bool(self._loss_before_release())
            self._release = (release or self._release_all)()
            if not is_lost:
                _eager.when_done(self._release, self._log_if_not_current)
            self._stop_renewing()
            self._grants[0].wake()
            for grant in self._grants:
                grant.in_use.clear()
        return self._release

    def _log_if_not_current(self, release: asyncio.Future[ReleaseOutcome]) -> None:
        """Logs a loss that only the reply to the release has revealed."""
        if _has_outcome(release) and release.result() is ReleaseOutcome.NOT_CURRENT:
            _log.warning("lost %r: the server no longer had the grant when it was released", self)

    def _release_all(self, *, is_awaited: bool = False) -> asyncio.Future[ReleaseOutcome]:
        """Sends a release for every grant, and returns their combined outcome. Unlike :meth:`_release_once`, it does so
        at each call, and leaves the hold's state alone. With ``is_awaited``, the release of a single grant may start
        only when its future is passed to ``_eager.shield``, which saves turns of the loop."""
        backend, first = self._binding.backend(), self._grants[0]
        if len(self._grants) == 1:
            return backend.release(first.key, first.token, first, is_awaited=is_awaited)
        releases = [backend.release(grant.key, grant.token, grant) for grant in self._grants]
        combined = asyncio.ensure_future(_combine(releases))
        # The backend logs each failure. Fetch the exception, so that asyncio does not log it again if nobody awaits
        # this.
        combined.add_done_callback(lambda task: task.cancelled() or task.exception())
        return combined

    def _release_in_background(self) -> None:
        """Starts the first release, if there is none yet, and does not wait for it."""
        with contextlib.suppress(Error):
            self._release_once()

    async def _release_after_work(self) -> bool:
        """Releases the lock at the end of a block. Returns whether it was held for as long as the work needed it. A
        release that fails is no loss."""
        try:
            outcome = await self._release_now()
        except Error:
            outcome = ReleaseOutcome.OVER
        return not self._loss_before_release() and outcome is not ReleaseOutcome.NOT_CURRENT

    def _lock_lost(self) -> LockLost:
        return LockLost(self._explain("the lock was lost before the work was done"))

    def _explain(self, message: str, otherwise: str = "") -> str:
        """Returns ``message`` with the cause of the loss, or followed by ``otherwise`` if there was no loss."""
        return (
            f"{message}: {self._lost.explanation}"
            if self._loss_before_release() and self._lost
            else message + otherwise
        )


class Ticket(Hold):
    """A lock that is held until :meth:`remaining` is 0."""

    #: The run, if ``once`` holds this ticket.
    run: Run | None = None

    @property
    def key(self) -> str:
        """The lock's name."""
        return self._grants[0].key.decode()

    @property
    def token(self) -> int:
        """The fencing token. Pass it with each write to what the lock protects; the receiver must refuse a
        token that is less than one it has seen."""
        return self._grants[0].token

    @property
    def slot(self) -> int | None:
        """The lowest number from 0 that no other holder had, which is below ``permits``. Use it to choose a resource
        from a pool. It is None if the servers are too old to assign slots."""
        return self._grants[0].slot

    def __repr__(self) -> str:
        return f"{type(self).__name__}(key={self.key!r}, token={self.token}, remaining={self._peek_remaining():.3f})"


class TicketSet(Hold):
    """Several locks. They are lost when one of them is, and released together."""

    @property
    def tokens(self) -> dict[str, int]:
        """The fencing token of each key."""
        return {grant.key.decode(): grant.token for grant in self._grants}

    @property
    def slots(self) -> dict[str, int]:
        """The slot of each key that has one, see :attr:`Ticket.slot`."""
        return {grant.key.decode(): grant.slot for grant in self._grants if grant.slot is not None}

    def __repr__(self) -> str:
        return f"TicketSet(tokens={self.tokens}, remaining={self._peek_remaining():.3f})"


class Leadership(Ticket):
    """A won election, which renews itself. ``async with`` runs a block like :meth:`Client.lock`, and then resigns."""

    _has_resigned = False

    @property
    def loss(self) -> Loss | None:
        """Like :attr:`Ticket.loss`, and ``RELEASED`` once the leader has resigned."""
        return Loss.RELEASED if self._has_resigned else super().loss

    def resign(self) -> Coroutine[Any, Any, ReleaseOutcome]:
        """Gives the lost signal, and then lets the next candidate lead. A block in another task is cancelled, and ends
        without an error."""
        # Not a coroutine function, because `wait_for` and `gather` would run that in another task than the caller's.
        return self._resign(_current_task())

    async def _resign(self, caller: object) -> ReleaseOutcome:
        """Stops a running block, and releases the lock. ``caller`` is the task that has called :meth:`resign`."""
        self._check_process("release")
        if self._is_in_block:
            self._guard.stop_for(caller)
        return await self._release_unchecked()

    async def __aenter__(self) -> Self:
        self._guard = BlockGuard(self)
        await self._guard.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool | None:
        return await self._guard.__aexit__(kind, error, traceback)

    def _release_once(
        self, release: Callable[[], asyncio.Future[ReleaseOutcome]] | None = None
    ) -> asyncio.Future[ReleaseOutcome]:
        # A leader's work may be in any thread or task, so every release gives the signal.
        if self._release is None and not self._loss_before_release():
            self._has_resigned = True
        return super()._release_once(release)

    @staticmethod
    def _lease_needed(request: Request) -> float:
        # A candidate needs only the margin, which is at most half the lease. The work budget can be the whole lease,
        # and no grant arrives with that much left. `elect` would then give back each grant and retry for ever.
        return max(request.margin, 0)

    def _start_renewing(self, request: Request) -> None:
        super()._start_renewing(request)
        # The standby thread would keep a leader whose loop hangs in office for ever.
        if self._binding.standby is not None:
            self._binding.standby.start(Watchdog(self._grants[0], self._wants_renewal, self._binding.loop))


def _has_outcome(release: asyncio.Future[ReleaseOutcome]) -> bool:
    """Returns whether a release has ended with a result, and not with an error or a cancellation."""
    return release.done() and not release.cancelled() and not release.exception()


async def _combine(releases: list[asyncio.Future[ReleaseOutcome]]) -> ReleaseOutcome:
    """Waits for all releases, and returns the worst outcome: a lost grant, then an error, then ``OVER``."""
    outcomes = await asyncio.gather(*releases, return_exceptions=True)
    if ReleaseOutcome.NOT_CURRENT in outcomes:
        return ReleaseOutcome.NOT_CURRENT
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
    return ReleaseOutcome.OVER if ReleaseOutcome.OVER in outcomes else ReleaseOutcome.RELEASED


class BlockGuard:
    """Cancels a block when the lock is lost, and releases the lock after it, except in a child forked meanwhile.

    It turns its own cancellation into :class:`LockLost`, or swallows it after a resignation. Any other cancellation
    passes. From Python 3.11 on, the guard tells them apart by the task's count of pending cancellations.

    It is a class because a context manager that is made of an asynchronous generator would cost several times as
    much."""

    def __init__(self, ticket: Hold) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._ticket, self._task = ticket, task
        #: True once this guard has cancelled the block, for a loss or a resignation.
        self._is_cancelled = False
        #: The number of cancellations that were pending before the block began.
        self._earlier_cancellations = _cancellations(task)
        # The guard cancels from the block's own context. An enclosing `once` then knows that the cancellation came from
        # inside its work, and not from its caller (see _call/cancellation.py).
        self._context = contextvars.copy_context()

    async def __aenter__(self) -> None:
        ticket = self._ticket
        ticket._enter_block()
        self._alarm = Alarm(ticket._binding.call_later, ticket._grants, ticket._until_lost_or_released, self._cancel)

    async def __aexit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        """Releases the lock, and decides how the ``async with`` statement ends:

        - The block returned: :class:`LockLost` if the lock was lost, and otherwise nothing.
        - This guard alone cancelled it (``is_interrupted``): :class:`LockLost` after a loss. After a resignation, the
          result True swallows the cancellation.
        - It raised anything else, including another's cancellation: that exception passes."""
        ticket = self._ticket
        ticket._is_in_block = False
        self._alarm.cancel()
        # The alarm refers to this object, which would be a reference cycle.
        del self._alarm
        # Withdraw the guard's own cancellation. If that leaves no new one, nobody else has cancelled the block.
        is_only_ours = self._is_cancelled and _uncancel(self._task) <= self._earlier_cancellations
        is_interrupted = is_only_ours and isinstance(error, asyncio.CancelledError)
        if os.getpid() != ticket._process:
            return False
        if error is not None:
            ticket._release_in_background()
            # The lock was lost, so do not wait for the release: the cluster may be unreachable.
            if self._is_cancelled and ticket._loss_before_release():
                if is_interrupted:
                    raise ticket._lock_lost() from None
                return False
            if not is_interrupted:
                # The block's own exception passes. A coroutine that is being closed may not await anything.
                if not isinstance(error, GeneratorExit):
                    # The exception may end the program, and with it a release in the background. So wait for the
                    # release.
                    await self._release_after_work()
                return False
        if not await self._release_after_work():
            raise ticket._lock_lost() from None
        return True

    async def _release_after_work(self) -> bool:
        """Like :meth:`Hold._release_after_work`, but it postpones a cancellation that arrives during the release until
        the caller's next ``await``. The work has ended, so the cancellation must not replace its result."""
        before = _cancellations(self._task)
        try:
            return await self._ticket._release_after_work()
        except asyncio.CancelledError as error:
            # Postpone only a cancellation that was requested since the block began. An older one has already been
            # postponed once, and a loop of blocks must not do that for ever. Before Python 3.11 the count is always 0,
            # so every cancellation is raised at once.
            if (count := _cancellations(self._task)) <= self._earlier_cancellations:
                raise
            # `min(...)` is the count without this cancellation, which may have been requested before the release began.
            # `error.args` has its message, if any.
            asyncio.get_running_loop().call_soon(_cancel_again, self._task, min(before, count - 1), *error.args[:1])
            return not self._ticket._loss_before_release()

    def stop_for(self, caller: object) -> None:
        """Cancels the block for a resignation by the task ``caller``. It does nothing if the block itself is resigning,
        or before Python 3.11 if the block is already being cancelled."""
        if caller is not self._task and not _would_merge_cancellations(self._task):
            self._cancel()

    def _cancel(self) -> None:
        """Cancels the block once. The alarm also fires at a release, which must not cancel it."""
        if self._ticket._release is None and not self._is_cancelled:
            self._is_cancelled = True
            self._context.run(self._task.cancel)


def _current_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        # Another thread passes the coroutine to the loop.
        return None


def _would_merge_cancellations(task: Any) -> bool:
    """Returns whether the task has a pending cancellation that a second one would merge with. The guard would then
    swallow both. From Python 3.11 on this cannot happen, because tasks count their cancellations."""
    if hasattr(task, "uncancel"):
        return False
    return bool(task._must_cancel or (task._fut_waiter is not None and task._fut_waiter.cancelled()))


def _cancellations(task: Any) -> int:
    """Returns the number of cancellations that are not withdrawn. Before Python 3.11 it is unknown, and 0."""
    return int(task.cancelling()) if hasattr(task, "cancelling") else 0


def _cancel_again(task: asyncio.Task[Any], older: int, message: object = None) -> None:
    """Delivers a postponed cancellation, if the task still counts more than ``older`` pending ones. It may not, because
    a timeout withdraws its own cancellation when it ends."""
    if _cancellations(task) > older and task.cancel(message):
        # This cancellation was counted when it first came, and must not count twice.
        _uncancel(task)


def _uncancel(task: Any) -> int:
    """Withdraws one cancellation, and returns :func:`_cancellations`."""
    return int(task.uncancel()) if hasattr(task, "uncancel") else 0
