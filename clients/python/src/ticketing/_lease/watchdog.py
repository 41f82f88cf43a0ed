"""Ends the leadership of a program that has won an election, and whose event loop then hangs.

The *standby thread* renews leases while the application's loop is blocked. It would renew this leader's lock for ever,
and no candidate could take over from a leader that does nothing. So that thread also *probes* the application's loop,
by scheduling a callback in it. If none runs for three leases, the lock counts as lost. It is not released, because the
leader may still be at work. Its last lease runs out instead.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from . import clock
from .grant import Grant, Loss

#: The number of leases for which a leader's event loop may be blocked.
BLOCKED_LEASES_MAX = 3

#: The number of probes of the event loop in each lease.
PROBES_PER_LEASE = 10


class Watchdog:
    """Probes the loop that ``current_loop`` returns, until ``is_wanted`` returns False."""

    def __init__(
        self, grant: Grant, is_wanted: Callable[[], bool], current_loop: Callable[[], asyncio.AbstractEventLoop]
    ) -> None:
        self._grant = grant
        self._is_wanted = is_wanted
        self._current_loop = current_loop
        #: The time of the oldest probe that the loop has not run.
        self._blocked_since: clock.Reading | None = None

    def check(self) -> None:
        """Runs in the standby thread, and schedules its next run."""
        if not self._is_wanted():
            return
        # Read once, because the application's thread may reset it.
        since, limit_s = self._blocked_since, BLOCKED_LEASES_MAX * self._grant.lease_s
        if since is None:
            self._blocked_since = clock.now()
        elif clock.passed(since) >= limit_s:
            cause = f"the leader's event loop did not run for {BLOCKED_LEASES_MAX} leases ({limit_s} s)"
            return self._grant.end(Loss.EXPIRED, f"{cause}, so its election has ended")
        # A closed loop counts as blocked.
        with contextlib.suppress(RuntimeError):
            self._current_loop().call_soon_threadsafe(self._turned)
        asyncio.get_running_loop().call_later(self._grant.lease_s / PROBES_PER_LEASE, self.check)

    def _turned(self) -> None:
        """The probe. It runs in the application's loop, and so proves that the loop is not blocked."""
        self._blocked_since = None
