"""A grant's lease as the client counts it.

A lease ends for the client no later than for the server: each term is counted from before its request was sent, and
only an answer extends it. A loss is final, because the holder may already have acted on it.

The default margin is for an outage. A process that has stalled past it has seen none, so its signal waits until a
renewal has gone unanswered, for at most half of the time that is left. That is safe, because nobody else has the lock
before the deadline. Work that asks must not start a step meanwhile: a blocking check waits for the outcome, and any
other reports the lock as lost. A margin that the caller chose never waits, because the next step may need all of it.
"""

from __future__ import annotations

import contextlib
import enum
import logging
import math
from collections.abc import Callable

from .._call.claim import Claim
from . import clock

_log = logging.getLogger("ticketing")


class Loss(enum.Enum):
    """The reason why a lock was lost.

    ``EXPIRED``
        No renewal was answered in time, a lease without renewal ran out, or a leader's event loop hung.
    ``REFUSED``
        The server refused a renewal, for example because an operator released the lock by force.
    ``MAX_HOLD``
        The caller's ``max_hold`` or the identity's maximum hold was reached.
    ``RELEASED``
        The leader resigned.
    """

    EXPIRED = "the lease was not renewed in time"
    REFUSED = "the server refused to renew the lease"
    MAX_HOLD = "the maximum hold was reached"
    RELEASED = "the lock was given up"


