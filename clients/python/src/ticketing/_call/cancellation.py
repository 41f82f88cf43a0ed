"""Notices that the caller of a job has cancelled its task, even if the work swallows the ``CancelledError``.

The work's own timeouts and task groups cancel the same task, and must not count. ``Task.cancelling`` cannot tell them
apart: it is missing before Python 3.11, and a task group whose child fails leaves it raised before 3.13. Running the
work in a task of its own would separate it from the caller's context variables and task-scoped database sessions.

``Task.cancel`` calls ``cancel`` on the future that the task waits for, in the context of whoever cancels. The timers,
callbacks and tasks that the work starts inherit its context, so a cancellation from any other context is the caller's.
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

#: Has an item for each piece of work that the running code belongs to.
_INSIDE: contextvars.ContextVar[tuple[Cancellation, ...]] = contextvars.ContextVar("ticketing.inside", default=())


class Cancellation:
    """Watches one piece of work in the current task."""

    def __init__(self) -> None:
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()
        #: Set once the caller has cancelled.
        self.is_requested = False
        self._message: object = None

    async def watch(self, work: Awaitable[Any]) -> Any:
        """Awaits the work. If it returns although the caller has cancelled, this raises ``CancelledError``."""
        outer = _INSIDE.set((*_INSIDE.get(), self))
        try:
            value = await self._drive(self._await_and_yield(work).__await__())
        except LazyResult:
            if not self.is_requested:
                raise
        finally:
            # The garbage collector ends abandoned work in another context. That must not look like a failed run.
            with contextlib.suppress(ValueError):
                _INSIDE.reset(outer)
        if self.is_requested:
            # No subclass, and the caller's own message: timeouts and cancel scopes know their cancellations by these.
            raise asyncio.CancelledError(self._message or _UNRECORDED) from Indeterminate(_UNRECORDED)
        return value

    async def _await_and_yield(self, work: Awaitable[Any]) -> Any:
        """Awaits the work, and then receives a cancellation that came after its last wait."""
        try:
            value = await work
        except Exception:
            await asyncio.sleep(0)
            raise
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if not self.is_requested:
                raise
        return value

    @types.coroutine
    def _drive(self, steps: Generator[Any, None, Any]) -> Generator[Any, None, Any]:
        """Does what ``yield from`` does, but gives the task a stand-in for each future."""
        resume: Callable[[], Any] = steps.__next__
        while True:
            try:
                awaited = resume()
            except StopIteration as done:
                return done.value
            if awaited is None:
                # `sleep(0)` has no future. One that is done also takes one turn of the loop.
                awaited = self._loop.create_future()
                awaited.set_result(None)
            try:
                yield _StandIn(awaited, self._notice) if asyncio.isfuture(awaited) else awaited
                resume = steps.__next__
            except BaseException as error:  # noqa: BLE001
                resume = functools.partial(steps.throw, error)

    def _notice(self, message: object) -> None:
        # The task itself passes on a cancellation that came while it was running, as one from a signal handler can.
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
