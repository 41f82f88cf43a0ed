"""The clock that leases are counted on.

``time.monotonic`` stops while a machine sleeps, and time daemons change its speed. So two clocks are
read where the system has them, one that goes on during sleep and one whose speed is not changed. The
one on which more time has passed counts: an error can only make a lease look shorter.
"""

from __future__ import annotations

import time

_CLOCKS = tuple(getattr(time, name) for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW") if hasattr(time, name))

#: A moment on all clocks, in seconds. Later ones are never less.
Reading = tuple[float, ...]


def now() -> Reading:
    if not _CLOCKS:
        return (time.monotonic(),)
    return tuple(time.clock_gettime(clock) for clock in _CLOCKS)


def passed(since: Reading) -> float:
    """Returns the seconds since ``since``."""
    return max(new - old for new, old in zip(now(), since))
