"""Keeps retrying the releases and withdrawals that got no reply in their first 5 s, for calls with ``retry``.

Suppose that a holder finishes during an outage. Its release fails, and the key would stay locked for the rest of its
lease. So ``remote.py`` adds the release to this *backlog*, which repeats it until a leader replies. The request names
the call's *claim*, a secret that no other call has. So however late it arrives, it cannot end another call's grant. A
*withdrawal* is the same request without a token, for a call that failed and may have been granted the lock.

Sticky locks and runs never enter the backlog: a late release could overtake the finish of a run, which would then have
no record. Neither closing nor the program's exit waits for the backlog. A forked child starts with an empty one.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable

from .._errors import Error
from .claim import Claim

#: Seconds for which a request is retried. This is well above the longest lease, because a lease does not run while
#: there is no leader.
BACKLOG_TIMEOUT = 600.0

#: The maximum number of waiting requests: as many as the locks that a cluster can hold.
BACKLOG_MAX = 65_536

#: The maximum number of requests in flight. A server handles 512 releases and renewals at a time, and the backlog must
#: leave room for the renewals.
IN_FLIGHT_MAX = 64

_log = logging.getLogger("ticketing")


class Backlog:
    """A queue, and the tasks that empty it. ``send`` gets a claim, a token and a deadline, and repeats that request
    until it has a reply."""

    def __init__(self, send: Callable[[Claim, int, float], Awaitable[object]]) -> None:
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[tuple[Claim, int, float]] = deque()
        self._senders: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def add(self, claim: Claim, token: int) -> bool:
        """Queues a release that has failed, or with token 0 a withdrawal. Returns False if it will not be retried."""
        if not claim.has_backlog or self._is_closed or len(self._waiting) >= BACKLOG_MAX:
            return False
        self._waiting.append((claim, token, self._loop.time() + BACKLOG_TIMEOUT))
        self._senders = {sender for sender in self._senders if not sender.done()}
        if len(self._senders) < IN_FLIGHT_MAX:
            self._senders.add(self._loop.create_task(self._drain()))
        return True

    def is_waiting(self) -> bool:
        """Returns whether a request has yet to be sent."""
        return bool(self._waiting)

    async def _drain(self) -> None:
        """Runs in each sender task: sends one request at a time, until the queue is empty."""
        while self._waiting:
            claim, token, deadline = self._waiting.popleft()
            try:
                await self._send(claim, token, deadline)
            except Error as error:
                _log.warning("gave up releasing %r; its lease will end it: %s", claim.key.decode(), error)

    def close(self) -> set[asyncio.Task[None]]:
        """Drops all requests, and returns the tasks that it has cancelled."""
        self._is_closed = True
        self._waiting.clear()
        for sender in self._senders:
            sender.cancel()
        return self._senders
