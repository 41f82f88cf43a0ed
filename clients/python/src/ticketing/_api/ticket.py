"""Locks that are held, and the block that runs under them."""

from __future__ import annotations

import asyncio
import contextlib
import os
import weakref
from collections.abc import AsyncIterator, Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any

from .._backend import Backend, ReleaseOutcome
from .._call.request import Request
from .._errors import Closed, Error, LeaseOver, LockLost
from .._lease.grant import Grant, Loss
from .._lease.renewal import Renewal

if TYPE_CHECKING:
    from typing_extensions import Self

#: Seconds between two checks of the clock that leases are counted on: timers stop while a machine sleeps.
LEASE_CHECK_INTERVAL = 1.0

#: Seconds for which a call of ``renew`` is tried.
RENEW_TIMEOUT = 5.0


class Hold:
    """One or more locks that are held until :meth:`remaining` is 0."""

    def __init__(self, backend: Callable[[], Backend], grants: list[Grant]) -> None:
        self._backend = backend
        self._grants = grants
        self._renewals: list[Renewal] = []
        self._process = os.getpid()
        #: The first release, which decides whether the lock was held until the end of the work.
        self._release: asyncio.Future[ReleaseOutcome] | None = None
        self._loss_before_release: Loss | None = None
        self._is_released_in_time = False

    def remaining(self) -> float:
        """Returns the seconds for which the lock is surely still held: 0 once a release has started."""
        return self._lease_left() if self._release is None else 0.0

    @property
    def loss(self) -> Loss | None:
        """The reason why the lock was lost; None while it is held, and after a release in time. A loss is final."""
        if self._release is not None:
            return self._loss_before_release
        return next(filter(None, (grant.loss() for grant in self._grants)), None)

    async def lost(self) -> Loss | None:
        """Waits until the lock is lost, and returns the reason. Returns None if it is released before."""
        await self._wait_while(self.remaining)
        return self.loss

    async def lease_over(self) -> None:
        """Returns when the lease has expired, on a clock that continues while the machine sleeps. A release
        does not end this wait."""
        await self._wait_while(self._lease_left)

    async def renew(self) -> None:
        """Starts a new lease under the same token. It is tried for 5 s. :class:`LockLost` is raised if the lock is no
        longer held. After any other error the current lease still counts."""
        if os.getpid() != self._process:
            raise Closed("the ticket belongs to the parent process, which alone may renew it")
        if self.remaining() > 0:
            backend = self._backend()
            deadline = asyncio.get_running_loop().time() + min(RENEW_TIMEOUT, self.remaining())
            renewals = (backend.renew(grant, deadline) for grant in self._grants)
            for error in await asyncio.gather(*renewals, return_exceptions=True):
                if error is not None and self.remaining() > 0:
                    raise error
        if self.remaining() == 0:
            raise LockLost(f"the lock is no longer held: {self.loss.value if self.loss else 'it was released'}")

    async def release(self) -> ReleaseOutcome:
        """Releases the lock. It is tried for 5 s, even if the caller is cancelled. After an error the lock ends
        with its lease."""
        return await asyncio.shield(self._release_once() if self._release is None else self._release_all())

    def _lease_left(self) -> float:
        return min(grant.remaining() for grant in self._grants)

    async def _wait_while(self, seconds_left: Callable[[], float]) -> None:
        while seconds_left() > 0:
            waiter = asyncio.get_running_loop().create_future()
            for grant in self._grants:
                grant.waiters.add(waiter)
            try:
                await asyncio.wait([waiter], timeout=min(seconds_left(), LEASE_CHECK_INTERVAL))
            finally:
                for grant in self._grants:
                    grant.waiters.discard(waiter)

    def _start_renewing(self, request: Request) -> None:
        reference = weakref.ref(self)

        def is_wanted() -> bool:
            hold = reference()
            return hold is not None and hold.remaining() > 0

        self._renewals = [Renewal(self._backend(), grant, is_wanted, request) for grant in self._grants]

    def _stop_renewing(self) -> None:
        while self._renewals:
            self._renewals.pop().stop()

    def _release_once(self) -> asyncio.Future[ReleaseOutcome]:
        if self._release is None:
            self._loss_before_release = self.loss
            self._is_released_in_time = self._loss_before_release is None
            self._release = self._release_all()
            # A forked child must leave its copy of the parent's event loop alone.
            if os.getpid() == self._process:
                self._stop_renewing()
                self._grants[0].wake()
        return self._release

    def _release_all(self) -> asyncio.Future[ReleaseOutcome]:
        releases = [self._backend().release(grant.key, grant.token) for grant in self._grants]
        if len(releases) == 1:
            return releases[0]
        combined = asyncio.ensure_future(_combine(releases))
        # Each failure is logged, so none needs to be awaited.
        combined.add_done_callback(lambda task: task.cancelled() or task.exception())
        return combined

    def _release_in_background(self) -> None:
        with contextlib.suppress(Error):
            self._release_once()

    async def _finish(self) -> bool:
        """Releases the lock unless the work did. Returns whether it was held until its release."""
        try:
            outcome = await asyncio.shield(self._release_once())
        except Error:
            outcome = ReleaseOutcome.OVER
        # The server's answer decides. Without one, the client's clock does.
        return self._is_released_in_time if outcome is ReleaseOutcome.OVER else outcome is ReleaseOutcome.RELEASED

    def _explain(self, message: str) -> str:
        return message if self.loss is None else f"{message}: {self.loss.value}"


