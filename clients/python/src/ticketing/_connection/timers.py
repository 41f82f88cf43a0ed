"""Timeouts that cost little if they are cancelled soon, as those of nearly all requests are.

A distant timeout is first only *collected* in a dictionary, which is cheaper than a timer of the event loop. Within
0.25 s, one shared timer passes those that are left on to the loop. So a timeout of 6.5 s whose reply arrives after 1 ms
usually never reaches the loop. None fires late, because a timeout that is due sooner goes to the loop directly.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

#: The maximum time, in seconds, for which a timeout stays collected.
COLLECT_FOR = 0.25


class Timer:
    """One timeout. Like asyncio's ``TimerHandle``, it can be cancelled."""

    __slots__ = ("_collected", "handle")

    def __init__(self, collected: _Collected) -> None:
        self._collected = collected
        #: The loop's own timer, once the timeout has been passed on.
        self.handle: asyncio.TimerHandle | None = None

    def cancel(self) -> None:
        self._collected.pop(self, None)
        if self.handle is not None:
            self.handle.cancel()


_Collected = dict[Timer, tuple[float, Callable[..., object], tuple[object, ...]]]


class Timers:
    """The timeouts of one owner in the running event loop."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._collected: _Collected = {}
        #: The time of the next :meth:`_pass_on`; None if none is scheduled.
        self._passed_on_at: float | None = None

    def call_at(self, when: float, callback: Callable[..., object], *args: object) -> Timer:
        """Like the event loop's ``call_at``."""
        if self._passed_on_at is None:
            self._passed_on_at = self.loop.time() + COLLECT_FOR
            self.loop.call_at(self._passed_on_at, self._pass_on)
        timer = Timer(self._collected)
        if when > self._passed_on_at:
            self._collected[timer] = when, callback, args
        else:
            timer.handle = self.loop.call_at(when, callback, *args)
        return timer

    def _pass_on(self) -> None:
        """Gives each collected timeout a timer of the event loop."""
        self._passed_on_at = None
        while self._collected:
            timer, (when, callback, args) = self._collected.popitem()
            timer.handle = self.loop.call_at(when, callback, *args)
