"""Runs the client's own coroutines without tasks, to save turns of the event loop.

A *turn* is one iteration of the loop. An asyncio task needs one to start, one to resume after a reply, and one to
report its end. This module saves them with two classes:

- A :class:`Flow` drives a coroutine as a task does, but begins inside the call of ``start``.
- A :class:`Future` has *listeners*. They are like done callbacks, but whoever sets the result can call them directly.

For example, a flow sends a release and awaits a future. The session reads the reply, stores it with
``set_result_quietly``, and calls ``run_listeners``. The flow continues inside that call. So an uncontended lock takes
four turns in all.

Code that continues at once could find a session half updated. So only ``start`` and ``run_listeners`` run anything
directly, and their callers choose a safe moment. Errors, timeouts and cancellations arrive through the loop, as they do
in a task. The application's code never runs in a flow, because a flow has no ``asyncio.current_task``.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

Result = TypeVar("Result")


class Future(asyncio.Future[Result]):
    """A future that can call its listeners without a turn of the loop. :func:`when_done` adds a listener."""

    _listeners: tuple[Callable[[Any], object], ...] = ()

    #: Stores the result, but does not wake the listeners. The caller must call :meth:`run_listeners` afterwards.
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
        """Has the loop call the listeners, because the future is about to end in one of asyncio's ordinary ways."""
        # The callback is added this late because nearly all futures end with `set_result_quietly`, and need none.
        if self._listeners and not self.done():
            self.add_done_callback(Future.run_listeners)

    def run_listeners(self) -> None:
        """Calls the listeners now. Each is called only once."""
        listeners, self._listeners = self._listeners, ()
        for listener in listeners:
            listener(self)


def when_done(future: asyncio.Future[Any], callback: Callable[[Any], object]) -> None:
    """Like ``add_done_callback``, but on a :class:`Future` the callback becomes a listener. It may then run inside
    other code, so it must not raise, or depend on its context variables."""
    if isinstance(future, Future) and not future.done():
        future._listeners += (callback,)
    else:
        future.add_done_callback(callback)


class Flow(Future[Result]):
    """A lightweight task: a future that drives the coroutine ``steps``, and ends with its result.

    Nothing runs before :meth:`start`. The loop does not know the flow, so its creator must keep a reference to it."""

    __slots__ = ("_awaited", "_context", "_is_started", "_listeners", "_must_cancel", "_steps")

    def __init__(self, steps: Coroutine[Any, Any, Result], loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop=loop)
        self._steps = steps
        self._listeners = ()
        #: The future for which the coroutine is waiting, if any.
        self._awaited: asyncio.Future[Any] | None = None
        # `_must_cancel` is True if the next step has to raise `CancelledError` in the coroutine.
        self._is_started = self._must_cancel = False
        self._context = contextvars.copy_context()

    def start(self) -> None:
        """Runs the coroutine until its first wait, unless it has started already."""
        if not self._is_started:
            self._is_started = True
            self._context.run(self._step)

    def cancel(self, msg: object = None) -> bool:
        """Requests a cancellation, as ``Task.cancel`` does. The flow ends only when its coroutine does."""
        if self.done():
            return False
        # Cancelling the awaited future wakes the coroutine with `CancelledError`. If there is no such future, or it is
        # already done, the next step has to raise the error.
        if self._awaited is None or not self._awaited.cancel():
            self._must_cancel = True
        return True

    def _wake(self, _: object) -> None:
        self._context.run(self._step)

    def _step(self) -> None:
        """Runs the coroutine until its next wait, or ends the flow if the coroutine has ended."""
        must_cancel, self._must_cancel, self._awaited = self._must_cancel, False, None
        try:
            awaited = self._steps.throw(asyncio.CancelledError()) if must_cancel else self._steps.send(None)
        except StopIteration as end:
            self.set_result_quietly(end.value)
        except asyncio.CancelledError:
            # `self.cancel` would only request another cancellation. This marks the future as cancelled.
            super().cancel()
            return
        except BaseException as error:
            self.set_exception(error)
            # As in a task, these two must also stop the event loop.
            if isinstance(error, (KeyboardInterrupt, SystemExit)):
                raise
            return
        else:
            return self._wait_for(awaited)
        # The coroutine has returned. The listeners run outside the `except` clause, or their errors would have the
        # StopIteration as their context.
        self.run_listeners()

    def _wait_for(self, awaited: asyncio.Future[Any] | None) -> None:
        """Arranges for the next step to run when ``awaited``, which the coroutine has yielded, is done."""
        if awaited is None:
            # `sleep(0)` yields no future, and waits for one turn.
            self.get_loop().call_soon(self._wake, None)
        else:
            # By asyncio's protocol for futures, `await` sets this flag, and whoever receives the future clears it.
            self._awaited, awaited._asyncio_future_blocking = awaited, False
            when_done(awaited, self._wake)


async def shield(future: asyncio.Future[Result]) -> Result:
    """Waits for ``future``, which continues even if the caller is cancelled, as with ``asyncio.shield``. A flow is
    started first, and its result reaches the caller without an extra turn."""
    if not isinstance(future, Flow):
        return await asyncio.shield(future)

    def wake(_: object) -> None:
        if not ended.done():
            ended.set_result_quietly(None)
            ended.run_listeners()

    future.start()
    if not future.done():
        # Cancelling the caller cancels the future that it awaits. So it awaits this one in place of the flow.
        ended: Future[None] = Future(loop=future.get_loop())
        when_done(future, wake)
        await ended
    result: Result = future.result()
    return result
