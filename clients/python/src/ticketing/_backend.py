"""The interface between a client and the source of its locks, which is called its *backend*.

``_call/remote.py`` implements it for real servers, and ``testing.py`` with a table in memory. Tickets, renewals and
jobs use only this interface, so they work alike with both. Every ``deadline`` is a time on the event loop's clock.

A *sticky* grant belongs to a holder name, and outlives its process. Its acquire first waits for a *short grant*, an
ordinary one with a short lease, and then converts that. A *run* is one execution of a job, and its *record* makes other
callers skip it. An error is *definitive* if the call surely had no lasting effect.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import math
from typing import NamedTuple, Protocol

from ._call.request import Request
from ._connection.wire import Attributes, Command
from ._lease.grant import Grant

#: Seconds for which the server holds one poll of a watch.
WATCH_WAIT = 30


class ReleaseOutcome(enum.Enum):
    """The result of a release."""

    #: The release ended the grant: the lock was held until then.
    RELEASED = "released"
    #: The grant had ended before: its lease was over, or its token had been released.
    NOT_CURRENT = "not current"
    #: The grant has ended, but it is unknown whether the lock was held until now. An earlier try of this release may
    #: have ended it. Or a ticket's release began in time, and its lease expired before the reply arrived.
    OVER = "over"


class Holder(NamedTuple):
    """One holder of a lock."""

    token: int
    #: The label of its acquire; empty if it had none.
    label: str


class StickyGrant(NamedTuple):
    """A lock that belongs to a name. Nothing renews or releases it by itself."""

    #: The fencing token.
    token: int
    #: The seconds that were surely left when the call returned; None if the lease has no end.
    remaining: float | None
    #: See :attr:`Ticket.slot`.
    slot: int | None


#: The version of a key's holders, which is never 0, and the holders in the order of their tokens.
State = tuple[int, list[Holder]]


class Backend(Protocol):
    """A source of locks. It belongs to the event loop in which it was created. All arguments are already checked."""

    #: The number of tickets that may still start to watch their key.
    spare_watches: int

    def acquiring(self) -> contextlib.AbstractContextManager[None]:
        """Returns a context manager that surrounds an acquire. :meth:`close` waits for its end, because the acquire may
        still have grants to give back."""

    async def acquire(self, key: bytes, request: Request) -> Grant:
        """Acquires a lock. If the call is cancelled, a grant that arrives later is released."""

    async def renew(self, grant: Grant, deadline: float) -> None:
        """Sends one renewal. Extends the grant if the server agrees, and marks it as lost if the server refuses. It
        raises if no reply arrives by the deadline."""

    async def poll(self, key: bytes, version: int, wait_s: int, deadline: float, patience: float = math.inf) -> State:
        """Returns the holders once their version differs from ``version``, or after ``wait_s`` seconds. It raises
        :class:`NoLeader` if it cannot reach a leader for ``patience`` seconds, or the reply is that much overdue."""

    def release(
        self, key: bytes, token: int, grant: Grant | None = None, *, is_awaited: bool = False
    ) -> asyncio.Future[ReleaseOutcome]:
        """Starts a release, which continues whether or not it is awaited. Do not cancel the future.

        With ``grant`` it ends only that grant, even if another one has the same token. ``is_awaited`` saves turns of
        the loop: the release may then not start until the future is passed to ``_eager.shield``, which the caller must
        do before it waits for anything else."""

    async def stick(self, command: Command, deadline: float) -> StickyGrant:
        """Extends the sticky grant of a holder name, or converts a short grant into one. It raises :class:`LockLost` if
        neither exists, and :class:`HeldByName` if the command is an acquire that is stricter than the name's grant."""

    async def look_up(self, key: bytes, name: bytes, deadline: float) -> int | None:
        """Returns the token of the name's grant, if it has one. It raises :class:`HeldByName` if another identity
        holds the key under that name. Every error is definitive."""

    async def unstick(self, command: Command, deadline: float) -> ReleaseOutcome:
        """Releases the sticky grant of a holder name."""

    async def name_run(self, command: Command, request: Request) -> Attributes:
        """Asks the server which run of a schedule a call belongs to, within the wait of ``request``. Every error is
        definitive."""

    async def step(self, command: Command, deadline: float) -> tuple[str | None, Attributes]:
        """Begins or finishes a run. Returns the label of the run's record, and the reply's attributes. After a begin,
        the label is None unless a record precludes the work. It raises :class:`LockLost` if the job's grant has
        ended."""

    async def wait_ready(self, timeout: float) -> None:
        """Returns once requests are served."""

    def is_in_demand(self) -> bool:
        """Returns whether closing would end a call, a release or the renewal of a lock."""

    async def drain(self) -> None:
        """Waits, for a limited time, for the releases and withdrawals in flight, and for grants to be given back."""

    def end_calls(self) -> None:
        """Ends all calls but renewals, releases and the finishes of runs, and refuses new ones."""

    async def close(self) -> None:
        """Ends the calls, drains, and frees all resources."""

    def close_without_loop(self) -> None:
        """Frees what can still be freed after the event loop was closed."""
