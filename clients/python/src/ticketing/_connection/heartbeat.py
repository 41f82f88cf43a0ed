"""The signs of life in both directions of a connection on which an acquire or a watch waits.

Handles:

- A frozen client, whose acquires would each block their key for a lease. It pings, so the server can drop them.
- A connection that died without a reset, as when a firewall has forgotten it. Pings have no reply, so a quiet
  connection repeats its hello as a probe. The server answers that at once, without a commit and
  whatever the identity's rights.
- A false alarm, which would fail the calls that do not retry. Any received byte counts as an answer, so a server with a
  backlog keeps its connection. The silence is counted in ticks, so a pause of this process counts as one.
- An outdated connection whose machine was reset. It would never announce that its node now leads, so it gets one
  keep-alive, which that machine answers with a reset. Not at once: a former leader may be closing the connection, and a
  reset could discard its refusals.
- A keep-alive that is never acknowledged. The kernel then stops its own probes, and keeps the dead connection for
  minutes, until its node may lead again. So a connection that is still outdated, silent and idle 5 s later is replaced.
  That is safe: it has no call to lose, and a healthy node would have announced the new leader.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from . import wire

#: Seconds between two ticks, and so between two pings. The server drops a session's waiters after 3 s without a byte.
TICK = 0.5

#: The quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe costs the leader a write.
PROBE_AFTER_TICKS = 6

#: The same for the first request after an idle time, during which the connection may have died.
FIRST_PROBE_AFTER_TICKS = 2

#: The ticks for which the answer is awaited: 5 s, as long as a release is tried.
ANSWER_TICKS = 10


class Connection(Protocol):
    """A session, as its heartbeat sees it."""

    level: int

    def has_acquires(self) -> bool: ...

    def has_watches(self) -> bool: ...

    def is_idle(self) -> bool: ...

    def write(self, frame: bytes) -> None: ...

    def found_dead(self) -> None: ...

    def replace_if_outdated(self) -> None: ...


class Heartbeat:
    """The pings and probes of one connection. At level 1 the adapter's own probes find a dead connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._timer: asyncio.TimerHandle | None = None
        self._keep_alive_timer: asyncio.TimerHandle | None = None
        self._is_pinging = False
        self._quiet_ticks = 0
        #: True if no byte has arrived since the connection became outdated.
        self._is_silent = False

    def before_acquire(self) -> None:
        if not self._is_pinging and self._connection.level == wire.LEVEL:
            self._is_pinging = True
            self._connection.write(wire.PING)
        self.start()

    def start(self) -> None:
        """Notes a request whose reply may take long."""
        if self._timer is None and self._connection.level == wire.LEVEL:
            self._quiet_ticks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS
            self._timer = asyncio.get_running_loop().call_later(TICK, self._tick)

    def received(self) -> None:
        self._quiet_ticks = 0
        self._is_silent = False

    def schedule_keep_alive(self) -> None:
        """Writes a keep-alive after one tick, if the connection is idle then."""
        self._is_silent = True
        if self._keep_alive_timer is not None:
            self._keep_alive_timer.cancel()
        self._keep_alive_timer = asyncio.get_running_loop().call_later(TICK, self._keep_alive)

    def stop(self) -> None:
        for timer in (self._timer, self._keep_alive_timer):
            if timer is not None:
                timer.cancel()

    def _keep_alive(self) -> None:
        if self._connection.is_idle():
            self._await_byte(ANSWER_TICKS)
            self._connection.write(wire.KEEP_ALIVE)

    def _await_byte(self, ticks_left: int) -> None:
        if not self._is_silent:
            return
        if ticks_left:
            self._keep_alive_timer = asyncio.get_running_loop().call_later(TICK, self._await_byte, ticks_left - 1)
        elif self._connection.is_idle():
            self._connection.replace_if_outdated()

    def _tick(self) -> None:
        connection = self._connection
        self._timer = None
        self._is_pinging = connection.has_acquires()
        if not (connection.has_acquires() or connection.has_watches()):
            return
        self._quiet_ticks += 1
        if self._quiet_ticks >= PROBE_AFTER_TICKS + ANSWER_TICKS:
            return connection.found_dead()
        self._timer = asyncio.get_running_loop().call_later(TICK, self._tick)
        if self._quiet_ticks == PROBE_AFTER_TICKS:
            # Its `H` needs no bookkeeping: a server may push one anyway.
            connection.write(wire.encode_release(0, wire.HELLO_KEY))
        elif self._is_pinging:
            connection.write(wire.PING)
