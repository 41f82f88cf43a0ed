"""Sends the queries of one session, and matches their replies to them.

A *query* is a request that is safe to repeat on any connection: a renewal, a withdrawal, a poll, or a command for a
sticky lock or a run. :class:`Queries` has a method for each kind, which writes the request and returns a future for its
reply. If the session ends or another node leads, that future gets None, and ``remote.py`` sends the query again on the
next session.

A *claim* is the secret that identifies one acquire, and a *withdrawal* ends whatever that claim holds or waits for. A
*poll* asks for a key's holders. The two functions at the end turn a server's refusal into an error.
"""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
from collections.abc import Callable
from typing import Optional, Protocol

from .. import _eager
from .._call.claim import Claim
from .._errors import Busy, Error, Forbidden, HeldByName, Indeterminate, InvalidArgument, Unsupported
from .._lease import clock
from .._lease.grant import Grant, Loss
from . import wire
from .heartbeat import Heartbeat
from .timers import Timer, Timers

#: Seconds that a reply may take, beyond its request's own wait, before a silent connection is closed.
ANSWER_TIMEOUT = 6.5

#: The source of owner ids, for all sessions. A reply echoes the owner id of its request.
OWNERS = itertools.count(1)

#: The server's reply. None tells the caller to try the next leader.
Answer = _eager.Future[Optional[wire.Reply]]

_CAUSES: dict[int, str] = {
    wire.Cause.LIMIT: "a limit or the identity's quota is reached",
    wire.Cause.QUARANTINE: "the cluster was recovered and is in quarantine until earlier leases have expired",
    wire.Cause.DISK_FULL: "the leader's disk is full",
    wire.Cause.STICKY_LIMIT: "the limit of sticky locks and records of runs is reached: see `ticketing status`",
}


class Connection(Protocol):
    """A session, as its queries see it."""

    #: The number of replies so far.
    replies: int
    heartbeat: Heartbeat

    def write(self, frame: bytes) -> None: ...

    def deliver(self, answer: Answer, result: wire.Reply) -> None: ...

    def suspect(self, replies: int, patience: float) -> None:
        """Looks for another leader, and may end the session, because a renewal has had no reply for ``patience``
        seconds. ``replies`` is the count of replies when it was sent."""

    def end_as_silent(self) -> None: ...


@dataclasses.dataclass
class _Query:
    """A query that was sent, and has no reply yet."""

    key: bytes
    #: The op of the expected reply. A refusal may come in its place.
    op: str
    answer: Answer
    #: Gets the reply as soon as it is read, even if no caller waits any more.
    apply: Callable[[wire.Reply], None]
    #: The first one runs ``_overdue``. A renewal has a second one, which runs :meth:`Connection.suspect`.
    timers: list[Timer | asyncio.TimerHandle]
    #: Set only for a command.
    command: wire.Command | None = None


