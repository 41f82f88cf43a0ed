"""The client for programs without an event loop.

::

    with ticketing.blocking.Client(["127.0.0.1:5225"], auth_token="secret") as client:
        with client.lock("order-1", wait=60, retry=True) as ticket:
            ...  # the work, with ticket.token as the fencing token of every write

A client has one thread, in which an event loop runs the asyncio client. That thread renews leases while the caller
works. All methods can be called from any thread, and in a forked child, which makes its own connections and renews
none of its parent's locks.

A native call that keeps the GIL stops the renewals, and the lock is lost if the call outlasts the lease. Give such work
a longer ``lease``, or run the program under ``ticketing lock``.

Share one client across the program. One that is garbage collected while open gives a ``ResourceWarning``, and closes
once its releases have ended. A ticket keeps its client open, and a renewed lock stays renewed.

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

from . import _threads
from ._api import client as _client
from ._api import settings as _settings
from ._api import ticket as _ticket
from ._api.help import shows
from ._backend import Holder, ReleaseOutcome, StickyGrant
from ._call.deferred import completed
from ._call.job import Job, OnceOptions
from ._call.once import OnceCall, Recorded
from ._call.request import Options, check_seconds
from ._errors import Closed, Indeterminate, LockTimeout, NotRecorded
from ._lease.grant import Loss
from ._runner import Call, Runner, may_wait

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    _Params = ParamSpec("_Params")

__all__ = ["Client", "Leadership", "Ticket", "TicketSet", "current_ticket"]

Function = TypeVar("Function", bound=Callable[..., Any])
AsyncHold = TypeVar("AsyncHold", bound=_ticket.Hold)
BlockingHold = TypeVar("BlockingHold", bound="_Hold")

#: Seconds between two polls of a check that waits for an overdue renewal.
_RENEWAL_POLL = 0.005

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
        self._client = client
        self._runner = client._binding.use_own_thread()

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> Self:
        """Returns a client that is configured like the command line, see :meth:`ticketing.Client.from_env`."""
        return cls(**_settings.from_environment(environ))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @shows(Options)
    def acquire(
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

        The lease is not renewed unless ``renew`` is True. So the call must say how long the work needs, with a
        ``work_budget``, a ``lease`` or ``renew=True``. An exception during the wait, such as ``KeyboardInterrupt``,
        withdraws the request.
        """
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

    @shows(Options)
    def lock(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float | None = None,
        work_budget: float | None = None,
        **options: Unpack[Options],
    ) -> contextlib._GeneratorContextManager[Ticket]:
        """Holds a lock while a block runs: ``with client.lock("key") as ticket``. :class:`ticketing.LockTimeout` is
        raised if others hold the lock until ``wait`` has passed.

        The lock is renewed for as long as the block runs, whatever its ``lease``. To limit the hold, pass ``max_hold``.
        The end of the block releases the lock, and ``ticket.release()`` inside the block raises ``RuntimeError``. A
        child that is forked in the block leaves the release to its parent.

        Nothing interrupts a block that has lost its lock, so check :attr:`Ticket.loss` before each step. Suppose that
        the cluster becomes unreachable. With the default lease of 30 s, ``ticket.loss`` is set 20 s after the last
        renewal. The work has the remaining 10 s, its work budget, to stop. When the block ends, the ``with`` statement
        raises :class:`ticketing.LockLost`, unless the block raises an exception of its own. If the lock was held
        throughout, the statement raises nothing, even if the release fails.

        Locks are not reentrant. A block that acquires its own key waits until ``wait`` has passed, or for ever, and the
        client logs a warning after 30 s. Each ``with`` needs its own call of ``lock``.
        """
        start = self._client._acquire_for_block
        return self._hold(Ticket, lambda: start(_ticket.Ticket, [key], wait, lease, work_budget, options))

    @shows(Options)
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

    @shows(OnceOptions)
    def once(
        self, key: str | Callable[..., str], **options: Unpack[OnceOptions]
    ) -> Callable[[Callable[_Params, Any]], Callable[_Params, Any]]:
        """Returns a decorator for a job that many processes call and one of them runs: once for each tick of
        ``schedule``, in each period ``per``, or for each ``id``.

        Suppose that three replicas call a nightly job at 02:00. One of them runs the function, and returns its result.
        The other two wait. When the function ends, the cluster records the run, and those two calls return None, as
        does every later call for that night. If the function raised an ``Exception``, its own caller gets that error,
        and the others raise :class:`ticketing.RunFailed`.

        A run gets no record if its runner dies, loses its lock, or ends with ``KeyboardInterrupt`` or ``SystemExit``.
        The next caller then runs the job again. Nothing interrupts a job that has lost its lock or reached
        ``max_hold``, so check ``current_ticket().loss`` before each step. The call raises :class:`ticketing.LockLost`
        when such a job returns.

        :meth:`ticketing.Client.once` describes outages, functions with parameters, and results that are futures.
        """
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
        """Waits until this caller leads, without a limit and across failovers. ``label`` tells the others who leads.
        Use the result as a block: ``with client.elect(key, label) as leadership``.

        The lease is renewed until the leader resigns or leaves that block, even if the caller hangs. If the leader
        dies, the next candidate takes over within ``lease`` seconds.

        With the default lease of 10 s, leadership counts as lost 6.7 s after the last renewal. The remaining 3.3 s are
        the ``work_budget``, which is a third of the lease unless set. Nothing interrupts the block, so check
        ``leadership.loss`` before each step. After a loss, the end of the block raises :class:`ticketing.LockLost`. One
        call wins one term, so call ``elect`` in a loop to stand again.
        """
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
        """Ends the calls that wait, finishes the releases and closes all connections. This takes at most 5 s. Closing
        releases no lock that is still held: renewal stops, and the lock ends with its lease.

        A running job of :meth:`once` is the exception. It keeps its lock, and is recorded if it returns. The
        connections close after it. ``close`` does not wait for the job.
        """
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

    _is_entered = False

    def __enter__(self) -> BlockingHold:
        if self._is_entered:
            raise RuntimeError(_client.ENTERED_TWICE)
        self._is_entered = True
        return super().__enter__()

    def __call__(self, function: Function) -> Function:
        @functools.wraps(function)
        def run_locked(*args: Any, **kwargs: Any) -> Any:
            with _Block(holding, arguments, {}):
                return completed(function(*args, **kwargs))

        if self._is_entered:
            raise RuntimeError(_client.ENTERED_TWICE)
        holding, arguments = self.func, self.args
        return cast(Function, run_locked)


