"""The event loop of the client's own thread, with a cheap way for other threads to hand it a callback.

The blocking client hands over every call, and asyncio's ``call_soon_threadsafe`` costs three system calls, an exception
and two handles. So on Linux, ``submit`` queues the callback and writes once to an eventfd, and the loop's selector runs
the callback itself. Elsewhere, under gevent and before Python 3.10, ``submit`` is ``call_soon_threadsafe``.

Handles:

- A lost wake-up. Each callback is queued before its own write, and each write wakes an edge-triggered epoll.
- A submitted callback that overtakes work which an earlier one has scheduled in the loop. So it runs at once only if
  the loop has nothing ready, and otherwise queues behind that work.
- A write that races with closing, and could reach a file that reuses the descriptor. The eventfd is closed only when no
  thread refers to it any more.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import select
import selectors
import weakref
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

from . import _threads


class Loop(asyncio.SelectorEventLoop):
    """A selector loop with :attr:`submit`. It ignores the program's loop policy, because uvloop does not survive a
    fork."""

    #: Has the loop run a callback in the caller's context. Any thread may call this until the loop is closed.
    submit: Callable[[Callable[[], object]], object]

    def __init__(self) -> None:
        if hasattr(os, "eventfd") and hasattr(select, "epoll") and not _threads.is_patched():
            selector = _Selector()
            super().__init__(selector)
            self.submit = selector.submit
        else:
            super().__init__(_threads.original(selectors.__name__, "DefaultSelector")())
            self.submit = self.call_soon_threadsafe

    def _timer_handle_cancelled(self, handle: Any) -> None:
        """Extends the private method that asyncio calls when a timer is cancelled."""
        super()._timer_handle_cancelled(handle)  # type: ignore[misc]
        # An idle loop still refers to the last timer that it has discarded. The timer's context would keep alive a
        # client that is stored there, as in Flask's `g`.
        handle._context = None


class _Wakeup:
    """An eventfd that is closed with the last reference to it. It is never read, because its 64-bit counter cannot fill
    up."""

    def __init__(self) -> None:
        self.fd = os.eventfd(0)
        # Do not close it at exit, because the exit handler that sends the last releases still needs it.
        weakref.finalize(self, os.close, self.fd).atexit = False


class _Selector(selectors.BaseSelector):
    """Waits for descriptors, which asyncio passes as numbers, and for submitted callbacks."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._keys: dict[Any, selectors.SelectorKey] = {}
        self._submitted: deque[tuple[Callable[[], object], contextvars.Context]] = deque()
        self._wakeup: _Wakeup | None = _Wakeup()
        self._epoll.register(self._wakeup.fd, select.EPOLLIN | select.EPOLLET)

    def submit(self, callback: Callable[[], object]) -> None:
        """Queues a callback with the caller's context, and wakes the loop. Any thread may call this."""
        # The local reference keeps the descriptor open, even if the loop is closed before the write.
        wakeup = self._wakeup
        if wakeup is None:
            raise RuntimeError("the event loop is closed")
        self._submitted.append((callback, contextvars.copy_context()))
        os.eventfd_write(wakeup.fd, 1)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Waits for events, runs the submitted callbacks, and returns the descriptors that are ready."""
        ready = []
        for fd, flags in self._epoll.poll(timeout, len(self._keys) + 1):
            # The eventfd has no key. Its event only ends the wait.
            if key := self._keys.get(fd):
                # A descriptor is readable unless its only event is EPOLLOUT, and writable unless that is EPOLLIN. So an
                # error or a hang-up counts as both.
                readable = selectors.EVENT_READ if flags != select.EPOLLOUT else 0
                writable = selectors.EVENT_WRITE if flags != select.EPOLLIN else 0
                ready.append((key, (readable | writable) & key.events))
        # Callbacks that arrive meanwhile wait for the next turn, so that busy callers cannot hold up a renewal.
        for _ in range(len(self._submitted)):
            callback, context = self._submitted.popleft()
            # asyncio passes a timeout of 0 when it has work ready, which this callback must not overtake.
            if timeout == 0:
                asyncio.get_running_loop().call_soon(callback, context=context)
                continue
            try:
                context.run(callback)
            except Exception as error:  # noqa: BLE001
                asyncio.get_running_loop().call_exception_handler({"message": "a callback failed", "exception": error})
        return ready

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        readable = select.EPOLLIN if events & selectors.EVENT_READ else 0
        writable = select.EPOLLOUT if events & selectors.EVENT_WRITE else 0
        self._epoll.register(fileobj, readable | writable)
        key = self._keys[fileobj] = selectors.SelectorKey(fileobj, fileobj, events, data)
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = self._keys.pop(fileobj)
        # Closing a descriptor has removed it already.
        with contextlib.suppress(OSError):
            self._epoll.unregister(fileobj)
        return key

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._keys

    def close(self) -> None:
        self._epoll.close()
        self._keys.clear()
        self._wakeup = None