class Queries:
    """The queries that one connection has sent, until they are answered."""

    def __init__(self, connection: Connection, timers: Timers) -> None:
        self._timers = timers
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        self._sent: dict[int, _Query] = {}

    def __len__(self) -> int:
        return len(self._sent)

    def has_watches(self) -> bool:
        """Returns whether a poll is waiting for its reply."""
        return any(query.op == "h" for query in self._sent.values())

    def releases_by_name(self) -> list[wire.Command]:
        """Returns the unanswered releases of sticky locks."""
        return [query.command for query in self._sent.values() if query.command and query.command.op == "x"]

    def renew(self, grant: Grant) -> Answer:
        """Sends a renewal. Its reply extends the grant from the time of sending, and a refusal marks the grant as
        lost."""
        sent_at, owner, lease_s = clock.now(), next(OWNERS), grant.next_lease_s()

        def apply(reply: wire.Reply) -> None:
            if reply.op == "k":
                # The lease was renewed. The second field is its length in milliseconds.
                grant.extend(sent_at, lease_s, reply.numbers[1] / 1000)
            else:
                grant.end(Loss.REFUSED)

        frame = wire.encode_renew(lease_s, owner, grant.token, grant.claim.secret, grant.key)
        query = self._send(owner, grant.key, frame, "k", apply)
        # The lock counts as lost `margin` seconds before its lease ends: with the defaults, 20 s after the last
        # renewal. This renewal normally starts after a third of that time, and gets the second third for its reply. The
        # last third is left to look for another leader.
        patience = (grant.lease_s - grant.margin) / 3
        timer = self._loop.call_later(patience, self._connection.suspect, self._connection.replies, patience)
        query.timers.append(timer)
        return query.answer

    def withdraw(self, claim: Claim, token: int = 0) -> Answer:
        """Ends the claim's grant with this token, or with 0 whatever the claim holds or waits for."""

        def apply(_: wire.Reply) -> None:
            claim.is_withdrawing = False

        owner = next(OWNERS)
        frame = wire.encode_withdraw(owner, token, claim.secret, claim.key)
        return self._send(owner, claim.key, frame, "d", apply).answer

    def poll(self, key: bytes, version: int, wait_s: int) -> Answer:
        """Asks for a key's holders. The server replies when their version differs from ``version``, or after
        ``wait_s``."""
        owner = next(OWNERS)
        frame = wire.encode_watch(wait_s, owner, version, key)
        self._connection.heartbeat.start()
        return self._send(owner, key, frame, "h", lambda _: None, wait_s).answer

    def command(self, command: wire.Command) -> Answer:
        """Sends a command for a sticky lock or a run."""
        # A release by name gets the same reply as a withdrawal. The other replies have their request's op in upper
        # case.
        owner, op = next(OWNERS), "d" if command.op == "x" else command.op.upper()
        frame = wire.encode_attributes(command.attributes) + command.encode(owner)
        query = self._send(owner, command.key, frame, op, lambda _: None)
        query.command = command
        return query.answer

    def _send(
        self, owner: int, key: bytes, frame: bytes, op: str, apply: Callable[[wire.Reply], None], wait_s: int = 0
    ) -> _Query:
        """Registers and writes a query. ``op`` is that of its reply, which the server may hold back for ``wait_s``."""
        overdue = self._loop.time() + wait_s + ANSWER_TIMEOUT
        timer = self._timers.call_at(overdue, self._overdue, owner, self._connection.replies)
        query = self._sent[owner] = _Query(key, op, _eager.Future(loop=self._loop), apply, [timer])
        self._connection.write(frame)
        return query

    def _overdue(self, owner: int, replies: int) -> None:
        """Handles a late reply. The session ends only if its count of ``replies`` has not changed in all that time."""
        if self._connection.replies == replies:
            return self._connection.end_as_silent()
        # A server that still replies to other requests is only overloaded. Sending everything again would make that
        # worse.
        timer = self._timers.call_at(self._loop.time() + ANSWER_TIMEOUT, self._overdue, owner, self._connection.replies)
        self._sent[owner].timers[0] = timer

    def answered(self, reply: wire.Reply) -> None:
        """Passes a reply to its query."""
        # The first field is the owner id. The reply must also name the query's key, and be of the expected kind or a
        # refusal (b).
        query = self._sent.get(reply.numbers[0])
        if query is None or query.key != reply.body.partition(b" ")[0] or reply.op not in (query.op, "b"):
            raise wire.MalformedFrame("an answer to no request")
        del self._sent[reply.numbers[0]]
        for timer in query.timers:
            timer.cancel()
        query.apply(reply)
        if not query.answer.done():
            self._connection.deliver(query.answer, reply)

    def hand_back(self, *, keep_withdrawals: bool = False) -> None:
        """Gives the waiting callers None, so that they look for a session again. The replies are still read and
        applied. With ``keep_withdrawals``, withdrawals and releases by name keep waiting."""
        for query in self._sent.values():
            if not query.answer.done() and not (keep_withdrawals and query.op == "d"):
                query.answer.set_result(None)

    def end(self) -> None:
        """Hands back and forgets all queries, because the session has ended."""
        self.hand_back()
        for query in self._sent.values():
            for timer in query.timers:
                timer.cancel()
        self._sent.clear()


def named_refusal(reply: wire.Reply) -> Error | None:
    """Returns the error for a refusal that names its cause in an attribute, which then overrides the numeric cause.
    Returns None for any other reply."""
    cause = reply.attributes.get("cause")
    if cause is None or reply.op != "b":
        return None
    kind = InvalidArgument if cause == "bad_attribute" else Unsupported
    return kind(f"the server refused the request: {reply.attributes.get('message', cause)}")


def refusal(cause: int) -> Error:
    """Returns the error for a refusal with this numeric cause."""
    if cause == wire.Cause.FORBIDDEN:
        return Forbidden("forbidden: the identity lacks the right or the prefix, or the lease exceeds its maximum hold")
    if cause == wire.Cause.HELD_BY_NAME:
        return HeldByName()
    if cause in _CAUSES:
        error = Busy(f"the server is busy: {_CAUSES[cause]}")
        error.cause = wire.Cause(cause).name.lower()
        return error
    # UNKNOWN, which is 0, stands for the plain "busy" of an old server.
    if cause in (wire.Cause.UNKNOWN, wire.Cause.SUPERSEDED):
        return Busy("the request was replaced or withdrawn" if cause else "the server is busy")
    # No other cause is expected here, so the client cannot be sure that nothing is held.
    return Indeterminate(f"the server refused the request as {wire.Cause(cause).name.lower()}")
