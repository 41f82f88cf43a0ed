"""Shows the server that the client is alive, and finds out whether a connection is dead. Each session has a heartbeat.

While an acquire or a watch waits, a timer *ticks* every 0.5 s:

- With an acquire, each tick sends a *ping*, which has no reply. If the pings stop, the server drops the session's
  waiters. Otherwise each acquire of a frozen client would block its key for a lease.
- After 3 s without a byte from the server, the session sends a *probe*. That repeats the *hello*, the request for the
  server's protocol level, which the server answers at once, without a commit and whatever the identity's rights. After
  another 5 s of silence the connection is dead, for example because a firewall has forgotten it.

A false alarm would fail the calls that do not retry. So any received byte counts as a sign of life, and an overloaded
server keeps its connection. The silence is counted in ticks, so a pause of this process counts as only one.

The heartbeat also tests an idle connection that is *outdated*: its node still names a leader that another node has
stopped naming. If that node's machine has rebooted, the connection is dead, and would never announce that the node now
leads. So:

1. After one tick the session writes a *keep-alive*, an empty line, to which such a machine replies with a TCP reset.
   The delay is for a former leader that is just closing the connection: a write could cause a reset there too, which
   would discard the refusals that it has sent.
2. If the connection is still outdated, silent and idle 5 s later, it is replaced. The kernel would take minutes to give
   it up, because it suspends its own TCP probes while the keep-alive is unacknowledged, and by then that node may lead
   again. Replacing it is safe: it has no call to lose, and a healthy node would have announced the new leader.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from . import wire

#: Seconds between two ticks, and so between two pings. The server drops a session's waiters after 3 s without a byte.
TICK = 0.5

#: The number of quiet ticks before a probe: 3 s. The probe takes the place of a ping, and costs the leader a write.
PROBE_AFTER_TICKS = 6

#: The first probe after an idle time comes after only 1 s, because the connection may have died meanwhile.
FIRST_PROBE_AFTER_TICKS = 2

#: The number of ticks to wait for a byte after a probe or a keep-alive: 5 s, as long as a release is tried.
ANSWER_TICKS = 10


class Connection(Protocol):
    """A session, as its heartbeat sees it."""

    level: int

    def has_acquires(self) -> bool: ...

    def has_watches(self) -> bool: ...

    def is_idle(self) -> bool: ...

    def write(self, frame: bytes) -> None: ...

    def found_dead(self) -> None:
        """Replaces the connection, because its probe got no reply."""

    def replace_if_outdated(self) -> None:
        """Replaces the connection if its node still names a former leader."""


class Heartbeat:
    """The pings and probes of one connection. A server of protocol level 1 gets neither. There _level1.py sends
    requests of its own while an acquire waits, and their timeout finds a dead connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._timer: asyncio.TimerHandle | None = None
        self._keep_alive_timer: asyncio.TimerHandle | None = None
        #: True while the ticks send pings.
        self._is_pinging = False
        #: The number of ticks since the server's last byte. :meth:`start` sets it ahead, to make the first probe early.
        self._quiet_ticks = 0
        #: True if no byte has arrived since the connection became outdated.
        self._is_silent = False

    def before_acquire(self) -> None:
        """Starts the pings. The first one precedes the acquire, because the server checks only a session that has
        pinged."""
        if not self._is_pinging and self._connection.level == wire.LEVEL:
            self._is_pinging = True
            self._connection.write(wire.PING)
        self.start()

    def start(self) -> None:
        """Starts the ticks, for a request whose reply may take long."""
        if self._timer is None and self._connection.level == wire.LEVEL:
            self._quiet_ticks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS
            self._timer = asyncio.get_running_loop().call_later(TICK, self._tick)

    def received(self) -> None:
        """Notes that bytes have arrived from the server."""
        self._quiet_ticks = 0
        self._is_silent = False

    def schedule_keep_alive(self) -> None:
        """Notes that the connection has become outdated. It gets a keep-alive after one tick, if it is idle then."""
        self._is_silent = True
        if self._keep_alive_timer is not None:
            self._keep_alive_timer.cancel()
        self._keep_alive_timer = asyncio.get_running_loop().call_later(TICK, self._keep_alive)

    def stop(self) -> None:
        for timer in (self._timer, self._keep_alive_timer):
            if timer is not None:
                timer.cancel()

    def _keep_alive(self) -> None:
        """Step 1 for an outdated connection. A busy one is left to the probes and its requests' timeouts."""
        if self._connection.is_idle():
            self._await_byte(ANSWER_TICKS)
            self._connection.write(wire.KEEP_ALIVE)

    def _await_byte(self, ticks_left: int) -> None:
        """Step 2: counts down the ticks after a keep-alive, and has the connection replaced if no byte arrives."""
        if not self._is_silent:
            return
        if ticks_left:
            self._keep_alive_timer = asyncio.get_running_loop().call_later(TICK, self._await_byte, ticks_left - 1)
        elif self._connection.is_idle():
            self._connection.replace_if_outdated()

    def _tick(self) -> None:
        """Sends a ping or a probe, or reports the connection as dead. The ticks stop once no request waits."""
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
            # The probe. The session need not expect its reply, because a server may send its level unasked anyway.
            connection.write(wire.encode_release(0, wire.HELLO_KEY))
        elif self._is_pinging:
            connection.write(wire.PING)
