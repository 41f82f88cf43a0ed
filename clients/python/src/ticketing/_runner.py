"""A thread with an event loop. The blocking client runs in one, and so do the asyncio client's standby renewals.

A :class:`Runner` owns the thread. A :class:`Call` carries one coroutine to it, and blocks the caller until the result
is ready. Handles:

- A forked child has no copy of the thread. So the thread starts at the first call of each process.
- A caller can be interrupted at any moment, even when its grant is ready. So a call can be *undone*: it is cancelled,
  or its result is given back.
- A call that races with ``stop`` must end. It is either submitted before the loop is told to stop, and then completes
  or is cancelled, or it is refused.
- The thread is a daemon, so the program could exit before a release is sent. An exit handler waits for the releases. It
  first waits for interrupted calls, which withdraw their requests only when the cancellation reaches them.
- The thread can fail. It then ends the calls that wait for it, and later ones are refused.

A finalizer can call the client in three places where waiting would hang:

- During the interpreter's shutdown, when daemon threads have stopped. Calls are refused then.
- In the runner's own thread. A release or a close continues in the background, and other calls are refused.
- In a thread that holds a lock which the runner needs, such as a log handler's. So the wait for a release or a close
  has a time limit.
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

#: Seconds for which a caller waits for a release or a close. The longest is that of a sticky lock, whose two requests
#: are tried for 5 s each.
CLEANUP_TIMEOUT = 15.0

#: The ids of all runners' threads. None of them may wait for a call, or two could wait for each other. A thread-local
#: would not do: if eventlet patches after this import, all green threads share it.
_RUNNER_THREADS: set[int] = set()

_CLOSED = "the client is closed"
_CANNOT_WAIT = "the client's own thread, in which finalizers and log handlers can run, must not wait"

_RUNNERS: weakref.WeakSet[Runner] = weakref.WeakSet()


class Runner:
    """Runs coroutines for any thread."""

    def __init__(self) -> None:
        #: Waits for the last releases when the program exits. The thread keeps it alive, so it must not refer to the
        #: client.
        self.drain: Callable[[], Coroutine[Any, Any, None]] | None = None
        #: The reason why calls are refused; empty until they are.
        self._refusal = ""
        # Guards the start and the end of the thread. It is reentrant, because a signal handler may call the client
        # while its thread holds the mutex. gevent does not patch this class.
        self._mutex = RLock()
        #: The loop, and a function that waits for the end of its thread; None until the thread is started.
        self._running: tuple[Loop, Callable[[], object]] | None = None
        #: The calls in progress. Each runs as a *flow*, a cheaper kind of task that asyncio does not list. Only the
        #: thread uses this.
        self._flows: set[asyncio.Future[Any]] = set()
        #: The calls that were cancelled, and have not ended yet.
        self._undoing: set[asyncio.Future[Any]] = set()
        #: For each call whose caller has not been woken, the function that wakes it. Whoever removes an entry calls it.
        self._waiting: dict[Call[Any], Callable[[], object]] = {}
        _RUNNERS.add(self)

    def submit(self, callback: Callable[[], object]) -> None:
        """Has the thread call ``callback``, and starts the thread if necessary. It raises :class:`Closed` once the
        runner has ended."""
        # Check this before taking the mutex, which a daemon thread may have held when it was stopped.
        if sys.is_finalizing():
            raise Closed("the interpreter is shutting down, which stops the client: locks end with their leases")
        with self._mutex:
            if self._refusal:
                raise Closed(self._refusal)
            # Start the thread in an empty context. The loop would keep the caller's alive, and with it a client that is
            # stored there.
            loop = contextvars.Context().run(self._start) if self._running is None else self._running[0]
            loop.submit(callback)

    def post(self, callback: Callable[[], object]) -> bool:
        """Like :meth:`submit`, for a finalizer: it takes no lock and starts no thread. Returns False if no thread
        runs."""
        running = self._running
        if running is None or self._refusal:
            return False
        try:
            running[0].submit(callback)
        except RuntimeError:
            return False
        return True

    def _start(self) -> Loop:
        """Creates the loop, and starts its thread. The caller holds the mutex."""
        loop = Loop()
        # Set this before the thread starts, for now with nothing to wait for. eventlet runs other green threads
        # meanwhile, and the mutex lets them in because they share one real thread. They must not start a second loop.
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
        """Runs ``close`` if the thread was started, and then ends the thread. If ``close`` returns False, a job is
        still running, and the thread stays."""
        if sys.is_finalizing():
            # The exit handler has sent the last releases, and the system closes the connections.
            return
        _forks.check()
        if _is_runner():
            # A runner's thread must not wait, so a new thread does the stopping. It is not started through `threading`,
            # because the code that the garbage collector has interrupted may hold that module's locks.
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
            # The thread is stuck. `finally` still tells it to stop, but waiting for its end would hang.
            return
        finally:
            if may_end:
                self.end()
        if may_end:
            join()

    def end(self) -> None:
        """Refuses new calls, and tells the thread to stop. Unlike :meth:`stop`, it closes nothing and does not wait."""
        with self._mutex:
            if self._running is not None and not self._refusal:
                self._refusal = _CLOSED
                loop, _ = self._running
                loop.submit(loop.stop)

    def _serve(self, loop: Loop) -> None:
        """The thread's main function: runs the loop until it is stopped, and then cancels what is left."""
        thread = _threads.ident()
        _RUNNER_THREADS.add(thread)
        try:
            loop.run_forever()
            loop.run_until_complete(_cancel_other_tasks(self._flows))
            loop.close()
        except BaseException as error:
            # Set the refusal first, so that a new call is either refused or woken below.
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
        """Waits for the interrupted calls to be undone, and then for the releases."""
        if self._undoing:
            await asyncio.wait(self._undoing, timeout=UNDO_TIMEOUT)
        if self.drain is not None:
            await self.drain()


