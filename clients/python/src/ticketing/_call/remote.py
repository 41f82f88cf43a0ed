"""The backend for real servers: what each call sends, and what it does when a connection fails.

An acquire whose outcome is unknown is repeated only if its caller asked for that. At level 2 it is repeated under its
claim, so the leader replaces a grant that nobody received, and it is withdrawn if the call ends without a ticket.
Releases, withdrawals, renewals and polls are safe to repeat, so they go to whichever node leads until one answers.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import random
from collections.abc import Callable, Iterator
from typing import Any

from .._api import settings as _settings
from .._backend import Holder, ReleaseOutcome, State
from .._connection import wire as _wire
from .._connection.connections import Connections, Purpose
from .._connection.queries import Answer, Queries, refusal, unsupported
from .._connection.session import LATE_ANSWER_TIMEOUT, PROBE_KEY, ReleaseAnswer
from .._errors import Busy, Error, Forbidden, Indeterminate, LockTimeout, NoLeader, NotConnected, UnknownReason
from .._lease.grant import Claim, Grant
from .request import Request

#: Seconds for which a release or a withdrawal is tried, over new connections if necessary.
RELEASE_TIMEOUT = 5.0

#: The first and the longest pause, in seconds, before an acquire is retried at a busy server.
BUSY_PAUSE_FIRST = 0.05
BUSY_PAUSE_MAX = 1.0

#: The maximum number of tickets that watch their key: a quarter of what a session may have.
TICKET_WATCHES_MAX = 256

_log = logging.getLogger("ticketing")


class _Call:
    """What the attempts of one acquire have shown so far."""

    def __init__(self, claim: Claim) -> None:
        self.claim = claim
        #: True if a server that led had an attempt in its queue.
        self.was_queued = False
        #: True if an attempt at level 1 has an unknown outcome. Nothing can withdraw it.
        self.has_lost_request = False

    def explain(self, error: Error) -> Error:
        """Returns the error of the whole call, whose last attempt ended with ``error``."""
        # A leader answers `T` only if the claim does not hold the key.
        is_open = self.claim.open_attempts > 0 and not isinstance(error, (LockTimeout, Forbidden))
        if error.is_definitive and (is_open or self.has_lost_request):
            return Indeterminate(f"an earlier attempt had no answer, and then: {error}")
        if self.was_queued and isinstance(error, (NoLeader, NotConnected, UnknownReason)) and error.is_definitive:
            return LockTimeout("others held the lock until the wait was over")
        return error


class Remote:
    """The calls of one client in one event loop. It starts to connect when it is created."""

    def __init__(self, settings: _settings.Settings) -> None:
        self.spare_watches = TICKET_WATCHES_MAX
        self._loop = asyncio.get_running_loop()
        self._connections = Connections(settings, self.release)
        #: The releases and withdrawals in progress.
        self._cleanups: set[asyncio.Task[Any]] = set()
        self._acquires = 0
        self._closing: asyncio.Task[None] | None = None

    # Acquiring.

    @contextlib.contextmanager
    def acquiring(self) -> Iterator[None]:
        self._acquires += 1
        try:
            yield
        finally:
            self._acquires -= 1
            if self._closing is not None:
                self._connections.notify()

    async def acquire(self, key: bytes, request: Request) -> Grant:
        call = _Call(Claim(key, self._withdraw_in_background))
        with self.acquiring():
            try:
                return await self._acquire(call, request)
            except BaseException as error:
                call.claim.abandon()
                explained = call.explain(error) if isinstance(error, Error) else error
                if explained is error:
                    raise
                raise explained from error

    async def _acquire(self, call: _Call, request: Request) -> Grant:
        pause = BUSY_PAUSE_FIRST
        while True:
            session = await self._connections.route(request.deadline, Purpose.CALL)
            if session.level < 2 and (request.renew or request.limit > 1):
                raise unsupported()
            is_claimed = session.level >= 2
            outlasts_frame = request.deadline - self._loop.time() > _wire.WAIT_SECONDS_MAX
            try:
                answer = await session.acquire(call.claim.key, request, call.claim if is_claimed else None)
            except NoLeader:
                if not outlasts_frame:
                    raise self._connections.no_leader() from None
            except LockTimeout:
                if not outlasts_frame:
                    raise
            except Busy as error:
                # At level 1 a refusal has no cause, so it may be one that waiting does not fix.
                if not (request.retry and is_claimed) or request.is_immediate or isinstance(error, Forbidden):
                    raise
                await self._connections.pause(min(random.uniform(pause / 2, pause), self._left(request.deadline)))
                if self._left(request.deadline) <= 0:
                    raise
                pause = min(2 * pause, BUSY_PAUSE_MAX)
            except (Indeterminate, UnknownReason):
                call.has_lost_request |= not is_claimed
                if not request.retry or self._left(request.deadline) <= 0:
                    raise
            else:
                if isinstance(answer, Grant):
                    return answer
                call.was_queued |= answer.was_queued

    def _left(self, deadline: float) -> float:
        return deadline - self._loop.time()

    def give_back(self, grant: Grant) -> None:
        if grant.claim is None:
            self.release(grant.key, grant.token)
        else:
            grant.claim.abandon()

    # Releasing and withdrawing.

    def release(self, key: bytes, token: int) -> asyncio.Future[ReleaseOutcome]:
        task = self._loop.create_task(self._release(key, token, self._loop.time() + RELEASE_TIMEOUT))
        self._track(task, f"releasing {key.decode(errors='replace')!r} with token {token}")
        return task

    async def _release(self, key: bytes, token: int, deadline: float) -> ReleaseOutcome:
        # True if an earlier try may have ended the grant.
        was_sent = False
        while True:
            try:
                session = await self._connections.route(deadline, Purpose.RELEASE)
                answer = await asyncio.wait_for(session.release(key, token), self._left(deadline))
            except asyncio.TimeoutError:
                raise Indeterminate("there was no answer to the release") from None
            except Error as error:
                if was_sent:
                    raise Indeterminate("there was no answer to the release") from error
                raise
            if answer is ReleaseAnswer.RELEASED:
                return ReleaseOutcome.RELEASED
            if answer is ReleaseAnswer.NOT_CURRENT:
                return ReleaseOutcome.OVER if was_sent else ReleaseOutcome.NOT_CURRENT
            was_sent |= answer is ReleaseAnswer.UNANSWERED

    def _withdraw_in_background(self, claim: Claim) -> None:
        # The garbage collector may end a call after its loop was closed.
        if self._loop.is_closed():
            return
        task = self._loop.create_task(self._withdraw(claim))
        # `asyncio.run` cancels the calls of a client that was never closed. Their withdrawals are still sent, but the
        # loop closes before the answers, which asyncio would report as a bug in the program.
        with contextlib.suppress(AttributeError):
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._track(task, f"withdrawing from {claim.key.decode()!r}")

    async def _withdraw(self, claim: Claim) -> None:
        deadline = self._loop.time() + RELEASE_TIMEOUT
        try:
            reply = await self._ask(lambda queries: queries.withdraw(claim), deadline, Purpose.WITHDRAWAL)
        except Error:
            claim.is_withdrawing = False
            raise
        if reply.op == "b":
            raise refusal(reply)

    def _track(self, task: asyncio.Task[Any], what: str) -> None:
        self._cleanups.add(task)
        task.add_done_callback(functools.partial(self._cleanup_ended, what))

    def _cleanup_ended(self, what: str, task: asyncio.Task[Any]) -> None:
        self._cleanups.remove(task)
        if not task.cancelled() and task.exception() is not None:
            _log.warning("%s failed; its lease will end it: %s", what, task.exception())
        if not self._cleanups:
            self._connections.notify()

    # Renewing and watching.

    async def renew(self, grant: Grant, deadline: float) -> None:
        claim = grant.claim
        if claim is None:
            raise unsupported()
        await self._ask(lambda queries: queries.renew(grant, claim), deadline, Purpose.CALL)

    async def poll(self, key: bytes, version: int, wait_s: int, deadline: float) -> State:
        try:
            reply = await self._ask(lambda queries: queries.poll(key, version, wait_s), deadline, Purpose.CALL)
        except Indeterminate:
            raise self._connections.no_leader() from None
        if reply.op == "b":
            raise refusal(reply)
        return reply.numbers[1], [Holder(token, label) for token, label in reply.holders]

    async def _ask(self, send: Callable[[Queries], Answer], deadline: float, purpose: Purpose) -> _wire.Reply:
        """Sends a request of level 2 to one leader after another, until it is answered."""
        while True:
            session = await self._connections.route(deadline, purpose)
            if session.level < 2:
                raise unsupported()
            answer = send(session.queries)
            await self._connections.wait(answer, deadline)
            reply = answer.result() if answer.done() else None
            if reply is not None:
                return reply
            if self._left(deadline) <= 0 or not answer.done():
                raise Indeterminate("there was no answer")

    async def wait_ready(self, timeout: float) -> None:
        try:
            # Only a leader answers a release, and token 0 changes nothing.
            await self._release(PROBE_KEY, 0, self._loop.time() + timeout)
        except Indeterminate as error:
            raise (error.__cause__ or self._connections.no_leader()) from None

    # Closing.

    async def drain(self) -> None:
        # A grant may be in flight to a withdrawn call. Closing before it arrives would leave the lock held.
        started = self._loop.time()
        while self._cleanups or self._connections.has_withdrawn() or (self._closing is not None and self._acquires):
            until = started + (RELEASE_TIMEOUT if self._cleanups else LATE_ANSWER_TIMEOUT)
            if self._loop.time() >= until:
                return
            await self._connections.wait_for_change(until)

    async def close(self) -> None:
        if self._closing is None:
            self._closing = self._loop.create_task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        try:
            self._connections.end_calls()
            await self.drain()
        finally:
            await self._connections.close()
            await asyncio.gather(*self._cleanups, return_exceptions=True)

    def abandon(self) -> None:
        self._connections.abandon()
