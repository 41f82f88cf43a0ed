"""Makes a forked child forget its parent's threads and connections.

Each module with such state registers a reset with :func:`on_fork`. ``os.fork`` runs a hook that calls them all. But
uWSGI forks from C, and by default runs no hooks. So each call, each close and the exit handler first call
:func:`check`, which compares the process id.
"""

from __future__ import annotations

import os
from _thread import RLock
from collections.abc import Callable

_RESETS: list[Callable[[], None]] = []

#: The mutex for the resets. Each process id has its own, because an inherited mutex may be held by a thread that no
#: longer exists.
_MUTEXES: dict[int, RLock] = {}

#: The process to which the library's state belongs.
_process = os.getpid()


def on_fork(reset: Callable[[], None]) -> None:
    """Has each child call ``reset`` before it uses a client."""
    _RESETS.append(reset)


def check() -> None:
    """Runs the resets if this process comes from a fork that ran no hooks."""
    if _process != os.getpid():
        # Several threads may make their first calls at once.
        with _MUTEXES.setdefault(os.getpid(), RLock()):
            if _process != os.getpid():
                _reset()


def is_pending() -> bool:
    """Returns whether this is a child that has not yet forgotten its parent's state."""
    return _process != os.getpid()


def _reset() -> None:
    global _process
    for reset in _RESETS:
        reset()
    # Set this last, because other threads skip the mutex as soon as they see it.
    _process = os.getpid()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset)
