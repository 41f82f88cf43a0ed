"""Renews a lease in the background.

Faults handled:

- The leader fails. A renewal starts after a third of the lease, which leaves two thirds to find the next leader.
- The program forgets its ticket. The ticket is referenced weakly, so its lock ends with the lease.
- An operator releases the lock by force. A watch shows that the token is gone, and a renewal confirms it at once. The
  watch alone proves nothing, as a deposed leader may have answered it. Only exclusive locks are watched: n holders of a
  shared one would each receive n entries at every change.

Between two renewals there is only a timer of the event loop. A forked child never runs that loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable

from .._backend import WATCH_WAIT, Backend
from .._call.request import Request
from .._errors import Closed, Error
from .grant import Grant

#: Seconds for which a lock is held before it is watched. Most locks are released earlier.
WATCH_AFTER = 1.0

#: Seconds between two polls of a ticket's watch.
WATCH_PAUSE = 0.1

#: Seconds before a renewal that failed is retried.
RETRY_PAUSE = 0.2

_log = logging.getLogger("ticketing")


class Renewal:
    """Renews one grant until it is lost, ``is_wanted`` returns False, or :meth:`stop` is called."""

    def __init__(self, backend: Backend, grant: Grant, is_wanted: Callable[[], bool], request: Request) -> None:
        self._backend = backend
        self._grant = grant
        self._is_wanted = is_wanted
        self._loop = asyncio.get_running_loop()
        grant.limit_hold(request.max_hold)
        self._is_exclusive = request.limit == 1
        self._renewing: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._timer = self._schedule()
        self._watch_timer = self._loop.call_later(WATCH_AFTER, self._start_watch)

    def stop(self) -> None:
        if self._loop.is_closed():
            return
        for pending in (self._timer, self._watch_timer, self._renewing, self._watching):
            if pending is not None:
                pending.cancel()

    def _schedule(self, pause: float = 0.0) -> asyncio.TimerHandle:
        # At the maximum hold no renewal is due. The timer then only reports the loss, so it must not be early.
        ahead = self._grant.lease_s * 2 / 3 if self._grant.is_extendable() else -RETRY_PAUSE
        delay = max(pause, self._grant.remaining() - ahead) if self._grant.loss() is None else 0
        return self._loop.call_later(delay, self._start_renewal)

    def _start_renewal(self) -> None:
        loss = self._grant.loss()
        if loss is not None:
            _log.warning("lost %r with token %d: %s", self._grant.key.decode(), self._grant.token, loss.value)
        if loss is not None or not self._is_wanted():
            return self.stop()
        self._renewing = self._loop.create_task(self._renew())

    async def _renew(self) -> None:
        pause = 0.0
        try:
            await self._backend.renew(self._grant, self._loop.time() + self._grant.remaining())
        except Closed:
            return self.stop()
        except Error as error:
            _log.debug("renewing %r failed: %s", self._grant.key.decode(), error)
            pause = RETRY_PAUSE
        self._timer = self._schedule(pause)

    def _start_watch(self) -> None:
        if self._is_exclusive and self._backend.spare_watches > 0:
            self._backend.spare_watches -= 1
            self._watching = self._loop.create_task(self._watch())
            self._watching.add_done_callback(self._watch_ended)

    def _watch_ended(self, _: object) -> None:
        self._backend.spare_watches += 1

    async def _watch(self) -> None:
        version = 0
        # Without the right to watch, the next renewal reports a forced release.
        with contextlib.suppress(Error):
            while True:
                version, holders = await self._backend.poll(self._grant.key, version, WATCH_WAIT, math.inf)
                is_missing = all(holder.token != self._grant.token for holder in holders)
                if is_missing and (self._renewing is None or self._renewing.done()):
                    self._timer.cancel()
                    self._timer = self._loop.call_later(0, self._start_renewal)
                elif is_missing:
                    # The renewal in flight may have been decided before the release, so check again.
                    version = 0
                await asyncio.sleep(WATCH_PAUSE)
