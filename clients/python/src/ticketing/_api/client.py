"""The client for programs that use asyncio: it checks arguments and turns grants into tickets."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import math
import os
import ssl
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar, cast

from .._backend import WATCH_WAIT, Backend, Holder, ReleaseOutcome
from .._call import acquiring as _acquiring
from .._call import request as _request
from .._call.remote import Remote
from .._call.request import Options
from .._errors import Busy, Closed, Forbidden, InsufficientLease, LockTimeout
from . import settings as _settings
from .ticket import Leadership, MultiTicket, Ticket, holding

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

#: Seconds before a watch is retried at a server that has too many.
WATCH_RETRY_PAUSE = 1.0

AsyncFunction = TypeVar("AsyncFunction", bound=Callable[..., Awaitable[Any]])

_CURRENT_TICKET: contextvars.ContextVar[Ticket] = contextvars.ContextVar("ticketing.current_ticket")

_CLIENTS: weakref.WeakSet[Client] = weakref.WeakSet()

#: The state that a forked child inherited. It is never collected: its finalizers would unregister the parent's
#: sockets from the epoll instance that both processes share.
_INHERITED: list[object] = []


class Client:
    """A client of one server or cluster.

    ``addresses`` are those of all nodes, each as ``host:port`` and spelled as in the cluster's own configuration.
    ``tls`` turns TLS on. With ``follow_leader`` the client also dials a leader that a node names, so one address is
    enough. The nodes then decide where it connects; without TLS, so can an attacker on the path.

    It connects at its first use, and belongs to that event loop until the loop is closed. A forked child makes its
    own connections. Close it, or use it with ``async with``.
    """

    def __init__(
        self,
        addresses: Iterable[str],
        *,
        auth_token: str | bytes = b"",
        tls: ssl.SSLContext | None = None,
        follow_leader: bool = False,
    ) -> None:
        settings = _settings.check(addresses, auth_token, tls, follow_leader)
        self._set_up(lambda: Remote(settings))

    def _set_up(self, create_backend: Callable[[], Backend]) -> None:
        self._create_backend = create_backend
        self._bound: tuple[asyncio.AbstractEventLoop, Backend] | None = None
        self._is_closed = False
        _CLIENTS.add(self)

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> Self:
        """Returns a client that is configured like the command line: by ``TICKETING_ADDRS``, ``TICKETING_AUTH_TOKEN``
        or ``TICKETING_AUTH_TOKEN_FILE``, ``TICKETING_CA`` and ``TICKETING_FOLLOW``. Without them it uses the addresses
        of ``ticketing dev``. A bad value raises :class:`ValueError`."""
        return cls(**_settings.from_environment(environ))

    async def __aenter__(self) -> Self:
        self._backend()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def acquire(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float = 30.0,
        work_budget: float = 0.0,
        **options: Unpack[Options],
    ) -> Ticket:
        """Acquires the lock ``key``.

        All durations are in seconds, fractions rounded up. ``wait`` (0 to 255) is the time limit of the
        whole call, connecting included. The server counts whole seconds, so the call can end up to a second
        later. 0 is one immediate try. ``lease`` (1 to 250) is the longest duration of the grant. If less than
        ``work_budget`` is left of it when the grant comes, the lock is given back.

        :class:`Options` lists the further arguments. With ``retry`` the wait may be longer, or None for no limit. With
        ``renew`` the work budget is the longest step between two checks of the ticket.

        Cancelling the call withdraws the request. A grant that comes all the same is given back.
        """
        name = _request.check_key(key)
        request = _request.check(asyncio.get_running_loop().time(), wait, lease, work_budget, options)
        return await _acquiring.acquire(Ticket, self._backend, [name], request)

    async def try_acquire(
        self, key: str, *, lease: float = 30.0, work_budget: float = 0.0, **options: Unpack[Options]
    ) -> Ticket | None:
        """Acquires the lock if it is free. Returns None if others hold it."""
        try:
            return await self.acquire(key, wait=0, lease=lease, work_budget=work_budget, **options)
        except LockTimeout:
            return None

    @contextlib.asynccontextmanager
    async def lock(
        self,
        key: str,
        *,
        wait: float | None = 10.0,
        lease: float = 30.0,
        work_budget: float = 0.0,
        **options: Unpack[Options],
    ) -> AsyncIterator[Ticket]:
        """Holds a lock while a block runs: ``async with client.lock("key") as ticket``.

        The block is cancelled when the lock is lost, and :class:`LeaseOver` is raised. :class:`LockLost` is
        raised if the block was done, but another client may have held the lock before its end. The block may
        release the ticket early.
        """
        ticket = await self.acquire(key, wait=wait, lease=lease, work_budget=work_budget, **options)
        async with holding(ticket):
            yield ticket

    @contextlib.asynccontextmanager
    async def try_lock(
        self, key: str, *, lease: float = 30.0, work_budget: float = 0.0, **options: Unpack[Options]
    ) -> AsyncIterator[Ticket | None]:
        """Like :meth:`lock`, but the block gets None at once if others hold the lock."""
        ticket = await self.try_acquire(key, lease=lease, work_budget=work_budget, **options)
        if ticket is None:
            yield None
        else:
            async with holding(ticket):
                yield ticket

    def locked(
        self,
        key: str | Callable[..., str],
        *,
        wait: float | None = 10.0,
        lease: float = 30.0,
        work_budget: float = 0.0,
        **options: Unpack[Options],
    ) -> Callable[[AsyncFunction], AsyncFunction]:
        """Returns a decorator that runs a coroutine function under :meth:`lock`. ``key`` may be a function of the
        same arguments. :func:`current_ticket` returns the ticket."""

        def decorate(function: AsyncFunction) -> AsyncFunction:
            if not inspect.iscoroutinefunction(function):
                raise TypeError(f"{function!r} is not a coroutine function: use ticketing.blocking.Client")

            @functools.wraps(function)
            async def run_locked(*args: Any, **kwargs: Any) -> Any:
                name = key if isinstance(key, str) else key(*args, **kwargs)
                async with self.lock(name, wait=wait, lease=lease, work_budget=work_budget, **options) as ticket:
                    outer = _CURRENT_TICKET.set(ticket)
                    try:
                        return await function(*args, **kwargs)
                    finally:
                        _CURRENT_TICKET.reset(outer)

            return cast(AsyncFunction, run_locked)

        return decorate

    async def acquire_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float = 30.0,
        work_budget: float = 0.0,
        **options: Unpack[Options],
    ) -> MultiTicket:
        """Acquires up to 16 locks within one wait, or none. Callers cannot deadlock, in whatever order they name the
        keys. The options are those of :meth:`acquire`, and apply to each key."""
        names = _request.check_keys(keys)
        request = _request.check(asyncio.get_running_loop().time(), wait, lease, work_budget, options)
        return await _acquiring.acquire(MultiTicket, self._backend, names, request)

    @contextlib.asynccontextmanager
    async def lock_all(
        self,
        keys: Iterable[str],
        *,
        wait: float | None = 10.0,
        lease: float = 30.0,
        work_budget: float = 0.0,
        **options: Unpack[Options],
    ) -> AsyncIterator[MultiTicket]:
        """Like :meth:`lock`, for the locks of :meth:`acquire_all`."""
        tickets = await self.acquire_all(keys, wait=wait, lease=lease, work_budget=work_budget, **options)
        async with holding(tickets):
            yield tickets

    async def elect(self, key: str, label: str, *, lease: float = 10.0) -> Leadership:
        """Waits, without a limit and across failovers, until this caller leads. ``label`` tells the others who that
        is, for example by an address. If the leader dies, the next candidate takes over within ``lease``."""
        name = _request.check_key(key)
        options = Options(label=label, renew=True, retry=True)
        request = _request.check(asyncio.get_running_loop().time(), None, lease, 0, options)
        while True:
            # The process may have been paused as the grant arrived.
            with contextlib.suppress(InsufficientLease):
                return await _acquiring.acquire(Leadership, self._backend, [name], request)

    async def holders(self, key: str, *, timeout: float = 5.0) -> list[Holder]:
        """Returns the holders of a lock, the oldest first. The list may be outdated: only a ticket proves a lock."""
        name = _request.check_key(key)
        deadline = asyncio.get_running_loop().time() + _request.check_timeout(timeout)
        _, holders = await self._backend().poll(name, 0, 0, deadline)
        return holders

    async def leader(self, key: str, *, timeout: float = 5.0) -> Holder | None:
        """Returns the winner of the election ``key``, or None while there is none."""
        return next(iter(await self.holders(key, timeout=timeout)), None)

    async def watch(self, key: str) -> AsyncGenerator[list[Holder], None]:
        """Yields the holders of a lock now and after each change, also across failovers. Quick changes may be merged,
        but the newest state always arrives."""
        name, known = _request.check_key(key), 0
        while True:
            try:
                version, holders = await self._backend().poll(name, known, WATCH_WAIT, math.inf)
            except Forbidden:
                raise
            except Busy:
                await asyncio.sleep(WATCH_RETRY_PAUSE)
                continue
            if version != known:
                known = version
                yield holders

    async def watch_leader(self, key: str) -> AsyncGenerator[Holder | None, None]:
        """Yields the winner of the election ``key`` now and after each change; None while there is none."""
        async for holders in self.watch(key):
            yield next(iter(holders), None)

    async def release(self, key: str, token: int) -> ReleaseOutcome:
        """Releases a grant by its token. It is tried for 5 s."""
        name, number = _request.check_key(key), _request.check_token(token)
        return await asyncio.shield(self._backend().release(name, number))

    async def wait_ready(self, timeout: float = 5.0) -> None:
        """Returns once a leader has answered a request that changes nothing. Otherwise it raises the error that
        names the cause, after ``timeout`` seconds at the latest. Calls work without this."""
        _request.check_timeout(timeout)
        await self._backend().wait_ready(timeout)

    async def close(self) -> None:
        """Ends the calls that wait, finishes the releases and withdrawals, and closes all connections. This takes at
        most 5 s. Locks that are still held are no longer renewed, and end with their leases."""
        try:
            if self._bound is not None and not self._is_closed:
                await self._backend().close()
        finally:
            self._is_closed = True

    def _backend(self) -> Backend:
        """Returns the backend of the running event loop."""
        if self._is_closed:
            raise Closed("the client is closed")
        loop = asyncio.get_running_loop()
        if self._bound is not None:
            bound_loop, backend = self._bound
            if bound_loop is loop:
                return backend
            if not bound_loop.is_closed():
                raise RuntimeError("the client belongs to another event loop: create one client for each loop")
            backend.abandon()
        self._bound = loop, self._create_backend()
        return self._bound[1]


def current_ticket() -> Ticket:
    """Returns the ticket of the innermost running function that has the decorator :meth:`Client.locked`."""
    ticket = _CURRENT_TICKET.get(None)
    if ticket is None:
        raise LookupError("no function with the decorator Client.locked is running")
    return ticket


def _unbind_in_child() -> None:
    for client in _CLIENTS:
        if client._bound is not None:
            _INHERITED.append(client._bound)
            client._bound = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_unbind_in_child)
