"""The client for programs without an event loop.

::

    with ticketing.blocking.Client(["127.0.0.1:5225"], auth_token="secret") as client:
        with client.lock("order-1", wait=60, retry=True) as ticket:
            ...  # the work, with ticket.token as the fencing token of every write

A client has one thread, in which an event loop runs the asyncio client. That thread renews leases while the caller
works. All methods can be called from any thread, and in a forked child, which makes its own connections and renews
none of its parent's locks. Only code that keeps the GIL can delay a renewal.

gevent and eventlet may patch all or part of the standard library, before or after this import, but before the first
call. If eventlet patches threads, the client runs in a green thread. The work must then yield, or renewals stop, and a
process can have only one open client.

uWSGI can hang a worker that it forks while any thread is busy: https://github.com/unbit/uwsgi/issues/2387. So if you
call the client at import, add ``--lazy-apps`` or ``--py-call-uwsgi-fork-hooks``.

Release and close explicitly, not in ``__del__``. If the garbage collector runs a release in the client's own thread, it
continues in the background and raises :class:`ticketing.Indeterminate`. Calls other than releases and ``close`` raise
``RuntimeError`` there. Once the interpreter shuts down, ``close`` does nothing, other calls raise
:class:`ticketing.Closed`, and locks end with their leases.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import os
import ssl
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar, cast

from ._api import client as _client
from ._api import settings as _settings
from ._api import ticket as _ticket
from ._backend import Holder, ReleaseOutcome, StickyGrant
from ._call.deferred import completed
from ._call.job import Job, OnceOptions
from ._call.once import OnceCall, Recorded
from ._call.request import Options, check_seconds
from ._errors import Closed, Indeterminate, LockTimeout, NotRecorded
from ._lease.grant import Loss
from ._runner import Call, Runner

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    _Params = ParamSpec("_Params")

__all__ = ["Client", "Leadership", "Ticket", "TicketSet", "current_ticket"]

Function = TypeVar("Function", bound=Callable[..., Any])
AsyncHold = TypeVar("AsyncHold", bound=_ticket.Hold)
BlockingHold = TypeVar("BlockingHold", bound="_Hold")

_CURRENT_TICKET: contextvars.ContextVar[Ticket] = contextvars.ContextVar("ticketing.blocking.current_ticket")


class Client:
    """A client of one server or cluster. See :class:`ticketing.Client` for the arguments."""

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
        files = {"token_file": token_file, "ca_file": ca_file}
        self._wrap(_client.Client(addresses, auth_token=auth_token, tls=tls, follow_leader=follow_leader, **files))

    def _wrap(self, client: _client.Client) -> None:
        client._binding.standby = None
        self._client = client
        self._runner = Runner(client._binding.drain)

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> Self:
        """Returns a client that is configured like the command line, see :meth:`ticketing.Client.from_env`."""
        return cls(**_settings.from_environment(environ))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def acquire(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> Ticket:
        """Acquires a lock, see :meth:`ticketing.Client.acquire`. An exception that comes meanwhile, like
        ``KeyboardInterrupt``, withdraws the request."""
        start = self._client.acquire
        return self._take(Ticket, lambda: start(key, wait=wait, lease=lease, work_budget=work_budget, **options))

    def try_acquire(
        self, key: str, *, lease: float | None = None, work_budget: float | None = None, **options: Unpack[Options]
    ) -> Ticket | None:
        """Like :meth:`acquire`, but returns None at once if others hold the lock."""
        try:
            return self.acquire(key, wait=0, lease=lease, work_budget=work_budget, **options)
        except LockTimeout:
            return None

    def lock(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> contextlib._GeneratorContextManager[Ticket]:
        """Holds a lock while a block runs, and renews it by default, see :meth:`ticketing.Client.lock`.

        :class:`ticketing.LockLost` is raised at its end if another client may have held the lock before. Nothing
        ends the block earlier: see :attr:`Ticket.loss`. A child that is forked in the block leaves the release to its
        parent."""
        start = self._client._acquire_for_block
        return self._hold(Ticket, lambda: start(_ticket.Ticket, [key], wait, lease, work_budget, options))

    def locked(
        self,
        key: str | Callable[..., str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> Callable[[Function], Function]:
        """Returns a decorator that runs a function under :meth:`lock`. ``key`` may be a function of the same
        arguments. :func:`current_ticket` returns the ticket. See :meth:`ticketing.Client.locked` for its result."""

        def decorate(function: Function) -> Function:
            _check_decorated(function)

            @functools.wraps(function)
            def run_locked(*args: Any, **kwargs: Any) -> Any:
                name = key if isinstance(key, str) else key(*args, **kwargs)
                with self.lock(name, wait=wait, lease=lease, work_budget=work_budget, **options) as ticket:
                    outer = _CURRENT_TICKET.set(ticket)
                    try:
                        return completed(function(*args, **kwargs))
                    finally:
                        _CURRENT_TICKET.reset(outer)

            return cast(Function, run_locked)

        return decorate

    def once(
        self, key: str | Callable[..., str], **options: Unpack[OnceOptions]
    ) -> Callable[[Callable[_Params, Any]], Callable[_Params, Any]]:
        """Returns a decorator for a job that one caller runs for each tick, period or id, see
        :meth:`ticketing.Client.once`. A run that ``KeyboardInterrupt`` or ``SystemExit`` ends is not recorded.
        Nothing interrupts work that has lost its lock or reached ``max_hold``: see :attr:`Ticket.loss`."""
        job = Job(key, options)

        def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
            _check_decorated(function)
            job.check_parameters(function)

            @functools.wraps(function)
            def run_once(*args: Any, **kwargs: Any) -> Any:
                run = OnceCall(self._client._binding, job, job.run_of(*args, **kwargs))
                try:
                    with run.in_progress():
                        return self._run_job(job, run, lambda: completed(function(*args, **kwargs), is_job=True))
                finally:
                    if run.must_close:
                        self.close()

            return run_once

        return decorate

    def _run_job(self, job: Job, run: OnceCall, work: Callable[[], Any]) -> Any:
        def finish(failure: Exception | None = None) -> None:
            held = cast(_ticket.Ticket, ticket._ticket)
            try:
                self._runner.run(lambda: run.finish(held, failure))
            except Closed as error:
                raise NotRecorded(str(error)) from error

        with contextlib.ExitStack() as stack:
            try:
                ticket = stack.enter_context(self._hold(Ticket, run.begin))
            except Recorded as record:
                return None if job.on_skip is None else job.on_skip(record.label)
            stack.callback(_CURRENT_TICKET.reset, _CURRENT_TICKET.set(ticket))
            try:
                value = work()
            except Exception as error:
                finish(error)
                raise
            finish()
            return value

    def acquire_sticky(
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
        """Acquires a lock that outlives this process, see :meth:`ticketing.Client.acquire_sticky`."""
        start = functools.partial(self._client.acquire_sticky, wait=wait, label=label, shared=shared, permits=permits)
        return self._runner.run(lambda: start(key, holder, lease))

    def renew_sticky(self, key: str, holder: str, lease: float | None = None) -> StickyGrant:
        """Extends the lock of the name ``holder``, see :meth:`ticketing.Client.renew_sticky`."""
        return self._runner.run(lambda: self._client.renew_sticky(key, holder, lease))

    def release_sticky(self, key: str, holder: str, token: int | None = None) -> ReleaseOutcome:
        """Releases the lock of the name ``holder``; with ``token``, only that grant. After an error, repeat the
        release until it has an answer before you acquire under that name again, see
        :meth:`ticketing.Client.release_sticky`."""
        return self._runner.clean_up(lambda: self._client.release_sticky(key, holder, token))

    def acquire_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> TicketSet:
        """Acquires up to 16 locks, or none, see :meth:`ticketing.Client.acquire_all`."""
        start, names = self._client.acquire_all, _listed(keys)
        return self._take(TicketSet, lambda: start(names, wait=wait, lease=lease, work_budget=work_budget, **options))

    def lock_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> contextlib.AbstractContextManager[TicketSet]:
        """Like :meth:`lock`, for the locks of :meth:`acquire_all`."""
        start, names = self._client._acquire_for_block, _listed(keys)
        return self._hold(TicketSet, lambda: start(_ticket.TicketSet, names, wait, lease, work_budget, options))

    def elect(self, key: str, label: str, *, lease: float = 10.0, work_budget: float | None = None) -> Leadership:
        """Waits until this caller leads, see :meth:`ticketing.Client.elect`. This client cannot tell that its caller
        hangs, and keeps leading."""
        return self._take(Leadership, lambda: self._client.elect(key, label, lease=lease, work_budget=work_budget))

    def holders(self, key: str, *, timeout: float = 5.0) -> list[Holder]:
        """Returns the holders of a lock, see :meth:`ticketing.Client.holders`."""
        return self._runner.run(lambda: self._client.holders(key, timeout=timeout))

    def leader(self, key: str, *, timeout: float = 5.0) -> Holder | None:
        """Returns the winner of the election ``key``, or None while there is none."""
        return self._runner.run(lambda: self._client.leader(key, timeout=timeout))

    def watch(self, key: str, *, on_contact: Callable[[bool], object] | None = None) -> Iterator[list[Holder]]:
        """Yields the holders of a lock now and after each change, see :meth:`ticketing.Client.watch`. Closing the
        client ends a thread's wait with :class:`ticketing.Closed`. ``on_contact`` is called in the thread that
        iterates."""
        events = self._client._watch(key)
        while True:
            event = self._runner.run(events.__anext__)
            if not isinstance(event, bool):
                yield event
            elif on_contact is not None:
                on_contact(event)

    def watch_leader(self, key: str, *, on_contact: Callable[[bool], object] | None = None) -> Iterator[Holder | None]:
        """Yields the winner of the election ``key`` now and after each change; None while there is none."""
        return (next(iter(holders), None) for holders in self.watch(key, on_contact=on_contact))

    def release(self, key: str, token: int) -> ReleaseOutcome:
        """Releases a grant by its token. It is tried for 5 s."""
        return self._runner.clean_up(lambda: self._client.release(key, token))

    def wait_ready(self, timeout: float = 5.0) -> None:
        """Returns once a leader serves, see :meth:`ticketing.Client.wait_ready`."""
        self._runner.run(lambda: self._client.wait_ready(timeout))

    def close(self) -> None:
        """Ends the calls that wait, finishes the releases and closes all connections. This takes at most 5 s.
        A running job of :meth:`once` keeps its lock and records its end, unless it raises. The connections close
        after it."""
        self._runner.stop(self._client._binding.close)

    def _take(
        self, wrap: Callable[[Runner, AsyncHold], BlockingHold], start: Callable[[], Coroutine[Any, Any, AsyncHold]]
    ) -> BlockingHold:
        call = Call(self._runner, start)
        try:
            return wrap(self._runner, call.run())
        except BaseException:
            call.undo(_ticket.Hold._release_in_background)
            raise

    def _hold(
        self, wrap: Callable[[Runner, AsyncHold], BlockingHold], start: Callable[[], Coroutine[Any, Any, AsyncHold]]
    ) -> _Block[BlockingHold]:
        return _Block(self._holding, (wrap, start), {})

    def _holding(
        self, wrap: Callable[[Runner, AsyncHold], BlockingHold], start: Callable[[], Coroutine[Any, Any, AsyncHold]]
    ) -> Generator[BlockingHold, None, None]:
        call = Call(self._runner, start)
        process = os.getpid()
        ticket = None
        try:
            ticket = wrap(self._runner, call.run())
            ticket._ticket._enter_block()
            yield ticket
            was_held = os.getpid() != process or ticket._finish()
        except BaseException as error:
            if ticket is not None:
                ticket._ticket._is_in_block = False
            if os.getpid() == process:
                call.undo(_ticket.Hold._release_in_background)
                # The garbage collector raises GeneratorExit in any thread, also in the one that must answer.
                if ticket is not None and not isinstance(error, GeneratorExit):
                    ticket._finish()
            raise
        if not was_held:
            raise ticket._ticket._lock_lost()


class _Block(contextlib._GeneratorContextManager[BlockingHold]):
    """What ``contextmanager`` returns. That is a decorator too, so it needs the check of :meth:`Client.locked`."""

    def __call__(self, function: Function) -> Function:
        @functools.wraps(function)
        def run_checked(*args: Any, **kwargs: Any) -> Any:
            return completed(function(*args, **kwargs))

        return cast(Function, super().__call__(run_checked))


class _Hold:
    """One or more locks that are held until :meth:`remaining` is 0."""

    def __init__(self, runner: Runner, ticket: _ticket.Hold) -> None:
        self._runner = runner
        self._ticket = ticket

    @property
    def loss(self) -> Loss | None:
        """The reason why the lock was lost; None while it is held, and after a release in time. A loss is final."""
        return self._ticket.loss

    def wait_lost(self, timeout: float | None = None) -> Loss | None:
        """Waits until the lock is lost or released, for at most ``timeout`` seconds. Returns :attr:`loss`."""
        self._runner.run(lambda: _wait(self._ticket.lost, timeout))
        return self.loss

    def renew(self) -> None:
        """Starts a new lease under the same token, see :meth:`ticketing.Ticket.renew`."""
        self._runner.run(self._ticket.renew)

    def remaining(self) -> float:
        """Returns the seconds for which the lock is surely still held: 0 once it is lost or a release has started."""
        return self._ticket.remaining()

    def wait_lease_over(self, timeout: float) -> bool:
        """Waits until the lease is over, for at most ``timeout`` seconds. Returns whether it is."""
        self._runner.run(lambda: _wait(self._ticket.lease_over, timeout))
        return self._ticket._lease_left(True) == 0

    def release(self) -> ReleaseOutcome:
        """Releases the lock, see :meth:`ticketing.Ticket.release`. While a block or a job runs under the ticket, this
        raises ``RuntimeError``, and the lock stays held."""
        self._ticket._check_release()
        return self._runner.clean_up(self._ticket._end)

    def __repr__(self) -> str:
        return repr(self._ticket)

    def _finish(self) -> bool:
        self._ticket._is_in_block = False
        try:
            return self._runner.clean_up(self._ticket._finish)
        except (Closed, Indeterminate):
            return not self._ticket._lapse()


class Ticket(_Hold):
    """A lock that is held until :meth:`remaining` is 0."""

    def __init__(self, runner: Runner, ticket: _ticket.Ticket) -> None:
        super().__init__(runner, ticket)
        #: The lock's name.
        self.key = ticket.key
        #: The fencing token, see :attr:`ticketing.Ticket.token`.
        self.token = ticket.token
        #: The number of its permit, see :attr:`ticketing.Ticket.slot`.
        self.slot = ticket.slot
        #: The run, if ``once`` holds this ticket.
        self.run = ticket.run


class TicketSet(_Hold):
    """Several locks. They are lost when one of them is, and released together."""

    def __init__(self, runner: Runner, ticket: _ticket.TicketSet) -> None:
        super().__init__(runner, ticket)
        #: The fencing token of each key.
        self.tokens = ticket.tokens
        #: The slot of each key that has one.
        self.slots = ticket.slots


class Leadership(Ticket):
    """A won election, which renews itself. ``with`` runs a block like :meth:`Client.lock`, and then resigns."""

    def resign(self) -> ReleaseOutcome:
        """Gives the lost signal, and then lets the next candidate lead. A block raises no error for that."""
        self._ticket._check_process("release")
        return self._runner.clean_up(self._ticket._end)

    def __enter__(self) -> Self:
        self._ticket._enter_block()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if os.getpid() != self._ticket._process:
            return
        if kind is GeneratorExit:
            self._ticket._is_in_block = False
            # The garbage collector raises this in any thread, also in the one that must answer.
            with contextlib.suppress(Closed):
                self._runner.submit(self._ticket._release_in_background)
        elif not self._finish() and kind is None:
            raise self._ticket._lock_lost()


def current_ticket() -> Ticket:
    """Returns the ticket of the innermost running function that has the decorator ``locked`` or ``once``."""
    ticket = _CURRENT_TICKET.get(None)
    if ticket is None:
        raise LookupError("no function with the decorator Client.locked or Client.once is running")
    return ticket


async def _wait(until: Callable[[], Coroutine[Any, Any, object]], timeout: float | None) -> None:
    if timeout is not None:
        check_seconds("timeout", timeout)

    async def wait() -> None:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(until(), timeout)

    # From Python 3.12 on, `wait_for` needs a task.
    await asyncio.ensure_future(wait())


def _check_decorated(function: object) -> None:
    deferred = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if any(is_deferred(function) for is_deferred in deferred):
        raise TypeError(f"the body of {function!r} would run after the lock is released")


def _listed(keys: Iterable[str]) -> Iterable[str]:
    """Reads a lazy iterable in the caller's thread. In the client's thread it could delay renewals."""
    return keys if isinstance(keys, str) else list(keys)
