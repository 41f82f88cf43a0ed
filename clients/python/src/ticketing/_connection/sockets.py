"""Resolves names and opens the TCP connections to a node, in any event loop.

It also keeps a list of the sockets that it has opened, so that a forked child can let go of its copies.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
import weakref
from typing import Any, NamedTuple

from .. import _forks, _threads

#: Seconds that resolving a name may take. If a host's first name server is down, the second is asked only after 5 s.
RESOLVE_TIMEOUT = 30.0

#: For each socket: the identity of its file when it was opened, and the id of its event loop. See ``_drop_inherited``.
_SOCKETS: weakref.WeakKeyDictionary[socket.socket, tuple[os.stat_result, int]] = weakref.WeakKeyDictionary()


class Target(NamedTuple):
    """One of the addresses of a name."""

    family: int
    address: Any


async def resolve(host: str, port: int) -> list[Target]:
    return [Target(family, address) for family, _, _, _, address in await _getaddrinfo(host, port)]


async def _getaddrinfo(host: str, port: int) -> list[Any]:
    """Resolves a name in a thread of its own. The loop's executor will not do: the application may keep it busy, and no
    executor accepts work once the main thread has returned."""
    getaddrinfo = _threads.original("socket", "getaddrinfo")
    # An IP address needs no name server, and so no thread.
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
            loop.call_soon_threadsafe(found.set_result, result)

    try:
        _threads.start("ticketing-resolver", look_up)
    except RuntimeError:
        # Some versions of Python start no thread once the main thread has returned.
        look_up()
    await asyncio.wait([found], timeout=RESOLVE_TIMEOUT)
    result = found.result() if found.done() else TimeoutError("resolving the name timed out")
    if isinstance(result, Exception):
        raise result
    return result


async def connect(target: Target) -> socket.socket:
    """Returns a non-blocking socket that is connected to ``target``."""
    connection = socket.socket(target.family, socket.SOCK_STREAM)
    # This fails on Windows, which has no forks.
    with contextlib.suppress(OSError):
        _SOCKETS[connection] = os.fstat(connection.fileno()), id(asyncio.get_running_loop())
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Lets the system notice that the host of a quiet connection is gone.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (("TCP_KEEPIDLE", 30), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        await asyncio.get_running_loop().sock_connect(connection, target.address)
    except BaseException:
        connection.close()
        raise
    return connection


def reset_on_close(connection: socket.socket) -> None:
    """Makes the kernel discard unsent bytes when the socket is closed. Does nothing if it is closed already."""
    with contextlib.suppress(OSError, ValueError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def _drop_inherited() -> None:
    """Runs in a forked child, and points the descriptors of the parent's sockets at the null device.

    The child's copy of a socket would keep the parent's session open after the parent has gone. The descriptors are
    replaced and not closed, because socket objects still have their numbers, and could touch a file that reuses one."""
    for connection, (file, loop) in list(_SOCKETS.items()):
        # Skip the sockets of the parent's loop if this child is running that loop, as it can be at its first call after
        # a fork that ran no hooks. The loop could not unregister a replaced socket, and would spin on its EOF.
        if loop == id(asyncio._get_running_loop()):
            continue
        # If the fork ran no hooks, as in uWSGI, this runs only at the child's first call. By then the child may have
        # closed the descriptor and reused its number, so check that it is still the same file.
        with contextlib.suppress(OSError):
            if os.path.samestat(file, os.fstat(connection.fileno())):
                with open(os.devnull, "rb") as nothing:
                    os.dup2(nothing.fileno(), connection.fileno(), inheritable=False)
    _SOCKETS.clear()


_forks.on_fork(_drop_inherited)
