"""Threads of the operating system, also in a program that gevent has patched.

gevent turns threads into greenlets. An event loop in a greenlet runs only when the application yields, and asyncio
reports it as running in all other greenlets. Django then refuses queries, and no second loop can start.
"""

from __future__ import annotations

import functools
import importlib
import sys
import threading
from collections.abc import Callable
from typing import Any

#: Seconds for which a greenlet waits at a time. Without a timer, gevent would report the wait as a deadlock.
_GREENLET_WAIT = 60


def is_patched() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def original(module: str, name: str) -> Any:
    """Returns a function or class of the standard library as it was before gevent patched it."""
    return sys.modules["gevent.monkey"].get_original(module, name) if is_patched() else vars(sys.modules[module])[name]


def start(name: str, run: Callable[[], object]) -> Callable[[], object]:
    """Starts a daemon thread. Returns a function that waits for its end, unless gevent is in use."""
    if is_patched():
        original("_thread", "start_new_thread")(run, ())
        return lambda: None
    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return thread.join


def latch() -> tuple[Callable[[], object], Callable[[], object]]:
    """Returns a function that blocks this thread or greenlet, and one with which any thread unblocks it, once."""
    if not is_patched():
        lock = threading.Lock()
        lock.acquire()
        return lock.acquire, lock.release
    event = importlib.import_module("gevent.event").Event()

    def wait() -> None:
        while not event.wait(_GREENLET_WAIT):
            pass

    return wait, functools.partial(sys.modules["gevent"].get_hub().loop.run_callback_threadsafe, event.set)
