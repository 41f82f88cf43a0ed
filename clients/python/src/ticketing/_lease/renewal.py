"""Renews the lease of one grant in the background, and watches its key for a release by force.

The *lost signal* tells the work to stop, one *margin* before the lease ends. With the defaults, the lease is 30 s and
the margin 10 s. So the signal comes 20 s after the last renewal, and the next renewal starts after 6.7 s. Handles:

- The leader fails. Renewing after a third of the time leaves two thirds to find the next leader.
- The process stalls, perhaps between sending a renewal and reading its reply. That must not look like an outage, so
  unless the caller chose the margin, the grant *holds back* its signal until a renewal counts as unanswered. The wait
  for the reply is counted in four *ticks*, and a stall of any length counts as one. Each tick takes a tenth of what is
  then left of the lease. With the defaults they begin with 23.3 s left and end with 15.3 s left, so a holder that
  really is cut off gets its signal on time.
- The program keeps no reference to its ticket, and continues to work. The renewal keeps the ticket alive.
- An operator releases the lock by force. A watch shows that the token is gone, and a renewal confirms it at once. The
  watch alone proves nothing, as a deposed leader may have answered it. Only exclusive locks are watched: n holders of a
  shared one would each receive n entries at every change.

With the asyncio client, a grant can have two renewals: one in the application's loop, and a later one in the *standby
thread*, which takes over while that loop is blocked. Between two requests there is only a timer of the event loop. A
forked child never runs that loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
from collections.abc import Callable

from .._backend import WATCH_WAIT, Backend
from .._errors import Closed, Error
from .grant import Grant

#: The share of the time until the lost signal after which a renewal is due.
RENEW_AFTER = 1 / 3

#: Seconds for which a lock is held before it is watched. Most locks are released earlier.
WATCH_AFTER = 1.0

#: Seconds between two polls of a ticket's watch.
WATCH_PAUSE = 0.1

#: The longest pause, in seconds, before a renewal that failed is retried.
RETRY_PAUSE = 0.2

#: The ticks after which a renewal counts as unanswered, and the share of the remaining lease that each one takes.
#: Together they take 1 - 0.9 ** 4 of it, about a third.
UNANSWERED_TICKS = 4
TICK_SHARE = 1 / 10

_log = logging.getLogger("ticketing")


class Renewal:
    """Renews one grant until :meth:`stop` is called or ``is_wanted`` returns False, which it must after a loss.
    ``due_after`` is the share of the time until the lost signal after which each renewal starts."""

    def __init__(
        self,
        backend: Callable[[], Backend],
        grant: Grant,
        is_wanted: Callable[[], bool],
        due_after: float = RENEW_AFTER,
    ) -> None:
        self._backend = backend
        self._grant = grant
        self._is_wanted = is_wanted
        #: Seconds before the lost signal at which a renewal is due.
        self._ahead = (grant.lease_s - grant.margin) * (1 - due_after)
        self._loop = asyncio.get_running_loop()
        self._renewing: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._watch_timer: asyncio.TimerHandle | None = None
        self._tick_timer: asyncio.TimerHandle | None = None
        self._timer = self._loop.call_later(self._due_in(), self._check)

    def watch(self, after: float) -> None:
        """Also watches for a forced release, from ``after`` seconds on."""
        self._watch_timer = self._loop.call_later(after, self._start_watch)

    def stop(self) -> None:
        if self._loop.is_closed():
            return
        for pending in (self._timer, self._watch_timer, self._tick_timer, self._renewing, self._watching):
            if pending is not None:
                pending.cancel()

    def _due_in(self) -> float:
        """Returns the seconds until the next renewal is due."""
        # At the maximum hold no renewal is due. The timer then only notices the loss.
        grant = self._grant
        return grant.remaining() - grant.margin - self._ahead if grant.is_extendable() else grant.until_lost()

    def _check(self) -> None:
        """Runs when the timer fires: starts a renewal if one is due, and otherwise sets the timer again."""
        # The grant's renewal in the other thread may have extended the lease meanwhile.
        if self._is_wanted() and (due_in := self._due_in()) > 0:
            self._timer = self._loop.call_later(due_in, self._check)
        else:
            self._start_renewal()

    def _start_renewal(self) -> None:
        if not self._is_wanted():
            return self.stop()
        # Start the ticks unless they already run. Only a grant that may hold back its signal needs them, and only such
        # a grant has `will_renew`.
        if self._tick_timer is None and self._grant.will_renew is not None:
            self._schedule_tick(1)
        self._renewing = self._loop.create_task(self._renew())

    def _schedule_tick(self, number: int) -> None:
        self._tick_timer = self._loop.call_later(self._grant.remaining() * TICK_SHARE, self._tick, number)

    def _tick(self, number: int) -> None:
        """Counts one tick without a reply. After the last one, the grant no longer holds back its lost signal."""
        self._tick_timer = None
        if not self._is_wanted():
            return
        if self._due_in() > 0:
            # No renewal is overdue, so the count starts again. Either the other thread has renewed, or the watch has
            # started this renewal early.
            self._schedule_tick(1)
        elif number < UNANSWERED_TICKS:
            self._schedule_tick(number + 1)
        else:
            self._grant.is_unanswered = True
            self._grant.wake()

    async def _renew(self) -> None:
        """Sends one renewal, and sets the timer for the next one, or for a retry."""
        try:
            await self._backend().renew(self._grant, self._loop.time() + self._grant.until_lost())
        except Closed:
            return self.stop()
        except Error as error:
            _log.debug("renewing %r failed: %s", self._grant.key.decode(), error)
            pause = random.uniform(RETRY_PAUSE / 2, RETRY_PAUSE)
        else:
            pause = self._due_in()
            if self._tick_timer is not None:
                self._tick_timer.cancel()
                self._tick_timer = None
        self._timer = self._loop.call_later(pause, self._check)

    def _start_watch(self) -> None:
        """Starts the watch, unless too many tickets of this client have one already."""
        backend = self._backend()

        def ended(_: object) -> None:
            backend.spare_watches += 1

        if backend.spare_watches > 0:
            backend.spare_watches -= 1
            self._watching = self._loop.create_task(self._watch())
            self._watching.add_done_callback(ended)

    async def _watch(self) -> None:
        """Polls the key's holders, and renews at once if this grant is not among them."""
        version = 0
        # The watch is optional. If it fails, as without the right to watch, the next renewal reports a forced release.
        with contextlib.suppress(Error):
            while True:
                version, holders = await self._backend().poll(self._grant.key, version, WATCH_WAIT, math.inf)
                is_missing = all(holder.token != self._grant.token for holder in holders)
                if is_missing and (self._renewing is None or self._renewing.done()):
                    self._timer.cancel()
                    self._timer = self._loop.call_later(0, self._start_renewal)
                elif is_missing:
                    # The renewal in flight may have been decided before the release, so check again. A poll for version
                    # 0 returns at once.
                    version = 0
                await asyncio.sleep(WATCH_PAUSE)
