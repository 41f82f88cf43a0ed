"""One authenticated connection, which carries the requests of many calls.

``Connections`` creates a session when it dials, and hands it to calls. The session does the handshake, writes requests,
and matches replies to them. It tracks attempts (acquire requests) and releases by token itself, and leaves all other
requests to its ``Queries``. In this file an *answer* is what a waiting call receives, and ``owner`` is the id that a
reply echoes. A *claim* is the secret that all attempts of one call share. A server of protocol *level* 1 stores no
claims, so ``claim.is_stored`` is False for an attempt there. The session learns the level by sending a *hello*.

An attempt counts as sent once its frame is handed to the transport. From then on, only a reply proves that it was not
granted:

- When its wait expires, the call waits for one more round trip. In that time it accepts a refusal, but no grant.
- After that the attempt is *abandoned*: its call gets ``Indeterminate``, but its reply is still read. If that is a
  grant, the call's next attempt or its withdrawal ends it. At level 1 the grant is released by its token.
- If an abandoned attempt gets no reply, the connection is closed, which removes it from the server's queue.

A connection that ends with an unanswered attempt is reset. After a plain close the kernel keeps sending, so the attempt
could be granted after an outage, when its call has ended. The same goes for the release of a sticky lock by its
holder's name, which could end the grant after that name has acquired it again. Other connections are closed as usual,
because a late release is useful.

A cluster's leader announces itself before it decides an acquire. So a grant or a timeout without any announcement
proves a single server. That is an error if the client has other addresses, because each would grant the same lock.

A lease counts from before its request was sent, plus the time that the grant reports as waited.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import math
import socket
from collections import deque
from typing import Any, NamedTuple, Protocol, cast

from .. import _eager, _level1
from .._call.claim import Claim
from .._call.request import Request
from .._errors import Error, Indeterminate, NoLeader, UnknownReason, timed_out
from .._lease import clock
from .._lease.grant import Grant
from . import sockets, wire
from .heartbeat import Heartbeat
from .queries import ANSWER_TIMEOUT, OWNERS, Queries, named_refusal, refusal
from .timers import Timer, Timers

#: The longest round trip, in seconds, for which a caller waits after its deadline.
ROUND_TRIP_MAX = 0.5

#: Seconds to wait for the reply to an abandoned attempt before the connection is closed. They begin no earlier than the
#: end of the server's wait.
LATE_ANSWER_TIMEOUT = 1.5

#: The key of a *leader check*: a release of token 0, which changes nothing and which only a leader answers. Any key
#: would do.
LEADER_CHECK_KEY = b"leader"

#: Seconds before the end of a frame's wait at which a longer call sends its next attempt, to keep its place.
REPEAT_AHEAD = 5.0

#: The size of a session's read buffer. Without one, asyncio allocates 256 KiB for each read, which the C library
#: often maps and unmaps: three system calls and two page faults for a reply of 30 bytes.
READ_BYTES_MAX = 64 * 1024

#: A full node closes a new connection without a reply.
CLOSED_IN_HANDSHAKE = (
    "the connection was closed during the handshake: the node may be at its limit on connections (MAX_CONNECTIONS)"
)


class EndReason(enum.Enum):
    """The reason why a connection ended."""

    #: It was lost, or a reply did not come in time. Any request that was sent may have been executed.
    LOST = enum.auto()
    #: The client found it dead, or it was idle beside one that was. For its requests, this is the same as LOST.
    REPLACED = enum.auto()
    #: The server refused the session, so no unanswered attempt was granted. A release may have been executed.
    REFUSED = enum.auto()
    #: Like REFUSED, but the node never led during this connection. So no release was executed either.
    NOT_LEADING = enum.auto()
    #: The server refused the auth token, and so every unanswered request.
    AUTH = enum.auto()
    #: One side received a frame that it does not understand.
    PROTOCOL = enum.auto()
    #: The TLS handshake failed in a way that a retry does not fix.
    TLS = enum.auto()
    #: The server gave a reason that is not known here.
    UNKNOWN = enum.auto()
    #: The client has closed it.
    CLOSED = enum.auto()

    @property
    def refuses_acquires(self) -> bool:
        """True if this end proves that no unanswered attempt was granted."""
        return self in (EndReason.REFUSED, EndReason.NOT_LEADING, EndReason.AUTH)


class Refused(NamedTuple):
    """The answer to an attempt that was not executed, so the call may send another at once."""

    #: True if the attempt had waited in a leader's queue.
    was_queued: bool


class ReleaseAnswer(enum.Enum):
    """What became of a release on one connection."""

    RELEASED = enum.auto()
    NOT_CURRENT = enum.auto()
    #: It was not executed, and may be tried elsewhere.
    REFUSED = enum.auto()
    #: It may have been executed, and may be tried elsewhere.
    UNANSWERED = enum.auto()


class SessionOwner(Protocol):
    """The connections of a client, as their sessions see them."""

    def session_opened(self, session: Session) -> None:
        """The session has answered the server's challenge, and can carry requests."""

    def session_ended(self, session: Session) -> None:
        """The session has ended, and is about to answer the requests that it still has."""

    def leader_announced(self, session: Session, address: str) -> bool:
        """The node reports that ``address`` leads. Returns whether that is surely another node than the session's."""

    def moved(self, session: Session, address: str) -> None:
        """The node has refused a request, and redirects the client to the leader at ``address``."""

    def single_server_error(self, session: Session) -> Error | None:
        """Returns the error for an acquire that a single server has decided, unless the client may use one."""

    def no_leader_known(self) -> None:
        """The node has refused a request, and knows no leader."""

    def served(self, session: Session) -> None:
        """The node has served a request for the first time in this session, so it leads or is a single server."""

    def suspect(self, session: Session) -> None:
        """Asks the other nodes whether they lead, because this one does not reply to a renewal."""

    def found_dead(self, session: Session) -> None:
        """Replaces a connection on which the heartbeat has asked for a sign of life, and has received none."""

    def is_outdated(self, session: Session) -> bool:
        """Returns whether the session is *outdated*: its node still names a leader that another node has stopped
        naming."""

    def found_leading(self, session: Session) -> None:
        """The node has passed a leader check."""

    def notify(self) -> None:
        """Wakes the calls that wait, because the level is now known, or an abandoned attempt has got its reply."""

    def release_in_background(self, key: bytes, token: int) -> None:
        """Gives back a grant by its token."""


