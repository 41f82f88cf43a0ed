"""A job that one of its callers runs, and whose record makes the others skip it.

The runner holds the job's key under a renewed lease, so the next caller takes over if it dies. The record is written
in the step that releases the key, so no caller finds the key free and a finished run unrecorded.
"""

from __future__ import annotations

import asyncio
import math
import os
import socket
import time
from collections.abc import Callable
from typing import Any, TypedDict

from .._api.binding import Binding
from .._api.ticket import Ticket
from .._backend import ReleaseOutcome
from .._connection import wire
from .._errors import Error, LockLost, NotRecorded
from . import acquiring
from . import request as _request

#: Seconds for which a run is remembered unless set: at least this for a period, and this for an id.
REMEMBER_PERIOD_MIN = 300
REMEMBER_ID = 86_400


class OnceOptions(TypedDict, total=False):
    """The keyword arguments of ``once``. Either ``per`` or ``id`` is needed."""

    #: The job runs in each period of this many whole seconds, counted from 1970 in UTC.
    per: int
    #: Names the run, such as a release. It may be a function of the call's arguments.
    id: str | Callable[..., str]
    #: Seconds for which the record lasts: two periods and at least five minutes, or a day for ``id``.
    remember: float
    #: Records the run before it starts, so nobody takes over from a runner that dies.
    at_most_once: bool
    #: Leaves a run that raises to the next caller.
    retry_failed: bool
    #: Seconds to wait for another runner: one period, or no limit (None) for ``id``.
    wait: float | None
    #: The renewed lease on the job's key, within which another caller takes over: 30 s.
    lease: float
    #: Names the runner in the record: the host name and the process id.
    label: str
    #: Gets the record's label if the run is skipped. The call returns its result.
    on_skip: Callable[[str], Any]


class Recorded(Exception):
    """The run has a record already. The argument is its label."""


class Job:
    """The checked options of ``once``."""

    def __init__(self, key: str | Callable[..., str], options: OnceOptions) -> None:
        _request.check_names(options, OnceOptions.__optional_keys__)
        per = options.get("per")
        if (per is None) == (options.get("id") is None):
            raise ValueError("once needs either per or id")
        if per is not None and not (per >= 1 and per % 1 == 0):
            raise ValueError(f"per must be a whole number of seconds, at least 1, not {per}")
        if options.get("at_most_once") and options.get("retry_failed"):
            raise ValueError("at_most_once and retry_failed exclude each other")
        default = min(max(2 * per, REMEMBER_PERIOD_MIN), wire.STICKY_SECONDS_MAX) if per else REMEMBER_ID
        self._remember = options.get("remember", default)
        if not 0 < self._remember <= wire.STICKY_SECONDS_MAX:
            raise ValueError(f"remember must be 1 to {wire.STICKY_SECONDS_MAX} seconds, not {self._remember}")
        held = _request.Options(label=options.get("label", ""), renew=True, retry=True)
        #: Its deadline counts from 0.
        self._request = _request.check(0, options.get("wait", per), options.get("lease", 30), 0, held)
        self._key, self._options = key, options
        self.on_skip: Callable[[str], Any] = options.get("on_skip", lambda _: None)

    def run_of(self, /, *args: Any, **kwargs: Any) -> wire.Command:
        """Returns the run that a call with these arguments belongs to now. Its label names the runner."""
        per = self._options.get("per")
        named = self._key, str(int(time.time() // per)) if per else self._options["id"]
        key, run = (each(*args, **kwargs) if callable(each) else each for each in named)
        if not isinstance(run, str):
            raise TypeError(f"an id is a str, not {type(run).__name__}")
        name = _request.check_key(key)
        if not 0 < len(run.encode()) < wire.KEY_BYTES_MAX - len(name) or set(run) & set(" \r\n@"):
            limit = f"key@id has at most {wire.KEY_BYTES_MAX} bytes"
            raise ValueError(f"an id is not empty and has no space, line end or @, and {limit}: {run!r}")
        who = self._request.label or _cut(f"{socket.gethostname()}:{os.getpid()}".encode(errors="replace"), b"")
        return wire.Command("u", name, run.encode(), math.ceil(self._remember), who)

    async def begin(self, binding: Binding, run: wire.Command) -> Ticket:
        """Returns the ticket under which the work is to run, or raises :class:`Recorded`."""
        deadline = asyncio.get_running_loop().time() + self._request.deadline
        request = self._request._replace(deadline=deadline, label=run.label or b"", level=3)
        ticket = await acquiring.acquire(Ticket, binding, [run.key], request)
        try:
            if self._options.get("at_most_once"):
                label = await _step(ticket, run, wire.Step.BEGIN_AT_MOST_ONCE, b" started")
            else:
                label = await _step(ticket, run._replace(label=None), wire.Step.BEGIN, b"")
            if label is not None:
                raise Recorded(label)
            if ticket.loss:
                raise LockLost(ticket._explain("the lock was lost before the work began"))
            return ticket
        except BaseException as error:
            ticket._release_in_background()
            if isinstance(error, Exception):
                # The program may end now, and with it a release in the background.
                await ticket._finish()
            raise

    async def finish(self, ticket: Ticket, run: wire.Command, *, has_failed: bool) -> None:
        """Records work that ended by itself. The record takes the place of the ticket's release."""
        if ticket.loss or os.getpid() != ticket._process or (has_failed and self._options.get("retry_failed")):
            return
        if ticket._release is not None:
            raise NotRecorded("the work released its ticket")

        async def record() -> ReleaseOutcome:
            try:
                await _step(ticket, run, wire.Step.FINISH, b" failed" if has_failed else b" ok")
            except Error as error:
                if not ticket._binding.is_closed:
                    await asyncio.wait([ticket._release_all()])
                raise NotRecorded(str(error)) from error
            return ReleaseOutcome.RELEASED

        await asyncio.shield(ticket._release_once(lambda: asyncio.ensure_future(record())))


async def _step(ticket: Ticket, run: wire.Command, step: wire.Step, outcome: bytes) -> str | None:
    label, claim = run.label and _cut(run.label, outcome), ticket._grants[0].claim.secret
    command = run._replace(step=step, label=label, token=ticket.token, claim=claim)
    return await ticket._binding.backend().step(command, asyncio.get_running_loop().time() + ticket._lease_left())


def _cut(who: bytes, outcome: bytes) -> bytes:
    return who[: wire.LABEL_BYTES_MAX - len(outcome)].decode(errors="ignore").encode() + outcome
