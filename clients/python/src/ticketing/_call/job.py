"""The options of ``once``, their defaults, and the run that a call belongs to."""

from __future__ import annotations

import logging
import math
import os
import socket
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any, TypedDict

from .._connection import wire
from . import request as _request

#: Seconds for which a run is remembered unless set: at least this for a period, and this for an id.
REMEMBER_PERIOD_MIN = 300
REMEMBER_ID = 86_400

#: Seconds by which a timer may fire before its period begins, but at most a tenth of the period.
EARLY_MAX = 5

_log = logging.getLogger("ticketing")


class OnceOptions(TypedDict, total=False):
    """The keyword arguments of ``once``. Either ``per`` or ``id`` is needed."""

    #: The job runs in each period of this many whole seconds, counted from 1970 in UTC. A call up to 5 s early, and
    #: at most a tenth of the period, belongs to the next one.
    per: int
    #: The time that the task was scheduled for, as Unix seconds or a ``datetime`` with a zone, or a function of the
    #: call's arguments. The run is the period that contains it. Make ``remember`` cover the longest backlog.
    #: It has no effect with ``id``.
    at: float | datetime | Callable[..., float | datetime | None] | None
    #: Names the run, such as a release. It may be a function of the call's arguments.
    id: str | Callable[..., str]
    #: Seconds for which the record lasts: two periods and at least five minutes, or a day for ``id``. A call that
    #: has waited this long and finds no record raises ``LockTimeout``.
    remember: float
    #: Records the run before it starts, so nobody takes over from a runner that dies.
    at_most_once: bool
    #: Leaves a run that raises to the next caller.
    retry_failed: bool
    #: Seconds to wait for another runner: one period, or no limit (None) for ``id``.
    wait: float | None
    #: The renewed lease on the job's key, within which another caller takes over: 30 s.
    lease: float
    #: Seconds that the work needs to stop. The lock counts as lost that long before its lease or maximum hold ends:
    #: a third of the lease, but at most half of ``max_hold``.
    work_budget: float | None
    #: Seconds after which the run is lost and its lease is no longer renewed, to bound work that hangs: no limit.
    max_hold: float | None
    #: Names the runner in the record: the host name and the process id.
    label: str
    #: Gets the record's label if the run is skipped. The call returns its result.
    on_skip: Callable[[str], Any]


class Job:
    """The checked options of ``once``."""

    def __init__(self, key: str | Callable[..., str], options: OnceOptions) -> None:
        _request.check_names(options, OnceOptions.__optional_keys__)
        per = options.get("per")
        if (per is None) == (options.get("id") is None):
            raise ValueError("once needs either per or id")
        if per is not None and not (per >= 1 and per % 1 == 0):
            raise ValueError(f"per must be a whole number of seconds, at least 1, not {per}")
        self.at_most_once, self.retry_failed = options.get("at_most_once", False), options.get("retry_failed", False)
        if self.at_most_once and self.retry_failed:
            raise ValueError("at_most_once and retry_failed exclude each other")
        default = min(max(2 * per, REMEMBER_PERIOD_MIN), wire.STICKY_SECONDS_MAX) if per else REMEMBER_ID
        self._remember = options.get("remember", default)
        if not 0 < self._remember <= wire.STICKY_SECONDS_MAX:
            raise ValueError(f"remember must be 1 to {wire.STICKY_SECONDS_MAX} seconds, not {self._remember}")
        lease, budget = options.get("lease", 30), options.get("work_budget")
        if budget is not None and not budget >= 0:
            raise ValueError(f"work_budget must be 0 to the lease, not {budget}")
        held = _request.Options(label=options.get("label", ""), renew=True, retry=True)
        held["max_hold"] = options.get("max_hold")
        #: Its deadline counts from 0.
        self.request = _request.check(0, options.get("wait", per), lease, budget or 0, held)
        if budget is None:
            self.request = self.request._replace(work_budget=min(self.request.lease_s / 3, self.request.max_hold / 2))
        if per and per > wire.STICKY_SECONDS_MAX:
            _log.warning("the record of %r ends before its period does, after 366 days at most: it may run again", key)
        self._key, self._options = key, options
        self.on_skip: Callable[[str], Any] = options.get("on_skip", lambda _: None)

    def run_of(self, /, *args: Any, **kwargs: Any) -> wire.Command:
        """Returns the run that a call with these arguments belongs to now. Its label names the runner."""

        def resolve(option: Any) -> Any:
            return option(*args, **kwargs) if callable(option) else option

        key, per = resolve(self._key), self._options.get("per")
        run = str(_period(per, resolve(self._options.get("at")))) if per else resolve(self._options["id"])
        if not isinstance(run, str):
            raise TypeError(f"an id is a str, not {type(run).__name__}")
        name = _request.check_key(key)
        if not 0 < len(run.encode()) < wire.KEY_BYTES_MAX - len(name) or set(run) & set(" \r\n@"):
            limit = f"key@id has at most {wire.KEY_BYTES_MAX} bytes"
            raise ValueError(f"an id is not empty and has no space, line end or @, and {limit}: {run!r}")
        who = self.request.label or cut_label(f"{socket.gethostname()}:{os.getpid()}".encode(errors="replace"), b"")
        return wire.Command("u", name, run.encode(), math.ceil(self._remember), who)


def _period(per: int, at: object) -> int:
    if at is None:
        at = time.time() + min(EARLY_MAX, per / 10)
    if isinstance(at, datetime):
        if at.utcoffset() is None:
            raise ValueError(f"at needs a time zone, or hosts in different zones would name different runs: {at}")
        at = at.timestamp()
    if not isinstance(at, (int, float)):
        raise TypeError(f"at is a datetime or Unix seconds, not {type(at).__name__}")
    if not 0 <= at < math.inf:
        raise ValueError(f"at must be a time from 1970 on, not {at}")
    return int(at // per)


def cut_label(who: bytes, outcome: bytes) -> bytes:
    """Returns a label of the first characters of ``who`` and all of ``outcome``."""
    return who[: wire.LABEL_BYTES_MAX - len(outcome)].decode(errors="ignore").encode() + outcome