class _Hold:
    """One or more locks that are held until :meth:`remaining` is 0."""

    def __init__(self, runner: Runner, ticket: _ticket.Hold) -> None:
        self._runner = runner
        self._ticket = ticket

    @property
    def loss(self) -> Loss | None:
        """The reason why the lock was lost. It is None while the lock is held, and after a release in time.

        This check sends no request, so you can make one before every step. With the default lease of 30 s, it reports a
        loss once renewals have failed for so long that only the work budget of 10 s is left. A loss is final.

        The check can wait in one case. Suppose that a pause, or a native call that keeps the GIL, has held up the
        renewal, and 8 s of the lease are left. The check then waits for the overdue renewal, which usually takes
        milliseconds. If half of the time left, here 4 s, passes without an answer, the lock is lost. If you have set a
        ``work_budget``, the check never waits, and reports a loss as soon as less than that is left.
        """
        return None if self.remaining() > 0 else self._ticket.loss

    def wait_lost(self, timeout: float | None = None) -> Loss | None:
        """Waits until the lock is lost or released, for at most ``timeout`` seconds. Then it checks and returns
        :attr:`loss`. Use it in place of ``time.sleep`` between the steps of a loop."""
        self._runner.run(lambda: _wait_lost(self._ticket, timeout))
        return self.loss

    def renew(self) -> None:
        """Starts a new lease under the same token, see :meth:`ticketing.Ticket.renew`."""
        self._runner.run(self._ticket.renew)

    def remaining(self) -> float:
        """Returns the seconds for which the lock is surely still held, including the work budget. The result is 0 once
        the lock is lost or a release has started. This checks for a loss, and can wait for a renewal as :attr:`loss`
        does."""
        ticket = self._ticket
        # The grant ends this wait: it is renewed, or lost once half of the time that was left has passed.
        while 0 < (left := ticket._peek_remaining()) <= ticket._grants[0].margin:
            if not (ticket._awaits_renewal() and may_wait()):
                return ticket.remaining()
            # Unlike `time.sleep`, this lets the client's thread run if eventlet has patched only threads.
            pause, _ = _threads.latch()
            pause(timeout=_RENEWAL_POLL)
        return left

    def release(self) -> ReleaseOutcome:
        """Releases the lock, see :meth:`ticketing.Ticket.release`. While a block or a job runs under the ticket, this
        raises ``RuntimeError``, and the lock stays held."""
        self._ticket._check_release()
        return self._runner.clean_up(self._ticket._release_unchecked)

    def __repr__(self) -> str:
        return repr(self._ticket)

    def _finish(self) -> bool:
        self._ticket._is_in_block = False
        try:
            return self._runner.clean_up(self._ticket._release_after_work)
        except (Closed, Indeterminate):
            return not self._ticket._loss_before_release()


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
        return self._runner.clean_up(self._ticket._release_unchecked)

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


async def _wait_lost(ticket: _ticket.Hold, timeout: float | None) -> None:
    if timeout is not None:
        check_seconds("timeout", timeout)

    async def wait() -> None:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(ticket.lost(), timeout)

    # From Python 3.12 on, `wait_for` needs a task.
    await asyncio.ensure_future(wait())


def _check_decorated(function: object) -> None:
    deferred = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if any(is_deferred(function) for is_deferred in deferred):
        raise TypeError(f"the body of {function!r} would run after the lock is released")


def _listed(keys: Iterable[str]) -> Iterable[str]:
    """Reads a lazy iterable in the caller's thread. In the client's thread it could delay renewals."""
    return keys if isinstance(keys, str) else list(keys)
