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

_log = logging.getLogger("ticketing")


class Nesting:
    """The grants of one client, by key and caller."""

    def __init__(self) -> None:
        self._held: weakref.WeakValueDictionary[tuple[bytes, object], weakref.WeakSet[Grant]]
        self._held = weakref.WeakValueDictionary()
        #: Keeps each of those sets for as long as one of its grants exists.
        self._sets: weakref.WeakKeyDictionary[Grant, weakref.WeakSet[Grant]] = weakref.WeakKeyDictionary()

    def add(self, grant: Grant) -> None:
        """Notes a grant of the current thread or task."""
        own = self._sets[grant] = self._held.setdefault((grant.key, _caller()), weakref.WeakSet())
        own.add(grant)

    @contextlib.contextmanager
    def waiting(self, key: bytes, request: Request) -> Iterator[None]:
        """Surrounds an acquire. If its caller holds the key, the wait is logged and a timeout names that cause."""
        caller, timer = _caller(), None

        def own_limit() -> int:
            """Returns the strictest limit among the caller's tickets, or 0 without any."""
            own = self._held.get((key, caller), ())
            return min((grant.limit for grant in own if grant.in_use and not grant.loss()), default=0)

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
