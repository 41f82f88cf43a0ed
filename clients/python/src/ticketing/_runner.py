"""A thread with an event loop. The blocking client runs in one, and so do the asyncio client's standby renewals.

Faults handled:

- A forked child has no copy of the thread. So the thread starts at the first call of each process.
- A caller can be interrupted at any moment, also when its result is ready. So a call can be undone afterwards.
- A call that races with ``stop`` must end. It is either submitted before the loop is told to stop, and then
  completes or is cancelled, or it is refused.
- The thread is a daemon, so the program could exit before a release is sent. An exit handler waits for it, and
  first for interrupted calls, which withdraw their requests only when the cancellation reaches them.
- A finalizer can call the client where no answer can come. Daemon threads have stopped once the interpreter shuts down,
  so calls are refused then. The garbage collector also runs in the thread itself, which must never wait: a release or
  a close continues in the background, and other calls are refused. And it runs in a caller that holds a lock which the
  thread needs, such as a log handler's, so the wait for a release or a close has a limit.
- The thread can fail. It then ends the calls that wait for it, and later ones are refused.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import contextvars
import sys
import weakref
from _thread import RLock
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from . import _eager, _forks, _threads
from ._errors import Closed, Error, Indeterminate
from ._loop import Loop

Result = TypeVar("Result")

#: The state that a forked child inherited. It is never collected: its finalizers would unregister the parent's
#: sockets from the epoll instance that both processes share.
INHERITED: list[object] = []

#: Seconds for which a program that exits waits for its interrupted calls. They usually end in the loop's next turn.
UNDO_TIMEOUT = 5.0

#: Seconds for which a caller waits for a release or a close. The longest, a release by name, is tried for 10 s.
CLEANUP_TIMEOUT = 15.0

#: The threads of all runners, because two of them could otherwise wait for each other. A thread-local would not do:
#: if eventlet patches after this import, all green threads share it.
_RUNNER_THREADS: set[int] = set()

_CLOSED = "the client is closed"
_CANNOT_WAIT = "the client's own thread, in which finalizers and log handlers can run, must not wait"

_RUNNERS: weakref.WeakSet[Runner] = weakref.WeakSet()


class Runner:
    """Runs coroutines for any thread."""

    def __init__(self) -> None:
        #: Runs when the program exits. The thread keeps it alive, so it must not refer to the client.
        self.drain: Callable[[], Coroutine[Any, Any, None]] | None = None
        #: The reason why calls are refused; empty until they are.
        self._refusal = ""
        # A signal handler may call the client while its thread holds this. gevent does not patch this class.
        self._mutex = RLock()
        #: The loop, and a function that waits for its thread.
        self._running: tuple[Loop, Callable[[], object]] | None = None
        #: The calls in progress. Only the thread uses this.
        self._flows: set[asyncio.Future[Any]] = set()
        #: Those that were cancelled and are not undone yet.
        self._undoing: set[asyncio.Future[Any]] = set()
        #: The calls whose callers have not been woken. Whoever removes one wakes its caller.
        self._waiting: dict[Call[Any], Callable[[], object]] = {}
        _RUNNERS.add(self)

    def submit(self, callback: Callable[[], object]) -> None:
        """Has the thread call ``callback``."""
        # Before the mutex, which a stopped thread may hold.
        if sys.is_finalizing():
            raise Closed("the interpreter is shutting down, which stops the client: locks end with their leases")
        with self._mutex:
            if self._refusal:
                raise Closed(self._refusal)
            # The loop would keep the caller's context alive, and with it a client that is stored there.
            loop = contextvars.Context().run(self._start) if self._running is None else self._running[0]
            loop.submit(callback)

    def post(self, callback: Callable[[], object]) -> bool:
        """Like :meth:`submit`, for a finalizer: it takes no lock and starts no thread. Returns False without one."""
        running = self._running
        if running is None or self._refusal:
            return False
        try:
            running[0].submit(callback)
        except RuntimeError:
            return False
        return True

    def _start(self) -> Loop:
        loop = Loop()
        # First, because eventlet runs other green threads during the start, and the mutex takes them all for one.
        self._running = loop, lambda: None
        try:
            self._running = loop, _threads.start("ticketing", lambda: self._serve(loop))
        except BaseException:
            self._running = None
            raise
        return loop

    def run(self, start: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Runs a coroutine and returns its result. An interrupt cancels it."""
        call = Call(self, start)
        try:
            return call.run()
        except BaseException:
            call.undo(lambda _: None)
            raise

    def clean_up(self, start: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Like :meth:`run`, for a release or a close. If the caller cannot wait for its end, it continues in the
        background, and :class:`Indeterminate` is raised."""
        call = Call(self, start)
        try:
            wait = call.submit()
            if not _is_runner() and wait(timeout=CLEANUP_TIMEOUT):
                return call.result()
        except BaseException:
            call.undo(lambda _: None)
            raise
        cause = _CANNOT_WAIT if _is_runner() else f"the client's thread has not answered for {CLEANUP_TIMEOUT:g} s"
        raise Indeterminate(f"{cause}, so this call continues in the background")

    def stop(self, close: Callable[[], Coroutine[Any, Any, bool]]) -> None:
        """Runs ``close`` if the thread was started, and ends the thread unless that returns False."""
        if sys.is_finalizing():
            # The exit handler has sent the last releases, and the system closes the connections.
            return
        _forks.check()
        if _is_runner():
            # Not through `threading`, whose locks the code that the collector has interrupted may hold.
            _threads.original("_thread", "start_new_thread")(self.stop, (close,))
            return
        with self._mutex:
            if self._running is None:
                self._refusal = _CLOSED
                return
            _, join = self._running
        may_end = True
        try:
            with contextlib.suppress(Closed):
                may_end = self.clean_up(close)
        except Indeterminate:
            # The thread is stuck, so waiting for its end would hang.
            return
        finally:
            if may_end:
                self.end()
        if may_end:
            join()

    def end(self) -> None:
        """Refuses new calls, and tells the thread to stop."""
        with self._mutex:
            if self._running is not None and not self._refusal:
                self._refusal = _CLOSED
                loop, _ = self._running
                loop.submit(loop.stop)

    def _serve(self, loop: Loop) -> None:
        thread = _threads.ident()
        _RUNNER_THREADS.add(thread)
        try:
            loop.run_forever()
            loop.run_until_complete(_cancel_other_tasks(self._flows))
            loop.close()
        except BaseException as error:
            # First, so that a new call is either refused or woken below.
            self._refusal = f"the client's thread has failed: {error!r}"
            for call in list(self._waiting):
                self._wake(call)
            raise
        finally:
            _RUNNER_THREADS.discard(thread)

    def _wake(self, call: Call[Any]) -> None:
        if wake := self._waiting.pop(call, None):
            wake()

    async def _before_exit(self) -> None:
        if self._undoing:
            await asyncio.wait(self._undoing, timeout=UNDO_TIMEOUT)
        if self.drain is not None:
            await self.drain()


class Call(Generic[Result]):
    """One coroutine, from the caller's thread to the runner's and back."""

    _flow: _eager.Flow[Result]

    def __init__(self, runner: Runner, start: Callable[[], Coroutine[Any, Any, Result]]) -> None:
        _forks.check()
        self._runner = runner
        self._start = start

    def run(self) -> Result:
        if _is_runner():
            raise RuntimeError(f"{_CANNOT_WAIT}: only a release or a close is possible here")
        self.submit()()
        return self.result()

    def submit(self) -> Callable[..., bool]:
        """Starts the call. Returns a function that waits for its end."""
        wait, self._runner._waiting[self] = _threads.latch()
        try:
            self._runner.submit(self._begin)
        except BaseException:
            self._runner._waiting.pop(self, None)
            raise
        return wait

    def result(self) -> Result:
        if not hasattr(self, "_flow") or not self._flow.done() or self._flow.cancelled():
            raise Closed(self._runner._refusal or _CLOSED)
        try:
            return self._flow.result()
        except Error as error:
            # The flow and the frames of the client's thread refer to the error, and the error will refer to the
            # caller's frames. That cycle would keep a dropped client open until the next full garbage collection.
            del self._flow
            raise error.with_traceback(None)

    def _begin(self) -> None:
        flow = self._flow = _eager.Flow(self._start(), asyncio.get_running_loop())
        self._runner._flows.add(flow)
        _eager.when_done(flow, self._end)
        flow.start()

    def _end(self, flow: asyncio.Future[Result]) -> None:
        self._runner._wake(self)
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


def may_wait() -> bool:
    """Returns whether a runner's thread can make progress while this thread waits."""
    return not sys.is_finalizing() and not _is_runner()


def _is_runner() -> bool:
    return _threads.ident() in _RUNNER_THREADS


async def _cancel_other_tasks(flows: set[asyncio.Future[Any]]) -> None:
    tasks = [*flows, *(asyncio.all_tasks() - {asyncio.current_task()})]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@atexit.register
def _drain_at_exit() -> None:
    _forks.check()
    for runner in list(_RUNNERS):
        if runner._running is not None and runner.drain is not None:
            with contextlib.suppress(Closed, Indeterminate):
                runner.clean_up(runner._before_exit)


def _forget_threads_in_child() -> None:
    _RUNNER_THREADS.clear()
    for runner in _RUNNERS:
        INHERITED.append((runner._running, runner._flows, runner._waiting))
        runner._waiting, runner.drain = {}, None
        runner._mutex, runner._running, runner._flows, runner._undoing = RLock(), None, set(), set()


_forks.on_fork(_forget_threads_in_child)
