"""Opens TCP connections in any event loop, and keeps them out of forked children.

The addresses of a host are raced here because uvloop lacks asyncio's ``happy_eyeballs_delay``.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import weakref
from typing import Any

from .. import _threads

#: Seconds after which the next address of a host is tried as well.
EYEBALLS_DELAY = 0.25

_SOCKETS: weakref.WeakSet[socket.socket] = weakref.WeakSet()


async def connect(host: str, port: int) -> socket.socket:
    """Returns a connection to the first address of the host that accepts one."""
    loop = asyncio.get_running_loop()
    untried = await _resolve(host, port)
    attempts: set[asyncio.Task[socket.socket]] = set()
    failure: BaseException = OSError("the host has no address")
    try:
        while untried or attempts:
            if untried:
                family, _, _, _, target = untried.pop(0)
                attempts.add(loop.create_task(_attempt(family, target)))
            delay = EYEBALLS_DELAY if untried else None
            done, _ = await asyncio.wait(attempts, timeout=delay, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                attempts.remove(attempt)
                error = attempt.exception()
                if error is None:
                    return attempt.result()
                failure = error
        raise failure
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result().close()


async def _resolve(host: str, port: int) -> list[Any]:
    """Uses a thread of its own. The application may keep the loop's executor busy, and no executor accepts work once
    the main thread has returned."""
    getaddrinfo = _threads.original("socket", "getaddrinfo")
    with contextlib.suppress(socket.gaierror):
        return list(getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
    loop = asyncio.get_running_loop()
    found: asyncio.Future[list[Any] | Exception] = loop.create_future()

    def look_up() -> None:
        try:
            result = getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except (OSError, ValueError) as error:
            result = error
        # The loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(lambda: None if found.done() else found.set_result(result))

    try:
        _threads.start("ticketing-resolver", look_up)
    except RuntimeError:
        # Some versions of Python start no thread once the main thread has returned.
        look_up()
    result = await found
    if isinstance(result, Exception):
        raise result
    return result


async def _attempt(family: int, target: Any) -> socket.socket:
    connection = socket.socket(family, socket.SOCK_STREAM)
    _SOCKETS.add(connection)
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Lets the system notice that the host of a quiet connection is gone.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (("TCP_KEEPIDLE", 30), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        await asyncio.get_running_loop().sock_connect(connection, target)
    except BaseException:
        connection.close()
        raise
    return connection


def _drop_inherited() -> None:
    """A child's copy of a socket would keep the parent's session open after the parent has gone. The descriptors
    are replaced, not closed, so that the objects that still name them cannot touch a file that reuses the number."""
    with open(os.devnull, "rb") as nothing:
        for connection in _SOCKETS:
            if connection.fileno() >= 0:
                os.dup2(nothing.fileno(), connection.fileno(), inheritable=False)
    _SOCKETS.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_drop_inherited)
