"""Tries the IP addresses of one name side by side, as in RFC 8305 ("Happy Eyeballs").

Each *dial*, which is one try to connect to a node, uses this. Otherwise a first address that never replies would use up
the time of every dial. Unlike in the RFC and in asyncio, an address wins only when its handshake is complete, because a
frozen server or a proxy without a backend still accepts connections.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine
from typing import Any

from .sockets import Target

#: The maximum number of addresses that one dial tries.
ADDRESSES_MAX = 64

#: Seconds before the next address is tried. With many addresses it is less, so that all start within half the timeout.
ATTEMPT_DELAY = 0.25


async def race(
    targets: list[Target], timeout: float, try_target: Callable[[Target], Coroutine[Any, Any, bool]]
) -> None:
    """Starts ``try_target`` for one target after another, without waiting for the earlier ones. It stops when one
    returns True, all have failed or the time has expired, and then cancels the rest."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    untried = _alternate_families(targets)[:ADDRESSES_MAX]
    delay = min(ATTEMPT_DELAY, timeout / 2 / max(1, len(untried)))
    running: set[asyncio.Task[bool]] = set()
    try:
        while (untried or running) and loop.time() < deadline:
            if untried:
                running.add(loop.create_task(try_target(untried.pop(0))))
            pause = delay if untried else deadline - loop.time()
            # A failure also ends this wait, so the next address starts without delay.
            done, running = await asyncio.wait(running, timeout=pause, return_when=asyncio.FIRST_COMPLETED)
            if any(task.result() for task in done):
                return
    finally:
        for task in running:
            task.cancel()
        if running:
            await asyncio.wait(running)


def _alternate_families(targets: list[Target]) -> list[Target]:
    """Interleaves IPv6 and IPv4, and keeps the resolver's order within each. So a family that does not work costs a
    single delay."""
    preferred = [target for target in targets if target.family == targets[0].family]
    others = [target for target in targets if target.family != targets[0].family]
    return [target for pair in itertools.zip_longest(preferred, others) for target in pair if target is not None]
