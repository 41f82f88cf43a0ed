"""Checks the result of a decorated function for work that would run after its lock is released.

The decorators ``locked`` and ``once`` pass each result through :func:`completed` or :func:`awaited`. Those look for two
things, in the result itself or among the items of a plain collection:

- A *future* is work that has only started. The lock is kept until it is done. Its error is left to the caller, except
  that it fails a job, whose record must not claim a success.
- A *lazy value*, such as a coroutine or a generator, runs only when it is consumed. It is refused.

Checking the function itself is not enough. Another decorator can hide what kind of function it is, and may or may not
run its body.

Only types that are known to run code later count as lazy. Files, cursors and the results of an ORM are iterable or
awaitable too, and are neither refused nor touched.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import inspect
import itertools
import sys
import types
from collections.abc import Iterable
from typing import Any, TypeVar

Value = TypeVar("Value")

#: The collections whose items are checked too. A subclass might load its items when it is read.
_COLLECTIONS = (list, tuple, set, frozenset, dict)

_FUTURES = (concurrent.futures.Future, asyncio.Future)

#: Iterators that call a function for each item.
_MAPPERS = (map, filter, itertools.starmap, itertools.filterfalse)

_LAZY = (types.CoroutineType, types.GeneratorType, types.AsyncGeneratorType, *_MAPPERS)


class LazyResult(TypeError):
    """The function has returned work that has not run."""


def completed(value: Value, *, is_job: bool = False) -> Value:
    """Blocks until all futures in ``value`` are done, and returns ``value``. It raises :class:`LazyResult` for a lazy
    value, or for an unfinished future of asyncio. ``is_job`` is True for ``once``, and then it also raises the first
    error of a future."""
    futures, refusal = _unfinished(value, is_job)
    excused = _cancelled_by_function(value, futures) if is_job else set()
    for future in futures:
        if isinstance(future, concurrent.futures.Future):
            with contextlib.suppress(concurrent.futures.CancelledError):
                # This only waits. It returns the future's error instead of raising it.
                future.exception()
        elif not future.done():
            refusal = "the function returned a future of asyncio, for which only the asyncio client can wait"
    _raise_if_failed(futures if is_job else [], excused, refusal)
    return value


async def awaited(value: Value, *, is_job: bool = False) -> Value:
    """Like :func:`completed`, in an event loop."""
    futures, refusal = _unfinished(value, is_job)
    excused = _cancelled_by_function(value, futures) if is_job else set()
    # A function may return its own task, which cannot wait for itself.
    if futures := [future for future in futures if future is not asyncio.current_task()]:
        await asyncio.gather(*map(asyncio.wrap_future, futures), return_exceptions=True)
    _raise_if_failed(futures if is_job else [], excused, refusal)
    return value


def _raise_if_failed(futures: list[Any], excused: set[Any], refusal: str | None) -> None:
    """Raises the refusal if there is one, or else the first error of the finished ``futures``. A cancelled future is an
    error too, unless it is in ``excused``."""
    if refusal is not None:
        raise LazyResult(refusal)
    cancellation: BaseException | None = None
    for future in futures:
        try:
            future.result()
        except (asyncio.CancelledError, concurrent.futures.CancelledError) as error:
            if future not in excused:
                cancellation = error
    if cancellation is not None:
        # Raising either kind of `CancelledError` would make the call itself look cancelled, because asyncio converts
        # one into the other.
        raise RuntimeError("a future that the function returned was cancelled") from cancellation


def _cancelled_by_function(value: object, futures: list[Any]) -> set[Any]:
    """Returns the futures that the function itself has cancelled, such as the losers of a race. They do not fail a job.
    Every cancellation so far counts as the function's, so call this before waiting for the futures. If the result is a
    single future, and not a collection, the set is empty."""
    return set(filter(_is_cancelling, futures)) if type(value) in _COLLECTIONS else set()


def _is_cancelling(future: Any) -> bool:
    """Returns whether a future is cancelled, or its cancellation has been requested."""
    # The future of `gather` shows a requested cancellation only in this private flag.
    if future.cancelled() or getattr(future, "_cancel_requested", False):
        return True
    if hasattr(future, "cancelling"):
        return bool(future.cancelling())
    # Before Python 3.11 a task does not count its cancellations. A request then shows only until the task receives it:
    # in the task's flag `_must_cancel`, or as a cancellation of `_fut_waiter`, the future that the task awaits.
    waiter = getattr(future, "_fut_waiter", None)
    # If the task runs a job, cancellation.py has wrapped that future, and keeps the real one in `_future`.
    waiter = getattr(waiter, "_future", waiter)
    return getattr(future, "_must_cancel", False) or (waiter is not None and _is_cancelling(waiter))


def _unfinished(value: Any, is_job: bool) -> tuple[list[Any], str | None]:
    """Returns the futures in a result, and the reason to refuse it if it is or contains a lazy value."""
    items: Iterable[Any] = (value,)
    if type(value) in _COLLECTIONS:
        items = (*value, *value.values()) if type(value) is dict else value
    # If the program has not imported `multiprocessing.pool`, the result cannot come from one of its pools.
    pool = sys.modules.get("multiprocessing.pool")
    lazy = _LAZY if pool is None else (*_LAZY, pool.IMapIterator, pool.ApplyResult)
    # Check each distinct type once, because a result may have millions of items. Avoid `isinstance`: it reads an item's
    # `__class__`, which makes a proxy object load its value.
    if not any(issubclass(kind, lazy + _FUTURES) for kind in set(map(type, items))):
        return [], None
    # Work on a copy, because a future that ends in another thread may remove itself from the collection.
    items = tuple(items)
    refusals = [_refusal(item, is_job) for item in items if issubclass(type(item), lazy)]
    return [item for item in items if issubclass(type(item), _FUTURES)], next(filter(None, refusals), None)


def _refusal(value: Any, is_job: bool) -> str | None:
    """Returns the message with which a value of a lazy type is refused, or None if it is acceptable. For example, a
    coroutine or a generator that has already started is accepted."""
    if inspect.iscoroutine(value):
        if inspect.getcoroutinestate(value) != inspect.CORO_CREATED:
            return None
        # Closing it prevents Python's own warning that it was never awaited.
        value.close()
        advice = "use the asyncio client, and have the function and every decorator in between await it"
        return f"the coroutine {value.__name__}() was not awaited under the lock: {advice}"
    if inspect.isgenerator(value):
        # A generator expression is usually a view of what was read under the lock. It is refused only for a job, whose
        # record would otherwise claim a success that nobody has seen.
        is_view = value.gi_code.co_name == "<genexpr>" and not is_job
        if is_view or inspect.getgeneratorstate(value) != inspect.GEN_CREATED:
            return None
        return f"the generator {value.gi_code.co_name} would run after the lock is released: return a list"
    if inspect.isasyncgen(value):
        text = f"the generator {value.ag_code.co_name} would run after the lock is released: return a list"
        # An asynchronous generator without a frame has run to its end.
        return None if value.ag_frame is None else text
    if hasattr(value, "successful") and value.ready() and value.successful():
        # The result of a pool's `apply_async` or `map_async`, for which the function has waited.
        return None
    # What is left is a pool's result or iterator, or an iterator such as `map`.
    advice = "return its get()" if hasattr(value, "get") else "return a list"
    return f"the work of a {type(value).__name__} object would run after the lock is released: {advice}"
