"""The Python client of Ticketing, a lock service.

For programs that use asyncio::

    async with ticketing.Client(["127.0.0.1:5225"], auth_token="secret") as client:
        async with client.lock("order-1", wait=60, retry=True) as ticket:
            ...  # the work, with ticket.token as the fencing token of every write

:mod:`ticketing.blocking` has the same for all others.

An outcome is never guessed: :attr:`Error.is_definitive` says whether it is certain that nothing is held.
"""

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
