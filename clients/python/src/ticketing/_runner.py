"""A thread with an event loop. The blocking client runs in one, and so do the asyncio client's standby renewals.

Faults handled:

- A forked child has no copy of the thread. So the thread starts at the first call of each process.
- A caller can be interrupted at any moment, also when its result is ready. So a call can be undone afterwards.
- A call that races with ``stop`` must end. It is either submitted before the loop is told to stop, and then
  completes or is cancelled, or it is refused.
- The thread is a daemon, so the program could exit before a release is sent. An exit handler waits for it, and
  first for interrupted calls, which withdraw their requests only when the cancellation reaches them.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import contextvars
import os
import threading
import weakref
from _thread import RLock
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from . import _eager, _threads
from ._errors import Closed
from ._loop import Loop

Result = TypeVar("Result")

#: The thread for which a call in a runner works.
CALLER: contextvars.ContextVar[weakref.ref[Any]] = contextvars.ContextVar("ticketing.caller")

#: The state that a forked child inherited. It is never collected: its finalizers would unregister the parent's
#: sockets from the epoll instance that both processes share.
INHERITED: list[object] = []

#: Seconds for which a program that exits waits for its interrupted calls. They usually end in the loop's next turn.
UNDO_TIMEOUT = 5.0

_RUNNERS: weakref.WeakSet[Runner] = weakref.WeakSet()


class Runner:
    """Runs coroutines for any thread. ``drain`` runs when the program exits."""

    def __init__(self, drain: Callable[[], Coroutine[Any, Any, None]] | None = None) -> None:
        self._drain = drain
        self._is_stopped = False
        # A signal handler may call the client while its thread holds this. gevent does not patch this class.
        self._mutex = RLock()
        #: The loop, and a function that waits for its thread.
        self._running: tuple[Loop, Callable[[], object]] | None = None
        #: The calls in progress. Only the thread uses this.
        self._flows: set[asyncio.Future[Any]] = set()
        #: Those that were cancelled and are not undone yet.
        self._undoing: set[asyncio.Future[Any]] = set()
        _RUNNERS.add(self)

    def submit(self, callback: Callable[[], object]) -> None:
        """Has the thread call ``callback``."""
        with self._mutex:
            if self._is_stopped:
                raise Closed("the client is closed")
            if self._running is None:
                loop = Loop()
                self._running = loop, _threads.start("ticketing", lambda: _serve(loop, self._flows))
            self._running[0].submit(callback)

    def run(self, start: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Runs a coroutine and returns its result. An interrupt cancels it."""
        call = Call(self, start)
        try:
            return call.run()
        except BaseException:
            call.undo(lambda _: None)
            raise

    def stop(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs ``close`` if the thread was started, and ends the thread."""
        with self._mutex:
            if self._running is None:
                self._is_stopped = True
                return
            loop, join = self._running
        try:
            with contextlib.suppress(Closed):
                self.run(close)
        finally:
            with self._mutex:
                if not self._is_stopped:
                    self._is_stopped = True
                    loop.submit(loop.stop)
        join()

    async def _before_exit(self) -> None:
        if self._undoing:
            await asyncio.wait(self._undoing, timeout=UNDO_TIMEOUT)
        if self._drain is not None:
            await self._drain()


class Call(Generic[Result]):
    """One coroutine, from the caller's thread to the runner's and back."""

    _flow: _eager.Flow[Result]

    def __init__(self, runner: Runner, start: Callable[[], Coroutine[Any, Any, Result]]) -> None:
        self._runner = runner
        self._start = start

    def run(self) -> Result:
        wait, self._wake = _threads.latch()
        self._caller = weakref.ref(threading.current_thread())
        self._runner.submit(self._begin)
        wait()
        if self._flow.cancelled():
            raise Closed("the client is closed")
        return self._flow.result()

    def _begin(self) -> None:
        CALLER.set(self._caller)
        flow = self._flow = _eager.Flow(self._start(), asyncio.get_running_loop())
        self._runner._flows.add(flow)
        _eager.when_done(flow, self._end)
        flow.start()

    def _end(self, flow: asyncio.Future[Result]) -> None:
        self._wake()
        self._runner._flows.remove(flow)

    def undo(self, give_back: Callable[[Result], object]) -> None:
        """Cancels the call. If it has a result all the same, ``give_back`` gets that, in the runner's thread."""

        def on_done(task: asyncio.Future[Result]) -> None:
            self._runner._undoing.discard(task)
            if not task.cancelled() and task.exception() is None:
                give_back(task.result())

        def cancel() -> None:
            if not hasattr(self, "_flow"):
                return
            if self._flow.cancel():
                self._runner._undoing.add(self._flow)
                self._flow.add_done_callback(on_done)
            else:
                on_done(self._flow)

        with contextlib.suppress(Closed):
            self._runner.submit(cancel)


def _serve(loop: asyncio.AbstractEventLoop, flows: set[asyncio.Future[Any]]) -> None:
    loop.run_forever()
    loop.run_until_complete(_cancel_other_tasks(flows))
    loop.close()


async def _cancel_other_tasks(flows: set[asyncio.Future[Any]]) -> None:
    tasks = [*flows, *(asyncio.all_tasks() - {asyncio.current_task()})]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@atexit.register
def _drain_at_exit() -> None:
    for runner in list(_RUNNERS):
        if runner._running is not None and runner._drain is not None:
            with contextlib.suppress(Closed):
                runner.run(runner._before_exit)


def _forget_threads_in_child() -> None:
    for runner in _RUNNERS:
        INHERITED.append((runner._running, runner._flows))
        runner._mutex, runner._running, runner._flows, runner._undoing = RLock(), None, set(), set()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_threads_in_child)
