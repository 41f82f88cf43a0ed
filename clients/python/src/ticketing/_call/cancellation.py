"""Notices that the caller of a job has cancelled its task, even if the work swallows the ``CancelledError``.

A cancelled job must not be recorded, because its work may be incomplete. But an ``asyncio.timeout`` or a task group
inside the work cancels the same task, and that must not count.

The two cases differ in the context (of ``contextvars``) from which the cancellation comes:

1. ``watch`` marks the work's context. The timers, callbacks and tasks that the work starts inherit the mark.
2. ``Task.cancel`` calls ``cancel`` on the future that the task waits for, in the context of whoever cancels. So the
   task is given a *stand-in* for each future, which reports that call.
3. A cancellation from a context without the mark is the caller's.

Two simpler ways do not work. ``Task.cancelling``, the count of pending cancellations, is missing before Python 3.11,
and before 3.13 a task group whose child fails leaves it above 0. Running the work in a task of its own would separate
it from the caller's context variables and task-scoped database sessions.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import types
from collections.abc import Awaitable, Callable, Generator
from typing import Any

from .._errors import Indeterminate
from .deferred import LazyResult

_UNRECORDED = "the job was cancelled, so it has no record: its work may be complete, and may run again"

#: The mark: the watchers of all the jobs that the running code belongs to. Jobs can be nested.
_INSIDE: contextvars.ContextVar[tuple[Cancellation, ...]] = contextvars.ContextVar("ticketing.inside", default=())


class Cancellation:
    """Watches one piece of work in the current task."""

    def __init__(self) -> None:
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()
        #: Set once the caller has cancelled.
        self.is_requested = False
        #: The message that the caller passed to ``Task.cancel``.
        self._message: object = None

    async def watch(self, work: Awaitable[Any]) -> Any:
        """Awaits the work. If it returns although the caller has cancelled, this raises ``CancelledError``."""
        outer = _INSIDE.set((*_INSIDE.get(), self))
        try:
            value = await self._drive(self._await_and_yield(work).__await__())
        except LazyResult:
            # The work has returned something that has not run, such as a generator, which fails the job. If the caller
            # has cancelled too, the cancellation below wins.
            if not self.is_requested:
                raise
        finally:
            # The garbage collector closes a dropped coroutine in another context, where `reset` raises. That error must
            # not look like a failed run.
            with contextlib.suppress(ValueError):
                _INSIDE.reset(outer)
        if self.is_requested:
            # Timeouts and cancel scopes recognise their cancellations by the exact class and the message, so keep both.
            raise asyncio.CancelledError(self._message or _UNRECORDED) from Indeterminate(_UNRECORDED)
        return value

    async def _await_and_yield(self, work: Awaitable[Any]) -> Any:
        """Awaits the work, and then yields to the loop once. A cancellation that was requested after the work's last
        wait is still pending, and would otherwise go unnoticed."""
        try:
            value = await work
        except Exception:
            await asyncio.sleep(0)
            raise
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            # For the caller's cancellation, `watch` raises an error of its own.
            if not self.is_requested:
                raise
        return value

    @types.coroutine
    def _drive(self, steps: Generator[Any, None, Any]) -> Generator[Any, None, Any]:
        """Does what ``yield from`` does, but gives the task a stand-in for each future. ``resume`` continues the work,
        either normally or with the exception that the task has thrown in."""
        resume: Callable[[], Any] = steps.__next__
        while True:
            try:
                awaited = resume()
            except StopIteration as done:
                return done.value
            if awaited is None:
                # `sleep(0)` yields no future to wrap. A future that is already done also takes one turn of the loop.
                awaited = self._loop.create_future()
                awaited.set_result(None)
            try:
                yield _StandIn(awaited, self._notice) if asyncio.isfuture(awaited) else awaited
                resume = steps.__next__
            except BaseException as error:  # noqa: BLE001
                resume = functools.partial(steps.throw, error)

    def _notice(self, message: object) -> None:
        """Handles a ``cancel`` on a stand-in, and records it if it came from the caller."""
        # The cancellation is the caller's in two cases. Either it comes from a context without this job's mark. Or the
        # task itself makes this call: it was cancelled while it ran, as by a signal handler, and passes that on at its
        # next wait, where the context does have the mark.
        if self not in _INSIDE.get() or asyncio.current_task(self._loop) is self._task:
            self.is_requested, self._message = True, message


class _StandIn(asyncio.Future[Any]):
    """Passes a task's calls on to the future that it waits for, and reports each ``cancel``."""

    def __init__(self, future: asyncio.Future[Any], on_cancel: Callable[[object], None]) -> None:
        super().__init__(loop=future.get_loop())
        self._future, self._on_cancel = future, on_cancel
        # By asyncio's protocol for futures, `await` sets this flag, and whoever receives the future clears it.
        self._asyncio_future_blocking, future._asyncio_future_blocking = True, False

    def add_done_callback(self, callback: Any, /, *, context: contextvars.Context | None = None) -> None:
        self._future.add_done_callback(callback, context=context)

    def done(self) -> bool:
        return self._future.done()

    def cancel(self, msg: object = None) -> bool:
        self._on_cancel(msg)
        return self._future.cancel(msg=msg)
