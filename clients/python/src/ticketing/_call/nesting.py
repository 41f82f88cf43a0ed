"""Reports a thread or task that waits for a key which it holds itself.

Locks are not reentrant. A nested acquire is not refused, because another task may release the ticket. Even a nested
read lock can wait for ever: it queues behind a writer, which waits for the outer read lock.

Handles: a block that waits for its own key without a limit, and would keep renewing it for ever. The context shows
which blocks enclose a call. A detached task inherits that too, and may rightly outlive the block. So such a wait fails
only after one lease of the block, and only if the block still holds the key then.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import weakref
from collections.abc import Awaitable, Callable, Iterator
from typing import TypeVar

from .._connection import wire
from .._errors import LockTimeout
from .._lease.grant import Grant
from .._runner import CALLER
from .request import Request

#: Seconds for which a nested read lock waits before it is logged. Without a writer it is granted at once.
READER_WARNING_AFTER = 1.0

#: The number of keys and callers from which those without a grant are removed.
SWEEP_MIN = 64

Result = TypeVar("Result")

#: The grants of the blocks that enclose the running code, each with its client. Some may have ended.
_ENCLOSING: contextvars.ContextVar[tuple[tuple[Nesting, weakref.ref[Grant]], ...]]
_ENCLOSING = contextvars.ContextVar("ticketing.enclosing", default=())

_NOT_NESTED = contextlib.nullcontext()

_log = logging.getLogger("ticketing")


class NestedWait(LockTimeout):
    """A wait without a limit was ended, because it was for the caller's own key."""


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

    def enter_block(self, grants: list[Grant]) -> None:
        """Notes that a block begins in the current context. It needs no exit, which may come in another context."""
        enclosing = []
        for entry in _ENCLOSING.get():
            if (outer := entry[1]()) and outer.in_use:
                enclosing.append(entry)
        for grant in grants:
            grant.has_block = True
            enclosing.append((self, weakref.ref(grant)))
        _ENCLOSING.set(tuple(enclosing))

    def limited(
        self, key: bytes, request: Request, acquire: Awaitable[Result], give_back: Callable[[Result], object]
    ) -> Awaitable[Result]:
        """Returns ``acquire``, with a limit if it needs one. ``give_back`` gets a result that arrives too late."""
        if request.has_chosen_wait or not self._lease_in_the_way(key, request):
            return acquire
        return self._limited(key, request, asyncio.ensure_future(acquire), give_back)

    async def _limited(
        self, key: bytes, request: Request, acquire: asyncio.Future[Result], give_back: Callable[[Result], object]
    ) -> Result:
        try:
            await asyncio.wait([acquire], timeout=self._lease_in_the_way(key, request))
            if not acquire.done() and (lease_s := self._lease_in_the_way(key, request)):
                raise NestedWait(
                    f"an enclosing block or job holds {key.decode()!r} itself, and locks are not reentrant, so the "
                    f"wait has ended after one lease ({lease_s} s): set a limit on it if it is meant to last longer"
                )
            return await acquire
        except (Exception, asyncio.CancelledError):
            abandon(acquire, give_back)
            raise

    def _lease_in_the_way(self, key: bytes, request: Request) -> int:
        """Returns the lease of the enclosing blocks that keep this request waiting, or 0 if there are none."""
        grants = (reference() for owner, reference in _ENCLOSING.get() if owner is self)
        own = [grant for grant in grants if grant and grant.key == key and grant.in_use and not grant.loss()]
        limit = min([request.limit, *(grant.limit for grant in own)])
        # Another holder may free a permit, but no writer gets past a reader.
        is_stuck = len(own) >= limit or limit == wire.HOLDERS_MAX
        return max((grant.lease_s for grant in own), default=0) if is_stuck else 0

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
        except LockTimeout as error:
            if own_limit() and not isinstance(error, NestedWait):
                raise LockTimeout(f"the wait is over: {cause()}") from None
            raise
        finally:
            if timer is not None:
                timer.cancel()


def abandon(acquire: asyncio.Future[Result], give_back: Callable[[Result], object]) -> None:
    """Cancels an acquire that runs in a task of its own. If it succeeds all the same, ``give_back`` gets its result."""

    def ended(_: object) -> None:
        if not acquire.cancelled() and acquire.exception() is None:
            give_back(acquire.result())

    if acquire.cancel():
        acquire.add_done_callback(ended)
    else:
        ended(acquire)


def _caller() -> object:
    return CALLER.get(None) or weakref.ref(asyncio.current_task())