@dataclasses.dataclass
class _Attempt:
    """An acquire request that was sent, and has no reply yet."""

    claim: Claim
    request: Request
    sent_at: clock.Reading
    #: The time at which the server's wait expires, by the loop's clock.
    due: float
    #: What the call awaits. If it is done before the reply arrives, the attempt was abandoned.
    answer: _eager.Future[Grant | Refused]
    #: True once the wait has expired. A grant that comes now is given back.
    is_late: bool = False
    #: Runs the next stage: ``_wait_expired``, then ``_abandon``, then the end of the session.
    timer: Timer | asyncio.TimerHandle | None = None

    def stop_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()


class _Release:
    """A release by token that has no reply yet. Its timer ends the session."""

    def __init__(self, answer: asyncio.Future[ReleaseAnswer], timer: asyncio.TimerHandle) -> None:
        self.answer = answer
        self.timer = timer
        self.sent_at = clock.now()


class Session(asyncio.BufferedProtocol):
    """One connection. Its methods are called in the event loop that made it."""

    def __init__(self, owner: SessionOwner, index: int, auth_token: bytes) -> None:
        #: The position of its address in the routes.
        self.index = index
        self.end_reason: EndReason | None = None
        #: The cause of the end in the words of the system, or of the server if its reason is not known here.
        self.detail = ""
        #: True once the lock table has replied here, which only a leader's or a single server's does.
        self.has_served = False
        #: The protocol level: 1 or ``wire.LEVEL``, and 0 while it is unknown. It becomes 1 only once the node's lock
        #: table has replied, see ``_level_offered``.
        self.level = 0
        #: The number of replies so far. Timers compare it with an earlier value to tell a slow server from a silent
        #: one.
        self.replies = 0
        self._timers = Timers()
        self.queries = Queries(self, self._timers)
        self.heartbeat = Heartbeat(self)
        #: Encodes attempts for a server of level 1, and translates that server's replies into the current ones.
        self.level1 = _level1.Adapter(self, owner.release_in_background)
        #: The time at which the newest answered release was sent. The lock table was still serving after that.
        self.served_after: clock.Reading | None = None
        self._connections = owner
        self._auth_token = auth_token
        self._loop = asyncio.get_running_loop()
        #: Done when the connection has ended.
        self.ended: asyncio.Future[None] = self._loop.create_future()
        #: Done when the server's challenge is answered, or when the connection has ended.
        self.opened: asyncio.Future[None] = self._loop.create_future()
        self._transport: asyncio.WriteTransport | None = None
        self._socket: socket.socket | None = None
        self._connected_at = 0.0
        #: The latest measured round trip, in seconds.
        self._round_trip = 0.0
        # A view, because asyncio's TLS reads into slices of it.
        self._read_buffer = memoryview(bytearray(READ_BYTES_MAX))
        self._input = bytearray()
        self._output = bytearray()
        #: The unanswered attempts, by owner id.
        self._acquires: dict[int, _Attempt] = {}
        #: The unanswered releases, by token and key, the oldest first. They have no owner id.
        self._releases: dict[tuple[int, bytes], deque[_Release]] = {}
        #: The answers from the current read, whose calls continue when all of it is handled.
        self._delivered: deque[_eager.Future[Any]] = deque()
        self._has_sent_hello = False
        #: True if the node offered an older level before it was known to lead.
        self._was_offered_less = False
        #: True once the node has announced any leader, which a single server never does.
        self._has_announced = False
        #: True once the node has announced a leader that may be itself.
        self._may_have_led = False

    # What the event loop calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # The transports of uvloop have the methods of this class, but do not inherit from it.
        self._transport = cast(asyncio.WriteTransport, transport)
        self._socket = transport.get_extra_info("socket")
        self._connected_at = self._loop.time()

    def connection_lost(self, exc: Exception | None) -> None:
        self.end(EndReason.LOST, str(exc or "") if self.opened.done() else CLOSED_IN_HANDSHAKE)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Handles ``nbytes`` that asyncio has read into the buffer: first the challenge, and then replies."""
        if self.end_reason is not None:
            return
        self.heartbeat.received()
        self._input += self._read_buffer[:nbytes]
        try:
            if not self.opened.done() and not self._handle_challenge():
                return
            self._handle_replies()
        except wire.MalformedFrame:
            self.end(EndReason.PROTOCOL)
        finally:
            # The calls continue only now, so that they see every change that these bytes have made.
            while self._delivered:
                self._delivered.popleft().run_listeners()

    # The handshake.

    def _handle_challenge(self) -> bool:
        """Answers the server's challenge once it has arrived. Returns whether the session is now open."""
        end = self._input.find(b"\n")
        if end < 0:
            if len(self._input) > wire.HANDSHAKE_LINE_BYTES_MAX:
                raise wire.MalformedFrame("no challenge")
            return False
        line = bytes(self._input[:end])
        del self._input[: end + 1]
        nonce = wire.nonce(line)
        if nonce is None:
            if not line.startswith(b"E"):
                raise wire.MalformedFrame("no challenge")
            self._handle_error(line[1:])
            return False
        self._round_trip = self._loop.time() - self._connected_at
        self.write(wire.proof(self._auth_token, nonce))
        if self._input.startswith(b"E"):
            # A server that is shutting down sends its error without waiting for the proof.
            self._handle_replies()
        if self.end_reason is None:
            self.opened.set_result(None)
            self._connections.session_opened(self)
        return self.end_reason is None

    # What comes from the server.

    def _handle_replies(self) -> None:
        """Handles all complete replies in the input, and keeps the rest for the next read."""
        start = 0
        while self.end_reason is None and start < len(self._input):
            reply, start = wire.decode(self._input, start)
            if reply is None:
                break
            # Replies with a lower-case op do not exist at level 1.
            if self.level < wire.LEVEL and reply.op.islower():
                raise wire.MalformedFrame("a frame of a level that was not offered")
            self._handle_reply(self.level1.translate(reply))
        del self._input[:start]

    def _handle_reply(self, reply: wire.Reply) -> None:
        """Passes one reply to its handler. ``numbers`` are the fields of its header, and ``body`` is a key, an address
        or an error's reason."""
        op, numbers, body = reply.op, reply.numbers, reply.body
        # Count every reply, except an offer of a level (H) once the level is known. The heartbeat asks for such offers
        # as a sign of life, and a node whose lock table is stuck still sends them. So they are no progress.
        self.replies += op != "H" or not self.level
        if op == "g":
            self._granted(reply)
        elif op == "T":
            # A timeout: the attempt with the owner id `numbers[0]` was not granted within its wait.
            error = self._single_server_error() or timed_out(body)
            self._not_acquired(numbers[0], body, error)
        elif op == "b" and numbers[0] in self._acquires:
            # A refusal of an attempt, with its owner id and its cause. SILENT means that the server dropped it from the
            # queue because the heartbeat's pings had stopped, and the call then sends another. Any other cause becomes
            # an error. A cause that is named in an attribute overrides the numeric one.
            answer = Refused(was_queued=True) if numbers[1] == wire.Cause.SILENT else refusal(numbers[1])
            self._not_acquired(numbers[0], body, named_refusal(reply) or answer)
        elif op in "bkdhSU":
            # The reply to a query, or its refusal.
            self.queries.answered(reply)
        elif op == "R":
            # A release has ended the grant with the token `numbers[0]`.
            self._release_answered(numbers[0], body, ReleaseAnswer.RELEASED)
        elif op == "N":
            # A release has found no current grant with that token.
            self._release_answered(numbers[0], body, ReleaseAnswer.NOT_CURRENT)
        elif op == "H":
            # The server offers the protocol level `numbers[0]`.
            return self._level_offered(numbers[0])
        elif op == "L":
            # The node announces the leader. Unless that is surely another node, this one may lead.
            self._has_announced = True
            if not self._connections.leader_announced(self, body.decode("utf-8", "replace")):
                self._may_have_led = True
            return
        elif op == "M":
            # A redirect: the node does not lead, and refuses the whole session.
            self._connections.moved(self, body.decode("utf-8", "replace"))
            return self._end_as_refused()
        else:
            return self._handle_error(body)
        # Only a leader or a single server sends the replies that get this far.
        if not self.has_served:
            self.has_served = True
            self._connections.served(self)

    def deliver(self, answer: _eager.Future[Any], result: object) -> None:
        """Sets a call's answer. The call continues at the end of :meth:`buffer_updated`."""
        answer.set_result_quietly(result)
        self._delivered.append(answer)

    def _handle_error(self, reason: bytes) -> None:
        """Ends the session after the server has sent an error."""
        if reason == b"no_leader":
            self._connections.no_leader_known()
            self._end_as_refused()
        elif reason == b"not_active":
            self.end(EndReason.REFUSED)
        elif reason == b"auth_failed":
            self.end(EndReason.AUTH)
        elif reason == b"bad_request":
            # The link or this process stalled in the middle of a frame. A new connection fixes that.
            self.end(EndReason.LOST)
        elif reason in _KNOWN_FAULTS or not wire.is_unknown_reason(reason):
            self.end(EndReason.PROTOCOL)
        else:
            self.end(EndReason.UNKNOWN, reason.decode("ascii"))

    def _end_as_refused(self) -> None:
        """Ends the session because its node does not lead."""
        # Only the nodes of a cluster refuse like this, and such a node announces itself as the leader before it serves.
        # So if each of its announcements named another node, it has executed nothing on this connection.
        self.end(EndReason.REFUSED if self._may_have_led else EndReason.NOT_LEADING)

    def _level_offered(self, level: int) -> None:
        """Handles the server's offer of a protocol level. It is the reply to the hello, or to the heartbeat's repeat of
        it, or comes unasked when an upgraded cluster switches to its new formats."""
        if not self._has_sent_hello:
            raise wire.MalformedFrame("an answer to no hello")
        # The hello is a release of token 0, and is tracked like one. The offer takes the place of its reply.
        if (0, wire.HELLO_KEY) in self._releases:
            self._resolve_release(0, wire.HELLO_KEY, ReleaseAnswer.NOT_CURRENT)
        if level >= wire.LEVEL:
            self._set_level(wire.LEVEL)
        elif self.has_served:
            self._set_level(1)
        else:
            # Only the leader's level counts, and this may be a follower that lags behind. So accept level 1 only once
            # the node has passed a leader check.
            self._was_offered_less = True
            self.check_leader()

    def _set_level(self, level: int) -> None:
        if level > self.level:
            self.level = level
            self._connections.notify()

    def _granted(self, reply: wire.Reply) -> None:
        """Handles a grant: delivers it to its call, or gives it back. ``waited_ms`` is the time that the request spent
        in the server's queue."""
        (token, owner, waited_ms), key = reply.numbers, reply.body
        attempt = self._acquires.get(owner)
        if attempt is None or attempt.claim.key != key:
            return self._connections.release_in_background(key, token)
        if error := self._single_server_error():
            # Give the grant back on this session, because no other address knows it.
            if attempt.claim.is_stored:
                self.queries.withdraw(attempt.claim, token)
            else:
                self.release(key, token)
            return self._not_acquired(owner, key, error)
        self._remove_answered(owner, attempt)
        # The wait has expired, or the attempt was abandoned or cancelled. No caller gets this grant.
        if attempt.is_late or attempt.answer.done():
            attempt.claim.grant_unused(token)
            return _fail(attempt.answer, Indeterminate("the grant came after the end of the wait"))
        # The wait moves the start of the lease forward, so it must not exceed the time that has passed here.
        waited = min(waited_ms / 1000, clock.passed(attempt.sent_at)) if waited_ms else 0
        grant = Grant(attempt.claim, token, attempt.request.lease_s, attempt.sent_at, waited)
        if attempt.claim.is_stored:
            # An exclusive request does not ask for its slot, which is always 0.
            grant.slot = 0 if attempt.request.limit == 1 else wire.number(reply.attributes, "slot")
        self.deliver(attempt.answer, grant)

    def _single_server_error(self) -> Error | None:
        """Returns an error if this node has proved to be a single server, and the client needs a cluster."""
        return None if self._has_announced else self._connections.single_server_error(self)

    def _not_acquired(self, owner: int, key: bytes, answer: Error | Refused) -> None:
        """Handles a reply that ends an attempt without a grant for its call, which gets ``answer``."""
        attempt = self._acquires.get(owner)
        if attempt is None or attempt.claim.key != key:
            raise wire.MalformedFrame("an answer to no request")
        self._remove_answered(owner, attempt)
        # If it is certain that this attempt holds nothing, the claim need not be withdrawn because of it.
        if isinstance(answer, Refused) or answer.is_definitive:
            attempt.claim.refused()
        if isinstance(answer, Error):
            _fail(attempt.answer, answer)
        elif not attempt.answer.done():
            attempt.answer.set_result(answer)

    def _release_answered(self, token: int, key: bytes, answer: ReleaseAnswer) -> None:
        """Handles the lock table's reply to a release by token, which may be a leader check or a hello."""
        sent_at = self._resolve_release(token, key, answer)
        self.served_after = sent_at if self.served_after is None else max(self.served_after, sent_at)
        # The reply proves that the node leads, so its level counts. That is 1 if it has offered an older one, or if it
        # has answered the hello like any release, as a server that knows only level 1 does.
        if self._was_offered_less or (token, key) == (0, wire.HELLO_KEY):
            self._set_level(1)

    def _resolve_release(self, token: int, key: bytes, answer: ReleaseAnswer) -> clock.Reading:
        """Gives ``answer`` to the oldest unanswered release of this token and key. Returns when that was sent."""
        releases = self._releases.get((token, key))
        if not releases:
            raise wire.MalformedFrame("an answer to no release")
        release = releases.popleft()
        release.timer.cancel()
        if not releases:
            del self._releases[token, key]
        self._round_trip = clock.passed(release.sent_at)
        if not release.answer.done():
            release.answer.set_result(answer)
        return release.sent_at

    # What callers ask for.

    def negotiate(self) -> None:
        """Sends the *hello*, which asks for the server's protocol level, unless it was sent already."""
        if not self._has_sent_hello:
            self.release(wire.HELLO_KEY, 0)

    async def acquire(self, claim: Claim, request: Request) -> Grant | Refused:
        """Sends one attempt, and waits for its answer. The server counts whole seconds, so that can come up to a second
        after the deadline."""
        now, sent_at, owner = self._loop.time(), clock.now(), next(OWNERS)
        left = request.deadline - now
        wait_s = 0 if request.is_immediate else max(1, math.ceil(min(left, wire.WAIT_SECONDS_MAX)))
        if self.level1.is_needed:
            claim, frame = self.level1.acquire(claim, request, wait_s, owner, sent_at)
        else:
            claim.attempt += 1
            claim.open_attempts += 1
            fields = request.lease_s, owner, request.limit, claim.secret, claim.attempt, claim.key, request.label
            frame = wire.encode_claimed(wait_s, *fields, request.holder)
            if request.limit > 1:
                # Ask for the slot, which is an attribute of the grant.
                frame = wire.encode_attributes(wire.DETAILS) + frame
        attempt = self._acquires[owner] = _Attempt(
            claim, request, sent_at, now + wait_s, _eager.Future(loop=self._loop)
        )
        self.heartbeat.before_acquire()
        self.write(frame)
        # The timer is set after the write, so that this overlaps with the server's work.
        if claim.is_stored and left > wire.WAIT_SECONDS_MAX:
            # The call waits longer than one request can. Abandon this attempt shortly before it expires, so that the
            # call's next attempt takes over its place in the queue.
            attempt.timer = self._loop.call_at(attempt.due - REPEAT_AHEAD, self._abandon, owner, attempt)
        else:
            attempt.timer = self._timers.call_at(
                attempt.due if wait_s else request.deadline, self._wait_expired, owner, attempt
            )
        try:
            return await attempt.answer
        except asyncio.CancelledError:
            self._handle_cancellation(owner, attempt)
            raise

    def has_acquires(self) -> bool:
        return bool(self._acquires)

    def has_watches(self) -> bool:
        return self.queries.has_watches()

    def is_idle(self) -> bool:
        """Returns whether no request is waiting for its reply."""
        return not (self._acquires or self._releases or self.queries)

    def found_dead(self) -> None:
        self._connections.found_dead(self)

    def replace_if_outdated(self) -> None:
        """Ends the session if its node still names a former leader. The heartbeat calls this when such a connection is
        idle, and has stayed silent for 5 s after an empty line was written to test it."""
        # Unlike `found_dead`, this leaves the client's other connections alone. Suppose that the failed leader's host
        # also ran the name server: a working connection that is closed now could not be dialled again.
        if self._connections.is_outdated(self):
            self.end(EndReason.REPLACED, "no answer in time")

    def _wait_expired(self, owner: int, attempt: _Attempt) -> None:
        """Gives an attempt one more round trip, because its timeout or refusal may be in flight."""
        attempt.is_late = True
        grace = min(self._round_trip, ROUND_TRIP_MAX)
        attempt.timer = self._loop.call_later(grace, self._abandon, owner, attempt)

    def _abandon(self, owner: int, attempt: _Attempt) -> None:
        """Fails the attempt for its call, and ends the session if the reply then becomes overdue. Ending it at once
        would make all other attempts on it indeterminate."""
        _fail(attempt.answer, Indeterminate("there was no answer"))
        attempt.stop_timer()
        overdue = max(attempt.due, self._loop.time()) + LATE_ANSWER_TIMEOUT
        attempt.timer = self._loop.call_at(overdue, self.end_as_silent)

    def _handle_cancellation(self, owner: int, attempt: _Attempt) -> None:
        """Handles a call that was cancelled while it waited for this attempt."""
        if owner in self._acquires:
            self._abandon(owner, attempt)
        elif not attempt.answer.cancelled() and attempt.answer.exception() is None:
            # The answer arrived just before the cancellation, so the call never saw it.
            answer = attempt.answer.result()
            if isinstance(answer, Grant):
                attempt.claim.grant_unused(answer.token)

    def _remove_answered(self, owner: int, attempt: _Attempt) -> None:
        """Removes an attempt whose reply has arrived."""
        del self._acquires[owner]
        attempt.stop_timer()
        if attempt.answer.done():
            # The attempt was abandoned, and a client that is closing may be waiting for this reply.
            self._connections.notify()

    def end_calls(self) -> None:
        """Stops the calls from waiting here, because the client is closing. Releases and withdrawals keep waiting, and
        all replies are still read."""
        for owner, attempt in self._acquires.items():
            self._abandon(owner, attempt)
        self.queries.hand_back(keep_withdrawals=True)

    def awaits_late_reply(self) -> bool:
        """Returns whether the server owes a reply to an abandoned attempt whose grant would have to be given back: its
        call has ended without a ticket, or it was sent at level 1."""
        attempts = self._acquires.values()
        return any(attempt.answer.done() and attempt.claim.is_unwanted for attempt in attempts)

    def suspect(self, replies: int, patience: float) -> None:
        """Handles a renewal that has had no reply for ``patience`` seconds: asks the other nodes whether they lead, and
        may end this session. ``replies`` is the session's count of replies when the renewal was sent."""
        self._connections.suspect(self)
        # If no reply has arrived since, this connection may be dead, and a new one would help. But ending it makes its
        # attempts indeterminate. So with attempts in flight it ends only if the silence has lasted 1.5 s. The patience
        # of a short lease is less than that, and too little evidence.
        if self.replies == replies and (not self._acquires or patience >= LATE_ANSWER_TIMEOUT):
            self.end_as_silent()

    def ask_if_leading(self) -> None:
        """Like :meth:`check_leader`, but also acts on the result: if the node passes, the client routes its requests
        here. A follower refuses the check, which ends this session."""

        def answered(answer: asyncio.Future[ReleaseAnswer]) -> None:
            if answer.result() is ReleaseAnswer.NOT_CURRENT and self.end_reason is None:
                self._connections.found_leading(self)

        if check := self.check_leader():
            check.add_done_callback(answered)

    def check_leader(self) -> asyncio.Future[ReleaseAnswer] | None:
        """Sends a leader check, and returns a future for its answer: ``NOT_CURRENT`` if the node leads. It sends
        nothing and returns None if the session has ended, or if a release is already in flight."""
        return None if self._releases or self.end_reason else self.release(LEADER_CHECK_KEY, 0)

    def release(self, key: bytes, token: int) -> asyncio.Future[ReleaseAnswer]:
        """Sends a release by token, and returns a future for its answer."""
        answer: asyncio.Future[ReleaseAnswer] = self._loop.create_future()
        # A release never queues behind a holder. Without a reply, the host may be gone, or its process stopped.
        timer = self._loop.call_later(ANSWER_TIMEOUT, self.end_as_silent)
        self._releases.setdefault((token, key), deque()).append(_Release(answer, timer))
        self._has_sent_hello |= (token, key) == (0, wire.HELLO_KEY)
        self.write(wire.encode_release(token, key))
        return answer

    def superseded(self) -> None:
        """Moves requests away, because another node now leads.

        Queries and releases are repeated there: however often a token is released, that ends at most one grant. An
        attempt normally stays, because this node may have granted it. It is abandoned only if its call still waits for
        it, has ``retry`` and time left, and has a stored claim. The call's next attempt then replaces any grant."""
        for owner, attempt in self._acquires.items():
            if attempt.claim.is_stored and attempt.request.retry and not attempt.is_late and not attempt.answer.done():
                self._abandon(owner, attempt)
        self.queries.hand_back()
        for releases in self._releases.values():
            for release in releases:
                if not release.answer.done():
                    release.answer.set_result(ReleaseAnswer.UNANSWERED)

    # Writing, and the end.

    def write(self, frame: bytes) -> None:
        """Writes the frame together with the others of this turn of the event loop. If it is the only request in
        flight, it is written at once, which saves a lone caller one turn."""
        if not self._output:
            if len(self._acquires) + len(self._releases) + len(self.queries) <= 1:
                return self._send(frame)
            self._loop.call_soon(self._flush)
        self._output += frame

    def _flush(self) -> None:
        self._send(bytes(self._output))
        self._output.clear()

    def _send(self, data: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def must_reset(self) -> bool:
        """Returns whether an unanswered request would do harm if the kernel still delivered it after the close."""
        return bool(self._acquires or self.queries.releases_by_name())

    def reset_on_close(self) -> None:
        if self._socket is not None:
            sockets.reset_on_close(self._socket)

    def end_as_silent(self) -> None:
        """Ends the session because a reply is overdue."""
        self.end(EndReason.LOST, "no answer in time")

    def abort(self) -> None:
        """Frees the socket of a session that has ended, in the next turn of the event loop."""
        if self._transport is not None:
            # Early releases of Python 3.11 and 3.12 raise this if the server has closed the TLS connection first.
            with contextlib.suppress(AttributeError):
                self._transport.abort()

    def end(self, reason: EndReason, detail: str = "") -> None:
        """Closes the connection, and ends all requests on it."""
        if self.end_reason is not None:
            return
        self.end_reason, self.detail = reason, detail
        if self._transport is not None:
            self._flush()
            # After a refusal of the whole session the server grants nothing more, so no reset is needed.
            if self.must_reset() and not reason.refuses_acquires:
                self.reset_on_close()
                self._transport.abort()
            elif reason in (EndReason.LOST, EndReason.REPLACED):
                # A graceful close waits until all buffered bytes are sent, and the other end may be gone.
                self._transport.abort()
            else:
                self._transport.close()
        self.heartbeat.stop()
        self.level1.end()
        self._connections.session_ended(self)
        for attempt in self._acquires.values():
            attempt.stop_timer()
            self._resolve_unanswered(attempt, reason)
        self._acquires.clear()
        self.queries.end()
        answer = self.unanswered_release()
        for releases in self._releases.values():
            for release in releases:
                release.timer.cancel()
                if not release.answer.done():
                    release.answer.set_result(answer)
        self._releases.clear()
        for waiter in (self.opened, self.ended):
            if not waiter.done():
                waiter.set_result(None)

    def unanswered_release(self) -> ReleaseAnswer:
        """Returns what became of a release that got no reply here. It surely was not executed if the node refused the
        auth token, or refused the session without having led. In every other case it may have been."""
        is_undone = self.end_reason in (EndReason.NOT_LEADING, EndReason.AUTH)
        return ReleaseAnswer.REFUSED if is_undone else ReleaseAnswer.UNANSWERED

    def _resolve_unanswered(self, attempt: _Attempt, reason: EndReason) -> None:
        """Gives an attempt its answer when the session has ended before its reply."""
        is_refused = reason.refuses_acquires
        if is_refused:
            attempt.claim.refused()
        if attempt.answer.done():
            return
        # If the lock table answered a release that was sent later, a leader had this attempt in its queue.
        was_queued = self.served_after is not None and self.served_after > attempt.sent_at
        if is_refused:
            # The attempt was not granted. Its call sends another if it has time left. Otherwise it may report a timeout
            # only if it did wait behind other holders.
            if not attempt.is_late:
                attempt.answer.set_result(Refused(was_queued))
            elif was_queued:
                _fail(attempt.answer, timed_out(attempt.claim.key))
            else:
                _fail(attempt.answer, NoLeader("no server that leads took the request"))
        elif reason is EndReason.UNKNOWN:
            _fail(attempt.answer, UnknownReason(self.detail, sent=True))
        else:
            _fail(attempt.answer, Indeterminate("the connection was lost before the answer came"))


#: The errors that a server sends for malformed requests, which this client never writes.
_KNOWN_FAULTS = (
    b"bad_op",
    b"bad_lease",
    b"bad_key",
    b"line_too_long",
    b"bad_limit",
    b"bad_claim",
    b"bad_label",
    b"bad_holder",
)


def _fail(answer: asyncio.Future[Grant | Refused], error: Error) -> None:
    if not answer.done():
        answer.set_exception(error)
