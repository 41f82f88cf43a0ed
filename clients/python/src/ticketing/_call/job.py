"""The options of ``once``, their defaults, and the run that a call belongs to.

A :class:`Job` holds the checked options of one decorator. For each call it makes a :class:`Plan`, which ``once.py``
carries out. The plan's main part is the run's id, on which all callers must agree:

- With ``id``, the caller supplies it.
- With ``per``, it is the number of the period since 1970.
- With ``schedule``, it is the call's *tick*: a time at which the cron schedule fires. The library has no cron parser,
  so it asks the server to *name* the run. That takes one more request.
"""

from __future__ import annotations

import functools
import inspect
import math
import os
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple, TypedDict

from .._connection import wire
from .._errors import ProtocolError
from . import request as _request

#: The minimum default of ``remember``, in seconds.
REMEMBER_PERIOD_MIN = 300

#: Seconds by which a timer may fire before its period begins, but at most a tenth of the period.
EARLY_MAX = 5

#: Seconds for which a call with a schedule and without ``wait`` tries to have its run named by the server.
NAMING_WAIT = 300

#: The maximum size of a schedule, and of its zone. Both fit into the attributes of one request.
SCHEDULE_BYTES_MAX = 480


@dataclass(frozen=True)
class Run:
    """The run that the work of ``once`` is to do. A field is None if it is unknown.

    ``id``
        The tick in UTC, such as ``2027-03-28T23:30Z``, the number of the period, or the caller's ``id``.
    ``attempt``
        The number of this attempt, from 1.
    ``last_success``
        The id of the job's last successful run, from which an incremental job can resume.
    ``due``
        The time by which the next run should begin: the next tick, or the end of the next period. ``at`` does not
        change it. If an hourly task of 09:00 leaves its queue at 11:20, ``due`` is 12:00.
    """

    id: str
    attempt: int | None = None
    last_success: str | None = None
    due: datetime | None = None


class OnceOptions(TypedDict, total=False):
    """The options of ``once``. Exactly one of ``schedule``, ``per`` and ``id`` is needed. Durations are in seconds.

    ``schedule``
        One run for each tick of this cron schedule: five fields, or a macro such as ``@daily``. A call belongs to the
        latest tick, however late it is: with ``0 2 * * *``, a call at 15:00 belongs to the run of 02:00. A call up to
        30 s before a tick sleeps until that tick, and belongs to it. The server parses the schedule, so a bad one
        raises ``ValueError`` from the call, not from the decorator.
    ``tz``
        The time zone of the schedule, such as ``Europe/Berlin`` or ``UTC``. A schedule needs one.
    ``per``
        One run in each period of this many whole seconds, up to 366 days. Periods count from 1970 in UTC. A call up to
        5 s before a period, and at most a tenth of the period, sleeps until that period and belongs to it.
    ``id``
        One run for each name, such as a release. It may be a function of the call's arguments. It needs ``remember``.
    ``at``
        For a task from a queue: the time for which the task was scheduled. That time then chooses the tick or period in
        place of the clock, and the call never sleeps. Pass Unix seconds, a ``datetime`` with a zone, or a function of
        the call's arguments. It needs ``remember``, and has no effect with ``id``. Never pass the current time: a call
        for the latest run needs no ``at``.
    ``remember``
        How long the cluster keeps the record of a run, up to 366 days. Once the record has expired, a call for that run
        does the work again. The default is two ticks or periods, and at least five minutes. With ``at``, cover two
        intervals of the job and the longest backlog. Each run keeps a place on the cluster for that long. A call that
        has waited this long, and then finds no record, raises ``LockTimeout``.
    ``grace``
        How late the next run of a schedule or period may be before ``ticketing jobs`` shows the job as overdue: five
        minutes by default.
    ``wait``
        How long to wait while another caller runs the job, before raising ``LockTimeout``. None means no limit. The
        default is until the next tick, one period, or no limit with ``id``.
    ``lease``
        How soon a waiting caller takes over from a runner that has died: 30 by default, and 1 to 250. The lease is
        renewed for as long as the job runs.
    ``max_hold``
        Limits how long a run holds its lock, to bound work that hangs. By default there is no limit.
    ``work_budget``
        The time that the work needs to stop. The lock counts as lost this long before its lease or ``max_hold`` ends.
        The default is a third of the lease, or half of ``max_hold`` if that is less.
    ``at_most_once``
        Records the run before the work starts, so nobody takes over from a runner that dies.
    ``retry_failed``
        Leaves a run that raises to the next caller. Without it, the failure is recorded, and later calls skip the run.
    ``label``
        Names the runner in the record. The default is the host name and the process id.
    ``on_skip``
        A function that gets the record's label if the run is skipped. The call returns its result. Without it, a
        skipped call returns None if the run succeeded, and raises ``RunFailed`` otherwise.
    """

    schedule: str
    tz: str
    grace: float
    per: int
    at: float | datetime | Callable[..., float | datetime | None] | None
    id: str | Callable[..., str]
    remember: float
    at_most_once: bool
    retry_failed: bool
    wait: float | None
    lease: float
    work_budget: float | None
    max_hold: float | None
    label: str
    on_skip: Callable[[str], Any]


