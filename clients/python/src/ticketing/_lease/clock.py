"""The clock that leases are counted on.

``time.monotonic`` stops while a machine sleeps, and time daemons change its speed. So two clocks are read where the
system has them: one that keeps running during sleep, and one whose speed is never adjusted. The one on which more time
has passed counts, so an error can only make a lease look shorter.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Callable

#: A moment, in seconds, on the clock that runs during sleep and on the one that is never adjusted. Neither runs
#: backwards, so readings can be compared as tuples.
Reading = tuple[float, float]


def _reader(name: str) -> Callable[[], float]:
    """Returns a function that reads the system clock ``name``, or ``time.monotonic`` if the system lacks it."""
    return functools.partial(time.clock_gettime, getattr(time, name)) if hasattr(time, name) else time.monotonic


_since_boot, _raw = _reader("CLOCK_BOOTTIME"), _reader("CLOCK_MONOTONIC_RAW")


def now() -> Reading:
    return _since_boot(), _raw()


def passed(since: Reading) -> float:
    """Returns the seconds since ``since``."""
    since_boot, raw = _since_boot() - since[0], _raw() - since[1]
    # Every check of a lease comes here, and `max` costs as much as reading a clock.
    return since_boot if since_boot > raw else raw  # noqa: FURB136
