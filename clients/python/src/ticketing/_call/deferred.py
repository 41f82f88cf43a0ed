"""Finds work that a decorated function has put off until after its lock is released.

Calling a coroutine function or a generator function runs none of its body. Another decorator can hide what kind of
function it is, and may or may not run the body, so only the result shows it. A function that returns a future has
only started its work, so it keeps its lock until that future is done.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
from typing import TypeVar

Value = TypeVar("Value")


def check_result(value: Value, *, is_job: bool = False) -> Value:
    """Returns ``value``, or raises ``TypeError`` if it is work that has not run.

    A generator expression is usually a view of what was read under the lock. It is refused only for a job, whose
    record would otherwise claim a success that nobody has seen.
    """
    if inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
        value.close()
        advice = "use the asyncio client, and have every decorator in between await it"
        raise TypeError(f"the coroutine {value.__name__}() was not awaited under the lock: {advice}")
    if asyncio.isfuture(value) and not value.done():
        raise TypeError("the function returned a future of asyncio, for which only the asyncio client can wait")
    name = _pending_generator(value)
    if name is not None and (is_job or name != "<genexpr>"):
        raise TypeError(f"the generator {name} would run after the lock is released: return a list")
    return value


def completed(value: Value) -> Value:
    """Returns ``value``. If it is a future, this first waits for it, and raises its error."""
    if isinstance(value, concurrent.futures.Future):
        value.result()
    return value


async def awaited(value: Value) -> Value:
    """Like :func:`completed`, in an event loop."""
    if isinstance(value, concurrent.futures.Future):
        await asyncio.wrap_future(value)
    elif asyncio.isfuture(value):
        await value
    return value


def _pending_generator(value: object) -> str | None:
    if inspect.isgenerator(value) and inspect.getgeneratorstate(value) == inspect.GEN_CREATED:
        return value.gi_code.co_name
    if inspect.isasyncgen(value) and value.ag_frame is not None:
        return value.ag_code.co_name
    return None
