"""Makes a forked child forget its parent's threads and connections.

``os.fork`` runs a hook for that. uWSGI forks from C, and by default runs no hooks. So each call, each close and the
exit handler first compare the process id.
"""

from __future__ import annotations

import os
from _thread import RLock
from collections.abc import Callable

_RESETS: list[Callable[[], None]] = []

#: One for each process id, because an inherited mutex may be held by a thread that no longer exists.
_MUTEXES: dict[int, RLock] = {}

_process = os.getpid()


def on_fork(reset: Callable[[], None]) -> None:
    """Has each child call ``reset`` before it uses a client."""
    _RESETS.append(reset)


def check() -> None:
    """Handles a fork that ran no hooks."""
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
    # Last, because other threads then skip the mutex.
    _process = os.getpid()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset)
