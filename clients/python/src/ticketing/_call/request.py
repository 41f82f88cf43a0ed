"""The options of an acquire, and the checks that every argument passes before anything is sent.

This is the first step of every acquire. :func:`check` turns the caller's :class:`Options` into a :class:`Request`,
which has all defaults filled in and one deadline for the whole call. A mistake raises ``TypeError`` or ``ValueError``.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypedDict

from .._connection import wire

#: The maximum number of keys in one call.
KEYS_MAX = 16

#: Seconds of a lease that the caller has not chosen.
LEASE = 30.0

#: Seconds that the reply to an immediate try may take.
TRY_TIMEOUT = 5.0

_LEASE_NEEDS_RENEWAL = ": for longer work, omit the lease and pass renew=True"
_LEASE_IS_RENEWED = (
    ": this lock is renewed, so the lease need not cover the work. Omit the lease. "
    "To limit the work of a lock or a job, pass max_hold"
)

#: The options that take True or False.
_SWITCHES = frozenset(("renew", "retry", "shared", "at_most_once", "retry_failed", "follow_leader"))


class Options(TypedDict, total=False):
    """The options of every call that acquires. Durations are in seconds.

    ``wait``
        The time limit of the whole call, including connecting: 10 by default, and at most 255. With 0 the call tries
        once. With ``retry`` the wait may be longer, or None for no limit. The server counts whole seconds, so the call
        can end up to a second late.
    ``retry``
        Keeps waiting after a failover and while the server is busy. Without it, a crash of the leader fails a waiting
        call with ``Indeterminate``. Most programs want ``retry=True``.
    ``lease``
        How long the cluster keeps the lock without a renewal: 30 by default, and 1 to 250, rounded up. So the lease
        decides how soon a dead holder is replaced, and how long a pause or an outage may last. It does not limit the
        work of a renewed lock.
    ``max_hold``
        Limits how long a renewed lock is held in total, to bound work that hangs. By default there is no limit. The
        lock counts as lost one work budget before this limit, but not before the work has had one whole budget. With
        the default lease and ``max_hold=60``, that is after 50 s.
    ``work_budget``
        The time between the lost signal and the end of the lease, in which the work finishes a step or stops. A renewed
        lock defaults to a third of its lease, or half of ``max_hold`` if that is less. A larger budget moves the signal
        forward by at most half the lease. If a grant arrives with less than the budget left, the client gives it back
        and raises ``InsufficientLease``. Without renewal, that check is the budget's only effect, and the default is 0.
    ``renew``
        Renews the lease in the background until the ticket is released or the client is closed, even if the program
        drops the ticket. A block or a decorator renews unless this is False. A bare acquire renews only if this is
        True. A server that is too old to renew gives a block a plain lease, and refuses ``renew=True`` with
        ``Unsupported``.
    ``label``
        Describes the holder to everyone who lists or watches the key: up to 128 bytes, without a newline.
    ``shared``
        Shares the lock with other callers that set this, as readers do.
    ``permits``
        Takes one of this many permits, from 1 to 1,024. ``ticket.slot`` says which one.
    """

    label: str
    renew: bool
    max_hold: float | None
    shared: bool
    permits: int | None
    retry: bool


class Request(NamedTuple):
    """An acquire whose options are checked."""

    #: The end of the call by the event loop's clock. It may be infinite.
    deadline: float
    #: True for one immediate try.
    is_immediate: bool
    lease_s: int
    work_budget: float
    label: bytes
    #: The maximum number of holders that the caller accepts: 1 if exclusive, its permits, or 1,024 if shared.
    limit: int
    renew: bool
    #: Infinite if the caller has set none.
    max_hold: float
    retry: bool
    #: Set only for a block whose caller has left ``renew`` open, so that it renews by default. A server that is too old
    #: to renew gives such a block one *plain* lease instead, and this is then its work budget: the caller's, or 0. If
    #: this is None, a request with ``renew`` fails on such a server.
    plain_budget: float | None
    #: False if the work budget is the default.
    has_chosen_budget: bool
    #: For the acquire of a sticky lock, the name that will hold it. Empty for any other.
    holder: bytes = b""
    #: True for the lock of a job.
    is_run: bool = False

    @property
    def margin(self) -> float:
        """Seconds before the end of its lease at which a renewed lock counts as lost. It is the work budget, but at
        most half of the lease, so that the other half is left for renewing, and at most half of the maximum hold."""
        return min(self.work_budget, self.lease_s / 2, self.max_hold / 2)


def check_bare(
    now: float, wait: float | None, lease: float | None, work_budget: float | None, options: Options
) -> Request:
    """Like :func:`check`, for a call that returns a ticket. Nothing stops its work when the lease ends, so the caller
    must have thought about how long that work takes."""
    request = check(now, wait, LEASE if lease is None else lease, work_budget, options)
    if lease is None and work_budget is None and not request.renew:
        raise ValueError(
            f"another holder would enter after {LEASE:g} s, so say how long the work needs: pass work_budget=SECONDS, "
            "lease=SECONDS or renew=True, or use a block of lock() or lock_all(), which renews"
        )
    return request


def check_block(
    now: float, wait: float | None, lease: float | None, work_budget: float | None, options: Options
) -> Request:
    """Like :func:`check`, for a block or a decorator. It renews unless the caller has turned that off."""
    is_implied = options.get("renew") is None
    return check(now, wait, LEASE if lease is None else lease, work_budget, options, implies_renewal=is_implied)


def check(
    now: float,
    wait: float | None,
    lease: float,
    work_budget: float | None,
    options: Options,
    *,
    implies_renewal: bool = False,
) -> Request:
    """Checks the arguments of an acquire that starts at ``now``, and fills in the defaults. ``implies_renewal`` turns
    renewal on for a block whose caller has not set ``renew``."""
    if options:
        check_names(options, Options.__optional_keys__)
        check_switches(options)
    renew = implies_renewal or options.get("renew", False)
    retry, max_hold = options.get("retry", False), options.get("max_hold")
    wait_s = _check_wait(wait, retry)
    if not 0 < check_seconds("lease", lease) <= wire.LEASE_SECONDS_MAX:
        advice = (_LEASE_IS_RENEWED if renew else _LEASE_NEEDS_RENEWAL) if lease > 0 else ""
        raise ValueError(f"lease must be 1 to {wire.LEASE_SECONDS_MAX} seconds, not {lease}{advice}")
    lease_s = math.ceil(lease)
    if work_budget is not None and check_seconds("work_budget", work_budget) > lease_s:
        raise ValueError(
            f"the lease of {lease_s} s does not cover the work budget of {work_budget} s: pass a lease that is longer "
            f"than the budget, up to {wire.LEASE_SECONDS_MAX} s, or a work_budget that is shorter than the lease"
        )
    if max_hold is not None and not renew:
        raise ValueError("max_hold needs renew=True")
    if max_hold is not None and not check_seconds("max_hold", max_hold) > 0:
        raise ValueError(f"max_hold must be a positive number of seconds, not {max_hold}")
    label = _check_label(options["label"]) if "label" in options else b""
    limit = _check_limit(options.get("shared", False), options.get("permits"))
    # An immediate try has a wait of 0, but still needs time to connect and to get its reply.
    deadline, is_immediate = now + (wait_s or TRY_TIMEOUT), wait_s == 0
    # Take this before the default below, which is meant for a lock that really is renewed.
    plain_budget = (work_budget or 0.0) if implies_renewal else None
    max_hold = max_hold or math.inf
    is_chosen = work_budget is not None
    if work_budget is None:
        work_budget = min(lease_s / 3, max_hold / 2) if renew else 0.0
    return Request(
        deadline, is_immediate, lease_s, work_budget, label, limit, renew, max_hold, retry, plain_budget, is_chosen
    )


def check_names(options: Iterable[str], known: frozenset[str]) -> None:
    """Refuses an unknown keyword argument, which ``**options`` would otherwise accept silently."""
    if not known.issuperset(options):
        raise TypeError(f"unexpected keyword argument {min(set(options) - known)!r}")


def check_seconds(name: str, value: float) -> float:
    """Returns ``value`` if it is a number. Anything that compares with 0 counts, because not every kind of number is a
    ``numbers.Real``."""
    try:
        _ = value > 0
    except TypeError:
        raise TypeError(f"{name} takes a number of seconds, not {value!r}") from None
    return value


def check_switches(options: Mapping[str, object]) -> None:
    """Checks the options that take True or False. Text is the danger: ``shared="false"`` would share the lock."""
    for name, value in options.items():
        if name in _SWITCHES and value not in (True, False, None):
            raise TypeError(f"{name} takes True or False, not {value!r}")


def check_key(key: str) -> bytes:
    if not isinstance(key, str):
        raise TypeError(f"a key is a str, not {type(key).__name__}")
    name = key.encode()
    if not 1 <= len(name) <= wire.KEY_BYTES_MAX or " " in key or "\r" in key or "\n" in key:
        raise ValueError(f"a key has 1 to {wire.KEY_BYTES_MAX} bytes and no space or line end: {key!r}")
    return name


def check_keys(keys: Iterable[str]) -> list[bytes]:
    """Returns the distinct keys in the order in which every client acquires them, which rules out a deadlock."""
    if isinstance(keys, str):
        raise TypeError(f"keys must be a list, such as [{keys!r}]")
    names = sorted(set(map(check_key, keys)))
    if not 1 <= len(names) <= KEYS_MAX:
        raise ValueError(f"1 to {KEYS_MAX} keys are needed, not {len(names)}")
    return names


def check_token(token: int) -> int:
    try:
        number = operator.index(token)
    except TypeError:
        raise TypeError(f"a token is an int, not {type(token).__name__}") from None
    if not 0 <= number < 2**64:
        raise ValueError(f"a token is an unsigned 64-bit number, not {number}")
    return number


def check_timeout(timeout: float) -> float:
    if not 0 < check_seconds("timeout", timeout) < math.inf:
        raise ValueError(f"timeout must be a positive number of seconds, not {timeout}")
    return timeout


def _check_wait(wait: float | None, retry: bool) -> float:
    """Returns the wait, rounded up to whole seconds. None becomes infinity."""
    seconds = math.inf if wait is None else check_seconds("wait", wait)
    if not seconds >= 0:
        raise ValueError(f"wait must be 0 or more seconds, not {wait}")
    if seconds > wire.WAIT_SECONDS_MAX and not retry:
        raise ValueError(f"wait={wait} needs retry=True: add that, or wait at most {wire.WAIT_SECONDS_MAX} seconds")
    return seconds if seconds == math.inf else math.ceil(seconds)


def _check_label(label: str) -> bytes:
    if not isinstance(label, str):
        raise TypeError(f"a label is a str, not {type(label).__name__}")
    text = label.encode()
    if len(text) > wire.LABEL_BYTES_MAX or b"\n" in text:
        raise ValueError(f"a label has at most {wire.LABEL_BYTES_MAX} bytes and no newline: {label!r}")
    return text


def _check_limit(shared: bool, permits: int | None) -> int:
    """Returns the maximum number of holders that the acquire accepts."""
    if permits is None:
        return wire.HOLDERS_MAX if shared else 1
    if shared:
        raise ValueError("shared and permits exclude each other")
    if not isinstance(permits, int) or isinstance(permits, bool):
        raise TypeError(f"permits is an int, not {type(permits).__name__}")
    if not 1 <= permits <= wire.HOLDERS_MAX:
        raise ValueError(f"permits must be 1 to {wire.HOLDERS_MAX}, not {permits}")
    return permits
