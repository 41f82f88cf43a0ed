"""Counts the lease of one grant, and decides when the lock is lost.

A lease must end for the client no later than for the server. So each *term* of it counts from before its request was
sent, and only a reply starts a new one. The end of the term is the *deadline*. The lost signal comes one *margin*
earlier, so that the work has time to stop. With the defaults, the deadline is 30 s after the last renewal, and the
signal 20 s after it. A loss is final, because the holder may already have acted on it.

The margin comes from the *work budget*, the time that the work needs to stop. Unless the caller chose one, the lock has
the *default margin*, normally a third of the lease, which is meant for an outage. Suppose instead that the process
stalls, and resumes with 8 s left. No renewal has failed, and nobody else can have the lock before the deadline. So the
signal is *held back* until a renewal has gone unanswered, for at most half of the time left: here 4 s. There are two
exceptions:

- Work that *checks* for a loss must not start a step meanwhile. The blocking client's check waits for the renewal, and
  any other check reports the lock as lost.
- If the caller chose the margin, the signal never waits for a renewal, because the next step may need all of it.

A *maximum hold* limits the total time of a lock, however often it is renewed. The caller can set one, and so can the
server, for the client's identity.

Nothing here has a timer. Whoever calls ``remaining`` first after the time has come records the loss.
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
        #: The maximum number of holders that its acquire accepted: 1 for an exclusive lock.
        self.limit = 1
        self.slot: int | None = None
        #: Seconds before the deadline at which the lock counts as lost, so that the work has time to stop.
        self.margin = 0.0
        #: Returns whether a renewal will be tried. It is set only for a renewed lock with the default margin, whose
        #: signal may be held back.
        self.will_renew: Callable[[], bool] | None = None
        #: True once the renewal has waited so long for a reply that this is an outage and no stall. The signal is then
        #: no longer held back. renewal.py sets this, and a successful renewal clears it.
        self.is_unanswered = False
        #: True once a block or a job runs under it.
        self.has_block = False
        #: True once ``holdings.py`` has logged that another call of this client waits behind it.
        self.has_warned = False
        #: False if nothing renews it: the caller got it without renewal, and has not renewed it by hand. The message of
        #: a loss then advises renewal.
        self.is_renewed = True
        #: Returns the reason why renewals reach no leader, for the message of a loss. The backend sets it when a
        #: renewal fails or is slow. Before that, and after a successful renewal, it is ``str``, because ``str()``
        #: returns "".
        self.obstacle: Callable[[], str] = str
        #: Describes the loss, once there is one.
        self.explanation = ""
        #: Called, in any thread, when the lock is lost or released, or when the lost signal may have moved forward.
        self.listeners: set[Callable[[], object]] = set()
        #: Not empty while a ticket holds the grant and no loss is logged. This flag is a list because ``pop`` is
        #: atomic, so only one thread logs the loss.
        self.in_use: list[None] = []
        #: The current term: a moment, and the seconds that the grant lasts from then. It is one value, so that threads
        #: read a matching pair.
        self._term = since, waited + lease_s
        #: The caller's maximum hold, also as a moment and a length.
        self._max_hold = since, math.inf
        #: One work budget from the start of the work, also as a moment and a length. In some cases the signal waits for
        #: its end, see :meth:`_until_signal`.
        self._first_budget = since, 0.0
        #: While the signal is held back for a renewal: the seconds before the deadline at which that ends.
        self._try_until: float | None = None
        #: True once the server has cut a renewal short at the identity's maximum hold.
        self._is_last_term = False
        self._loss: Loss | None = None

    def remaining(self, is_check: bool = False) -> float:
        """Returns the seconds that are surely left of the lease, within the maximum hold; 0 once the lock is lost. It
        records the loss if the signal is due. ``is_check`` is for a check by the work, for which the signal is never
        held back for a renewal."""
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
        """Notes that the work begins now, and sets the margin.

        However it is renewed, the lease ends after ``max_hold``, unless an earlier maximum hold is still set.
        ``budget`` is the work budget. In some cases :meth:`_until_signal` gives the work that long, from now, before
        the lost signal."""
        now = clock.now()
        if self._max_hold[1] == math.inf:
            self._max_hold = now, max_hold
        self._first_budget = now, budget
        self.margin = margin

    def is_extendable(self) -> bool:
        """Returns whether a renewal can still help, because the lease ends before any maximum hold."""
        # The identity's maximum hold is not reached, and the caller's is either unset or ends after this term.
        return not self._is_last_term and (self._max_hold[1] == math.inf or _left(self._term) < _left(self._max_hold))

    def next_lease_s(self) -> int:
        """Returns the lease for a renewal. The last one is shorter, so that it ends with the maximum hold."""
        return max(1, math.ceil(min(self.lease_s, _left(self._max_hold))))

    def loss(self) -> Loss | None:
        """Returns the reason why the lock was lost, or None while it is held."""
        return None if self.remaining() > 0 else self._loss

    def extend(self, since: clock.Reading, requested_s: int, granted: float) -> None:
        """Applies the reply to a renewal that was sent after ``since``. It has no effect once the lock is lost."""
        if self.remaining() > 0:
            # The server grants less than was requested only at the identity's maximum hold.
            self._is_last_term |= granted < requested_s
            # Two threads may renew, and their replies may come in any order. Keep the term that ends later.
            self._term = max(self._term, (since, min(granted, requested_s)), key=_left)
            self.is_unanswered, self._try_until, self.obstacle = False, None, str

    def end(self, loss: Loss, explanation: str = "") -> None:
        """Ends the lease now. An earlier loss keeps its own reason. ``explanation`` replaces the usual description."""
        self._lose(self.loss() or loss, explanation)

    def wake(self) -> None:
        """Calls the listeners."""
        for listener in tuple(self.listeners):
            # Its event loop may be closed.
            with contextlib.suppress(RuntimeError):
                listener()

    def report(self, text: str) -> None:
        """Logs that the holder has lost the lock: at most once, and only while a ticket holds the grant."""
        with contextlib.suppress(IndexError):
            self.in_use.pop()
            _log.warning("lost %r with token %d: %s", self.key.decode(), self.token, text)

    def _until_signal(self, left: float, is_check: bool = False) -> float:
        """Returns the seconds until the lost signal, for a lease that is within its margin and has ``left`` seconds.
        The signal is due at once, except in the two cases below."""
        is_extendable, will_renew = self.is_extendable(), self.will_renew
        if is_extendable and not (is_check or self.is_unanswered) and will_renew is not None and will_renew():
            # The lock has the default margin, a renewal is coming and can help, none has gone unanswered, and the work
            # is not asking. So the process has probably stalled, and the signal is held back. The renewal gets half of
            # the time that was left when this was first noticed.
            try_until = self._try_until = self._try_until or max(left, 0) / 2
            return left - try_until
        # Work that fits into one budget must be able to finish. So the signal waits for the end of the first budget, or
        # for the deadline if that comes sooner. This applies to any work that a maximum hold ends, and to a block that
        # chose its budget, which therefore has no `will_renew`.
        has_budget = not is_extendable or (self.has_block and will_renew is None)
        return min(left, _left(self._first_budget)) if has_budget else 0.0

    def _lose(self, loss: Loss, explanation: str = "") -> None:
        """Records and logs the first loss, and wakes the listeners."""
        if self._loss is None:
            detail = (self.obstacle() or self._remedy()) if loss is Loss.EXPIRED else ""
            self.explanation = explanation or (f"{loss.value}: {detail}" if detail else loss.value)
            self._loss = loss
            self.report(self.explanation)
            self.wake()

    def _remedy(self) -> str:
        """Returns the advice for a lease that has expired because nothing renewed it, or else ""."""
        if self.is_renewed:
            return ""
        if self.claim.is_stored:
            return "pass renew=True for work that can outlast its lease"
        return "the leader is too old to renew it: finish upgrading the servers, or pass a longer lease"


def _left(term: tuple[clock.Reading, float]) -> float:
    """Returns the seconds that are left of a span, given as its start and its length. The result may be negative."""
    since, seconds = term
    return seconds if seconds == math.inf else seconds - clock.passed(since)
