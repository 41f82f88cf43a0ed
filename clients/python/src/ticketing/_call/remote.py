"""The backend for real servers: what each call sends, and what it does when a connection fails.

It sits between the client and ``Connections``, whose ``route`` returns the leader's session. It sends three kinds of
request, which differ in when they may be repeated:

- An *attempt* is one acquire request. If its outcome is unknown, another follows only if the caller asked for
  ``retry``. All attempts of a call share a *claim*, a random secret, so the leader replaces a grant that nobody
  received. If the call ends without a ticket, the claim is *withdrawn*, which ends whatever it holds or waits for.
- A *cleanup* is a release or a withdrawal. It runs in the background, and closing waits for it.
- A *query* is a renewal, a poll, or a command for a sticky lock or a run. A cleanup that names a claim is sent as a
  query too.

Cleanups and queries are safe to repeat, so they go to whichever node leads until one replies.

An old server, of protocol *level 1*, stores no claims and serves no queries. ``claim.is_stored`` is False for its
grants. An error is *definitive* if the request surely had no lasting effect. Once a node has accepted the client, a
request that is routed with ``outlasts_rotation`` keeps waiting after a refused auth token or certificate, which an
operator may be replacing.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
import random
import weakref
from collections.abc import Callable
from typing import Any, TypeVar

from .. import _eager, _level1
from .._api import settings as _settings
from .._backend import Holder, ReleaseOutcome, State, StickyGrant
from .._connection import wire
from .._connection.connections import Connections
from .._connection.queries import Answer, named_refusal, refusal
from .._connection.session import LATE_ANSWER_TIMEOUT, LEADER_CHECK_KEY, ReleaseAnswer, Session
from .._connection.timers import Timers
from .._errors import (
    Busy,
    Error,
    Forbidden,
    HeldByName,
    Indeterminate,
    LockLost,
    LockTimeout,
    NoLeader,
    NotConnected,
    UnknownReason,
    timed_out,
)
from .._lease import clock
from .._lease.grant import Grant
from .backlog import Backlog
from .claim import Claim
from .request import Request

#: Seconds for which a release or a withdrawal is tried, over new connections if necessary.
RELEASE_TIMEOUT = 5.0

#: The first and the longest pause, in seconds, before an acquire is retried at a busy server.
BUSY_PAUSE_FIRST = 0.05
BUSY_PAUSE_MAX = 1.0

#: Seconds without a reply after which a renewal counts as failed. This affects only the message of a later loss.
RENEWAL_OVERDUE = 0.25

#: The maximum number of tickets that watch their key: a quarter of what a session may have.
TICKET_WATCHES_MAX = 256

Result = TypeVar("Result")

_log = logging.getLogger("ticketing")


class _Call:
    """What the attempts of one acquire have shown so far."""

    def __init__(self, claim: Claim) -> None:
        self.claim = claim
        #: True if a leader had one of the attempts in its queue.
        self.was_queued = False

    def explain(self, error: Error) -> Error:
        """Returns the error of the whole call, whose last attempt ended with ``error``."""
        # An *open* attempt was sent under the claim and never refused, so it may hold the key. That doubt is dropped
        # after a timeout from the leader, which proves that the claim does not hold the key. A refusal as forbidden, or
        # because a sticky lock's name holds the key, is also reported as it is. A *stray* attempt is an unrefused one
        # at a server of level 1. It has no claim, so no later reply rules it out.
        is_open = self.claim.open_attempts > 0 and not isinstance(error, (LockTimeout, Forbidden, HeldByName))
        # The last attempt surely failed, but an earlier one may hold the key. So the call as a whole is in doubt.
        if error.is_definitive and (is_open or self.claim.stray_attempts > 0):
            return Indeterminate(f"an earlier attempt had no answer, and then: {error}")
        # A leader had queued the call before it went away, so the call reports an ordinary timeout.
        if self.was_queued and isinstance(error, (NoLeader, NotConnected, UnknownReason)) and error.is_definitive:
            return timed_out(self.claim.key)
        return error


class Remote:
    """The ``Backend`` of one client in one event loop. It starts to connect when it is created.

    ``_backend.py`` describes what its public methods return and raise."""

    def __init__(self, settings: _settings.Settings) -> None:
        self.spare_watches = TICKET_WATCHES_MAX
        self._loop = asyncio.get_running_loop()
        self._timers = Timers()
        self._connections = Connections(settings, self.release, self.is_in_demand)
        #: The releases and withdrawals in progress.
        self._cleanups: set[asyncio.Future[Any]] = set()
        self._backlog = Backlog(self._send_withdrawal)
        #: The number of open :meth:`acquiring` contexts.
        self._acquires = 0
        #: The number of queries in progress.
        self._queries = 0
        #: False once the client has warned that the server forgets sticky locks and runs at a restart.
        self._is_durable = True
        #: The grants that were received. While a ticket holds one, the client is in demand.
        self._grants: weakref.WeakSet[Grant] = weakref.WeakSet()
        self._is_closing = False
        self._closing: asyncio.Task[None] | None = None

    def is_in_demand(self) -> bool:
        """Returns whether a call or a cleanup is in progress, or a ticket holds a grant that is not lost."""
        is_calling = self._acquires or self._queries or self._cleanups or self._backlog.is_waiting()
        return bool(is_calling) or any(not grant.loss() and grant.in_use for grant in self._grants)

    # Acquiring.

    def acquiring(self) -> Remote:
        # This object is its own context manager, because one made of a generator would cost several times as much.
        return self

    def __enter__(self) -> None:
        self._acquires += 1

    def __exit__(self, *_: object) -> None:
        self._acquires -= 1
        if self._is_closing:
            # `drain` may be waiting for this acquire to end.
            self._connections.notify()

    async def acquire(self, key: bytes, request: Request) -> Grant:
        """Acquires one key under a new claim. If the call fails or is cancelled, it withdraws any open attempt."""
        call = _Call(Claim(key, self._withdraw_in_background))
        # With `retry`, a release or withdrawal that fails is repeated in the backlog, unless the grant is for a sticky
        # lock (it has a `holder` name) or a run.
        call.claim.has_backlog = request.retry and not (request.holder or request.is_run)
        with self.acquiring():
            try:
                return await self._make_attempts(call, request)
            except BaseException as error:
                call.claim.withdraw_if_open()
                explained = call.explain(error) if isinstance(error, Error) else error
                if explained is error:
                    raise
                raise explained from error

    async def _make_attempts(self, call: _Call, request: Request) -> Grant:
        """Sends attempts until one is granted, or until an error ends the call."""
        pause = BUSY_PAUSE_FIRST
        while True:
            session = await self._connections.route(request.deadline, outlasts_rotation=request.retry)
            # One request can wait for 255 s at most. `outlasts_frame` is True if the call has longer. When such a
            # request ends with a timeout or without a leader, the loop sends the next one.
            outlasts_frame = request.deadline - self._loop.time() > wire.WAIT_SECONDS_MAX
            try:
                answer = await session.acquire(call.claim, request)
            except NoLeader:
                if not outlasts_frame:
                    raise self._connections.no_leader() from None
            except LockTimeout:
                if not outlasts_frame:
                    raise
            except Busy as error:
                pause = await self._pause_or_raise(error, request, pause)
            except (Indeterminate, UnknownReason) as error:
                # The attempt may hold the key. Only a call with `retry` and time left sends another. Except at
                # level 1, that replaces any grant of this one.
                if isinstance(error, Indeterminate) and self._is_closing:
                    raise Indeterminate("the client was closed while the call was waiting for the lock") from None
                if isinstance(error, Indeterminate) and not request.retry:
                    raise Indeterminate(f"{error}: pass retry=True to continue after a failover") from None
                if not request.retry or self._left(request.deadline) <= 0:
                    raise
            else:
                if isinstance(answer, Grant):
                    self._grants.add(answer)
                    return answer
                # The attempt was refused without being executed, so another is safe even without `retry`.
                call.was_queued |= answer.was_queued
                if self._left(request.deadline) <= 0:
                    raise self._connections.unserved()

    async def _pause_or_raise(self, error: Busy, request: Request, pause: float) -> float:
        """Waits before a retry at a busy server, and returns the next pause. It raises ``error`` if no retry
        follows."""
        # Only a call with `retry` and a wait tries again, and only for a cause that may pass. A missing right and the
        # limit of sticky locks do not. A server of level 1 gives no cause (None), so its refusal may be for a missing
        # right.
        if not request.retry or request.is_immediate or error.cause in (None, "forbidden", "sticky_limit"):
            raise error
        await self._connections.pause(min(random.uniform(pause / 2, pause), self._left(request.deadline)))
        if self._left(request.deadline) <= 0:
            raise error
        return min(2 * pause, BUSY_PAUSE_MAX)

    def _left(self, deadline: float) -> float:
        return deadline - self._loop.time()

    async def _result_by(self, answer: asyncio.Future[Result], deadline: float, missing: Result) -> Result:
        """Returns the result of ``answer``, or ``missing`` at the deadline. This costs less than ``asyncio.wait``."""
        if deadline == math.inf:
            return await answer
        timer = self._timers.call_at(deadline, lambda: None if answer.done() else answer.set_result(missing))
        try:
            return await answer
        finally:
            timer.cancel()

    # Releasing and withdrawing.

    def release(
        self, key: bytes, token: int, grant: Grant | None = None, *, is_awaited: bool = False
    ) -> asyncio.Future[ReleaseOutcome]:
        # If the caller awaits the release at once, a flow (a cheaper kind of task, which that caller starts) runs it.
        steps = self._release(key, token, grant, self._loop.time() + RELEASE_TIMEOUT)
        task = _eager.Flow(steps, self._loop) if is_awaited else self._loop.create_task(steps)
        claim = None if grant is None else grant.claim
        self._track(task, claim, token, lambda: f"releasing {key.decode(errors='replace')!r} with token {token}")
        return task

    async def _release(self, key: bytes, token: int, grant: Grant | None, deadline: float) -> ReleaseOutcome:
        """Sends a release to one leader after another, until one replies or the deadline has passed.

        Returns ``NOT_CURRENT`` only if the reply shows that something else ended the grant. A loss that came before the
        release is for the ticket to report."""
        # True if an earlier try may have ended the grant.
        was_sent = False
        while True:
            # A grant without a claim is released by its token. That is unsafe once the grant is lost, because a single
            # server that has restarted may have given the same token to another holder.
            if grant is not None and not grant.claim.is_stored and _level1.must_not_release(grant):
                return ReleaseOutcome.OVER
            try:
                session = await self._connections.route(deadline, is_cleanup=True)
            except Error as error:
                if was_sent:
                    raise Indeterminate(f"there was no answer to the release, and then: {error}") from error
                raise
            is_by_claim = grant is not None and grant.claim.is_stored and not session.level1.is_needed
            # Check again: the grant may have been lost during the wait for a session, or this leader may be of level 1.
            if grant is not None and not is_by_claim and _level1.must_not_release(grant):
                return ReleaseOutcome.OVER
            answer = await self._release_at(session, key, token, grant if is_by_claim else None, deadline)
            if answer is ReleaseAnswer.RELEASED:
                return ReleaseOutcome.RELEASED
            if answer is ReleaseAnswer.NOT_CURRENT:
                # The grant had already ended. In two cases that need not mean a loss, and the outcome is OVER: an
                # earlier try may have ended it, or its lease has expired by now. An outage may have delayed this
                # release until long after the work had ended.
                is_late = grant is not None and grant.has_expired()
                return ReleaseOutcome.OVER if was_sent or is_late else ReleaseOutcome.NOT_CURRENT
            was_sent |= answer is ReleaseAnswer.UNANSWERED
            if self._left(deadline) <= 0:
                raise Indeterminate("there was no answer to the release")

    async def _release_at(
        self, session: Session, key: bytes, token: int, grant: Grant | None, deadline: float
    ) -> ReleaseAnswer:
        """Sends one release on ``session``: by the claim of ``grant``, or without a grant by the token alone."""
        if grant is not None:
            reply = await self._result_by(session.queries.withdraw(grant.claim, token), deadline, None)
            if reply is None:
                return session.unanswered_release()
            # The second field of the reply to a withdrawal (d) is 1 if it ended a grant.
            return ReleaseAnswer.RELEASED if reply.op == "d" and reply.numbers[1] else ReleaseAnswer.NOT_CURRENT
        return await self._result_by(session.release(key, token), deadline, ReleaseAnswer.UNANSWERED)

    def _withdraw_in_background(self, claim: Claim) -> None:
        """Starts the withdrawal of a claim whose call has ended without a ticket."""
        # The garbage collector may end a call after its loop was closed.
        if self._loop.is_closed():
            return
        task = self._loop.create_task(self._withdraw(claim))
        # `asyncio.run` cancels the calls of a client that was never closed. Their withdrawals are still sent, but the
        # loop closes before the replies, which asyncio would report as a bug in the program.
        with contextlib.suppress(AttributeError):
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._track(task, claim, 0, lambda: f"withdrawing from {claim.key.decode()!r}")

    async def _withdraw(self, claim: Claim) -> None:
        """Ends whatever the claim holds or waits for. It is tried for 5 s. A refusal (b) raises the error for its
        cause, which is the reply's second field."""
        deadline = self._loop.time() + RELEASE_TIMEOUT
        try:
            reply = await self._send_withdrawal(claim, 0, deadline)
        except Error:
            # A grant that arrives later must be able to start another withdrawal.
            claim.is_withdrawing = False
            raise
        if reply.op == "b":
            raise refusal(reply.numbers[1])

    async def _send_withdrawal(self, claim: Claim, token: int, deadline: float) -> wire.Reply:
        """Repeats a withdrawal until it has a reply. Token 0 stands for any grant or waiting attempt of the claim."""
        return await self._query(lambda at: at.queries.withdraw(claim, token), deadline, is_cleanup=True)

    def _track(self, task: asyncio.Future[Any], claim: Claim | None, token: int, what: Callable[[], str]) -> None:
        """Registers a cleanup, so that closing waits for it. ``what`` describes it for the log, in case it fails."""
        self._cleanups.add(task)
        _eager.when_done(task, functools.partial(self._cleanup_ended, claim, token, what))

    def _cleanup_ended(
        self, claim: Claim | None, token: int, what: Callable[[], str], task: asyncio.Future[Any]
    ) -> None:
        """Logs a cleanup that has failed, and passes it to the backlog if its call had ``retry``."""
        self._cleanups.remove(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            # `Busy` means that the server replied with a refusal. The backlog is only for requests without a reply.
            if claim is not None and not isinstance(error, Busy) and self._backlog.add(claim, token):
                _log.warning("%s failed; retrying while the client is open: %s", what(), error)
            else:
                _log.warning("%s failed; its lease will end it: %s", what(), error)
        if not self._cleanups:
            self._connections.notify()

    # Renewing and watching.

    async def renew(self, grant: Grant, deadline: float) -> None:
        if not grant.claim.is_stored:
            raise _level1.unsupported()

        def note_failure() -> None:
            """Gives the grant a function that describes why no leader replies. If the lock is lost before a renewal
            succeeds, the message of the loss includes that text."""
            grant.obstacle = self._connections.obstacle

        # The lock may be lost before this renewal fails, so a timer notes the failure early. If this process was only
        # paused, the loop reads the reply before it runs the timer, and the cluster is not blamed.
        timer = self._loop.call_later(RENEWAL_OVERDUE, note_failure)
        try:
            await self._query(lambda at: at.queries.renew(grant), deadline, outlasts_rotation=True, is_renewal=True)
        except Error:
            note_failure()
            raise
        finally:
            timer.cancel()

    async def poll(self, key: bytes, version: int, wait_s: int, deadline: float, patience: float = math.inf) -> State:
        # Only a watch polls without a deadline. The server delays its reply for up to `wait_s` while the list of
        # holders has this version. No list has version 0, so that reply is due at once.
        is_watch, due = deadline == math.inf, wait_s if version else 0

        def send(session: Session) -> Answer:
            # A caller with a finite `patience` wants to know whether it has contact with a leader. Only a reply proves
            # that, and a key that does not change brings none for `wait_s`. So on a session that has served nothing
            # yet, ask for version 0.
            needs_answer = patience < math.inf and not session.has_served
            return session.queries.poll(key, 0 if needs_answer else version, wait_s)

        try:
            reply = await self._query(send, deadline, patience, due, outlasts_rotation=is_watch)
        except Indeterminate:
            raise self._connections.no_leader() from None
        if reply.op == "b":
            raise refusal(reply.numbers[1])
        # The second field, which in a refusal (b) is the cause, is here the version of the holders.
        return reply.numbers[1], [Holder(token, label) for token, label in reply.holders]

    async def _query(
        self,
        send: Callable[[Session], Answer],
        deadline: float,
        patience: float = math.inf,
        due: float = 0,
        **kind: bool,
    ) -> wire.Reply:
        """Sends a query to one leader after another, and returns the first reply. ``send`` writes it on a session.

        The reply is expected ``due`` seconds after sending. The query fails before its deadline if that reply is
        ``patience`` seconds late, or if no leader is found for that long. ``kind`` has the flags for
        :meth:`Connections.route`."""
        self._queries += 1
        try:
            search_until = self._loop.time() + patience
            while True:
                session = await self._connections.route(deadline, search_until, **kind)
                if session.level1.is_needed:
                    raise _level1.unsupported()
                overdue = min(deadline, self._loop.time() + due + patience)
                reply = await self._result_by(send(session), overdue, None)
                if reply is not None:
                    return reply
                if self._left(overdue) <= 0:
                    raise Indeterminate("there was no answer")
                # The session has ended or was superseded. If it did reach a leader, the search gets its full time
                # again.
                if session.has_served:
                    search_until = self._loop.time() + patience
        finally:
            self._queries -= 1

    async def wait_ready(self, timeout: float) -> None:
        """Sends a leader check to one node after another, until a leader replies."""
        deadline, answer = self._loop.time() + timeout, ReleaseAnswer.UNANSWERED
        self._queries += 1
        try:
            # Only a leader replies "not current" to this release of token 0, which changes nothing.
            while answer is not ReleaseAnswer.NOT_CURRENT:
                session = await self._connections.route(deadline)
                if self._left(deadline) <= 0:
                    raise self._connections.no_leader()
                answer = await self._release_at(session, LEADER_CHECK_KEY, 0, None, deadline)
        finally:
            self._queries -= 1

    # Sticky grants and runs.

    async def stick(self, command: wire.Command, deadline: float) -> StickyGrant:
        reply, sent_at, _ = await self._command(command, deadline)
        _, token, left_ms, _ = reply.numbers
        remaining = None if left_ms == wire.NO_END else max(0, left_ms / 1000 - clock.passed(sent_at))
        return StickyGrant(token, remaining, wire.number(reply.attributes, "slot"))

    async def look_up(self, key: bytes, name: bytes, deadline: float) -> int | None:
        reply = await self._read_only_command(wire.look_up(key, name), deadline)
        # The second field is the token of the name's grant, or in a refusal (b) the cause. ENDED means that the name
        # holds nothing.
        if reply.op != "b":
            return reply.numbers[1]
        if reply.numbers[1] == wire.Cause.ENDED:
            return None
        raise refusal(reply.numbers[1])

    async def unstick(self, command: wire.Command, deadline: float) -> ReleaseOutcome:
        try:
            reply, _, was_sent = await self._command(command, deadline)
        except Indeterminate:
            # The release may still be in the kernel's buffer, and could arrive after the name has acquired again.
            # Resetting the connection discards it. A client that is closing first delivers its other releases, and
            # resets the connection afterwards.
            if not self._is_closing:
                self._connections.reset_if_unanswered(command)
            raise
        # The reply's second field is 1 if this release ended a grant. If it did not, an earlier try may have.
        if reply.numbers[1]:
            return ReleaseOutcome.RELEASED
        return ReleaseOutcome.OVER if was_sent else ReleaseOutcome.NOT_CURRENT

    async def name_run(self, command: wire.Command, request: Request) -> wire.Attributes:
        """Asks the server which run of a schedule the call belongs to. It retries a refusal (b) by a busy server as an
        acquire would."""
        pause = BUSY_PAUSE_FIRST
        while (reply := await self._read_only_command(command, request.deadline)).op == "b":
            error = named_refusal(reply) or refusal(reply.numbers[1])
            if not isinstance(error, Busy):
                raise error
            pause = await self._pause_or_raise(error, request, pause)
        return reply.attributes

    async def step(self, command: wire.Command, deadline: float) -> tuple[str | None, wire.Attributes]:
        reply, *_ = await self._command(command, deadline)
        # The second field is 1 if the run has a record. The reply's body is then the key, a space and the record's
        # label.
        label = reply.body.partition(b" ")[2].decode(errors="replace") if reply.numbers[1] else None
        return label, reply.attributes

    async def _read_only_command(self, command: wire.Command, deadline: float) -> wire.Reply:
        """Sends a command that changes nothing. Its outcome is never in doubt, so a missing reply raises
        :class:`NoLeader`."""
        try:
            return await self._query(lambda at: at.queries.command(command), deadline, outlasts_rotation=True)
        except Indeterminate:
            raise self._connections.no_leader() from None

    async def _command(self, command: wire.Command, deadline: float) -> tuple[wire.Reply, clock.Reading, bool]:
        """Sends a command that changes a sticky lock or a run, and raises if the server refuses it.

        Returns the reply, the time just before its request was sent, and whether an earlier try may have taken
        effect."""
        session: Session | None = None
        sent_at, was_sent = clock.now(), False

        def may_be_done() -> bool:
            """Returns whether any try so far may have taken effect."""
            return was_sent or (session is not None and session.unanswered_release() is ReleaseAnswer.UNANSWERED)

        def send(at: Session) -> Answer:
            nonlocal session, sent_at, was_sent
            # Before each try, note in `was_sent` whether the earlier ones may have taken effect.
            was_sent, session, sent_at = may_be_done(), at, clock.now()
            return at.queries.command(command)

        try:
            # The finish of a run counts as a cleanup, so it is still sent while the client closes.
            is_finish = command.step is wire.Step.FINISH
            reply = await self._query(send, deadline, outlasts_rotation=True, is_cleanup=is_finish)
        except Error as error:
            if error.is_definitive and may_be_done():
                raise Indeterminate(f"there was no answer, and then: {error}") from error
            raise
        if refused := named_refusal(reply):
            raise refused
        if reply.op == "b":
            cause = reply.numbers[1]
            if cause == wire.Cause.ENDED:
                raise LockLost("the lock is no longer held")
            raise _forbidden(command) if cause == wire.Cause.FORBIDDEN else refusal(cause)
        # The reply for a sticky grant or a step ends with the field `durable`, which is 0 if the server keeps its state
        # only in memory. The reply to a release (d) has no such field.
        if reply.op != "d" and not reply.numbers[-1] and self._is_durable:
            self._is_durable = False
            _log.warning("a single server forgets sticky locks and runs when it restarts: use a one-node cluster")
        return reply, sent_at, was_sent

    # Closing.

    async def drain(self) -> None:
        """Waits up to 5 s for the cleanups. Without any, it waits up to 1.5 s for the replies to abandoned attempts,
        and while closing for the acquires to end."""
        # A release in a flow runs only once its caller starts it, which a `KeyboardInterrupt` may have prevented.
        for release in [each for each in self._cleanups if isinstance(each, _eager.Flow)]:
            release.start()
        # A grant may be in flight to a call that has ended. Closing before it arrives would leave the lock held.
        started = self._loop.time()
        while self._cleanups or self._connections.awaits_late_reply() or (self._is_closing and self._acquires):
            until = started + (RELEASE_TIMEOUT if self._cleanups else LATE_ANSWER_TIMEOUT)
            if self._loop.time() >= until:
                return
            await self._connections.wait_for_change(until)

    def end_calls(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._backlog.close()
            self._connections.end_calls()

    async def close(self) -> None:
        # All callers share one task, which continues even if they are cancelled.
        if self._closing is None:
            self._closing = self._loop.create_task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        cancelled = self._backlog.close()
        try:
            self.end_calls()
            await self.drain()
        finally:
            await self._connections.close()
            await asyncio.gather(*self._cleanups, *cancelled, return_exceptions=True)

    def close_without_loop(self) -> None:
        self._connections.close_without_loop()


def _forbidden(command: wire.Command) -> Forbidden:
    """Returns the error for a refusal without a message. It lists the possible causes."""
    causes = [str(refusal(wire.Cause.FORBIDDEN))]
    if command.seconds > wire.LEASE_SECONDS_MAX:
        causes.append(f"more than {wire.LEASE_SECONDS_MAX} s needs the right `sticky`")
    # This token marks an acquire by name, which extends the grant if the name already holds the key.
    if command.token == wire.BY_NAME_TOKEN:
        hold = "the identity's maximum hold, which counts from the name's grant"
        causes.append(f"or the name holds the key, and the lease would outlast {hold}")
    return Forbidden("; ".join(causes))
