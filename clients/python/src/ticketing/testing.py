"""Clients whose locks live in memory, for testing programs that use locks.

They are real clients in everything but the network: the same checks, blocks, errors, renewals, shared locks,
watches and growing tokens. Leases expire in real time, or when the test calls ``expire`` or ``force_release``.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from typing import NamedTuple

from . import blocking
from ._api.client import Client
from ._backend import Holder, ReleaseOutcome, State
from ._call.request import Request
from ._errors import Closed, LockTimeout
from ._lease import clock as _clock
from ._lease.grant import Grant, Loss
from ._runner import Runner

__all__ = ["BlockingMemoryClient", "MemoryClient"]


class MemoryClient(Client):
    """A :class:`ticketing.Client` with a lock table of its own."""

    def __init__(self) -> None:
        self._table = _Table()
        self._set_up(lambda: self._table)

    def expire(self, key: str) -> bool:
        """Ends the leases on ``key`` now, as if their time had passed. Returns whether the lock was held."""
        return self._table.end(key.encode(), Loss.EXPIRED)

    def force_release(self, key: str) -> bool:
        """Takes ``key`` from its holders, as an operator can. Returns whether the lock was held."""
        return self._table.end(key.encode(), Loss.REFUSED)


class BlockingMemoryClient(blocking.Client):
    """A :class:`ticketing.blocking.Client` with a lock table of its own."""

    def __init__(self) -> None:
        self._memory = MemoryClient()
        self._runner = Runner(self._memory)

    def expire(self, key: str) -> bool:
        """Ends the leases on ``key`` now, as if their time had passed. Returns whether the lock was held."""

        async def expire() -> bool:
            return self._memory.expire(key)

        return self._runner.run(expire)

    def force_release(self, key: str) -> bool:
        """Takes ``key`` from its holders, as an operator can. Returns whether the lock was held."""

        async def force_release() -> bool:
            return self._memory.force_release(key)

        return self._runner.run(force_release)


class _Entry(NamedTuple):
    grant: Grant
    request: Request


class _Table:
    """The backend. The first waiter of a key waits for its holders, the others for their turn."""

    def __init__(self) -> None:
        # The table tells a ticket directly that its lock has ended.
        self.spare_watches = 0
        self._held: dict[bytes, list[_Entry]] = {}
        self._queues: dict[bytes, deque[object]] = {}
        self._changed: asyncio.Future[None] | None = None
        self._token = 0
        self._is_closed = False

    def acquiring(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    async def acquire(self, key: bytes, request: Request) -> Grant:
        loop = asyncio.get_running_loop()
        queue, place = self._queues.setdefault(key, deque()), object()
        queue.append(place)
        try:
            while True:
                self._check_open()
                holders = self._holders(key)
                limit = min(each.limit for each in (request, *(holder.request for holder in holders)))
                if len(holders) < limit and queue[0] is place:
                    self._token += 1
                    grant = Grant(key, self._token, request.lease_s, _clock.now())
                    self._held[key] = [*holders, _Entry(grant, request)]
                    return grant
                if request.is_immediate or loop.time() >= request.deadline:
                    raise LockTimeout("others held the lock until the wait was over")
                await self._wait_for_change(key, request.deadline)
        finally:
            queue.remove(place)
            self._notify()

    def give_back(self, grant: Grant) -> None:
        self.release(grant.key, grant.token)

    async def renew(self, grant: Grant, deadline: float) -> None:
        self._check_open()
        if any(holder.grant is grant for holder in self._holders(grant.key)):
            grant.extend(_clock.now(), grant.lease_s, grant.lease_s)
        else:
            grant.end(Loss.REFUSED)

    async def poll(self, key: bytes, version: int, wait_s: int, deadline: float) -> State:
        while True:
            self._check_open()
            holders = [Holder(grant.token, request.label.decode()) for grant, request in self._holders(key)]
            current = hash(tuple(holders)) or 1
            if current != version:
                return current, holders
            await self._wait_for_change(key, deadline)

    def release(self, key: bytes, token: int) -> asyncio.Future[ReleaseOutcome]:
        holders = self._holders(key)
        self._held[key] = [holder for holder in holders if holder.grant.token != token]
        is_current = len(self._held[key]) < len(holders)
        self._notify()
        outcome: asyncio.Future[ReleaseOutcome] = asyncio.get_running_loop().create_future()
        outcome.set_result(ReleaseOutcome.RELEASED if is_current else ReleaseOutcome.NOT_CURRENT)
        return outcome

    def end(self, key: bytes, loss: Loss) -> bool:
        holders = self._holders(key)
        for holder in holders:
            holder.grant.end(loss)
        self._notify()
        return bool(holders)

    async def wait_ready(self, timeout: float) -> None:
        """A table is always ready."""

    async def drain(self) -> None:
        """Releases take effect at once."""

    async def close(self) -> None:
        self._is_closed = True
        self._notify()

    def abandon(self) -> None:
        self._changed = None

    def _check_open(self) -> None:
        if self._is_closed:
            raise Closed("the client is closed")

    def _holders(self, key: bytes) -> list[_Entry]:
        return [holder for holder in self._held.get(key, []) if holder.grant.remaining() > 0]

    async def _wait_for_change(self, key: bytes, deadline: float) -> None:
        """Returns at a change of the table, when a lease on ``key`` may have expired, or at the deadline."""
        loop = asyncio.get_running_loop()
        if self._changed is None or self._changed.get_loop() is not loop:
            self._changed = loop.create_future()
        timeout = min([deadline - loop.time(), *(holder.grant.remaining() for holder in self._holders(key))])
        await asyncio.wait([self._changed], timeout=None if timeout == math.inf else timeout)

    def _notify(self) -> None:
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None
