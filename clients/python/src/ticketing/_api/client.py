"""The client for programs that use asyncio. The blocking client wraps it.

Each method checks its arguments, and passes the work on: acquires to ``_call/acquiring.py``, jobs to ``_call/once.py``,
sticky locks to ``_call/sticky.py``, and the rest to the backend. The helpers at the end run a job or a *block* under
its ticket. A block is the body of ``async with client.lock(...)``.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import logging
import math
import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar, cast

from .._backend import WATCH_WAIT, Holder, ReleaseOutcome, StickyGrant
from .._call import acquiring as _acquiring
from .._call import request as _request
from .._call import sticky as _sticky
from .._call.cancellation import Cancellation
from .._call.deferred import awaited
from .._call.job import Job, OnceOptions
from .._call.once import OnceCall, Recorded
from .._call.remote import Remote
from .._call.request import Options
from .._errors import Busy, Forbidden, InsufficientLease, LockTimeout, NoLeader
from . import settings as _settings
from .binding import Binding
from .help import shows
from .ticket import BlockGuard, Leadership, Ticket, TicketSet

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    _Params = ParamSpec("_Params")

#: Seconds before a watch is retried at a server that has too many.
WATCH_RETRY_PAUSE = 1.0

#: A watch has lost contact after this many seconds without a leader, or when its reply is this late.
CONTACT_TIMEOUT = 2.0

ENTERED_TWICE = "the result of lock() or lock_all() can be entered only once: call it again in each with statement"

AsyncFunction = TypeVar("AsyncFunction", bound=Callable[..., Awaitable[Any]])

_CURRENT_TICKET: contextvars.ContextVar[Ticket] = contextvars.ContextVar("ticketing.current_ticket")

_log = logging.getLogger("ticketing")


class Client:
    """A client of one server or cluster.

    ``addresses`` are those of all nodes, each as ``host:port`` and spelled as in the cluster's own configuration. If
    there are several and one turns out to be a single server, its acquires raise :class:`ValueError`.
    ``tls`` turns TLS on. ``token_file`` and ``ca_file`` replace ``auth_token`` and ``tls``, and are read again when a
    node refuses the token or its certificate is not trusted. With ``follow_leader`` the client also dials a leader
    that a node names, so one address is enough. That is the default if it verifies the nodes by TLS; without TLS, an
    attacker on the path could decide where it connects.

    The client connects at its first use, and belongs to that event loop until the loop closes. A forked child makes its
    own connections. Share one client across the program, and close it, or use it with ``async with``. A client that is
    garbage collected while open gives a ``ResourceWarning``, and closes once its releases have ended.

    The client renews leases in that loop. If the loop is blocked, a standby thread renews them, so a program whose loop
    hangs keeps its locks: bound that with ``max_hold``. A native call that keeps the GIL stops both, and the lock is
    lost if the call outlasts the lease. Give such work a longer ``lease``.
    """

    def __init__(
        self,
        addresses: Iterable[str],
        *,
        auth_token: str | bytes = b"",
        tls: ssl.SSLContext | None = None,
        follow_leader: bool | None = None,
        token_file: _settings.File = None,
        ca_file: _settings.File = None,
    ) -> None:
        _request.check_switches({"follow_leader": follow_leader})
        settings = _settings.Settings(addresses, auth_token, tls, follow_leader, token_file, ca_file)
        self._binding = Binding(lambda: Remote(settings))

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> Self:
        """Returns a client that is configured like the command line: by ``TICKETING_ADDRS``, ``TICKETING_AUTH_TOKEN``
        or ``TICKETING_AUTH_TOKEN_FILE``, ``TICKETING_CA`` and ``TICKETING_FOLLOW``. Without them it uses the addresses
        of ``ticketing dev``. A bad value raises :class:`ValueError`."""
        return cls(**_settings.from_environment(environ))

    async def __aenter__(self) -> Self:
        self._binding.backend()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @shows(Options)
    async def acquire(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> Ticket:
        """Acquires the lock ``key``, and returns a ticket that the caller must release. Most programs want :meth:`lock`
        instead.

        The lease is not renewed unless ``renew`` is True, and nothing stops the work when the lease ends. So the call
        must say how long the work needs, with a ``work_budget``, a ``lease`` or ``renew=True``. Otherwise it raises
        ``ValueError``.

        :class:`LockTimeout` is raised if others hold the lock until ``wait`` has passed. Cancelling the call withdraws
        the request, and the client gives back a grant that arrives all the same.
        """
        name = _request.check_key(key)
        request = _request.check_bare(asyncio.get_running_loop().time(), wait, lease, work_budget, options)
        return await _acquiring.acquire(Ticket, self._binding, [name], request)

    async def try_acquire(
        self, key: str, *, lease: float | None = None, work_budget: float | None = None, **options: Unpack[Options]
    ) -> Ticket | None:
        """Like :meth:`acquire`, but returns None at once if others hold the lock."""
        try:
            return await self.acquire(key, wait=0, lease=lease, work_budget=work_budget, **options)
        except LockTimeout:
            return None

    @shows(Options)
    def lock(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> _Block[Ticket]:
        """Holds a lock while a block runs: ``async with client.lock("key") as ticket``. :class:`LockTimeout` is raised
        if others hold the lock until ``wait`` has passed.

        The lock is renewed for as long as the block runs, whatever its ``lease``. To limit the work, pass ``max_hold``.
        The end of the block releases the lock, and ``ticket.release()`` inside the block raises ``RuntimeError``.

        Suppose that the cluster becomes unreachable. With the default lease of 30 s, the lock counts as lost 20 s after
        the last renewal. The block is then cancelled, and has the remaining 10 s, its work budget, to clean up. The
        ``async with`` statement raises :class:`LockLost`, even if the block swallows the cancellation. The statement
        also raises it if the release shows that the lock had already ended. If the lock was held throughout, the
        block's own result or exception reaches the caller, even if the release fails.

        A cancellation that arrives during the release must not make finished work look failed. So the block ends
        normally, and the caller receives the cancellation at its next ``await``. Before Python 3.11, the block raises
        it at once. ``asyncio.timeout`` withdraws its own cancellation. async-timeout 4, and anyio 3.7 and 4.3, do not:
        if their timeout fires during the release, a stray ``CancelledError`` reaches the code after it. Use
        ``asyncio.timeout``, or put their timeout inside the block.

        Locks are not reentrant. A block that acquires its own key waits until ``wait`` has passed, or for ever, and the
        client logs a warning after 30 s. Each ``async with`` needs its own call of ``lock``.
        """
        return _block(lambda: self._acquire_for_block(Ticket, [key], wait, lease, work_budget, options))

    async def _acquire_for_block(
        self,
        kind: type[_acquiring.AnyHold],
        keys: Iterable[str],
        wait: float | None,
        lease: float | None,
        work_budget: float | None,
        options: Options,
    ) -> _acquiring.AnyHold:
        """Acquires the keys with the defaults of a block, which renews. Returns a ticket of the class ``kind``."""
        names = _request.check_keys(keys)
        request = _request.check_block(asyncio.get_running_loop().time(), wait, lease, work_budget, options)
        return await _acquiring.acquire(kind, self._binding, names, request)

    @shows(Options)
    def locked(
        self,
        key: str | Callable[..., str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> Callable[[AsyncFunction], AsyncFunction]:
        """Returns a decorator that runs a coroutine function under :meth:`lock`. ``key`` may be a function of the
        same arguments. :func:`current_ticket` returns the ticket.

        If the function returns a future or a task, or a list, tuple, set or dict of them, all are waited for under the
        lock, and their errors are left to the caller. A coroutine, a generator, a ``map`` or a ``filter`` would run
        after the release, so it raises ``TypeError``. A generator expression is allowed."""

        def decorate(function: AsyncFunction) -> AsyncFunction:
            _check_decorated(function)

            @functools.wraps(function)
            async def run_locked(*args: Any, **kwargs: Any) -> Any:
                name = key if isinstance(key, str) else key(*args, **kwargs)
                async with self.lock(name, wait=wait, lease=lease, work_budget=work_budget, **options) as ticket:
                    outer = _CURRENT_TICKET.set(ticket)
                    try:
                        return await awaited(await function(*args, **kwargs))
                    finally:
                        _CURRENT_TICKET.reset(outer)

            return cast(AsyncFunction, run_locked)

        return decorate

    @shows(OnceOptions)
    def once(
        self, key: str | Callable[..., str], **options: Unpack[OnceOptions]
    ) -> Callable[[Callable[_Params, Awaitable[Any]]], Callable[_Params, Coroutine[Any, Any, Any]]]:
        """Returns a decorator for a job that many processes call and one of them runs: once for each tick of
        ``schedule``, in each period ``per``, or for each ``id``.

        Suppose that three replicas call a nightly job at 02:00. One of them runs the function, as under :meth:`locked`,
        and returns its result. The other two wait. When the function ends, the cluster records the run, and those two
        calls return None, as does every later call for that night. If the function raised an ``Exception``, its own
        caller gets that error, and the others raise :class:`RunFailed`. ``current_ticket().run`` describes the run.

        A run gets no record if its runner dies, loses its lock, is cancelled, or raises while its client is closing.
        The next caller then runs the job again. A cancelled job has no record even if it swallows the cancellation and
        returns. Its call raises ``CancelledError``, with :class:`Indeterminate` as the cause, because the work may be
        complete. Timeouts and callbacks that the job itself has set up do not count as a cancellation, so install
        signal handlers outside the job.

        If the work ends during an outage, the call keeps trying to write the record: for ten minutes, or for ``wait``
        if that is longer and the client is open. Cancelling the call cuts that to another 5 s. :class:`NotRecorded`
        means that the work was done, but may run again. The same can happen if the runner dies just before the record
        is written.

        If the function has parameters other than ``self``, the key or ``id`` must be a function of them. Otherwise
        calls with different arguments would be one run. The exception is a function whose only parameter is the time
        of its run: if ``at`` is a function of that parameter and there is no ``id``, the key can be a plain string.

        A job fails if it returns a generator expression, or a future that fails. A cancelled future raises
        ``RuntimeError``, unless the job has cancelled it and returns it in a collection. Before Python 3.11, wait for
        such a task first if it may already be handling its cancellation.
        """
        job = Job(key, options)

        def decorate(function: Callable[..., Awaitable[Any]]) -> Callable[..., Coroutine[Any, Any, Any]]:
            _check_decorated(function)
            job.check_parameters(function)

            @functools.wraps(function)
            async def run_once(*args: Any, **kwargs: Any) -> Any:
                async def work() -> Any:
                    return await awaited(await function(*args, **kwargs), is_job=True)

                run, can_wait = OnceCall(self._binding, job, job.run_of(*args, **kwargs)), True
                try:
                    with run.in_progress():
                        return await _run_job(job, run, work)
                except GeneratorExit:
                    # The coroutine is being closed, as by the garbage collector, and may not await anything more.
                    can_wait = False
                    raise
                finally:
                    if run.must_close and can_wait:
                        # `close` was called during the job, and has left the connections open for it.
                        await self._binding.close()

            return run_once

        return decorate

    async def acquire_sticky(
        self,
        key: str,
        holder: str,
        lease: float,
        *,
        wait: float | None = 10.0,
        label: str | None = None,
        shared: bool = False,
        permits: int | None = None,
    ) -> StickyGrant:
        """Acquires a lock that belongs to the name ``holder`` and outlives this process. ``lease`` is up to 366 days,
        or ``math.inf``. If the name holds the lock already, this extends the lease and returns the same token.
        :class:`Forbidden` is raised instead if it holds the lock in a less strict mode (shared, or with more permits),
        or if the lease would outlast the identity's maximum hold.

        It retries within ``wait``. After :class:`Indeterminate` or a cancellation, repeat the call or release by name.
        """
        options = Options(label=label or "", shared=shared, permits=permits, retry=True)
        request = _request.check(asyncio.get_running_loop().time(), wait, _sticky.SHORT_LEASE, 0, options)
        # `request` waits for an ordinary grant with a short lease, and `command` ("s") makes that grant sticky.
        command = _sticky.by_name("s", key, holder, lease)._replace(label=None if label is None else request.label)
        with self._binding.holdings.waiting(command.key, request):
            return await _sticky.acquire(self._binding.backend(), command, request)

    async def renew_sticky(self, key: str, holder: str, lease: float | None = None) -> StickyGrant:
        """Extends the lock of the name ``holder`` to ``lease`` from now, or to its own lease. It never shortens it.
        It is tried for 5 s. :class:`LockLost` is raised if the name does not hold the lock."""
        deadline = asyncio.get_running_loop().time() + _request.TRY_TIMEOUT
        return await self._binding.backend().stick(_sticky.by_name("s", key, holder, lease), deadline)

    async def release_sticky(self, key: str, holder: str, token: int | None = None) -> ReleaseOutcome:
        """Releases the lock of the name ``holder``; with ``token``, only that grant. It looks the name's token up
        and then releases that grant, and each step is tried for 5 s.

        After an error or a cancellation, repeat the release until it has an answer before you acquire under that name
        again. Otherwise the acquire may return the old grant, which the first release can still end.
        """
        if token == 0:
            raise ValueError("no grant has the token 0")
        command = _sticky.by_name("x", key, holder)._replace(token=0 if token is None else _request.check_token(token))
        return await _sticky.release(self._binding.backend(), command)

    async def acquire_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> TicketSet:
        """Acquires up to 16 locks within one wait, or none. Callers cannot deadlock, in whatever order they name the
        keys. The options are those of :meth:`acquire`, and apply to each key.

        ``max_hold`` counts from the last grant. If a key is held that long during the wait for the next, the call gives
        its keys back and starts over."""
        names = _request.check_keys(keys)
        request = _request.check_bare(asyncio.get_running_loop().time(), wait, lease, work_budget, options)
        return await _acquiring.acquire(TicketSet, self._binding, names, request)

    def lock_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> _Block[TicketSet]:
        """Like :meth:`lock`, for the locks of :meth:`acquire_all`."""
        return _block(lambda: self._acquire_for_block(TicketSet, keys, wait, lease, work_budget, options))

    async def elect(self, key: str, label: str, *, lease: float = 10.0, work_budget: float | None = None) -> Leadership:
        """Waits until this caller leads, without a limit and across failovers. ``label`` tells the others who leads,
        for example by an address. Use the result as a block: ``async with await client.elect(key, label)``.

        The lease is renewed until the leader resigns or leaves that block. If the leader dies, the next candidate takes
        over within ``lease`` seconds.

        With the default lease of 10 s, leadership counts as lost 6.7 s after the last renewal. The block is then
        cancelled, and raises :class:`LockLost`. The remaining 3.3 s are the ``work_budget``, which is a third of the
        lease unless set. One call wins one term, so call ``elect`` in a loop to stand again.

        A leader whose event loop has not run for three leases also loses its term, so that a leader that hangs is
        replaced. Its last lease then runs out, and the next candidate leads at most one lease later.
        """
        name = _request.check_key(key)
        options = Options(label=label, renew=True, retry=True)
        request = _request.check(asyncio.get_running_loop().time(), None, lease, work_budget, options)
        while True:
            # If the process was paused as the grant arrived, the grant has been given back. Stand again.
            with contextlib.suppress(InsufficientLease):
                return await _acquiring.acquire(Leadership, self._binding, [name], request)

    async def holders(self, key: str, *, timeout: float = 5.0) -> list[Holder]:
        """Returns the holders of a lock, the oldest first. The list may be outdated: only a ticket proves a lock."""
        name = _request.check_key(key)
        deadline = asyncio.get_running_loop().time() + _request.check_timeout(timeout)
        _, holders = await self._binding.backend().poll(name, 0, 0, deadline)
        return holders

    async def leader(self, key: str, *, timeout: float = 5.0) -> Holder | None:
        """Returns the winner of the election ``key``, or None while there is none."""
        return next(iter(await self.holders(key, timeout=timeout)), None)

    async def watch(
        self, key: str, *, on_contact: Callable[[bool], object] | None = None
    ) -> AsyncGenerator[list[Holder], None]:
        """Yields the holders of a lock now and after each change, also across failovers. Quick changes may be merged,
        but the newest state always arrives. ``on_contact`` gets False when no leader has served the watch for 2 s, and
        True when one does again."""
        async for event in self._watch(key):
            if not isinstance(event, bool):
                yield event
            elif on_contact is not None:
                on_contact(event)

    async def _watch(self, key: str) -> AsyncGenerator[list[Holder] | bool, None]:
        """Yields each new list of holders. It also yields False when contact is lost, and True when it is back."""
        # `patience` is how long a poll may find no leader, or its reply be overdue, before it raises `NoLeader`.
        name, known, has_contact, patience = _request.check_key(key), 0, True, CONTACT_TIMEOUT
        while True:
            try:
                # `known` is the version that was last yielded. Without contact, ask for version 0 instead. No state has
                # that version, so a leader replies at once, which shows that contact is back.
                asked = known if has_contact else 0
                state = await self._binding.backend().poll(name, asked, WATCH_WAIT, math.inf, patience)
            except Forbidden:
                # `Forbidden` is a kind of `Busy`, but a retry does not help.
                raise
            except (Busy, NoLeader) as error:
                if has_contact:
                    _log.warning("the watch of %r has lost contact: %s", key, error)
                    has_contact = False
                    yield False
                await asyncio.sleep(WATCH_RETRY_PAUSE if isinstance(error, Busy) else 0)
                # Allow more time for the next poll. On a slow link, a long list would otherwise be late every time.
                patience = min(2 * patience, WATCH_WAIT)
                continue
            patience = CONTACT_TIMEOUT
            if not has_contact:
                _log.info("the watch of %r has contact again", key)
                has_contact = True
                yield True
            # A state is the version and the list of holders. A poll that only timed out returns the known version.
            if state[0] != known:
                known = state[0]
                yield state[1]

    async def watch_leader(
        self, key: str, *, on_contact: Callable[[bool], object] | None = None
    ) -> AsyncGenerator[Holder | None, None]:
        """Yields the winner of the election ``key`` now and after each change; None while there is none."""
        async for holders in self.watch(key, on_contact=on_contact):
            yield next(iter(holders), None)

    async def release(self, key: str, token: int) -> ReleaseOutcome:
        """Releases a grant by its token. It is tried for 5 s."""
        name, number = _request.check_key(key), _request.check_token(token)
        return await asyncio.shield(self._binding.backend().release(name, number))

    async def wait_ready(self, timeout: float = 5.0) -> None:
        """Returns once a leader has answered a request that changes nothing. Otherwise it raises the error that
        names the cause, after ``timeout`` seconds at the latest. Calls work without this."""
        _request.check_timeout(timeout)
        await self._binding.backend().wait_ready(timeout)

    async def close(self) -> None:
        """Ends the calls that wait, finishes the releases and withdrawals, and closes all connections. This takes at
        most 5 s. Closing releases no lock that is still held: renewal stops, and the lock ends with its lease.

        A running job of :meth:`once` is the exception. It keeps its lock, and is recorded if it returns. The
        connections close after it. ``close`` does not wait for the job, so await the job before the event loop ends.
        """
        await self._binding.close()


class _Block(contextlib._AsyncGeneratorContextManager[_acquiring.AnyHold]):
    """The result of :meth:`Client.lock`. It extends what ``asynccontextmanager`` returns in two ways: a second entry
    gets a clear error, and as a decorator it checks the function's result, as :meth:`Client.locked` does."""

    _is_entered = False

    def __aenter__(self) -> Coroutine[Any, Any, _acquiring.AnyHold]:
        if self._is_entered:
            raise RuntimeError(ENTERED_TWICE)
        self._is_entered = True
        return super().__aenter__()

    def __call__(self, function: AsyncFunction) -> AsyncFunction:
        """Decorates a function, so that each of its calls runs in a new block."""

        @functools.wraps(function)
        async def run_locked(*args: Any, **kwargs: Any) -> Any:
            async with _block(start):
                return await awaited(await function(*args, **kwargs))

        if self._is_entered:
            raise RuntimeError(ENTERED_TWICE)
        # The base class has kept the arguments that `_block` passed for its generator.
        (start,) = self.args
        return cast(AsyncFunction, run_locked)


