"""Renews the leases of an asyncio client whose event loop is too busy to do it.

Calls and renewals run in the application's loop, which saves two thread switches for each call. But the application may
block that loop. So a *standby* thread checks each renewed lease a little later. With the defaults, a lock counts as
lost 20 s after its last renewal: that is its *lost signal*. The loop renews after 6.7 s, and the thread after 10 s if
the loop has not. The thread uses connections of its own. Renewals only ever extend a lease, so it is harmless if both
send one.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable

from .._backend import Backend
from .._errors import Closed
from .._runner import Runner
from .grant import Grant
from .renewal import Renewal
from .watchdog import Watchdog

#: The share of its lease for which a new grant waits before the thread takes it on. Most are released by then.
COLLECT_FOR = 1 / 20

#: The share of the time until the lost signal after which the thread renews. The application's loop does at a third.
DUE_AFTER = 1 / 2

#: One thread serves all clients of a process.
_RUNNER = Runner()


class Standby:
    """The standby renewals of one client. It connects when the first of them is due."""

    def __init__(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        self._backend: Backend | None = None
        #: The grants that the thread has not taken on yet, each with its ``is_wanted``. Both threads use this.
        self._new: dict[Grant, Callable[[], bool]] = {}
        #: The delay with which :meth:`_take_new` was scheduled; infinite if it is not scheduled.
        self._taken_within = math.inf
        #: True once a grant was added, so the thread may have connections to close.
        self._is_used = False
        self._closing: asyncio.Task[None] | None = None

    def add(self, grant: Grant, is_wanted: Callable[[], bool]) -> None:
        """Has the thread back up the renewals of ``grant``, for as long as ``is_wanted`` returns True."""
        self._new[grant] = is_wanted
        delay = grant.lease_s * COLLECT_FOR
        # Wake the thread only if it is not already going to take the new grants soon enough.
        if delay < self._taken_within:
            self._taken_within, self._is_used = delay, True
            # Some versions of Python start no thread once the main thread has returned.
            with contextlib.suppress(RuntimeError, Closed):
                _RUNNER.submit(lambda: asyncio.get_running_loop().call_later(delay, self._take_new))

    def discard(self, grant: Grant) -> None:
        """Spares the thread a grant that is no longer wanted."""
        self._new.pop(grant, None)

    def start(self, watchdog: Watchdog) -> None:
        """Runs a watchdog in the thread, which ends an election's leadership if the application's loop hangs. If the
        thread cannot start, it renews nothing either, so no watchdog is needed."""
        with contextlib.suppress(RuntimeError, Closed):
            _RUNNER.submit(watchdog.check)

    def close(self) -> None:
        """Closes the connections in the background. No grant may be wanted any more. A finalizer may call this."""
        if self._is_used:
            _RUNNER.post(self._close)

    def _close(self) -> None:
        if self._backend is not None:
            self._closing = asyncio.ensure_future(self._backend.close())

    def _take_new(self) -> None:
        """Runs in the thread, and starts a renewal for each new grant that is still wanted."""
        # Reset this first, so that a grant that is added meanwhile is either taken below or schedules another round.
        self._taken_within = math.inf
        while True:
            try:
                grant, is_wanted = self._new.popitem()
            except KeyError:
                return
            if is_wanted():
                Renewal(self._connect, grant, is_wanted, DUE_AFTER)

    def _connect(self) -> Backend:
        """Returns the thread's own backend, which is created at its first use."""
        self._backend = self._backend or self._create_backend()
        return self._backend
