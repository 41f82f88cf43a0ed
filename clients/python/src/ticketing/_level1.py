"""Lets the client take plain locks from an older server. Any server below protocol level 4 is treated as level 1.

The rest of the client is written for *claims*: secrets that let a server replace or withdraw the grant of a call. Each
session has an :class:`Adapter`, which encodes an attempt (an acquire request) in the old form, and translates the old
grant and busy replies into their new forms. Such a server stores no claim, so a grant is released by its token alone,
and nothing can be renewed, shared or watched.

An old grant does not report how long its request waited, which the client needs in order to count the lease. So while
an acquire waits, the adapter sends a *probe* each second: a release of token 0, which changes nothing. Servers reply in
the order in which they decide. So if a probe is answered before the grant, the lease began after that probe was sent.

For example, an acquire is sent at 0 s and granted at 7.4 s. The last probe before that was sent at 7 s, so the client
counts the lease from 7 s.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from ._call.claim import Claim
from ._call.request import Request
from ._connection import wire
from ._errors import Unsupported
from ._lease import clock
from ._lease.grant import Grant

#: Seconds between two probes on a connection on which acquires wait.
PROBE_INTERVAL = 1.0

Release = Callable[[bytes, int], object]


class Connection(Protocol):
    """A session, as the adapter sees it."""

    level: int
    #: The time at which the newest answered release was sent.
    served_after: clock.Reading | None

    def check_leader(self) -> object:
        """Sends a release of token 0, unless a release is in flight."""


class _Unclaimed(Claim):
    """Stands in for the claim ``call`` during one attempt at level 1. Until it is refused, the real claim counts it as
    *stray*: an attempt that may hold the key, and cannot be withdrawn. An unused grant is released by its token."""

    is_stored = False

    def __init__(self, call: Claim, release: Release) -> None:
        super().__init__(call.key, lambda _: None)
        # Nothing can replace or withdraw this attempt's grant. So once the attempt is abandoned, closing must wait for
        # its reply, and this flag makes `Session.awaits_late_reply` count it.
        self.is_unwanted = True
        self._call = call
        self._release = release
        call.stray_attempts += 1

    def refused(self) -> None:
        self._call.stray_attempts -= 1

    def grant_unused(self, token: int) -> None:
        self._release(self.key, token)


class Adapter:
    """The part of one session that deals with level 1. ``release`` gets the grants that no caller takes."""

    def __init__(self, connection: Connection, release: Release) -> None:
        self._connection = connection
        self._release = release
        #: The time at which each unanswered acquire was sent, by its owner id.
        self._sent_at: dict[int, clock.Reading] = {}
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_needed(self) -> bool:
        return self._connection.level == 1

    def acquire(
        self, claim: Claim, request: Request, wait_s: int, owner: int, now: clock.Reading
    ) -> tuple[Claim, bytes]:
        """Returns the stand-in claim and the frame for an attempt, and starts the probes. The label is dropped."""
        # Explicit renewal, shared locks and permits (a `limit` above 1), and sticky locks (a `holder`) all need a newer
        # server. A block that renews only by default has a `plain_budget`, and can do without renewal.
        if (request.renew and request.plain_budget is None) or request.limit > 1 or request.holder:
            raise unsupported()
        self._sent_at[owner] = now
        self._timer = self._timer or asyncio.get_running_loop().call_later(PROBE_INTERVAL, self._probe)
        return _Unclaimed(claim, self._release), encode_acquire(wait_s, request.lease_s, owner, claim.key)

    def translate(self, reply: wire.Reply) -> wire.Reply:
        """Returns the reply in its form of level 4."""
        op, numbers, key = reply.op, reply.numbers, reply.body
        # Only the replies to an acquire concern the adapter: a grant (A), "busy" (B) and a timeout (T). The last field
        # of each is the request's owner id.
        if op not in "ABT":
            return reply
        sent_at, served_after = self._sent_at.pop(numbers[-1], None), self._connection.served_after
        if op == "A":
            # The request waited at least until the newest answered probe was sent. Each reading has the time on two
            # system clocks, which can disagree. Take the shorter wait, so that the lease counts from the earlier time.
            waited = (
                0
                if sent_at is None or served_after is None
                else max(0, min(a - s for a, s in zip(served_after, sent_at)))
            )
            # The new grant has one more field, the wait in milliseconds. The new refusal below adds a cause.
            return wire.Reply("g", (*numbers, int(waited * 1000)), key)
        return wire.Reply("b", (*numbers, wire.Cause.UNKNOWN), key) if op == "B" else reply

    def end(self) -> None:
        """Stops the probes, because the session has ended."""
        self._sent_at.clear()

    def _probe(self) -> None:
        self._timer = None
        if self._sent_at:
            self._connection.check_leader()
            self._timer = asyncio.get_running_loop().call_later(PROBE_INTERVAL, self._probe)


def encode_acquire(wait_s: int, lease_s: int, owner: int, key: bytes) -> bytes:
    return b"A" + bytes((wait_s, lease_s)) + owner.to_bytes(8, "big") + key + b"\n"


def must_not_release(grant: Grant) -> bool:
    """Returns whether a release by token could end a successor's grant: a single server that restarts reuses tokens."""
    return grant.loss() is not None


def unsupported() -> Unsupported:
    return Unsupported("the leader does not offer protocol level 4: finish upgrading the servers")
