"""The thread in which the blocking client runs the asyncio client.

Faults handled:

- A forked child has no copy of the thread. So the thread starts at the first call of each process.
- A caller can be interrupted at any moment, also when its result is ready. So a call can be undone afterwards.
- A call that races with ``close`` must end. It is either submitted before the loop is told to stop, and then
  completes or is cancelled, or it is refused.
- The thread is a daemon, so the program could exit before a release is sent. An exit handler waits for it.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import functools
import os
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from ._api.client import Client
from ._errors import Closed

Result = TypeVar("Result")

_RUNNERS: weakref.WeakSet[Runner] = weakref.WeakSet()


class Runner:
    """Runs coroutines of one client for any thread."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._is_closed = False
        self._forget_thread()
        _RUNNERS.add(self)

    def _forget_thread(self) -> None:
        # A signal handler may call the client while its thread holds this.
        self._mutex = threading.RLock()
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None

    def submit(self, callback: Callable[[], object]) -> None:
        """Has the thread call ``callback``."""
        with self._mutex:
            if self._is_closed:
                raise Closed("the client is closed")
            if self._running is None:
                # Not the program's loop policy: uvloop does not survive a fork.
                loop = asyncio.SelectorEventLoop()
                thread = threading.Thread(target=self._serve, args=(loop,), name="ticketing", daemon=True)
                thread.start()
                self._running = loop, thread
            self._running[0].call_soon_threadsafe(callback)

    def run(self, start: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Runs a coroutine and returns its result. An interrupt cancels it."""
        call = Call(self, start)
        try:
            return call.run()
        except BaseException:
            call.undo(lambda _: None)
            raise

    def close(self) -> None:
        with self._mutex:
            running = self._running
            if running is None:
                self._is_closed = True
                return
        try:
            with contextlib.suppress(Closed):
                self.run(self.client.close)
        finally:
            with self._mutex:
                if not self._is_closed:
                    self._is_closed = True
                    running[0].call_soon_threadsafe(running[0].stop)
        running[1].join()

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        loop.run_forever()
        loop.run_until_complete(_cancel_other_tasks())
        loop.close()


class Call(Generic[Result]):
    """One coroutine, from the caller's thread to the runner's and back."""

    def __init__(self, runner: Runner, start: Callable[[], Coroutine[Any, Any, Result]]) -> None:
        self._runner = runner
        self._start = start
        self._task: asyncio.Task[Result] | None = None
        self._result: concurrent.futures.Future[Result] = concurrent.futures.Future()

    def run(self) -> Result:
        self._runner.submit(self._begin)
        return self._result.result()

    def undo(self, give_back: Callable[[Result], object]) -> None:
        """Cancels the call. If it has a result all the same, ``give_back`` gets that, in the runner's thread."""

        def on_done(task: asyncio.Task[Result]) -> None:
            if not task.cancelled() and task.exception() is None:
                give_back(task.result())

        def cancel() -> None:
            if self._task is None:
                return
            if self._task.cancel():
                self._task.add_done_callback(on_done)
            else:
                on_done(self._task)

        with contextlib.suppress(Closed):
            self._runner.submit(cancel)

    def _begin(self) -> None:
        self._task = asyncio.get_running_loop().create_task(self._start())
        self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[Result]) -> None:
        error = Closed("the client is closed") if task.cancelled() else task.exception()
        if error is None:
            self._result.set_result(task.result())
        else:
            self._result.set_exception(error)


async def _cancel_other_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def _drain(client: Client) -> None:
    await client._backend().drain()


@atexit.register
def _drain_at_exit() -> None:
    for runner in list(_RUNNERS):
        if runner._running is not None and runner.client._bound is not None:
            with contextlib.suppress(Closed):
                runner.run(functools.partial(_drain, runner.client))


def _forget_threads_in_child() -> None:
    for runner in _RUNNERS:
        runner._forget_thread()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_threads_in_child)
