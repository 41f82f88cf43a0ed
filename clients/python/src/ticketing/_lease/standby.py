"""Renews the leases of an asyncio client whose event loop is too busy to do it.

Handles: an application that blocks its loop. Calls and renewals run in that loop, which saves two thread switches for
each call. A thread checks each renewed lease a little later, and renews it over connections of its own if the loop has
not. Renewals only ever extend a lease, so it is harmless if both send one.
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

#: The share of its lease for which a new grant waits before the thread takes it. Most are released by then.
COLLECT_FOR = 1 / 20

#: The share of a lease's usable time after which the thread renews. The application's loop is due at a third.
DUE_AFTER = 1 / 2

#: One thread serves all clients of a process.
_RUNNER = Runner()


class Standby:
    """The standby renewals of one client. It connects when the first of them is due."""

    def __init__(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        self._backend: Backend | None = None
        self._new: dict[Grant, Callable[[], bool]] = {}
        #: Seconds within which the thread takes the new grants.
        self._taken_within = math.inf
        self._is_used = False
        self._closing: asyncio.Task[None] | None = None

    def add(self, grant: Grant, is_wanted: Callable[[], bool]) -> None:
        self._new[grant] = is_wanted
        delay = grant.lease_s * COLLECT_FOR
        if delay < self._taken_within:
            self._taken_within, self._is_used = delay, True
            # Some versions of Python start no thread once the main thread has returned.
            with contextlib.suppress(RuntimeError, Closed):
                _RUNNER.submit(lambda: asyncio.get_running_loop().call_later(delay, self._take_new))

    def discard(self, grant: Grant) -> None:
        """Spares the thread a grant that is no longer wanted."""
        self._new.pop(grant, None)

    def start(self, watchdog: Watchdog) -> None:
        """Runs a watchdog in the thread. If that cannot start, it renews nothing either."""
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
        # First, so that a grant that is added meanwhile is either taken below or starts another round.
        self._taken_within = math.inf
        while True:
            try:
                grant, is_wanted = self._new.popitem()
            except KeyError:
                return
            if is_wanted():
                Renewal(self._connect, grant, is_wanted, DUE_AFTER)

    def _connect(self) -> Backend:
        self._backend = self._backend or self._create_backend()
        return self._backend
