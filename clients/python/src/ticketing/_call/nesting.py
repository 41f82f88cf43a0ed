"""Reports a thread or task that waits for a key which it holds itself.

Locks are not reentrant. A nested acquire is not refused, because another task may release the ticket. Even a nested
read lock can wait for ever: it queues behind a writer, which waits for the outer read lock.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import weakref
from collections.abc import Iterator

from .._connection import wire
from .._errors import LockTimeout
from .._lease.grant import Grant
from .._runner import CALLER
from .request import Request

#: Seconds for which a nested read lock waits before it is logged. Without a writer it is granted at once.
READER_WARNING_AFTER = 1.0

#: The number of keys and callers from which those without a grant are removed.
SWEEP_MIN = 64

_NOT_NESTED = contextlib.nullcontext()

_log = logging.getLogger("ticketing")


class Nesting:
    """The grants of one client, by key and caller."""

    def __init__(self) -> None:
        self._held: dict[tuple[bytes, object], list[weakref.ref[Grant]]] = {}
        self._sweep_at = SWEEP_MIN

    def add(self, grant: Grant) -> None:
        """Notes a grant of the current thread or task."""
        if len(self._held) >= self._sweep_at:
            self._held = {place: grants for place, grants in self._held.items() if self._in_use(place)}
            self._sweep_at = SWEEP_MIN + 2 * len(self._held)
        place = grant.key, _caller()
        self._held[place] = [*self._in_use(place), weakref.ref(grant)]

    def waiting(self, key: bytes, request: Request) -> contextlib.AbstractContextManager[None]:
        """Surrounds an acquire. If its caller holds the key, the wait is logged and a timeout names that cause."""
        caller = _caller()
        return self._nested(key, caller, request) if self._in_use((key, caller)) else _NOT_NESTED

    def _in_use(self, place: tuple[bytes, object]) -> list[weakref.ref[Grant]]:
        in_use = []
        for reference in self._held.get(place, ()):
            if (grant := reference()) and grant.in_use:
                in_use.append(reference)
        return in_use

    @contextlib.contextmanager
    def _nested(self, key: bytes, caller: object, request: Request) -> Iterator[None]:
        timer = None

        def own_limit() -> int:
            """Returns the strictest limit among the caller's tickets, or 0 without any."""
            grants = (reference() for reference in self._in_use((key, caller)))
            return min((grant.limit for grant in grants if grant and not grant.loss()), default=0)

        def cause() -> str:
            itself = f"this thread or task holds {key.decode()!r} itself"
            limit = min(own_limit(), request.limit)
            if limit == wire.HOLDERS_MAX:
                return f"{itself}, and a nested read lock queues behind any writer that waits for the outer one"
            return itself if limit == 1 else f"{itself}, and needs a further permit"

        def warn() -> None:
            if own_limit():
                _log.warning("a nested acquire waits: %s", cause())

        limit = 0 if request.is_immediate else min(own_limit(), request.limit)
        if limit == 1:
            warn()
        elif limit == wire.HOLDERS_MAX:
            # Permits get no warning: one task often takes them for its workers, and waits until one is done.
            timer = asyncio.get_running_loop().call_later(READER_WARNING_AFTER, warn)
        try:
            yield
        except LockTimeout:
            if own_limit():
                raise LockTimeout(f"the wait is over: {cause()}") from None
            raise
        finally:
            if timer is not None:
                timer.cancel()


def _caller() -> object:
    return CALLER.get(None) or weakref.ref(asyncio.current_task())
