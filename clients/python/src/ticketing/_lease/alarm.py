"""Calls back when a time that depends on grants has run out."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from .._connection.timers import Timer
from .grant import Grant

#: Seconds between two checks of the clock that leases are counted on: timers stop while a machine sleeps.
LEASE_CHECK_INTERVAL = 1.0


class Alarm:
    """Has the event loop call ``callback`` once no seconds are left. It checks whenever one of the grants changes.

    Closures that call each other would leave the ticket of every block to the garbage collector."""

    __slots__ = ("_call_later", "_callback", "_grants", "_loop", "_seconds_left", "_timer")

    def __init__(
        self,
        call_later: Callable[[float, Callable[[], object]], Timer],
        grants: list[Grant],
        seconds_left: Callable[[], float],
        callback: Callable[[], object],
    ) -> None:
        self._call_later, self._grants, self._seconds_left, self._callback = call_later, grants, seconds_left, callback
        self._loop = asyncio.get_running_loop()
        for grant in grants:
            grant.listeners.add(self)
        self._timer = call_later(min(seconds_left(), LEASE_CHECK_INTERVAL), self._check)

    def __call__(self) -> None:
        """Notes a change of a grant. Any thread may call this."""
        self._loop.call_soon_threadsafe(self._check)

    def cancel(self) -> None:
        self._timer.cancel()
        for grant in self._grants:
            grant.listeners.discard(self)

    def _check(self) -> None:
        if self not in self._grants[0].listeners:
            return
        self._timer.cancel()
        left = self._seconds_left()
        if left > 0:
            self._timer = self._call_later(min(left, LEASE_CHECK_INTERVAL), self._check)
        else:
            self.cancel()
            self._callback()
