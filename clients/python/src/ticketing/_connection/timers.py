"""Timeouts that cost little if they are cancelled soon, as those of nearly all requests are.

A distant timeout first waits in a list. One timer passes those that are left to the event loop before any is due, so
none is rounded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

#: The longest time, in seconds, for which a timeout stays in the list.
COLLECT_FOR = 0.25


class Timer:
    """A timeout. It has the one method of asyncio's that the client uses."""

    __slots__ = ("_collected", "handle")

    def __init__(self, collected: _Collected) -> None:
        self._collected = collected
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
        self._passed_on_at: float | None = None

    def call_at(self, when: float, callback: Callable[..., object], *args: object) -> Timer:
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
        self._passed_on_at = None
        while self._collected:
            timer, (when, callback, args) = self._collected.popitem()
            timer.handle = self.loop.call_at(when, callback, *args)
