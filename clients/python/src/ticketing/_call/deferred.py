"""Finds work that a decorated function has put off until after its lock is released.

Calling a coroutine function or a generator function runs none of its body. Another decorator can hide what kind of
function it is, and may or may not run the body, so only the result shows it.
"""

from __future__ import annotations

import functools
import inspect
import logging
from collections.abc import Callable
from types import CodeType
from typing import Any

#: The number of functions for which a warning is not repeated.
WARNED_MAX = 256

_log = logging.getLogger("ticketing")


def check_result(function: Callable[..., Any], value: Any, *, is_job: bool = False) -> Any:
    """Returns ``value``, or raises ``TypeError`` if it is the function's own body, or any coroutine of a job.

    Other coroutines and generators only get a warning: the function may have done its work and returned a lazy result.
    """
    code = _pending_code(value)
    if code is None or code.co_name == "<genexpr>":
        return value
    is_own_body = code is getattr(inspect.unwrap(function), "__code__", None)
    if inspect.iscoroutine(value) and (is_own_body or is_job):
        value.close()
        advice = "use the asyncio client, and have every decorator in between await it"
        raise TypeError(f"the coroutine {code.co_name}() was not awaited under the lock: {advice}")
    if is_own_body:
        raise TypeError(f"the body of the generator {code.co_name}() would run after the lock is released")
    _warn(code)
    return value


def _pending_code(value: object) -> CodeType | None:
    if inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
        return value.cr_code
    if inspect.isgenerator(value) and inspect.getgeneratorstate(value) == inspect.GEN_CREATED:
        return value.gi_code
    if inspect.isasyncgen(value) and value.ag_frame is not None:
        return value.ag_code
    return None


@functools.lru_cache(WARNED_MAX)
def _warn(code: CodeType) -> None:
    _log.warning("a decorated function returned %s(), whose body runs only after the lock is released", code.co_name)