class Grant:
    """A lock that was granted. Any thread may use it: of two racing updates, either leaves a safe deadline."""

    def __init__(self, claim: Claim, token: int, lease_s: int, since: clock.Reading, waited: float = 0) -> None:
        """The grant was made no earlier than ``waited`` seconds after ``since``."""
        self.claim = claim
        self.key = claim.key
        self.token = token
        self.lease_s = lease_s
        #: The number of holders that it accepts.
        self.limit = 1
        self.slot: int | None = None
        #: Seconds before the deadline at which the lock counts as lost, so that the work has time to stop.
        self.margin = 0.0
        #: With the default margin: returns whether a renewal will be tried.
        self.will_renew: Callable[[], bool] | None = None
        #: True if a renewal has gone unanswered since the last answer.
        self.is_unanswered = False
        #: True once a block or a job runs under it.
        self.has_block = False
        #: True once a wait of the same client behind it is logged.
        self.has_warned = False
        #: False once its caller has got it without automatic renewal, until the caller renews it by hand.
        self.is_renewed = True
        #: Returns what keeps renewals from a leader. It is empty unless one has failed since the last answer.
        self.obstacle: Callable[[], str] = str
        #: Describes the loss, once there is one.
        self.explanation = ""
        #: Called, in any thread, when the lease ends early.
        self.listeners: set[Callable[[], object]] = set()
        #: Has one item while a ticket holds the grant and no loss is logged. One thread alone can pop it.
        self.in_use: list[None] = []
        #: A moment, and the seconds that the grant lasts from then. One value, so that threads read a matching pair.
        self._term = since, waited + lease_s
        #: The caller's maximum hold, in the same form.
        self._max_hold = since, math.inf
        #: The work's first budget, in the same form.
        self._first_budget = since, 0.0
        #: Seconds before the deadline at which the signal stops waiting for a renewal; None outside the margin.
        self._try_until: float | None = None
        #: True once the server has cut a renewal short at the identity's maximum hold.
        self._is_last_term = False
        self._loss: Loss | None = None

    def remaining(self, is_check: bool = False) -> float:
        """Returns the seconds that are surely left of the lease, within the maximum hold; 0 once it is lost.
        ``is_check`` is for a check by the work, which waits for no renewal."""
        left = _left(self._term) if self._max_hold[1] == math.inf else min(_left(self._term), _left(self._max_hold))
        if left <= self.margin and self._until_signal(left, is_check) <= 0:
            self._lose(Loss.EXPIRED if self.is_extendable() else Loss.MAX_HOLD)
        return left if self._loss is None else 0.0

    def has_expired(self) -> bool:
        """Returns whether the deadline has passed. Neither the margin nor the caller's maximum hold counts, because the
        server keeps the grant through both."""
        return _left(self._term) <= 0

    def until_lost(self) -> float:
        """Returns the seconds for which the lock is not lost even without a renewal; 0 once it is lost."""
        left = self.remaining()
        return left - self.margin if left > self.margin else max(0.0, self._until_signal(left))

    def awaits_renewal(self) -> bool:
        """Returns whether the lost signal is due, and is held back for a renewal."""
        return self.will_renew is not None and 0 < self.remaining() <= self.margin and self.is_extendable()

    def lift_max_hold(self) -> None:
        """Removes the caller's maximum hold. The lease still ends with its term, and a loss stays final."""
        self._max_hold = clock.now(), math.inf

    def start_work(self, budget: float, margin: float, max_hold: float) -> None:
        """Notes that the work begins now. However it is renewed, the lease ends after ``max_hold``, unless an earlier
        one is still set. Unless the deadline comes first, a block or a maximum hold leaves it ``budget``."""
        now = clock.now()
        if self._max_hold[1] == math.inf:
            self._max_hold = now, max_hold
        self._first_budget = now, budget
        self.margin = margin

    def is_extendable(self) -> bool:
        """Returns whether the lease ends before any maximum hold."""
        return not self._is_last_term and (self._max_hold[1] == math.inf or _left(self._term) < _left(self._max_hold))

    def next_lease_s(self) -> int:
        """Returns the lease for a renewal. The last one is shorter, so that it ends with the maximum hold."""
        return max(1, math.ceil(min(self.lease_s, _left(self._max_hold))))

    def loss(self) -> Loss | None:
        return None if self.remaining() > 0 else self._loss

    def extend(self, since: clock.Reading, requested_s: int, granted: float) -> None:
        """Applies the answer to a renewal that was sent after ``since``."""
        if self.remaining() > 0:
            self._is_last_term |= granted < requested_s
            self._term = max(self._term, (since, min(granted, requested_s)), key=_left)
            self.is_unanswered, self._try_until, self.obstacle = False, None, str

    def end(self, loss: Loss, explanation: str = "") -> None:
        """Ends the lease now. ``explanation`` replaces the usual description of the loss."""
        self._lose(self.loss() or loss, explanation)

    def wake(self) -> None:
        for listener in tuple(self.listeners):
            # Its event loop may be closed.
            with contextlib.suppress(RuntimeError):
                listener()

    def report(self, text: str) -> None:
        """Logs that the holder has lost the lock, at most once."""
        with contextlib.suppress(IndexError):
            self.in_use.pop()
            _log.warning("lost %r with token %d: %s", self.key.decode(), self.token, text)

    def _until_signal(self, left: float, is_check: bool = False) -> float:
        """Returns the seconds until the lost signal, when ``left`` remain until the deadline, within the margin."""
        is_extendable, will_renew = self.is_extendable(), self.will_renew
        if is_extendable and not (is_check or self.is_unanswered) and will_renew is not None and will_renew():
            try_until = self._try_until = self._try_until or max(left, 0) / 2
            return left - try_until
        # A block that fits into the budget that it chose must be able to finish. So must any work under a maximum hold.
        has_budget = not is_extendable or (self.has_block and will_renew is None)
        return min(left, _left(self._first_budget)) if has_budget else 0.0

    def _lose(self, loss: Loss, explanation: str = "") -> None:
        if self._loss is None:
            detail = (self.obstacle() or self._remedy()) if loss is Loss.EXPIRED else ""
            self.explanation = explanation or (f"{loss.value}: {detail}" if detail else loss.value)
            self._loss = loss
            self.report(self.explanation)
            self.wake()

    def _remedy(self) -> str:
        if self.is_renewed:
            return ""
        if self.claim.is_stored:
            return "pass renew=True for work that can outlast its lease"
        return "the leader is too old to renew it: finish upgrading the servers, or pass a longer lease"


def _left(term: tuple[clock.Reading, float]) -> float:
    since, seconds = term
    return seconds if seconds == math.inf else seconds - clock.passed(since)
