"""Tells a block's helper task from other tasks, so that the helper's release counts as the block's own.

A helper is a task for which alone the block is waiting, so none of the block's work runs beside it. The context would
not show that: a shutdown handler that is installed inside the block inherits it too.

asyncio has no public way to ask who waits for a task, so this follows its callbacks. A callback that is not recognised
leads nowhere. The task then counts as an outsider, whose release stops the block and fails its call.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
from typing import Any

#: The longest chain of futures that is followed. Tasks that wait for each other would make it endless.
CHAIN_MAX = 32


def is_helper(task: object, worker: object, steps: int = CHAIN_MAX) -> bool:
    """Returns whether ``task`` is ``worker``, or is all that ``worker`` waits for."""
    if task is worker:
        return True
    callbacks = getattr(task, "_callbacks", None) if steps and asyncio.isfuture(task) else None
    return any(is_helper(_woken_by(callback), worker, steps - 1) for callback, _ in callbacks or ())


def _woken_by(callback: Any) -> object:
    """Returns the task or future that continues after this callback, unless it also waits for something else."""
    owner = getattr(callback, "__self__", None)
    if isinstance(owner, getattr(asyncio, "TaskGroup", ())):
        return getattr(owner, "_on_completed_fut", None) if len(getattr(owner, "_tasks", ())) == 1 else None
    if owner is not None:
        # A plain `await`.
        return owner
    function = callback.func if isinstance(callback, functools.partial) else callback
    if not inspect.isfunction(function) or function.__module__ != "asyncio.tasks":
        return None
    if function is not callback:
        # `wait_for` before Python 3.12.
        return next(iter(callback.args), None)
    # `wait` and `gather` count their futures, and `shield` has only one.
    names = inspect.getclosurevars(function).nonlocals
    unfinished = names.get("counter", names.get("nfuts", 1) - names.get("nfinished", 0))
    return names.get("waiter", names.get("outer")) if unfinished == 1 else None
