"""The Python client of Ticketing, a lock service.

For programs that use asyncio::

    async with ticketing.Client(["127.0.0.1:5225"], auth_token="secret") as client:
        async with client.lock("order-1", wait=60, retry=True) as ticket:
            ...  # the work, with ticket.token as the fencing token of every write

:mod:`ticketing.blocking` has the same for all others.

An outcome is never guessed: :attr:`Error.is_definitive` says whether it is certain that nothing is held.
"""

# The design is shared by all five libraries, and docs/internals/LIBRARIES.md describes it. In Python:
#
# - Calls, sessions and renewals all run in one event loop, so their state needs no mutex. The asyncio client uses the
#   application's loop. The blocking client runs the same code in a thread of its own (_runner.py).
# - One standby thread for each process renews the leases of asyncio clients whose loop is blocked (_lease/standby.py).
#   It has its own connections.
# - Threads share grants and tickets without a mutex. A lease's term is replaced in one assignment, so either of two
#   racing renewals leaves a safe deadline (_lease/grant.py).
# - A forked child drops its parent's threads and connections, and makes its own (_forks.py).
# - The blocking client's calls run without asyncio tasks, to save turns of the loop (_eager.py). In both clients, so
#   does the first release of a ticket with one key, unless it starts in the background.

from ._api.client import Client, current_ticket
from ._api.ticket import Leadership, Ticket, TicketSet
from ._backend import Holder, ReleaseOutcome, StickyGrant
from ._call.job import OnceOptions, Run
from ._call.request import Options
from ._errors import (
    AuthRefused,
    Busy,
    Closed,
    Error,
    Forbidden,
    Indeterminate,
    InsufficientLease,
    LockLost,
    LockTimeout,
    NoLeader,
    NotConnected,
    NotRecorded,
    ProtocolError,
    RunFailed,
    TlsError,
    UnknownReason,
    Unsupported,
)
from ._lease.grant import Loss

__version__ = "0.10.0"

__all__ = [
    "AuthRefused",
    "Busy",
    "Client",
    "Closed",
    "Error",
    "Forbidden",
    "Holder",
    "Indeterminate",
    "InsufficientLease",
    "Leadership",
    "LockLost",
    "LockTimeout",
    "Loss",
    "NoLeader",
    "NotConnected",
    "NotRecorded",
    "OnceOptions",
    "Options",
    "ProtocolError",
    "ReleaseOutcome",
    "Run",
    "RunFailed",
    "StickyGrant",
    "Ticket",
    "TicketSet",
    "TlsError",
    "UnknownReason",
    "Unsupported",
    "current_ticket",
]
