"""Runs the client's own coroutines without the turns of the event loop that tasks need.

A task takes one turn to start, one to resume after a reply, and one to report its end. A :class:`Flow` runs the
same coroutine in the turn of the call or of the reply, so an uncontended lock takes four turns in all.

Handles: code that resumes while a session is half updated. Only ``start`` and ``run_listeners`` run anything at
once, and their callers choose a safe moment. Errors, timeouts and cancellations arrive through the loop, as they do in
a task. The application's code never runs in a flow, which has no ``asyncio.current_task``.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

Result = TypeVar("Result")


class Future(asyncio.Future[Result]):
    """A future whose result can reach the callbacks of :func:`when_done` without a turn of the loop."""

    _listeners: tuple[Callable[[Any], object], ...] = ()

    #: Like ``set_result``, but the caller must then call :meth:`run_listeners`.
    set_result_quietly = asyncio.Future.set_result

    def set_result(self, result: Result) -> None:
        self._schedule_listeners()
        super().set_result(result)

    def set_exception(self, exception: type | BaseException) -> None:
        self._schedule_listeners()
        super().set_exception(exception)

    def cancel(self, msg: object = None) -> bool:
        self._schedule_listeners()
        return super().cancel(msg)

    def _schedule_listeners(self) -> None:
        # Only now, because nearly all futures end with `set_result_quietly` and need no callback.
        if self._listeners and not self.done():
            self.add_done_callback(Future.run_listeners)

    def run_listeners(self) -> None:
        listeners, self._listeners = self._listeners, ()
        for listener in listeners:
            listener(self)


def when_done(future: asyncio.Future[Any], callback: Callable[[Any], object]) -> None:
    """Like ``add_done_callback``, for a callback that does not raise and may run in any context."""
    if isinstance(future, Future) and not future.done():
        future._listeners += (callback,)
    else:
        future.add_done_callback(callback)


class Flow(Future[Result]):
    """Runs a coroutine from :meth:`start` on, and is cancelled like a task. Its creator must keep it alive."""

    __slots__ = ("_awaited", "_context", "_is_started", "_listeners", "_must_cancel", "_steps")

    def __init__(self, steps: Coroutine[Any, Any, Result], loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop=loop)
        self._steps = steps
        self._listeners = ()
        self._awaited: asyncio.Future[Any] | None = None
        self._is_started = self._must_cancel = False
        self._context = contextvars.copy_context()

    def start(self) -> None:
        """Runs the coroutine until its first wait, unless it has started already."""
        if not self._is_started:
            self._is_started = True
            self._context.run(self._step)

    def cancel(self, msg: object = None) -> bool:
        if self.done():
            return False
        if self._awaited is None or not self._awaited.cancel():
            self._must_cancel = True
        return True

    def _wake(self, _: object) -> None:
        self._context.run(self._step)

    def _step(self) -> None:
        must_cancel, self._must_cancel, self._awaited = self._must_cancel, False, None
        try:
            awaited = self._steps.throw(asyncio.CancelledError()) if must_cancel else self._steps.send(None)
        except StopIteration as end:
            self.set_result_quietly(end.value)
        except asyncio.CancelledError:
            super().cancel()
            return
        except BaseException as error:
            self.set_exception(error)
            if isinstance(error, (KeyboardInterrupt, SystemExit)):
                raise
            return
        else:
            return self._wait_for(awaited)
        # Outside the handler, or the listeners' errors would name the StopIteration as their context.
        self.run_listeners()

    def _wait_for(self, awaited: asyncio.Future[Any] | None) -> None:
        if awaited is None:
            # `sleep(0)` has no future.
            self.get_loop().call_soon(self._wake, None)
        else:
            # By asyncio's protocol for futures, `await` sets this flag, and whoever receives the future clears it.
            self._awaited, awaited._asyncio_future_blocking = awaited, False
            when_done(awaited, self._wake)


async def shield(future: asyncio.Future[Result]) -> Result:
    """Like ``asyncio.shield``, and starts a flow."""
    if not isinstance(future, Flow):
        return await asyncio.shield(future)

    def wake(_: object) -> None:
        if not ended.done():
            ended.set_result_quietly(None)
            ended.run_listeners()

    future.start()
    if not future.done():
        ended: Future[None] = Future(loop=future.get_loop())
        when_done(future, wake)
        await ended
    result: Result = future.result()
    return result
