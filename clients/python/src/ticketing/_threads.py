"""Starts real threads, and waits for them, even in a program that gevent has patched.

gevent turns threads into greenlets. An event loop in a greenlet runs only when the application yields, and asyncio
reports it as running in all other greenlets. Django then refuses queries, and no second loop can start. So the client
uses the original functions that gevent has replaced.

Under eventlet the client's thread is a green one, like the program's own, because eventlet's locks do not work between
real threads. Either library may patch after this module is imported, so whatever they replace is looked up at each use.
"""

from __future__ import annotations

import _thread
import functools
import importlib
import sys
import threading
from collections.abc import Callable
from typing import Any

#: Seconds for which a greenlet waits at a time. Without a timer, gevent would report the wait as a deadlock.
_GREENLET_WAIT = 60

#: Any of these, once patched, ties an ordinary event loop to the gevent hub of the thread that created it.
_PATCHED_MODULES = ("threading", "selectors", "select", "socket")


def is_patched() -> bool:
    """Returns whether gevent has patched a module that affects the client's thread or its event loop."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, _PATCHED_MODULES))


def original(module: str, name: str) -> Any:
    """Returns a function or class of the standard library as it was before gevent patched it."""
    if is_patched():
        return sys.modules["gevent.monkey"].get_original(module, name)
    # `_thread` comes from the import above, because finalizers need it at shutdown, when `sys.modules` is empty.
    return getattr(_thread if module == "_thread" else sys.modules[module], name)


def start(name: str, run: Callable[[], object]) -> Callable[[], object]:
    """Starts a daemon thread. Returns a function that waits for its end, or under gevent one that does nothing."""
    if is_patched():
        original("_thread", "start_new_thread")(run, ())
        return lambda: None
    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return thread.join


def ident() -> int:
    """Identifies the current thread, as :func:`start` creates them."""
    return int(original("_thread", "get_ident")())


def latch() -> tuple[Callable[..., bool], Callable[[], object]]:
    """Returns a pair of functions for a single wake-up: ``wait`` and ``wake``.

    ``wait`` blocks this thread or greenlet until any thread calls ``wake``. It takes an optional ``timeout`` in
    seconds, and returns False if that has expired."""
    # A gevent *hub* schedules the greenlets of one thread. A thread without one has no other greenlets to run, so it
    # can block on a real lock. A new hub would keep two descriptors open after its thread ends.
    hub = sys.modules["gevent._hub_local"].get_hub_if_exists() if is_patched() else None
    if hub is None:
        # The lock starts out taken, so the next `acquire` blocks until the `release`.
        lock = original("_thread", "allocate_lock")()
        lock.acquire()
        return lock.acquire, lock.release
    event = importlib.import_module("gevent.event").Event()

    def wait(timeout: float | None = None) -> bool:
        while not event.wait(timeout or _GREENLET_WAIT):
            if timeout:
                return False
        return True

    return wait, functools.partial(hub.loop.run_callback_threadsafe, event.set)
