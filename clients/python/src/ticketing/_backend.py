"""The interface between a client and the source of its locks: real servers, or a table in memory."""

from __future__ import annotations

import asyncio
import enum
from typing import Protocol

from . import _clock

#: Seconds between two checks of the clock that leases are counted on: timers stop while a machine sleeps.
LEASE_CHECK_INTERVAL = 1.0


class ReleaseOutcome(enum.Enum):
    """The result of a release."""

    #: The release ended the grant: the lock was held until then.
    RELEASED = "released"
    #: The grant had ended before: its lease was over, or its token had been released.
    NOT_CURRENT = "not current"
    #: The grant has ended, but it is unknown whether the lock was held until now. An earlier try of this
    #: release may have ended it.
    OVER = "over"


class Grant:
    """A lock that was granted. ``since`` is a moment that is surely not after the grant."""

    def __init__(self, key: bytes, token: int, lease_s: int, since: _clock.Reading) -> None:
        self.key = key
        self.token = token
        self._lease_s = lease_s
        self._since = since
        self._watchers: set[asyncio.Future[None]] = set()

    def remaining(self) -> float:
        """Returns the seconds that are surely left of the lease."""
        return max(0.0, self._lease_s - _clock.passed(self._since))

    def expire(self) -> None:
        """Ends the lease now."""
        self._lease_s = 0
        while self._watchers:
            self._watchers.pop().set_result(None)

    async def expired(self) -> None:
        """Returns when the lease has ended."""
        watcher = asyncio.get_running_loop().create_future()
        self._watchers.add(watcher)
        try:
            while self.remaining() > 0:
                await asyncio.wait([watcher], timeout=min(self.remaining(), LEASE_CHECK_INTERVAL))
        finally:
            self._watchers.discard(watcher)


class Backend(Protocol):
    """A source of locks. It belongs to the event loop in which it was created. All arguments are already checked."""

    async def acquire(self, key: bytes, wait_s: int, lease_s: int) -> Grant:
        """Acquires a lock. If the call is cancelled, a grant that arrives later is released."""

    def release(self, key: bytes, token: int) -> asyncio.Future[ReleaseOutcome]:
        """Starts a release, which continues whether or not it is awaited. Do not cancel the future."""

    async def wait_ready(self, timeout: float) -> None:
        """Returns once requests are served."""

    async def drain(self) -> None:
        """Waits, for a limited time, until no lock without a holder is left to release."""

    async def close(self) -> None:
        """Ends the acquires, drains, and frees all resources."""

    def abandon(self) -> None:
        """Frees what can be freed after the event loop was closed."""
