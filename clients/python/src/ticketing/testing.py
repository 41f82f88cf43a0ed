"""Clients whose locks live in memory, for testing programs that use locks.

They are real clients in everything but the network: the same checks, blocks, errors and growing tokens. Leases expire
in real time, or when the test calls ``expire``.
"""

from __future__ import annotations

import asyncio
from collections import deque

from . import _clock, blocking
from ._backend import Grant, ReleaseOutcome
from ._client import Client
from ._errors import Closed, LockTimeout
from ._runner import Runner

__all__ = ["BlockingMemoryClient", "MemoryClient"]


class MemoryClient(Client):
    """A :class:`ticketing.Client` with a lock table of its own."""

    def __init__(self) -> None:
        self._table = _Table()
        self._set_up(lambda: self._table)

    def expire(self, key: str) -> bool:
        """Ends the lease on ``key`` now, as if its time had passed. Returns whether the lock was held."""
        return self._table.expire(key.encode())


class BlockingMemoryClient(blocking.Client):
    """A :class:`ticketing.blocking.Client` with a lock table of its own."""

    def __init__(self) -> None:
        self._memory = MemoryClient()
        self._runner = Runner(self._memory)

    def expire(self, key: str) -> bool:
        """Ends the lease on ``key`` now, as if its time had passed. Returns whether the lock was held."""

        async def expire() -> bool:
            return self._memory.expire(key)

        return self._runner.run(expire)


class _Table:
    """The backend. The first waiter of a key waits for its holder, the others for their turn."""

    def __init__(self) -> None:
        self._held: dict[bytes, Grant] = {}
        self._queues: dict[bytes, deque[object]] = {}
        self._changed: asyncio.Future[None] | None = None
        self._token = 0
        self._is_closed = False

    async def acquire(self, key: bytes, wait_s: int, lease_s: int) -> Grant:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + wait_s
        queue, place = self._queues.setdefault(key, deque()), object()
        queue.append(place)
        try:
            while not self._is_closed:
                holder = self._holder(key)
                if holder is None and queue[0] is place:
                    self._token += 1
                    self._held[key] = Grant(key, self._token, lease_s, _clock.now())
                    return self._held[key]
                left = deadline - loop.time()
                if left <= 0:
                    raise LockTimeout("others held the lock until the wait was over")
                self._changed = self._changed or loop.create_future()
                await asyncio.wait([self._changed], timeout=left if holder is None else min(left, holder.remaining()))
            raise Closed("the client is closed")
        finally:
            queue.remove(place)
            self._notify()

    def release(self, key: bytes, token: int) -> asyncio.Future[ReleaseOutcome]:
        holder = self._holder(key)
        is_current = holder is not None and holder.token == token
        if is_current:
            del self._held[key]
            self._notify()
        outcome: asyncio.Future[ReleaseOutcome] = asyncio.get_running_loop().create_future()
        outcome.set_result(ReleaseOutcome.RELEASED if is_current else ReleaseOutcome.NOT_CURRENT)
        return outcome

    def expire(self, key: bytes) -> bool:
        holder = self._holder(key)
        if holder is not None:
            holder.expire()
            self._notify()
        return holder is not None

    async def wait_ready(self, timeout: float) -> None:
        """A table is always ready."""

    async def drain(self) -> None:
        """Releases take effect at once."""

    async def close(self) -> None:
        self._is_closed = True
        self._notify()

    def abandon(self) -> None:
        self._changed = None

    def _holder(self, key: bytes) -> Grant | None:
        grant = self._held.get(key)
        return grant if grant is not None and grant.remaining() > 0 else None

    def _notify(self) -> None:
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None
