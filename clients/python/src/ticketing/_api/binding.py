"""Ties a client and its tickets to one event loop at a time, and to one process.

Handles: a client that is dropped without ``close``, whose thread and connections would stay for ever. Only the client
and its tickets refer to their binding, and a renewal keeps its ticket alive. So once the binding is collected, nobody
can make another call, and no lock is being renewed. The connections then close as soon as the releases that continue in
the background have ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import sys
import warnings
import weakref
from collections import deque
from collections.abc import Callable
from typing import Protocol

from .. import _eager, _forks
from .._backend import Backend
from .._call.holdings import Holdings
from .._connection.timers import Timer, Timers
from .._errors import Closed
from .._lease.standby import Standby
from .._runner import INHERITED, Runner

#: The number of runs whose warnings a client does not repeat.
WARNED_RUNS_MAX = 64

#: Seconds between two checks whether a dropped client still owes a release.
IDLE_CHECK_PAUSE = 0.1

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
        self._runner: Runner | None = None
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

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # This runs in any thread, which may hold any lock. So it only hands the closing to the event loop.
        if is_finalizing() or self.is_closing or _forks.is_pending():
            return
        bound, runner = self._bound, self._runner

        def close_later() -> None:
            _eager.Flow(_close_when_idle(bound[1] if bound else None, runner), asyncio.get_running_loop()).start()

        if self.standby is not None:
            self.standby.close()
        if runner is not None:
            if not runner.post(close_later):
                return
        elif bound is not None:
            # The sockets of a closed loop are garbage too.
            with contextlib.suppress(RuntimeError):
                bound[0].call_soon_threadsafe(close_later)
        else:
            return
        advice = "share one client across the program, or close each one"
        warnings.warn(f"a Ticketing client was dropped without close(): {advice}", ResourceWarning, stacklevel=2)

    def use_own_thread(self) -> Runner:
        """Returns the runner in whose event loop all calls must then be made."""
        self.standby, self._runner = None, Runner()
        return self._runner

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
            backend.close_without_loop()
        # The connections outlive this call. With its context, they would keep alive a client that is stored there.
        backend = contextvars.Context().run(self._create_backend)
        self._bound = loop, backend
        if self._runner is not None:
            self._runner.drain = backend.drain
        return backend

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

    async def close(self) -> bool:
        """Returns False if the connections stay open for a job. Each job calls this again when it has ended."""
        _forks.check()
        # First, so that a job that ends meanwhile is either gone below, or sees this.
        self.is_closing = True
        if running := [job for job in tuple(self.jobs) if job.has_begun]:
            self.backend().end_calls()
            for job in running:
                job.limit_finish()
            await self.backend().drain()
            return False
        try:
            if self._bound is not None and not self.is_closed:
                await self.backend().close()
        finally:
            self.is_closed = True
            if self.standby is not None:
                self.standby.close()
        return True


async def _close_when_idle(backend: Backend | None, runner: Runner | None) -> None:
    if backend is not None:
        while backend.is_in_demand():
            await asyncio.sleep(IDLE_CHECK_PAUSE)
        await backend.close()
    if runner is not None:
        runner.end()


def _unbind_in_child() -> None:
    for binding in _BINDINGS:
        INHERITED.append((binding._bound, binding.standby))
        binding._bound, binding.jobs, binding.is_closed = None, set(), binding.is_closing
        binding.holdings = Holdings()
        binding.standby = binding.standby and Standby(binding._create_backend)


_forks.on_fork(_unbind_in_child)