class Call(Generic[Result]):
    """One coroutine, from the caller's thread to the runner's and back."""

    #: Set once the runner's thread has begun the call.
    _flow: _eager.Flow[Result]

    def __init__(self, runner: Runner, start: Callable[[], Coroutine[Any, Any, Result]]) -> None:
        _forks.check()
        self._runner = runner
        self._start = start

    def run(self) -> Result:
        """Starts the call, blocks until it has ended, and returns its result."""
        if _is_runner():
            raise RuntimeError(f"{_CANNOT_WAIT}: only a release or a close is possible here")
        # `submit` returns the function that waits.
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
        """Returns the result or raises the error, once the caller was woken."""
        if not hasattr(self, "_flow") or not self._flow.done() or self._flow.cancelled():
            # The thread has stopped or failed before the call could complete.
            raise Closed(self._runner._refusal or _CLOSED)
        try:
            return self._flow.result()
        except Error as error:
            # The flow and the frames of the client's thread refer to the error, and the error will refer to the
            # caller's frames. That cycle would keep a dropped client open until the next full garbage collection.
            del self._flow
            raise error.with_traceback(None)

    def _begin(self) -> None:
        """Starts the coroutine, in the runner's thread."""
        flow = self._flow = _eager.Flow(self._start(), asyncio.get_running_loop())
        self._runner._flows.add(flow)
        _eager.when_done(flow, self._end)
        flow.start()

    def _end(self, flow: asyncio.Future[Result]) -> None:
        """Wakes the caller, because the coroutine has ended."""
        self._runner._wake(self)
        self._runner._flows.remove(flow)

    def undo(self, give_back: Callable[[Result], object]) -> None:
        """Cancels the call. If it has a result all the same, ``give_back`` gets that, in the runner's thread."""

        def on_done(task: asyncio.Future[Result]) -> None:
            self._runner._undoing.discard(task)
            if not task.cancelled() and task.exception() is None:
                give_back(task.result())

        def cancel() -> None:
            # Callbacks run in order, so the call has not begun only if it was never submitted, or failed to start.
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
    """Returns whether the current thread belongs to any runner."""
    return _threads.ident() in _RUNNER_THREADS


async def _cancel_other_tasks(flows: set[asyncio.Future[Any]]) -> None:
    tasks = [*flows, *(asyncio.all_tasks() - {asyncio.current_task()})]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@atexit.register
def _drain_at_exit() -> None:
    """Lets each blocking client send its last releases before the program exits."""
    _forks.check()
    for runner in list(_RUNNERS):
        if runner._running is not None and runner.drain is not None:
            with contextlib.suppress(Closed, Indeterminate):
                runner.clean_up(runner._before_exit)


def _forget_threads_in_child() -> None:
    """Resets each runner in a forked child, so that its next call starts a new thread."""
    _RUNNER_THREADS.clear()
    for runner in _RUNNERS:
        INHERITED.append((runner._running, runner._flows, runner._waiting))
        runner._waiting, runner.drain = {}, None
        runner._mutex, runner._running, runner._flows, runner._undoing = RLock(), None, set(), set()


_forks.on_fork(_forget_threads_in_child)