class Ticket(Hold):
    """A lock that is held until :meth:`remaining` is 0."""

    @property
    def key(self) -> str:
        """The lock's name."""
        return self._grants[0].key.decode()

    @property
    def token(self) -> int:
        """The fencing token. Pass it with each write to what the lock protects; the receiver must refuse a
        token that is less than one it has seen."""
        return self._grants[0].token

    def __repr__(self) -> str:
        return f"{type(self).__name__}(key={self.key!r}, token={self.token}, remaining={self.remaining():.3f})"


class MultiTicket(Hold):
    """Several locks. They are lost when one of them is, and released together."""

    @property
    def tokens(self) -> dict[str, int]:
        """The fencing token of each key."""
        return {grant.key.decode(): grant.token for grant in self._grants}

    def __repr__(self) -> str:
        return f"MultiTicket(tokens={self.tokens}, remaining={self.remaining():.3f})"


class Leadership(Ticket):
    """A won election, which renews itself. ``async with`` runs a block like :meth:`Client.lock`, and then resigns."""

    async def resign(self) -> ReleaseOutcome:
        """Lets the next candidate lead."""
        return await self.release()

    async def __aenter__(self) -> Self:
        self._block = holding(self)
        await self._block.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._block.__aexit__(kind, error, traceback)


async def _combine(releases: list[asyncio.Future[ReleaseOutcome]]) -> ReleaseOutcome:
    outcomes = await asyncio.gather(*releases, return_exceptions=True)
    if ReleaseOutcome.NOT_CURRENT in outcomes:
        return ReleaseOutcome.NOT_CURRENT
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
    return ReleaseOutcome.OVER if ReleaseOutcome.OVER in outcomes else ReleaseOutcome.RELEASED


@contextlib.asynccontextmanager
async def holding(ticket: Hold) -> AsyncIterator[None]:
    """Cancels the block when the lock is lost, and releases the lock after it."""
    block = asyncio.current_task()
    assert block is not None
    is_expired = False

    async def cancel_when_expired() -> None:
        nonlocal is_expired
        await ticket.lost()
        if ticket._release is None:
            is_expired = True
            block.cancel()

    watch = asyncio.get_running_loop().create_task(cancel_when_expired())
    try:
        yield
    except BaseException as error:
        watch.cancel()
        ticket._release_in_background()
        if is_expired:
            if not _uncancel(block) and isinstance(error, asyncio.CancelledError):
                raise LeaseOver(ticket._explain("the lease ended before the work did")) from None
        elif not isinstance(error, GeneratorExit):
            # The exception may end the program, and with it a release in the background.
            await ticket._finish()
        raise
    watch.cancel()
    if is_expired:
        _uncancel(block)
    if not await ticket._finish():
        raise LockLost(ticket._explain("the lock was lost before the work was done"))


def _uncancel(task: asyncio.Task[Any]) -> bool:
    """Undoes one cancellation. Returns whether there is another one, which is not ours. Before Python 3.11 that is
    not known."""
    uncancel = getattr(task, "uncancel", None)
    return uncancel is not None and uncancel() > 0
