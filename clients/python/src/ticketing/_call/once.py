"""One call of a job: it either runs the work and records that, or finds a record and skips it.

Both clients use :class:`OnceCall` around the caller's function:

1. ``begin`` acquires the job's key, and asks the server whether the run has a record. If so, the call skips the work.
2. The work runs under a renewed lease, so the next caller takes over if this *runner* dies.
3. ``finish`` writes the record and releases the key in one step, so no caller finds the key free and a finished run
   unrecorded.

The begin and the finish are the run's two *steps*, each one request. Finished work runs again unless it is recorded. So
the finish is retried through an outage, even past the lease, and a run outlasts ``close``. A late finish is safe,
because a leader refuses it if its grant has ended. A shutdown must still end, so closing and cancelling each put a time
limit on the finish.

Work that fails while its client is closing has probably failed because of that, so it is left to the next caller.

A job has one run for each *tick* of its cron schedule, for each period, or for each id. With a schedule, the call first
has the server *name* the run: the server parses the schedule, and returns the id of the call's tick. A call that is
early for its tick or period sleeps until it, or a daily job would read yesterday's date. It then continues as if it had
been made on time.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import math
import os
import shlex
import time
from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any

from .. import _eager, _forks
from .._api.binding import Binding
from .._api.ticket import Ticket
from .._backend import Backend, ReleaseOutcome
from .._connection import wire
from .._errors import Closed, Error, InsufficientLease, LockLost, LockTimeout, NotRecorded, RunFailed
from .._lease import clock
from . import acquiring
from .deferred import LazyResult
from .job import Job, Plan, Run, cut_label
from .request import TRY_TIMEOUT, Request

#: Seconds for which the finish is sent, unless the call's wait is longer and the client is open.
FINISH_TIMEOUT = 600.0

#: Seconds for which the finish is still sent after the call is cancelled.
FINISH_GRACE = 5.0

#: Seconds between a waiting call's checks for a leader, and the time limit of each check. So an outage is logged within
#: 30 s.
LEADER_CHECK_PAUSE = 5.0
LEADER_CHECK_TIMEOUT = 25.0

#: The number of times that a call queues again because its grant arrived with less than the work budget left.
LATE_GRANTS_MAX = 2

#: Seconds after which a sleeping call notices that its client is closed.
CLOSE_CHECK_PAUSE = 0.25

_log = logging.getLogger("ticketing")


class Recorded(Exception):
    """The run has a record already."""

    def __init__(self, label: str) -> None:
        self.label = label


class OnceCall:
    """The steps of one call. ``plan`` comes from :meth:`Job.run_of`."""

    def __init__(self, binding: Binding, job: Job, plan: Plan) -> None:
        self._binding, self._job, self._plan = binding, job, plan
        #: True once :meth:`begin` has let the work start.
        self.has_begun = False
        #: The start of the call, on the clock for leases, which errs towards more time having passed.
        self._called_at = clock.now()
        #: The same moment on ``time.monotonic``. That runs at the rate of the wall clock, so it times the sleep until a
        #: tick.
        self._called_monotonic = time.monotonic()
        #: True from the begin until the outcome is recorded.
        self._is_unrecorded = False
        #: The finish, once the work has ended.
        self._finishing: _eager.Flow[Any] | None = None

    @property
    def _record_key(self) -> str:
        """The run's name in messages: ``key@id``, or only the key until the server has named the run."""
        command = self._plan.command
        return (command.key if self._plan.naming else command.key + b"@" + command.name).decode()

    @property
    def must_close(self) -> bool:
        """True if ``close`` was called during this run. It has left the connections open, so this call must close the
        client again when it ends."""
        return self.has_begun and self._binding.is_closing

    @contextlib.contextmanager
    def in_progress(self) -> Iterator[None]:
        """Surrounds the call, and warns if the run began and its outcome was not recorded."""
        _forks.check()
        process = os.getpid()
        try:
            self._binding.jobs.add(self)
            yield
        finally:
            self._binding.jobs.discard(self)
            # A child that the work has forked leaves the run, and the warning, to its parent.
            if self._is_unrecorded and os.getpid() == process:
                if self._job.at_most_once:
                    _log.warning("the run %r stays recorded as started; %s", self._record_key, self._how_to_repeat())
                else:
                    _log.warning("the run %r ended without a record, and may be repeated", self._record_key)

    async def begin(self) -> Ticket:
        """Acquires the job's key, sends the begin, and returns the ticket under which the work is to run. If the run
        has a record, it raises the result of :meth:`_skipped`. Any error releases the key."""
        ticket = await self._acquire()
        try:
            # After a wait that is longer than a record lasts, a missing record proves nothing. Such a call will not do
            # the work, so it only *peeks*: it asks for the record, and begins no run.
            is_peek = self._is_too_late()
            # With `at_most_once`, the begin itself writes the record, as "started".
            writes = self._job.at_most_once and not is_peek
            step, outcome = (wire.Step.BEGIN_AT_MOST_ONCE, "started") if writes else (wire.Step.BEGIN, None)
            # A peek leaves out the time at which the next run is due. After so long a wait that time is outdated, and
            # would replace the one that a later run has set.
            command = self._command(ticket, step, outcome, {"peek": ""} if is_peek else self._time_attributes())
            label, reply = await _step(ticket, command, ticket._lease_left())
            if "warning" in reply and self._record_key not in self._binding.warned_runs:
                self._binding.warned_runs.append(self._record_key)
                _log.warning("the run %r is probably not what was meant: %s", self._record_key, reply["warning"])
            # A label in the reply is that of an existing record.
            if label is not None:
                raise self._skipped(label, reply)
            # A peek that found no record ends here. So does a begin whose reply took so long that it is now too late.
            if self._is_too_late():
                self._is_unrecorded = writes
                raise LockTimeout(
                    f"the call waited longer than a record lasts (remember={command.seconds}), so another caller "
                    f"may have run {self._record_key!r}: make remember longer than the wait"
                )
            self._is_unrecorded = True
            if ticket._loss_before_release():
                raise LockLost(ticket._explain("the lock was lost before the work began"))
            if self._binding.is_closing:
                raise Closed("the client is closed")
            # From here on, the lock is renewed even while the client closes.
            self.has_begun = ticket._outlasts_closing = True
            due = None if self._plan.due is None else datetime.fromtimestamp(self._plan.due, timezone.utc)
            ticket.run = Run(command.name.decode(), wire.number(reply, "attempt"), reply.get("last_success"), due)
            return ticket
        except BaseException as error:
            ticket._release_in_background()
            if isinstance(error, Exception):
                # The exception may end the program, and with it a release in the background. So wait for the release.
                await ticket._release_after_work()
            raise

    def _skipped(self, label: str, reply: wire.Attributes) -> Recorded | RunFailed:
        """Returns the exception for a run that already has a record. That is :class:`RunFailed` if the run did not
        succeed and the caller has no ``on_skip``."""
        is_ok = reply.get("outcome") == "ok"
        message = f"skipped {self._record_key!r}, recorded as {label!r}; {self._how_to_repeat()}"
        if is_ok or self._job.on_skip is not None:
            _log.log(logging.INFO if is_ok else logging.WARNING, "%s", message)
            return Recorded(label)
        failure = RunFailed(message)
        failure.label = label
        return failure

    async def finish(self, ticket: Ticket, error: Exception | None = None) -> None:
        """Records work that ended by itself, with ``error`` or without. The record takes the place of the release."""
        # `LazyResult` means that the function returned work that has not run, such as a generator. It does not count as
        # raised here, so it is recorded as a failure even with `retry_failed`, or while the client is closing. The next
        # caller would only be refused too, after repeating whatever the function has done.
        has_raised = error is not None and not isinstance(error, LazyResult)
        # Nothing is recorded after a loss, by a forked child, or for work that failed while the client was closing.
        if ticket._loss_before_release() or os.getpid() != ticket._process or (has_raised and self._binding.is_closing):
            return
        outcome = "ok" if error is None else "failed"
        command = self._command(ticket, wire.Step.FINISH, outcome, {"outcome": outcome})
        if has_raised and self._job.retry_failed:
            await asyncio.shield(ticket._release_once(lambda: asyncio.ensure_future(_report_retry(ticket, command))))
            return
        loop = asyncio.get_running_loop()
        timeout = FINISH_TIMEOUT if self._binding.is_closing else max(FINISH_TIMEOUT, self._plan.wait)
        # `step` sends the finish, and `recording` waits for it as the ticket's release. They are *flows*, which are
        # like tasks, but run at once when started and are unknown to asyncio. So the request is written before a
        # cancellation can arrive, and a shutdown that cancels all tasks spares them.
        step = self._finishing = _eager.Flow(_step(ticket, command, timeout), loop)
        recording = _eager.Flow(self._record(ticket, step), loop)
        ticket._release_once(lambda: recording)
        step.start()
        recording.start()
        try:
            await _eager.shield(recording)
        except asyncio.CancelledError:
            # The caller's block waits for the recording, as it would for a release.
            self._give_up_after(FINISH_GRACE)
            raise

    def limit_finish(self) -> None:
        """Limits a finish in flight to another ten minutes, because the client is closing."""
        self._give_up_after(FINISH_TIMEOUT)

    def _give_up_after(self, seconds: float) -> None:
        """Cancels the finish after ``seconds``, if one is in flight."""
        if self._finishing is not None and not self._finishing.done():
            asyncio.get_running_loop().call_later(seconds, self._finishing.cancel)

    async def _record(self, ticket: Ticket, step: asyncio.Future[Any]) -> ReleaseOutcome:
        """Waits for the finish ``step``, as the ticket's release. If the step fails, this releases the key in the
        ordinary way, and raises :class:`NotRecorded`."""
        text = "the run %r has ended, and is still waiting for a leader to record it"
        warning = asyncio.get_running_loop().call_later(LEADER_CHECK_TIMEOUT, _log.warning, text, self._record_key)
        try:
            await step
        except (Error, asyncio.CancelledError) as error:
            if not self._binding.is_closed:
                await asyncio.wait([ticket._release_all()])
            raise NotRecorded(str(error) or "there was no answer in time after a cancellation or close") from error
        finally:
            warning.cancel()
        self._is_unrecorded = False
        return ReleaseOutcome.RELEASED

    async def _acquire(self) -> Ticket:
        """Has the server name the run if it has a schedule, sleeps if the call is early, and acquires the job's key."""
        now, backend = asyncio.get_running_loop().time, self._binding.backend()
        started, keys = now(), [self._plan.command.key]
        checking = asyncio.ensure_future(self._warn_without_leader(backend, started))
        try:
            if self._plan.naming is not None:
                reply = await backend.name_run(self._plan.naming, self._request(started))
                self._plan = self._job.named(self._plan, reply)
            await self._sleep_if_early()
            # The wait begins when the sleep ends, at `started + early`. The sleep is timed from slightly before
            # `started`, so that moment can still be ahead, and the wait then begins now. Otherwise a wait of 60 s would
            # have 60.001 s left, which the request rounds up to 61.
            request = self._request(min(started + self._plan.early, now()))
            for _ in range(LATE_GRANTS_MAX):
                try:
                    return await acquiring.acquire(Ticket, self._binding, keys, request)
                except InsufficientLease:
                    # The grant had too little of its lease left, perhaps because the process was paused, and was given
                    # back. Queue again if the call has time left.
                    if request.is_immediate or now() >= request.deadline:
                        raise
            return await acquiring.acquire(Ticket, self._binding, keys, request)
        finally:
            checking.cancel()

    async def _sleep_if_early(self) -> None:
        """Sleeps until the call's tick or period begins. It raises :class:`Closed` if the client closes meanwhile."""
        # If a test has replaced the clock, as freezegun does, sleeping brings the tick no closer, and timers may never
        # fire.
        if not inspect.isbuiltin(time.monotonic):
            return
        while (left := self._called_monotonic + self._plan.early - time.monotonic()) > 0:
            await asyncio.sleep(min(left, CLOSE_CHECK_PAUSE))
            if self._binding.is_closing:
                raise Closed("the client is closed")

    def _request(self, started: float) -> Request:
        """Returns the request for a wait that began at ``started``."""
        now, deadline = asyncio.get_running_loop().time(), started + self._plan.wait
        request = self._job.request._replace(deadline=deadline, label=self._plan.command.label or b"")
        # A call that has used up its wait while its run was being named still gets one try.
        is_try = request.is_immediate or now >= deadline
        return request._replace(is_immediate=True, deadline=now + TRY_TIMEOUT) if is_try else request

    async def _warn_without_leader(self, backend: Backend, started: float) -> None:
        """Logs one warning if no leader can be reached while the call waits. A queued acquire gets no reply, so only a
        separate request can tell another caller's long run from an outage."""
        now = asyncio.get_running_loop().time
        try:
            # Check only while the wait will outlast one more check. A call that ends sooner reports an outage in its
            # error.
            while started + self._plan.early + self._plan.wait - now() > LEADER_CHECK_PAUSE + LEADER_CHECK_TIMEOUT:
                await asyncio.sleep(LEADER_CHECK_PAUSE)
                await backend.wait_ready(LEADER_CHECK_TIMEOUT)
        except Error as error:
            if not isinstance(error, Closed):
                _log.warning("the run %r is still waiting for a leader: %s", self._record_key, error)

    def _time_attributes(self) -> wire.Attributes:
        """Returns the attributes of a begin, by which the cluster orders the runs and knows when the next one is
        due."""
        # A run with an `id` has no times. It still sends one attribute, because only then does the reply have any.
        if self._plan.ticks is None:
            return wire.DETAILS
        grace = {} if self._job.grace is None else {"grace": str(math.ceil(self._job.grace))}
        return {**self._plan.ticks, **grace, "now": str(int(time.time()))}

    def _command(self, ticket: Ticket, step: wire.Step, outcome: str | None, added: wire.Attributes) -> wire.Command:
        """Returns one step of the run, under the ticket's grant. With an ``outcome``, it carries the record's label."""
        shared, claim = self._plan.command, ticket._grants[0].claim.secret
        label = cut_label(shared.label or b"", f" {outcome}".encode()) if outcome else None
        return shared._replace(step=step, label=label, token=ticket.token, claim=claim, attributes=added)

    def _is_too_late(self) -> bool:
        """Returns whether a record that was written since the wait began may have expired. The wait began ``early``
        seconds after the call, and a record lasts for ``command.seconds``."""
        return clock.passed(self._called_at) >= self._plan.early + self._plan.command.seconds

    def _how_to_repeat(self) -> str:
        names = shlex.join([self._plan.command.name.decode(), self._plan.command.key.decode()])
        return f"to run it again, first run: ticketing once --forget --id {names}"


async def _step(ticket: Ticket, command: wire.Command, timeout: float) -> tuple[str | None, wire.Attributes]:
    """Sends a step, and retries it for ``timeout`` seconds. See :meth:`Backend.step` for the result."""
    return await ticket._binding.backend().step(command, asyncio.get_running_loop().time() + timeout)


async def _report_retry(ticket: Ticket, finish: wire.Command) -> ReleaseOutcome:
    """Finishes a failed run with ``retry_failed``: reports the failure, and releases the key without a record. If that
    fails, it tries a plain release. It raises no :class:`Error`, which would hide the work's own exception."""
    try:
        await _step(ticket, finish._replace(attributes={**finish.attributes, "retry": ""}), TRY_TIMEOUT)
    except LockLost:
        pass  # An earlier try of this step may have ended the grant.
    except Error:
        with contextlib.suppress(Error):
            return await asyncio.shield(ticket._release_all())
    return ReleaseOutcome.OVER
