"""Ties a client and its tickets to one event loop at a time, and to one process."""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from typing import Protocol

from .. import _forks
from .._backend import Backend
from .._call.holdings import Holdings
from .._connection.timers import Timer, Timers
from .._errors import Closed
from .._lease.standby import Standby
from .._runner import INHERITED

#: The number of runs whose warnings a client does not repeat.
WARNED_RUNS_MAX = 64

_BINDINGS: weakref.WeakSet[Binding] = weakref.WeakSet()


class JobCall(Protocol):
    """A call of ``once``, as closing sees it."""

    #: True once its run has begun.
    has_begun: bool

    def limit_finish(self) -> None:
        """Notes that the client closes."""


class Binding:
    """What a client shares with its tickets."""

    def __init__(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        self._bound: tuple[asyncio.AbstractEventLoop, Backend] | None = None
        #: None if the event loop is the client's own, which the application cannot block.
        self.standby: Standby | None = Standby(create_backend)
        self.holdings = Holdings()
        self._timers: Timers | None = None
        #: The record keys of the last runs that got a warning from the server.
        self.warned_runs: deque[str] = deque(maxlen=WARNED_RUNS_MAX)
        #: The calls of ``once`` in progress. Their callers' threads add and remove them.
        self.jobs: set[JobCall] = set()
        #: True from the first call of :meth:`close`. Only the jobs that have begun continue.
        self.is_closing = False
        self.is_closed = False
        _BINDINGS.add(self)

    def backend(self) -> Backend:
        """Returns the backend of the running event loop."""
        if self.is_closed:
            raise Closed("the client is closed")
        _forks.check()
        loop = asyncio.get_running_loop()
        if self._bound is not None:
            bound_loop, backend = self._bound
            if bound_loop is loop:
                return backend
            if not bound_loop.is_closed():
                raise RuntimeError("the client belongs to another event loop: create one client for each loop")
            backend.abandon()
        self._bound = loop, self._create_backend()
        return self._bound[1]

    def loop(self) -> asyncio.AbstractEventLoop:
        """Returns the event loop in which the client was last used. Any thread may call this after the first use."""
        assert self._bound is not None
        return self._bound[0]

    def call_later(self, delay: float, callback: Callable[[], object]) -> Timer:
        """Sets a timeout of a ticket in the running event loop. It costs little if the ticket is released soon."""
        loop, timers = asyncio.get_running_loop(), self._timers
        if timers is None or timers.loop is not loop:
            timers = self._timers = Timers()
        return timers.call_at(loop.time() + delay, callback)

    async def drain(self) -> None:
        if self._bound is not None:
            await self.backend().drain()

    async def close(self) -> bool:
        """Returns False if the connections stay open for a job. Each job calls this again when it has ended."""
        _forks.check()
        # First, so that a job that ends meanwhile is either gone below, or sees this.
        self.is_closing = True
        if running := [job for job in tuple(self.jobs) if job.has_begun]:
            self.backend().end_calls()
            for job in running:
                job.limit_finish()
            await self.drain()
            return False
        try:
            if self._bound is not None and not self.is_closed:
                await self.backend().close()
        finally:
            self.is_closed = True
            if self.standby is not None:
                self.standby.close()
        return True


def _unbind_in_child() -> None:
    for binding in _BINDINGS:
        INHERITED.append((binding._bound, binding.standby))
        binding._bound, binding.jobs, binding.is_closed = None, set(), binding.is_closing
        binding.holdings = Holdings()
        binding.standby = binding.standby and Standby(binding._create_backend)


_forks.on_fork(_unbind_in_child)
