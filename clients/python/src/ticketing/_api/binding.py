"""The state that a client shares with its tickets. It ties them to one event loop at a time, and to one process.

A :class:`Binding` creates the *backend*, which has the connections and sends the requests, at the first call, and again
in a new event loop or a forked child. It also closes the client.

A client that is dropped without ``close`` would keep its thread and connections for ever, so the binding has a
finalizer. Only the client and its tickets refer to their binding, and a renewal keeps its ticket alive. So once the
binding is collected, nobody can make another call, and no lock is being renewed. The connections then close as soon as
the releases in the background have ended.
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
        """Puts a time limit on the request that records the run, if it is in flight, because the client is closing."""


class Binding:
    """What a client shares with its tickets."""

    def __init__(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        #: The event loop in use, and its backend; None before the first call.
        self._bound: tuple[asyncio.AbstractEventLoop, Backend] | None = None
        #: Renews leases from another thread while the application's loop is blocked. None if the event loop is the
        #: client's own, which the application cannot block.
        self.standby: Standby | None = Standby(create_backend)
        #: The thread of a blocking client; None for an asyncio client.
        self._runner: Runner | None = None
        #: The grants that this client holds, to diagnose a call that waits for one of them.
        self.holdings = Holdings()
        self._timers: Timers | None = None
        #: The last runs, as ``key@id``, for which a warning from the server was logged.
        self.warned_runs: deque[str] = deque(maxlen=WARNED_RUNS_MAX)
        #: The calls of ``once`` in progress. Their callers' threads add and remove them.
        self.jobs: set[JobCall] = set()
        #: True from the first call of :meth:`close`. Only the jobs that have begun continue.
        self.is_closing = False
        #: True once the closing is complete.
        self.is_closed = False
        _BINDINGS.add(self)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # A finalizer runs in any thread, which may hold any lock. So this only hands the closing to the event loop.
        # `is_finalizing` is a default argument because the module's globals may be gone at shutdown.
        # `is_pending` is True in a forked child that still has its parent's state, which is not for the child to close.
        if is_finalizing() or self.is_closing or _forks.is_pending():
            return
        bound, runner = self._bound, self._runner

        def close_later() -> None:
            _eager.Flow(_close_when_idle(bound[1] if bound else None, runner), asyncio.get_running_loop()).start()

        if self.standby is not None:
            self.standby.close()
        if runner is not None:
            # A blocking client whose thread is not running has nothing to close.
            if not runner.post(close_later):
                return
        elif bound is not None:
            # This fails if the loop is closed. Its sockets are then garbage too, and close themselves.
            with contextlib.suppress(RuntimeError):
                bound[0].call_soon_threadsafe(close_later)
        else:
            # The client was never used, so there is nothing to close or to warn about.
            return
        advice = "share one client across the program, or close each one"
        warnings.warn(f"a Ticketing client was dropped without close(): {advice}", ResourceWarning, stacklevel=2)

    def use_own_thread(self) -> Runner:
        """Makes this the binding of a blocking client. Returns the runner in whose event loop all calls must then be
        made."""
        self.standby, self._runner = None, Runner()
        return self._runner

    def backend(self) -> Backend:
        """Returns the backend of the running event loop, and creates it if necessary."""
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
            # The earlier loop is closed, as after one `asyncio.run`, so the client moves to this one.
            backend.close_without_loop()
        # Create the backend in an empty context. Its connections outlive this call, and with the caller's context they
        # would keep alive a client that is stored there.
        backend = contextvars.Context().run(self._create_backend)
        self._bound = loop, backend
        if self._runner is not None:
            # At the program's exit, the runner waits with this for the last releases.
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
        """Closes the client. Returns False if the connections stay open for a running job. Each such job calls this
        again when it has ended."""
        _forks.check()
        # Set this first, so that a job that ends meanwhile in another thread is either gone below, or sees the flag.
        self.is_closing = True
        # While a job runs, end all other calls and deliver their releases, but keep the connections.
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
    """Closes what a dropped client has left behind, once its last releases have ended."""
    if backend is not None:
        while backend.is_in_demand():
            await asyncio.sleep(IDLE_CHECK_PAUSE)
        await backend.close()
    if runner is not None:
        runner.end()


def _unbind_in_child() -> None:
    """Resets each binding in a forked child, so that its next call makes new connections. The parent's jobs do not
    continue here, so a client that was closing is closed."""
    for binding in _BINDINGS:
        # Keep the parent's objects alive here, because their finalizers would disturb the parent's connections.
        INHERITED.append((binding._bound, binding.standby))
        binding._bound, binding.jobs, binding.is_closed = None, set(), binding.is_closing
        binding.holdings = Holdings()
        binding.standby = binding.standby and Standby(binding._create_backend)


_forks.on_fork(_unbind_in_child)
