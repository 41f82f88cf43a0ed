"""A grant's lease as the client counts it, and the claim under which it was acquired.

A lease ends for the client no later than for the server: each term is counted from before its request was sent, and
only an answer extends it. A loss is final, because the holder may already have acted on it.
"""

from __future__ import annotations

import asyncio
import enum
import math
import os
from collections.abc import Callable

from .._connection import wire as _wire
from . import clock as _clock


class Loss(enum.Enum):
    """The reason why a lock was lost."""

    #: The lease ended without a renewal that was answered in time.
    EXPIRED = "the lease expired"
    #: The server refused a renewal, for example because the lock was released by force.
    REFUSED = "the server refused to renew the lease"
    #: The caller's or the identity's maximum hold is reached.
    MAX_HOLD = "the maximum hold was reached"


class Claim:
    """Identifies one acquire across its attempts, so that a leader can replace or withdraw what it granted."""

    def __init__(self, key: bytes, withdraw: Callable[[Claim], None]) -> None:
        self.key = key
        #: From the system, so a forked child never repeats a claim of its parent. It must not be logged.
        self.secret = os.urandom(_wire.CLAIM_BYTES)
        self.attempt = 0
        #: The number of attempts that were sent and not refused.
        self.open_attempts = 0
        #: True once the call has ended without a ticket.
        self.is_abandoned = False
        #: True from the start of a withdrawal until its answer, which covers every grant that arrives meanwhile.
        self.is_withdrawing = False
        self._withdraw = withdraw

    def abandon(self) -> None:
        """Withdraws whatever may have been granted."""
        self.is_abandoned = True
        if self.open_attempts and not self.is_withdrawing:
            self.is_withdrawing = True
            self._withdraw(self)

    def grant_unused(self) -> None:
        """Handles a grant that no caller took. While the call lasts, its next attempt or its end takes care of it."""
        if self.is_abandoned:
            self.abandon()


class Grant:
    """A lock that was granted. Any thread may read it; only its event loop changes it."""

    def __init__(
        self, key: bytes, token: int, lease_s: int, since: _clock.Reading, claim: Claim | None = None, waited: float = 0
    ) -> None:
        """The grant was made no earlier than ``waited`` seconds after ``since``."""
        self.key = key
        self.token = token
        self.lease_s = lease_s
        self.claim = claim
        #: Futures that are completed when the lease ends early.
        self.waiters: set[asyncio.Future[None]] = set()
        #: A moment, and the seconds that the grant lasts from then. One value, so that threads read a matching pair.
        self._term = since, waited + lease_s
        #: The caller's maximum hold, in the same form.
        self._hold = since, math.inf
        #: True once the server has cut a renewal short at the identity's maximum hold.
        self._is_last_term = False
        self._loss: Loss | None = None

    def remaining(self) -> float:
        """Returns the seconds that are surely left of the lease, within the maximum hold."""
        left = min(_left(self._term), _left(self._hold))
        if left <= 0 and self._loss is None:
            self._loss = Loss.EXPIRED if self.is_extendable() else Loss.MAX_HOLD
        return left if self._loss is None else 0.0

    def limit_hold(self, seconds: float) -> None:
        """Ends the lease after this time from now at the latest, however it is renewed."""
        self._hold = _clock.now(), seconds

    def is_extendable(self) -> bool:
        """Returns whether the lease ends before any maximum hold."""
        return not self._is_last_term and _left(self._term) < _left(self._hold)

    def next_lease_s(self) -> int:
        """Returns the lease for a renewal. The last one is shorter, so that it ends with the maximum hold."""
        return max(1, math.ceil(min(self.lease_s, _left(self._hold))))

    def loss(self) -> Loss | None:
        return None if self.remaining() > 0 else self._loss

    def extend(self, since: _clock.Reading, requested_s: int, granted: float) -> None:
        """Applies the answer to a renewal that was sent after ``since``."""
        if self.remaining() > 0:
            self._is_last_term |= granted < requested_s
            self._term = max(self._term, (since, min(granted, requested_s)), key=_left)

    def end(self, loss: Loss) -> None:
        """Ends the lease now."""
        self._loss = self.loss() or loss
        self.wake()

    def wake(self) -> None:
        for waiter in self.waiters:
            if not waiter.done():
                waiter.set_result(None)


def _left(term: tuple[_clock.Reading, float]) -> float:
    since, seconds = term
    return seconds if seconds == math.inf else seconds - _clock.passed(since)