def _block(start: Callable[[], Awaitable[_acquiring.AnyHold]]) -> _Block[_acquiring.AnyHold]:
    """Returns a block that calls ``start`` to acquire when it is entered. The base class takes a generator function,
    its arguments and its keyword arguments."""
    return _Block(_holding, (start,), {})


async def _holding(start: Callable[[], Awaitable[_acquiring.AnyHold]]) -> AsyncGenerator[_acquiring.AnyHold, None]:
    """The generator behind a block: acquires with ``start``, and runs the block under a :class:`BlockGuard`."""
    ticket = await start()
    async with BlockGuard(ticket):
        yield ticket


def current_ticket() -> Ticket:
    """Returns the ticket of the innermost running function that has the decorator ``locked`` or ``once``."""
    ticket = _CURRENT_TICKET.get(None)
    if ticket is None:
        raise LookupError("no function with the decorator Client.locked or Client.once is running")
    return ticket


async def _run_job(job: Job, run: OnceCall, work: Callable[[], Awaitable[Any]]) -> Any:
    """Begins the run, awaits ``work`` under its lock, and records the outcome. It skips a run that has a record."""
    try:
        ticket = await run.begin()
    except Recorded as record:
        return None if job.on_skip is None else job.on_skip(record.label)
    async with BlockGuard(ticket):
        # `cancellation` notices if the job's caller cancels it, even if the work swallows the `CancelledError`.
        outer, cancellation = _CURRENT_TICKET.set(ticket), Cancellation()
        try:
            value = await cancellation.watch(work())
        except Exception as error:
            # The error of a cancelled job is not recorded, so that the next caller runs the job again.
            if not cancellation.is_requested:
                await run.finish(ticket, error)
            raise
        finally:
            _CURRENT_TICKET.reset(outer)
        await run.finish(ticket)
        return value


def _check_decorated(function: object) -> None:
    if not inspect.iscoroutinefunction(function):
        raise TypeError(f"{function!r} is not a coroutine function: use ticketing.blocking.Client")
