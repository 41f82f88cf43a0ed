"""One call of a job that one of its callers runs, and whose record makes the others skip it.

The runner holds the job's key under a renewed lease, so the next caller takes over if it dies. The record is written
in the step that releases the key, so no caller finds the key free and a finished run unrecorded.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import shlex
from collections.abc import Iterator

from .._api.binding import Binding
from .._api.ticket import Ticket
from .._backend import Backend, ReleaseOutcome
from .._connection import wire
from .._errors import Closed, Error, InsufficientLease, LockLost, LockTimeout, NotRecorded
from .._lease import clock
from . import acquiring
from .job import Job, cut_label

#: Seconds beyond the lease for which the record is tried. After a failover the cluster may still have the grant.
FINISH_GRACE = 5.0

#: Seconds between a waiting call's checks for a leader, and for each check. So an outage is logged within 30 s.
LEADER_CHECK_PAUSE = 5.0
LEADER_CHECK_TIMEOUT = 25.0

#: The number of times that a call queues again because its grant arrived with less than the work budget left.
LATE_GRANTS_MAX = 2

_log = logging.getLogger("ticketing")


class Recorded(Exception):
    """The run has a record already. The argument is its label."""


class Run:
    """The steps of one call. ``command`` comes from :meth:`Job.run_of`."""

    def __init__(self, job: Job, command: wire.Command) -> None:
        self._job, self._command = job, command
        self._called_at = clock.now()
        self._record_key = (command.key + b"@" + command.name).decode()
        #: True from the begin until the outcome is recorded.
        self._is_open = False

    @contextlib.contextmanager
    def reporting(self) -> Iterator[None]:
        """Surrounds the call, and warns if the run began and its outcome was not recorded."""
        process = os.getpid()
        try:
            yield
        finally:
            if self._is_open and os.getpid() == process:
                if self._job.at_most_once:
                    _log.warning("the run %r stays recorded as started; %s", self._record_key, self._how_to_repeat())
                else:
                    _log.warning("the run %r ended without a record, and may be repeated", self._record_key)

    async def begin(self, binding: Binding) -> Ticket:
        """Returns the ticket under which the work is to run, or raises :class:`Recorded`."""
        ticket = await self._acquire(binding)
        try:
            # An overdue call will not work, so it must not write that it has started.
            writes = self._job.at_most_once and not self._is_overdue()
            step, outcome = (wire.Step.BEGIN_AT_MOST_ONCE, b" started") if writes else (wire.Step.BEGIN, None)
            label = await self._step(ticket, step, outcome)
            if label is not None:
                level = logging.INFO if label.endswith(" ok") else logging.WARNING
                _log.log(level, "skipped %r, recorded as %r; %s", self._record_key, label, self._how_to_repeat())
                raise Recorded(label)
            if self._is_overdue():
                self._is_open = writes
                raise LockTimeout(
                    f"the call waited longer than a record lasts (remember={self._command.seconds}), so another caller "
                    f"may have run {self._record_key!r}: make remember longer than the wait"
                )
            self._is_open = True
            if ticket.loss:
                raise LockLost(ticket._explain("the lock was lost before the work began"))
            return ticket
        except BaseException as error:
            ticket._release_in_background()
            if isinstance(error, Exception):
                # The program may end now, and with it a release in the background.
                await ticket._finish()
            raise

    async def finish(self, ticket: Ticket, *, has_failed: bool) -> None:
        """Records work that ended by itself. The record takes the place of the ticket's release."""
        if ticket.loss or os.getpid() != ticket._process or (has_failed and self._job.retry_failed):
            return
        if ticket._release is not None:
            raise NotRecorded("the work released its ticket")

        async def record() -> ReleaseOutcome:
            try:
                await self._step(ticket, wire.Step.FINISH, b" failed" if has_failed else b" ok", FINISH_GRACE)
            except Error as error:
                if not ticket._binding.is_closed:
                    await asyncio.wait([ticket._release_all()])
                raise NotRecorded(str(error)) from error
            self._is_open = False
            return ReleaseOutcome.RELEASED

        await asyncio.shield(ticket._release_once(lambda: asyncio.ensure_future(record())))

    async def _acquire(self, binding: Binding) -> Ticket:
        now, keys = asyncio.get_running_loop().time, [self._command.key]
        deadline = now() + self._job.request.deadline
        request = self._job.request._replace(deadline=deadline, label=self._command.label or b"", level=3)
        checking = asyncio.ensure_future(self._warn_without_leader(binding.backend(), deadline))
        try:
            for _ in range(LATE_GRANTS_MAX):
                try:
                    return await acquiring.acquire(Ticket, binding, keys, request)
                except InsufficientLease:
                    # The process may have been paused as the grant arrived.
                    if request.is_immediate or now() >= deadline:
                        raise
            return await acquiring.acquire(Ticket, binding, keys, request)
        finally:
            checking.cancel()

    async def _warn_without_leader(self, backend: Backend, deadline: float) -> None:
        """A queued acquire gets no reply, so only a request of its own tells a long run from an outage."""
        try:
            # A call that ends sooner reports the outage in its error.
            while deadline - asyncio.get_running_loop().time() > LEADER_CHECK_PAUSE + LEADER_CHECK_TIMEOUT:
                await asyncio.sleep(LEADER_CHECK_PAUSE)
                await backend.wait_ready(LEADER_CHECK_TIMEOUT)
        except Error as error:
            if not isinstance(error, Closed):
                _log.warning("the run %r is still waiting for a leader: %s", self._record_key, error)

    async def _step(self, ticket: Ticket, step: wire.Step, outcome: bytes | None, grace: float = 0) -> str | None:
        label, claim = outcome and cut_label(self._command.label or b"", outcome), ticket._grants[0].claim.secret
        command = self._command._replace(step=step, label=label, token=ticket.token, claim=claim)
        deadline = asyncio.get_running_loop().time() + ticket._lease_left() + grace
        return await ticket._binding.backend().step(command, deadline)

    def _is_overdue(self) -> bool:
        """Returns whether a record that was written since the call began may have expired."""
        return clock.passed(self._called_at) >= self._command.seconds

    def _how_to_repeat(self) -> str:
        names = shlex.join([self._command.name.decode(), self._command.key.decode()])
        return f"to run it again, first run: ticketing once --forget --id {names}"
