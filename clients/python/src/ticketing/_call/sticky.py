"""Acquires and releases sticky locks, which belong to a holder name and outlive their process.

A caller may die while it waits, and must not leave a lock behind that lasts for months. So an acquire has three steps:

1. If the name already holds the key, extend that grant and return it.
2. Otherwise wait for a *short grant*: an ordinary one with a lease of 10 s.
3. *Convert* the short grant into a sticky one. That removes its *claim*, the secret under which it was acquired. So
   withdrawing the claim after a failure is always safe: it ends the short grant or nothing.

Suppose that a release is delayed in the network. Its caller gives up, repeats it, and acquires again under the same
name. The delayed release must not end that new grant. So a release first looks up the token of the name's grant, and
releases only the grant with that token.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math

from .._backend import Backend, ReleaseOutcome, StickyGrant
from .._connection import wire
from .._errors import Forbidden, HeldByName, Indeterminate, LockLost, timed_out
from .request import TRY_TIMEOUT, Request, check_key, check_seconds

#: The lease of the short grant, in seconds.
SHORT_LEASE = 10

_log = logging.getLogger("ticketing")


def by_name(op: str, key: str, holder: str, lease: float | None = None) -> wire.Command:
    """Checks the arguments, and returns a command for a name's grant. ``op`` is "s" to extend the grant, or "x" to
    release it. Without ``lease``, an extension uses the grant's own lease."""
    if not isinstance(holder, str):
        raise TypeError(f"a holder is a str, not {type(holder).__name__}")
    name = holder.encode()
    if not 1 <= len(name) <= wire.HOLDER_BYTES_MAX or " " in holder or "\n" in holder:
        raise ValueError(f"a holder has 1 to {wire.HOLDER_BYTES_MAX} bytes and no space or newline: {holder!r}")
    if lease is not None and lease != math.inf and not 0 < check_seconds("lease", lease) <= wire.STICKY_SECONDS_MAX:
        raise ValueError(f"lease must be 1 to {wire.STICKY_SECONDS_MAX} seconds, or math.inf, not {lease}")
    seconds = wire.FOREVER if lease == math.inf else math.ceil(lease or 0)
    # A reply has attributes only if its request had one. An extension needs them for its slot, or for the message of a
    # refusal.
    return wire.Command(op, check_key(key), name, seconds, attributes=wire.DETAILS if op == "s" else {})


async def acquire(backend: Backend, command: wire.Command, request: Request) -> StickyGrant:
    """Returns the name's sticky grant. ``command`` describes that grant, and ``request`` the wait for the short one."""
    if not command.seconds:
        raise ValueError("a sticky lock needs a lease: math.inf has no end")
    with backend.acquiring():
        try:
            return await _acquire(backend, command, request._replace(holder=command.name))
        except Indeterminate as error:
            raise Indeterminate(f"{error}: repeat the call, or release by name") from error


async def _acquire(backend: Backend, command: wire.Command, request: Request) -> StickyGrant:
    """Runs the three steps, and starts over if another call with the same name or an expiry gets in between."""
    now, deadline = asyncio.get_running_loop().time, request.deadline
    while True:
        # Step 1. `LockLost` means that the name does not hold the key.
        with contextlib.suppress(LockLost):
            return await _reacquire(backend, command.as_acquire(request.limit), deadline)
        # Once the wait has expired, the call gets one last immediate try.
        if now() >= request.deadline:
            if request.is_immediate:
                raise timed_out(command.key)
            request = request._replace(is_immediate=True, deadline=now() + TRY_TIMEOUT)
        # Steps 2 and 3. Start over if the name has got the key meanwhile (`HeldByName`), or if the short grant has
        # ended without being converted (`LockLost`).
        with contextlib.suppress(HeldByName, LockLost):
            short = await backend.acquire(command.key, request)
            try:
                convert = command._replace(token=short.token, claim=short.claim.secret)
                return await backend.stick(convert, now() + max(short.remaining(), TRY_TIMEOUT))
            except BaseException as error:
                # Unless the server has reported its end, the short grant may still block the key.
                if not isinstance(error, LockLost):
                    short.claim.withdraw_if_open()
                raise
        # Step 1 needs time for its reply, even if the wait has expired.
        deadline = max(request.deadline, now() + TRY_TIMEOUT)


async def _reacquire(backend: Backend, command: wire.Command, deadline: float) -> StickyGrant:
    """Extends and returns the grant that the name already has. That grant must be at least as strict as the acquire: a
    shared one, for example, does not satisfy an exclusive acquire."""
    try:
        return await backend.stick(command, deadline)
    except HeldByName:
        name, key = command.name.decode(), command.key.decode()
        mode = "a less strict mode (shared, or with more permits)"
        raise Forbidden(f"{name!r} already holds {key!r} in {mode}: release it first") from None


async def release(backend: Backend, command: wire.Command) -> ReleaseOutcome:
    """Releases the name's grant. If ``command`` has a token other than 0, the grant must have that token."""
    now = asyncio.get_running_loop().time
    try:
        token = await backend.look_up(command.key, command.name, now() + TRY_TIMEOUT)
    except HeldByName:
        _log.warning(
            "%r holds %r under another identity, so this release did nothing: "
            "use that identity's token, or release it by force",
            command.name.decode(),
            command.key.decode(),
        )
        return ReleaseOutcome.NOT_CURRENT
    if token is None or command.token not in (0, token):
        return ReleaseOutcome.NOT_CURRENT
    try:
        return await backend.unstick(command._replace(token=token), now() + TRY_TIMEOUT)
    except Indeterminate as error:
        remedy = "repeat release_sticky until it has an answer, and only then acquire under that name again"
        raise Indeterminate(f"{error}: {remedy}") from error
