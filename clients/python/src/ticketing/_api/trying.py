"""The blocks of ``try_lock``, which run whether or not they have the lock.

Handles: work that runs unlocked, because the program cannot know whether it has a ticket. A decorator and a ``with``
without ``as`` both discard it, so both are refused at once, even while the lock is free.

Python does not tell a context manager whether its value is used, so the caller's next instruction is read. Any code
that is not recognised passes.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Coroutine
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from types import FrameType, TracebackType
from typing import Any, Generic, NoReturn, TypeVar

Value = TypeVar("Value")

#: The instructions that enter a ``with``. From Python 3.14 on, that is an ordinary call after ``LOAD_SPECIAL``.
_ENTERING = frozenset(("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH"))

#: The instructions that may follow before the value is stored or discarded. Most are the ``await`` of ``async with``.
_BETWEEN = frozenset(
    ("CACHE", "EXTENDED_ARG", "GET_AWAITABLE", "LOAD_CONST", "YIELD_FROM", "SETUP_ASYNC_WITH")
    + ("SEND", "YIELD_VALUE", "RESUME", "JUMP_BACKWARD_NO_INTERRUPT", "CLEANUP_THROW", "END_SEND")
)


class _NoDecorator:
    def __call__(self, function: NoReturn) -> NoReturn:
        raise TypeError("try_lock is no decorator, as the function would also run unlocked: use locked(key, wait=0)")


class TryBlock(_NoDecorator, Generic[Value]):
    """For ``with``."""

    def __init__(self, block: AbstractContextManager[Value]) -> None:
        self._block = block

    def __enter__(self) -> Value:
        _require_target(sys._getframe(1))
        return self._block.__enter__()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool | None:
        return self._block.__exit__(kind, error, traceback)


class AsyncTryBlock(_NoDecorator, Generic[Value]):
    """For ``async with``."""

    def __init__(self, block: AbstractAsyncContextManager[Value]) -> None:
        self._block = block

    def __aenter__(self) -> Coroutine[Any, Any, Value]:
        _require_target(sys._getframe(1))
        return self._block.__aenter__()

    def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> Coroutine[Any, Any, bool | None]:
        return self._block.__aexit__(kind, error, traceback)


def _require_target(caller: FrameType) -> None:
    # Each instruction has two bytes.
    code, at = caller.f_code.co_code, caller.f_lasti
    if dis.opname[code[at]] not in _ENTERING and dis.opname[code[at - 2]] != "LOAD_SPECIAL":
        return
    at += 2
    while dis.opname[code[at]] in _BETWEEN:
        at += 2
    if dis.opname[code[at]] == "POP_TOP":
        remedy = "write `try_lock(key) as ticket` and test for None, or use lock(key, wait=0), which raises LockTimeout"
        raise TypeError(f"the block of try_lock also runs without the lock: {remedy}")
