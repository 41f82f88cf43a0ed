"""Clients whose locks live in memory, for testing programs that use locks.

They are real clients in everything but the network: the same checks, blocks, errors, renewals, shared locks,
watches and growing tokens. Leases expire in real time, or when the test calls ``expire`` or ``force_release``.
Tokens start at the microseconds since 1970, so a database that outlives one client accepts those of the next.
Like a server, the table keeps its own leases, and does not tell a ticket what it could not know.
Only servers parse schedules. Here one must have five fields or be a known macro, and then counts as ``* * * * *``.
That tick is made up, so no call sleeps until it. Runs are ordered by arrival, not by their ticks.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque
from typing import Literal, NamedTuple

from . import blocking
from ._api.binding import Binding
from ._api.client import Client
from ._backend import Holder, ReleaseOutcome, State, StickyGrant
from ._call.claim import Claim
from ._call.job import REMEMBER_PERIOD_MIN
from ._call.request import Request
from ._connection.queries import refusal
from ._connection.wire import BY_NAME_TOKEN, FOREVER, Attributes, Cause, Command, Step
from ._errors import Closed, Error, HeldByName, Indeterminate, InvalidArgument, LockLost, timed_out
from ._lease import clock
from ._lease.grant import Grant, Loss

__all__ = ["BlockingMemoryClient", "MemoryClient"]

_RECORD_HOLDER = b"once"

#: Seconds by which a call may precede its tick: a quarter of the minute between two ticks, as at a server.
_EARLY_MAX = 15

#: The schedules that a server accepts in place of five fields.
_MACROS = ("@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually")


class MemoryClient(Client):
    """A :class:`ticketing.Client` with a lock table of its own."""

    def __init__(self) -> None:
        table = self._table = _Table()
        self._binding = Binding(lambda: table)

    def expire(self, key: str) -> bool:
        """Ends the leases on ``key`` now, as if their time had passed. Returns whether the lock was held."""
        return self._table.end(key.encode(), Loss.EXPIRED)

    def force_release(self, key: str) -> bool:
        """Takes ``key`` from its holders, as an operator can. Returns whether the lock was held. Only a renewed
        exclusive ticket notices at once; any other does at its next renewal or its release."""
        return self._table.end(key.encode(), Loss.REFUSED)

    def fail_next(self, failure: Literal["busy", "indeterminate"]) -> None:
        """Makes the next attempt to acquire raise :class:`ticketing.Busy` or :class:`ticketing.Indeterminate`. Failures
        queue up. A call that retries consumes them, as it would with a server."""
        if failure not in ("busy", "indeterminate"):
            raise ValueError(f'the failure is "busy" or "indeterminate", not {failure!r}')
        self._table.failures.append(refusal(Cause.LIMIT) if failure == "busy" else Indeterminate("there was no answer"))


class BlockingMemoryClient(blocking.Client):
    """A :class:`ticketing.blocking.Client` with a lock table of its own."""

    def __init__(self) -> None:
        self._memory = MemoryClient()
        self._wrap(self._memory)

    def expire(self, key: str) -> bool:
        """Ends the leases on ``key`` now, as if their time had passed. Returns whether the lock was held."""

        async def expire() -> bool:
            return self._memory.expire(key)

        return self._runner.run(expire)

    def force_release(self, key: str) -> bool:
        """Takes ``key`` from its holders, as an operator can. Returns whether the lock was held."""

        async def force_release() -> bool:
            return self._memory.force_release(key)

        return self._runner.run(force_release)

    def fail_next(self, failure: Literal["busy", "indeterminate"]) -> None:
        """Makes the next attempt to acquire fail, see :meth:`MemoryClient.fail_next`."""
        self._memory.fail_next(failure)


class _Entry(NamedTuple):
    """One holder of a key in the table."""

    #: The lease as the holder counts it. This is the object in its ticket.
    grant: Grant
    #: The lease as the table counts it. The two can differ, as a client's and a server's do.
    lease: Grant
    request: Request
    #: The holder name of a sticky grant; empty for any other.
    name: bytes = b""


class _Table:
    """The backend of the in-memory clients. ``Backend`` describes its methods, and it follows a server's rules.

    It has no timers: a lease has expired once ``_holders`` leaves it out. Each waiting call checks its key again
    whenever the table changes or a lease runs out. The first waiter of a key waits for its holders, the others for
    their turn."""

    #: The latest token of any table. A new table starts no lower, because the clock may be coarse, or frozen by a test.
    _latest_token = 0

    def __init__(self) -> None:
        # With a server, a ticket watches its key for a release by force. Here none may, because `_notice_release` tells
        # them directly.
        self.spare_watches = 0
        #: The errors that ``fail_next`` has queued.
        self.failures: deque[Error] = deque()
        self._held: dict[bytes, list[_Entry]] = {}
        #: The waiters of each key in their order, each as a placeholder object.
        self._queues: dict[bytes, deque[object]] = {}
        self._changed: asyncio.Future[None] | None = None
        #: For each job whose latest run has no record: that run's id, and its number of attempts.
        self._attempts: dict[bytes, tuple[bytes, int]] = {}
        #: For each job, the attribute that names its last successful run.
        self._successes: dict[bytes, Attributes] = {}
        self._token = max(time.time_ns() // 1000, _Table._latest_token)
        self._is_closing = False

    def acquiring(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    async def acquire(self, key: bytes, request: Request) -> Grant:
        while self.failures:
            failure = self.failures.popleft()
            # A call with `retry` consumes the failure and continues. But an immediate try does not retry a busy server,
            # which is the definitive one of the two failures.
            if not request.retry or (request.is_immediate and failure.is_definitive):
                raise failure
        loop = asyncio.get_running_loop()
        queue, place = self._queues.setdefault(key, deque()), object()
        queue.append(place)
        try:
            while True:
                self._check_open()
                holders = self._holders(key)
                # The acquire of a sticky lock finds that its name already holds the key.
                if request.holder and any(holder.name == request.holder for holder in holders):
                    raise HeldByName
                # A limit is a maximum number of holders. The strictest of this request and of all holders applies.
                limit = min(each.limit for each in (request, *(holder.request for holder in holders)))
                if len(holders) < limit and queue[0] is place:
                    return self._grant(key, request)
                if request.is_immediate or loop.time() >= request.deadline:
                    raise timed_out(key)
                await self._wait_for_change(key, request.deadline)
        finally:
            queue.remove(place)
            self._notify()

    def _grant(self, key: bytes, request: Request) -> Grant:
        """Adds a holder with the next token and the lowest free slot. Withdrawing its claim frees it, unless it has
        become sticky."""
        self._token += 1
        _Table._latest_token = max(self._token, _Table._latest_token)
        token, now = self._token, clock.now()
        # A call gives back a grant by withdrawing its claim, which does that only if an attempt counts as open.
        claim = Claim(key, lambda _: self._free(key, token) if self._find(key, b"", token) else None)
        claim.open_attempts = 1
        grant, lease = (Grant(claim, token, request.lease_s, now) for _ in range(2))
        taken = {holder.grant.slot for holder in self._holders(key)}
        grant.slot = min(set(range(len(taken) + 1)) - taken)
        self._held[key] = [*self._holders(key), _Entry(grant, lease, request)]
        return grant

    async def renew(self, grant: Grant, deadline: float) -> None:
        leases = [holder.lease for holder in self._holders(grant.key) if holder.grant is grant]
        if not leases:
            return grant.end(Loss.REFUSED)
        now, seconds = clock.now(), grant.next_lease_s()
        for each in (*leases, grant):
            each.extend(now, seconds, seconds)

    async def poll(self, key: bytes, version: int, wait_s: int, deadline: float, patience: float = math.inf) -> State:
        while True:
            self._check_open()
            holders = [Holder(grant.token, request.label.decode()) for grant, _, request, _ in self._holders(key)]
            # The hash of the holders serves as their version, which is never 0.
            current = hash(tuple(holders)) or 1
            if current != version:
                return current, holders
            await self._wait_for_change(key, deadline)

    def release(
        self, key: bytes, token: int, grant: Grant | None = None, *, is_awaited: bool = False
    ) -> asyncio.Future[ReleaseOutcome]:
        holders = [holder for holder in self._holders(key) if holder.grant.token == token]
        self._free(key, token)
        if holders and grant is None:
            # This is a release by key and token, of which the holder's ticket knows nothing.
            _notice_release(holders[0])
        outcome: asyncio.Future[ReleaseOutcome] = asyncio.get_running_loop().create_future()
        result = ReleaseOutcome.RELEASED if holders else ReleaseOutcome.NOT_CURRENT
        # As with a server, other tasks run before the reply arrives.
        outcome.get_loop().call_soon(outcome.set_result, result)
        return outcome

    async def stick(self, command: Command, deadline: float) -> StickyGrant:
        self._check_open()
        return self._stick(command)

    def _stick(self, command: Command) -> StickyGrant:
        """Extends the name's grant (``named``), or else makes ``short`` sticky. That is the ordinary grant with the
        command's token, for which a sticky acquire has waited."""
        key = command.key
        named = self._find(key, command.name)
        short = self._find(key, b"", command.token) if command.token else None
        # An acquire by name carries its limit in the claim's field. It fails if that is stricter than the name's grant.
        if named and command.token == BY_NAME_TOKEN and int.from_bytes(command.claim, "big") < named.request.limit:
            raise HeldByName
        if named and short:
            # The name has got a grant during this call's wait, so the short one is not needed.
            self._free(key, command.token)
            # Another call has given the name a grant that is not strict enough for this one.
            if short.request.limit < named.request.limit:
                raise LockLost("the lock is no longer held")
        old = named or short
        if old is None:
            raise LockLost("the lock is no longer held")
        lease, seconds, left = old.lease, command.seconds or old.lease.lease_s, old.lease.remaining()
        # A conversion always starts a new lease, and an extension only if it adds time. The last argument lengthens the
        # new lease, so that it never ends before the old one would have.
        if old is short or seconds > left:
            lease = Grant(lease.claim, lease.token, seconds, clock.now(), max(0, left - seconds))
        request = old.request if command.label is None else old.request._replace(label=command.label)
        self._held[key][self._held[key].index(old)] = _Entry(old.grant, lease, request, command.name)
        self._notify()
        return StickyGrant(lease.token, None if lease.lease_s == FOREVER else lease.remaining(), old.grant.slot)

    async def look_up(self, key: bytes, name: bytes, deadline: float) -> int | None:
        named = self._find(key, name)
        return named.grant.token if named else None

    async def unstick(self, command: Command, deadline: float) -> ReleaseOutcome:
        named = self._find(command.key, command.name, command.token)
        return await self.release(command.key, named.grant.token if named else 0)

    async def name_run(self, command: Command, request: Request) -> Attributes:
        """Checks the form of the schedule, and names the run as if it had a tick every minute."""
        fields = command.attributes["schedule"].lower().split()
        if len(fields) != 5 and " ".join(fields) not in _MACROS:
            expected = f"five fields (minute, hour, day, month, weekday), or one of {', '.join(_MACROS)}"
            raise InvalidArgument(f"schedule: expected {expected}")
        now = command.attributes["now"]
        # `current` is the clock's tick. `tick` is the run's, which differs only if the caller has passed `at`.
        current, tick = ((int(each) + _EARLY_MAX) // 60 * 60 for each in (now, command.attributes.get("at", now)))
        run = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime(tick))
        times = {"remember": REMEMBER_PERIOD_MIN, "due": current + 60, "tick": tick, "next": tick + 60}
        return {"id": run, **{name: str(seconds) for name, seconds in times.items()}}

    async def step(self, command: Command, deadline: float) -> tuple[str | None, Attributes]:
        """Begins or finishes a run. As at a server, its record is a sticky grant on ``key@id``.

        The caller must hold the job's key. A begin that finds a record returns its label. Otherwise a plain begin only
        counts the attempt, and a begin with ``at_most_once`` writes the record. A finish writes the record, unless it
        has the attribute ``retry``, and releases the job's key."""
        if command.step != Step.FINISH:
            self._check_open()
        key = command.key + b"@" + command.name
        job, record = self._find(command.key, b"", command.token), self._find(key, _RECORD_HOLDER)
        if job is None:
            raise LockLost("the lock is no longer held")
        if record is None and self._holders(key):
            # An ordinary lock occupies the record's key.
            raise refusal(Cause.LIMIT)
        if record and command.step != Step.FINISH:
            label = record.request.label.decode()
            # The client ends each label with the outcome, so the table need not store that.
            return label, {"outcome": label.rpartition(" ")[2]}
        # The caller has only asked whether there is a record, and begins no run.
        if "peek" in command.attributes:
            return None, {}
        attempt = 1
        if command.step == Step.BEGIN:
            latest, made = self._attempts.get(command.key, (b"", 0))
            attempt += made if latest == command.name else 0
            self._attempts[command.key] = command.name, attempt
        elif "retry" not in command.attributes:
            # A finish, or a begin with `at_most_once`, writes the record or updates it.
            self._attempts.pop(command.key, None)
            token = 0 if record else self._grant(key, job.request._replace(lease_s=command.seconds)).token
            self._stick(command._replace(key=key, name=_RECORD_HOLDER, token=token))
        if command.step == Step.FINISH:
            self._free(command.key, command.token)
            if command.attributes["outcome"] == "ok":
                self._successes[command.key] = {"last_success": command.name.decode()}
        return None, {"attempt": str(attempt), **self._successes.get(command.key, {})}

    def _find(self, key: bytes, name: bytes, token: int = 0) -> _Entry | None:
        """Returns the grant of this name, which is empty unless it is sticky. Token 0 matches any."""
        return next((each for each in self._holders(key) if each.name == name and token in (0, each.grant.token)), None)

    def _free(self, key: bytes, token: int) -> None:
        self._held[key] = [holder for holder in self._holders(key) if holder.grant.token != token]
        self._notify()

    def end(self, key: bytes, loss: Loss) -> bool:
        """Removes all holders of a key, for ``expire`` or ``force_release``. Returns whether there were any."""
        holders = self._holders(key)
        for holder in holders:
            self._free(key, holder.grant.token)
            if loss is Loss.EXPIRED:
                holder.grant.end(loss)
            else:
                _notice_release(holder)
        return bool(holders)

    async def wait_ready(self, timeout: float) -> None:
        """A table is always ready."""

    def is_in_demand(self) -> bool:
        """A table owes nothing, and a ticket that holds a lock keeps its client from being collected."""
        return False

    async def drain(self) -> None:
        """Releases take effect at once."""

    def end_calls(self) -> None:
        self._is_closing = True
        self._notify()

    async def close(self) -> None:
        self.end_calls()

    def close_without_loop(self) -> None:
        self._changed = None

    def _check_open(self) -> None:
        if self._is_closing:
            raise Closed("the client is closed")

    def _holders(self, key: bytes) -> list[_Entry]:
        """Returns the holders of a key whose leases have not expired."""
        return [holder for holder in self._held.get(key, []) if holder.lease.remaining() > 0]

    async def _wait_for_change(self, key: bytes, deadline: float) -> None:
        """Returns at a change of the table, when a lease on ``key`` may have expired, or at the deadline."""
        loop = asyncio.get_running_loop()
        if self._changed is None or self._changed.get_loop() is not loop:
            self._changed = loop.create_future()
        timeout = min([deadline - loop.time(), *(holder.lease.remaining() for holder in self._holders(key))])
        await asyncio.wait([self._changed], timeout=None if timeout == math.inf else timeout)

    def _notify(self) -> None:
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None


def _notice_release(holder: _Entry) -> None:
    """Tells a ticket that its lock was taken away, if with a real server it would watch its key and notice."""
    if holder.request.renew and holder.request.limit == 1:
        holder.grant.end(Loss.REFUSED)
