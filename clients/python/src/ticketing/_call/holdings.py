"""Helps to diagnose a call that waits for a key that its own client holds.

Locks are not reentrant, so a block that acquires its own key waits until its timeout, or for ever. Even a nested read
lock can get stuck: it queues behind a writer, which waits for the outer read lock.

Such a wait is not refused, because the threads and tasks that share a client also wait for each other, and the client
cannot tell the two cases apart. It only logs a warning and adds a hint to the timeout, and both name nesting as a
possibility. To keep the log short, each grant gets at most one warning, once it has kept a call waiting for 30 s.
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
from .request import Request

#: Seconds for which a call waits behind a grant of its own client before that is logged.
WARNING_AFTER = 30.0

#: The minimum number of new grants between two sweeps. A sweep removes the grants that have ended.
SWEEP_MIN = 64

_IF_NESTED = "If the call is nested inside that lock"

_NOT_HELD = contextlib.nullcontext()

_log = logging.getLogger("ticketing")


class Holdings:
    """The grants that one client has delivered, by key. A release does not remove its grant, so some have ended."""

    def __init__(self) -> None:
        self._held: dict[bytes, list[weakref.ref[Grant]]] = {}
        #: The number of new grants until the next sweep.
        self._until_sweep = SWEEP_MIN

    def add(self, grant: Grant) -> None:
        """Remembers a grant that a caller has received."""
        self._until_sweep -= 1
        if self._until_sweep == 0:
            held = ((key, list(filter(_in_use, grants))) for key, grants in self._held.items())
            self._held = {key: grants for key, grants in held if grants}
            # The interval grows with the number of live grants, so the average cost for each new grant stays constant.
            self._until_sweep = SWEEP_MIN + sum(map(len, self._held.values()))
        self._held.setdefault(grant.key, []).append(weakref.ref(grant))

    def waiting(self, key: bytes, request: Request) -> contextlib.AbstractContextManager[None]:
        """Returns a context manager that surrounds an acquire. If the client holds the key, a long wait is logged, and
        a timeout states that fact."""
        grants = self._held.get(key)
        while grants and not _in_use(grants[-1]):
            grants.pop()
        return _behind(grants.copy(), request) if grants else _NOT_HELD


def _in_use(reference: weakref.ref[Grant]) -> Grant | None:
    """Returns the grant if a ticket still holds it."""
    grant = reference()
    return grant if grant is not None and grant.in_use else None


@contextlib.contextmanager
def _behind(grants: list[weakref.ref[Grant]], request: Request) -> Iterator[None]:
    """Surrounds a wait behind the client's own ``grants``: sets the timer for the warning, and extends a timeout's
    message."""

    def oldest() -> Grant | None:
        return next((grant for grant in map(_in_use, grants) if grant and not grant.loss()), None)

    def warn() -> None:
        grant = oldest()
        # A `limit` is the maximum number of holders: 1 if exclusive, HOLDERS_MAX if shared, and otherwise a number of
        # permits. There is no warning if the smaller of the two limits is such a number, because one task often takes
        # permits for its workers, and then waits until one of them is done.
        if grant and not grant.has_warned and min(grant.limit, request.limit) in (1, wire.HOLDERS_MAX):
            grant.has_warned = True
            text = "waited %g s for %r, which this client holds itself. %s, it cannot succeed, because %s"
            _log.warning(text, WARNING_AFTER, grant.key.decode(), _IF_NESTED, _rule(grant, request))

    timer = asyncio.get_running_loop().call_later(WARNING_AFTER, warn)
    try:
        yield
    except LockTimeout as error:
        if grant := oldest():
            fact = "this client holds the key itself, perhaps in another thread or task"
            raise LockTimeout(f"{error}; {fact}. {_IF_NESTED}: {_rule(grant, request)}") from None
        raise
    finally:
        timer.cancel()


def _rule(grant: Grant, request: Request) -> str:
    """Returns why a nested call would have to wait, for a shared lock, an exclusive one, or permits."""
    limit = min(grant.limit, request.limit)
    if limit == wire.HOLDERS_MAX:
        return "a further read lock queues behind any writer that waits for the first"
    return "locks are not reentrant" if limit == 1 else "it needs a further permit"
