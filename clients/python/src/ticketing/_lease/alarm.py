"""Calls back when a ticket's locks are lost or released.

``Ticket.lost`` waits for an alarm, and the block of an ``async with`` is cancelled by one.

A plain timer will not do, because the time of the loss moves: a renewal puts it off, and a refusal or a release brings
it forward. So the alarm computes the time left again whenever its timer fires, or a grant wakes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from .._connection.timers import Timer
from .grant import Grant

#: The maximum number of seconds between two checks. The loop's timers stop while a machine sleeps, but a lease does
#: not.
LEASE_CHECK_INTERVAL = 1.0


class Alarm:
    """Has the event loop call ``callback`` once ``seconds_left`` returns 0. The alarm is a listener of each grant.

    It is a class because closures that call each other form a cycle, which would leave the ticket of every block to the
    garbage collector."""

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
        """Fires the alarm if no time is left, and otherwise sets the timer again."""
        # The alarm has been cancelled, or has fired, since this check was scheduled.
        if self not in self._grants[0].listeners:
            return
        self._timer.cancel()
        left = self._seconds_left()
        if left > 0:
            self._timer = self._call_later(min(left, LEASE_CHECK_INTERVAL), self._check)
        else:
            self.cancel()
            self._callback()
