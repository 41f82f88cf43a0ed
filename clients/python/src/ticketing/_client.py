"""The client for programs that use asyncio: it checks arguments and turns grants into tickets."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import math
import operator
import os
import ssl
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar, cast

from . import _settings, _wire
from ._backend import Backend, ReleaseOutcome
from ._connections import Connections
from ._errors import Closed, InsufficientLease, LockTimeout
from ._ticket import Ticket, holding

if TYPE_CHECKING:
    from typing_extensions import Self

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
        self._set_up(lambda: Connections(settings))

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

    async def acquire(self, key: str, *, wait: float = 10.0, lease: float = 30.0, work_budget: float = 0.0) -> Ticket:
        """Acquires the lock ``key``.

        All durations are in seconds, fractions rounded up. ``wait`` (0 to 255) is the time limit of the
        whole call, connecting included. The server counts whole seconds, so the call can end up to a second
        later. 0 is one immediate try. ``lease`` (1 to 250) is the longest duration of the grant. If less than
        ``work_budget`` is left of it when the grant comes, the lock is given back.

        Cancelling the call withdraws the request. A grant that comes all the same is given back.
        """
        name = _check_key(key)
        wait_s = _whole_seconds("wait", wait, 0, _wire.WAIT_SECONDS_MAX)
        lease_s = _whole_seconds("lease", lease, 1, _wire.LEASE_SECONDS_MAX)
        if work_budget > lease_s:
            raise ValueError("the lease does not cover the work budget")
        ticket = Ticket(self._backend, await self._backend().acquire(name, wait_s, lease_s))
        remaining = ticket.remaining()
        if remaining <= 0 or remaining < work_budget:
            ticket._release_in_background()
            raise InsufficientLease("too little was left of the lease when the grant came")
        return ticket

    async def try_acquire(self, key: str, *, lease: float = 30.0, work_budget: float = 0.0) -> Ticket | None:
        """Acquires the lock if it is free. Returns None if others hold it."""
        try:
            return await self.acquire(key, wait=0, lease=lease, work_budget=work_budget)
        except LockTimeout:
            return None

    @contextlib.asynccontextmanager
    async def lock(
        self, key: str, *, wait: float = 10.0, lease: float = 30.0, work_budget: float = 0.0
    ) -> AsyncIterator[Ticket]:
        """Holds a lock while a block runs: ``async with client.lock("key") as ticket``.

        The block is cancelled when the lease is over, and :class:`LeaseOver` is raised. :class:`LockLost` is
        raised if the block was done, but another client may have held the lock before its end. The block may
        release the ticket early.
        """
        ticket = await self.acquire(key, wait=wait, lease=lease, work_budget=work_budget)
        async with holding(ticket):
            yield ticket

    @contextlib.asynccontextmanager
    async def try_lock(
        self, key: str, *, lease: float = 30.0, work_budget: float = 0.0
    ) -> AsyncIterator[Ticket | None]:
        """Like :meth:`lock`, but the block gets None at once if others hold the lock."""
        ticket = await self.try_acquire(key, lease=lease, work_budget=work_budget)
        if ticket is None:
            yield None
        else:
            async with holding(ticket):
                yield ticket

    def locked(
        self, key: str | Callable[..., str], *, wait: float = 10.0, lease: float = 30.0, work_budget: float = 0.0
    ) -> Callable[[AsyncFunction], AsyncFunction]:
        """Returns a decorator that runs a coroutine function under :meth:`lock`. ``key`` may be a function of the
        same arguments. :func:`current_ticket` returns the ticket."""

        def decorate(function: AsyncFunction) -> AsyncFunction:
            if not inspect.iscoroutinefunction(function):
                raise TypeError(f"{function!r} is not a coroutine function: use ticketing.blocking.Client")

            @functools.wraps(function)
            async def run_locked(*args: Any, **kwargs: Any) -> Any:
                name = key if isinstance(key, str) else key(*args, **kwargs)
                async with self.lock(name, wait=wait, lease=lease, work_budget=work_budget) as ticket:
                    outer = _CURRENT_TICKET.set(ticket)
                    try:
                        return await function(*args, **kwargs)
                    finally:
                        _CURRENT_TICKET.reset(outer)

            return cast(AsyncFunction, run_locked)

        return decorate

    async def release(self, key: str, token: int) -> ReleaseOutcome:
        """Releases a grant by its token. It is tried for 5 s."""
        name, number = _check_key(key), _check_token(token)
        return await asyncio.shield(self._backend().release(name, number))

    async def wait_ready(self, timeout: float = 5.0) -> None:
        """Returns once a leader has answered a request that changes nothing. Otherwise it raises the error that
        names the cause, after ``timeout`` seconds at the latest. Calls work without this."""
        if not 0 < timeout < math.inf:
            raise ValueError(f"timeout must be a positive number of seconds, not {timeout}")
        await self._backend().wait_ready(timeout)

    async def close(self) -> None:
        """Ends the calls that wait, finishes the releases and closes all connections. This takes at most 5 s.
        Locks that are still held end with their leases."""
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


def _check_key(key: str) -> bytes:
    if not isinstance(key, str):
        raise TypeError(f"a key is a str, not {type(key).__name__}")
    name = key.encode()
    if not 1 <= len(name) <= _wire.KEY_BYTES_MAX or any(byte in b" \r\n" for byte in name):
        raise ValueError(f"a key has 1 to {_wire.KEY_BYTES_MAX} bytes and no space or line end: {key!r}")
    return name


def _check_token(token: int) -> int:
    try:
        number = operator.index(token)
    except TypeError:
        raise TypeError(f"a token is an int, not {type(token).__name__}") from None
    if not 0 <= number < 2**64:
        raise ValueError(f"a token is an unsigned 64-bit number, not {number}")
    return number


def _whole_seconds(what: str, seconds: float, minimum: int, maximum: int) -> int:
    if not 0 <= seconds <= maximum or math.ceil(seconds) < minimum:
        raise ValueError(f"{what} must be {minimum} to {maximum} seconds, not {seconds}")
    return math.ceil(seconds)


def _unbind_in_child() -> None:
    for client in _CLIENTS:
        if client._bound is not None:
            _INHERITED.append(client._bound)
            client._bound = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_unbind_in_child)
