"""A lock that is held, and the block that runs under it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

from ._backend import Backend, Grant, ReleaseOutcome
from ._errors import Error, LeaseOver, LockLost


class Ticket:
    """A lock that is held until :meth:`remaining` is 0."""

    def __init__(self, backend: Callable[[], Backend], grant: Grant) -> None:
        self._backend = backend
        self._grant = grant
        #: The first release, which decides whether the lock was held until the end of the work.
        self._release: asyncio.Future[ReleaseOutcome] | None = None
        self._is_released_in_time = False

    @property
    def key(self) -> str:
        """The lock's name."""
        return self._grant.key.decode()

    @property
    def token(self) -> int:
        """The fencing token. Pass it with each write to what the lock protects; the receiver must refuse a
        token that is less than one it has seen."""
        return self._grant.token

    def remaining(self) -> float:
        """Returns the seconds for which the lock is surely still held: 0 once a release has started."""
        return self._grant.remaining() if self._release is None else 0.0

    async def lease_over(self) -> None:
        """Returns when the lease has expired, on a clock that continues while the machine sleeps. A release
        does not end this wait."""
        await self._grant.expired()

    async def release(self) -> ReleaseOutcome:
        """Releases the lock. It is tried for 5 s, even if the caller is cancelled. After an error the lock ends
        with its lease."""
        if self._release is None:
            return await asyncio.shield(self._release_once())
        return await asyncio.shield(self._backend().release(self._grant.key, self.token))

    def __repr__(self) -> str:
        return f"Ticket(key={self.key!r}, token={self.token}, remaining={self.remaining():.3f})"

    def _release_once(self) -> asyncio.Future[ReleaseOutcome]:
        if self._release is None:
            self._is_released_in_time = self.remaining() > 0
            self._release = self._backend().release(self._grant.key, self.token)
        return self._release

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


@contextlib.asynccontextmanager
async def holding(ticket: Ticket) -> AsyncIterator[None]:
    """Cancels the block when the lease expires, and releases the lock after it."""
    block = asyncio.current_task()
    assert block is not None
    is_expired = False

    async def cancel_when_expired() -> None:
        nonlocal is_expired
        await ticket.lease_over()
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
                raise LeaseOver("the lease ended before the work did") from None
        elif not isinstance(error, GeneratorExit):
            # The exception may end the program, and with it a release in the background.
            await ticket._finish()
        raise
    watch.cancel()
    if is_expired:
        _uncancel(block)
    if not await ticket._finish():
        raise LockLost("the lock was lost before the work was done")


def _uncancel(task: asyncio.Task[Any]) -> bool:
    """Undoes one cancellation. Returns whether there is another one, which is not ours. Before Python 3.11 that is
    not known."""
    uncancel = getattr(task, "uncancel", None)
    return uncancel is not None and uncancel() > 0