class Plan(NamedTuple):
    """The run that one call belongs to."""

    #: The fields that the begin and the finish share: the key, the run's id, the record's lifetime, and a label that
    #: names the runner.
    command: wire.Command
    #: Seconds from the start of the call, or the end of its sleep, until the end of its wait.
    wait: float
    #: :attr:`Run.due`, in Unix seconds.
    due: int | None = None
    #: The attributes by which the cluster orders the job's runs: this run's tick, the next tick, and the due time that
    #: follows from them. None for a run with an ``id``.
    ticks: wire.Attributes | None = None
    #: With a schedule, the request that names the run; None once :meth:`Job.named` has its reply. Until then the id is
    #: a placeholder, and ``wait`` limits this request. The reply also supplies ``due``, ``ticks``, and the defaults of
    #: the wait and of ``remember``.
    naming: wire.Command | None = None
    #: The Unix time at which a call with a schedule began.
    called_at: float = 0
    #: Seconds by which the call came before its tick or period, and for which it sleeps.
    early: float = 0


class Job:
    """The checked options of ``once``."""

    def __init__(self, key: str | Callable[..., str], options: OnceOptions) -> None:
        _request.check_names(options, OnceOptions.__optional_keys__)
        _request.check_switches(options)
        per, schedule, self.grace = options.get("per"), options.get("schedule"), options.get("grace")
        # Exactly one of the three must be given.
        if [per, schedule, options.get("id")].count(None) != 2:
            raise ValueError("once needs a schedule, or else either per or id")
        self._schedule = _check_schedule(schedule, options.get("tz"))
        if self.grace is not None and options.get("id") is not None:
            raise ValueError("grace needs schedule or per: a job with an id is never due")
        if self.grace is not None and not 0 <= _request.check_seconds("grace", self.grace) <= wire.STICKY_SECONDS_MAX:
            raise ValueError(f"grace must be 0 to {wire.STICKY_SECONDS_MAX} seconds, not {self.grace}")
        if per is not None and (not 1 <= _request.check_seconds("per", per) <= wire.STICKY_SECONDS_MAX or per % 1):
            limit = f"1 to {wire.STICKY_SECONDS_MAX} (366 days, the longest that a run is remembered)"
            raise ValueError(f"per must be a whole number of seconds, {limit}, not {per}")
        self.at_most_once, self.retry_failed = options.get("at_most_once", False), options.get("retry_failed", False)
        if self.at_most_once and self.retry_failed:
            raise ValueError("at_most_once and retry_failed exclude each other")
        if options.get("id") is not None and "remember" not in options:
            example = "remember=30 * 86_400, or up to 366 days"
            raise ValueError(f"id needs remember, because the job runs again once its record has expired: {example}")
        if options.get("at") is not None and "remember" not in options:
            raise ValueError(
                "at needs remember, the time for which the run's record is kept. It must cover two intervals of the "
                "job and the longest backlog, and each run keeps a place on the cluster for that long. "
                "A call for the latest run needs no at"
            )
        # With a schedule, the server's default replaces this one.
        default = min(max(2 * (per or 0), REMEMBER_PERIOD_MIN), wire.STICKY_SECONDS_MAX)
        self._remember = options.get("remember", default)
        if not 0 < _request.check_seconds("remember", self._remember) <= wire.STICKY_SECONDS_MAX:
            raise ValueError(f"remember must be 1 to {wire.STICKY_SECONDS_MAX} seconds, not {self._remember}")
        lease, budget = options.get("lease", 30), options.get("work_budget")
        if budget is not None and not _request.check_seconds("work_budget", budget) >= 0:
            raise ValueError(f"work_budget must be 0 to the lease, not {budget}")
        held = _request.Options(label=options.get("label", ""), renew=True, retry=True)
        held["max_hold"] = options.get("max_hold")
        # The default wait is one period, or None (no limit) with an `id`. With a schedule it covers only the naming,
        # and `named` then replaces it.
        wait = options.get("wait", NAMING_WAIT if schedule else per)
        #: The acquire of the job's key. It is checked as if the call began at time 0, so its ``deadline`` is a
        #: duration: the wait, or with a wait of 0 the time limit of the one try. Each call sets its own deadline.
        self.request = _request.check(0, wait, lease, budget, held)._replace(is_run=True)
        self._key, self._options = key, options
        self.on_skip = options.get("on_skip")

    def check_parameters(self, function: Callable[..., object]) -> None:
        """Refuses a function that has parameters, if they cannot affect which run a call belongs to. For example,
        ``report("alice")`` and ``report("bob")`` would be one run under a fixed key, and the second would be
        skipped."""
        if callable(self._key) or callable(self._options.get("id")):
            return
        names = _named_parameters(function)
        # If `at` is a function, one parameter is allowed, because it can be the time of the run.
        is_timed = callable(self._options.get("at")) and self._options.get("id") is None
        if len(names) > (1 if is_timed else 0):
            calls = f"for the same time that differ in {' or '.join(names)}"
            calls = calls if is_timed else f"that differ only in {', '.join(names)}"
            raise TypeError(
                f"calls {calls} would be one run, and all but the first would be skipped: make the key or id a "
                f"function of the arguments, or pass the key as lambda *_, **__: {self._key!r}"
            )

    def run_of(self, /, *args: Any, **kwargs: Any) -> Plan:
        """Returns the run that a call with these arguments belongs to now."""

        def resolve(option: Any) -> Any:
            return option(*args, **kwargs) if callable(option) else option

        key, per, wait = _request.check_key(resolve(self._key)), self._options.get("per"), self.request.deadline
        who = self.request.label or cut_label(f"{socket.gethostname()}:{os.getpid()}".encode(errors="replace"), b"")
        # "u" is the op for the steps of a run. Its id is filled in below.
        command = wire.Command("u", key, b"", math.ceil(self._remember), who)
        if not per and not self._schedule:
            return Plan(_with_id(command, resolve(self._options["id"])), wait)
        now, at = time.time(), _check_time(resolve(self._options.get("at")))
        if per:
            # A timer that fires slightly early belongs to the period that is about to begin.
            current = int((now + min(EARLY_MAX, per / 10)) // per)
            # The next run may begin at any time in period `current + 1`, so it is due when the period after that
            # starts.
            due = (current + 2) * int(per)
            # The period whose run this call does. Only `at` can make it another than the current one.
            own = current if at is None else int(at // per)
            early = max(0, current * per - now) if at is None else 0
            return Plan(_with_id(command, str(own)), wait, due, _period_ticks(own, int(per)), early=early)
        # The server names the run of a schedule. Until then, "-" stands in for its id. That request names no grant, and
        # writes no record, so its claim and its lifetime of 1 s only have to be valid.
        attributes = {**self._schedule, "now": str(int(now))}
        if at is not None:
            attributes["at"] = str(int(at))
        naming = wire.Command("u", key, b"-", 1, claim=os.urandom(wire.CLAIM_BYTES), attributes=attributes)
        return Plan(_with_id(command, "-"), wait, naming=naming, called_at=now)

    def named(self, plan: Plan, reply: wire.Attributes) -> Plan:
        """Completes a plan with the reply to its request ``naming``, which has these attributes:

        - ``id`` and ``remember``: the run's id, and the default lifetime of its record.
        - ``tick`` and ``next``: the run's tick, and the following one.
        - ``due``: the tick after the one that the clock belongs to. It differs from ``next`` only with the option
          ``at``.
        - ``not_before``: the run's tick, if the call came shortly before it."""
        run, remember, due = reply.get("id"), wire.number(reply, "remember"), wire.number(reply, "due")
        # The reply's `late`, the seconds since the tick, is not passed on. The leader would warn if it skips such a
        # late call. But a service that calls its job whenever it starts is late each time, and nothing is wrong.
        ticks = {name: reply[name] for name in ("tick", "next") if name in reply}
        has_ticks = "tick" in ticks and "next" in ticks
        if not (run and remember and due and has_ticks) or remember > wire.STICKY_SECONDS_MAX or due > wire.TIME_MAX:
            raise ProtocolError(f"the server did not name the run: {reply}")
        command = _with_id(plan.command, run)._replace(seconds=math.ceil(self._options.get("remember", remember)))
        # A call that came just before its tick sleeps until it. By default it then waits until the next tick.
        start = max(plan.called_at, wire.number(reply, "not_before") or 0)
        wait = plan.wait if "wait" in self._options else due - int(start)
        # The cluster is told that the next run is due at the tick after this run's, even if `at` names an old one.
        return Plan(command, wait, due, {"due": ticks["next"], **ticks}, early=start - plan.called_at)


def _named_parameters(function: Callable[..., object]) -> list[str]:
    """Returns the names of a function's parameters, without ``self``, ``cls``, ``*args``, ``**kwargs``, and what
    ``functools.partial`` has bound."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:
        # Some functions that are written in C have no signature.
        return []
    ignored = {"self", "cls", *(function.keywords if isinstance(function, functools.partial) else ())}
    named = (each.name for each in parameters if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD))
    return [name for name in named if name not in ignored]


def _period_ticks(number: int, per: int) -> wire.Attributes:
    """Returns :attr:`Plan.ticks` for a period: its start, the start of the next one, and the end of that."""
    tick, following, due = (str(min((number + later) * per, wire.TIME_MAX)) for later in range(3))
    return {"due": due, "tick": tick, "next": following}


def _check_schedule(schedule: object, tz: object) -> wire.Attributes:
    """Returns the schedule and its zone as attributes, which are empty without a schedule."""
    if (schedule is None) != (tz is None):
        raise ValueError('schedule and tz need each other, so that all hosts name the same run: for example tz="UTC"')
    attributes = {}
    for name, text in () if schedule is None else (("schedule", schedule), ("tz", tz)):
        if not isinstance(text, str):
            raise TypeError(f"{name} is a str, not {type(text).__name__}")
        if not 0 < len(text.encode()) <= SCHEDULE_BYTES_MAX or "\n" in text:
            raise ValueError(f"{name} has 1 to {SCHEDULE_BYTES_MAX} bytes and no newline: {text!r}")
        attributes[name] = text
    return attributes


def _with_id(command: wire.Command, run: object) -> wire.Command:
    """Checks the id ``run``, and returns the command with it. The record's key is ``key@id``, which must be a valid key
    too."""
    if not isinstance(run, str):
        raise TypeError(f"an id is a str, not {type(run).__name__}")
    if not 0 < len(run.encode()) < wire.KEY_BYTES_MAX - len(command.key) or set(run) & set(" \r\n@"):
        limit = f"key@id has at most {wire.KEY_BYTES_MAX} bytes"
        raise ValueError(f"an id is not empty and has no space, line end or @, and {limit}: {run!r}")
    return command._replace(name=run.encode())


def _check_time(at: object) -> float | None:
    """Returns the option ``at`` in Unix seconds."""
    if at is None:
        return None
    if isinstance(at, datetime):
        if at.utcoffset() is None:
            raise ValueError(f"at needs a time zone, or hosts in different zones would name different runs: {at}")
        at = at.timestamp()
    if not isinstance(at, (int, float)):
        raise TypeError(f"at is a datetime or Unix seconds, not {type(at).__name__}")
    if not 0 <= at <= wire.TIME_MAX:
        raise ValueError(f"at must be in seconds, from 1970 on and before the year 10000, not {at}")
    return at


def cut_label(who: bytes, outcome: bytes) -> bytes:
    """Returns ``who`` followed by ``outcome``. If that is too long for a label, ``who`` is cut at a character
    boundary."""
    return who[: wire.LABEL_BYTES_MAX - len(outcome)].decode(errors="ignore").encode() + outcome
