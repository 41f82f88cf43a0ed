"""The errors, told apart by what a caller does about them."""

from __future__ import annotations


class Error(Exception):
    """A call did not do what was asked."""

    #: True if the call surely changed nothing that lasts, and never will. After any other error the
    #: lock may stay held until its lease ends, by a grant that no caller got.
    is_definitive = True


class LockTimeout(Error):
    """Others held the lock until the wait timed out, as a leader has confirmed."""


def timed_out(key: bytes) -> LockTimeout:
    return LockTimeout(f"timed out waiting for the lock {key.decode(errors='replace')!r}")


class Busy(Error):
    """The server is at one of its limits. The lock was not acquired."""

    #: ``"limit"``, ``"quarantine"``, ``"disk_full"``, ``"sticky_limit"`` or ``"forbidden"``; None if none was given.
    cause: str | None = None


class Forbidden(Busy):
    """The client's identity may not do this, the lease exceeds its maximum hold, or the name in a sticky acquire holds
    the key in a less strict mode. A retry does not help."""

    cause = "forbidden"


class HeldByName(Error):
    """The name holds the key already, in a way that precludes the request. No caller sees this."""


class Unsupported(Error):
    """The leader is too old for this call, or refused it for a cause that the message names, such as a slow clock."""


class InvalidArgument(Error, ValueError):
    """Only a server could show that an argument is wrong, such as a schedule or the list of addresses."""


class Indeterminate(Error):
    """The request may have reached a server, and its outcome is unknown."""

    is_definitive = False


class InsufficientLease(Error):
    """Too little was left of the lease when the grant came. The grant is given back."""

    is_definitive = False


class NotConnected(Error):
    """No server could be reached in time. Nothing was sent."""


class NoLeader(Error):
    """No server that leads took the request in time. Others may hold the lock or not."""


class AuthRefused(Error):
    """The auth token was refused."""


class ProtocolError(Error):
    """The other end does not speak the protocol."""


class TlsError(ProtocolError):
    """The TLS handshake failed: the certificate is not trusted, or the server does not use TLS."""


class UnknownReason(Error):
    """The server ended the connection for a reason that this version does not know."""

    def __init__(self, reason: str, sent: bool) -> None:
        super().__init__(f"the server refused for a reason that is not known here: {reason}")
        #: The server's words.
        self.reason = reason
        #: The outcome is unknown if the request was sent.
        self.is_definitive = not sent

    def __reduce__(self) -> tuple[type[UnknownReason], tuple[str, bool]]:
        # Process pools and Celery pickle exceptions.
        return type(self), (self.reason, not self.is_definitive)


class Closed(Error):
    """The client is closed."""


class LockLost(Error):
    """Another client may have held the lock before the work was done, or before it was renewed."""

    is_definitive = False


class NotRecorded(Error):
    """The work of ``once`` was done, but its record is not known to be written. It may run again."""

    is_definitive = False

    def __str__(self) -> str:
        return f"the work was done but not recorded, and may run again: {super().__str__()}"


class RunFailed(Exception):
    """``once`` skipped a run that is recorded as failed, or as started by a runner that never reported its end.

    Like the work's own error it is no :class:`Error`, because a retry would only be skipped again.
    """

    #: The label of the run's record: who ran it, and how it ended.
    label = ""
