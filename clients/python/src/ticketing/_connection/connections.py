"""Keeps a connection to every node, and gives each request the leader's session.

:class:`Connections` has three parts:

- The *dispatcher* is ``route``. A call awaits it before each request, and waits there while no leader is connected.
- A *connector* is a task that keeps one address connected. It *dials*, waits for the session to end, pauses, and dials
  again.
- Sessions report what they learn, such as a node's announcement of the leader. Those reports update ``Routes``, which
  makes the choice, and wake the calls that wait.

It also remembers why each address is not connected, so that a call that times out can name the cause.

A *cleanup* is a release, a withdrawal or the finish of a run. Cleanups are still sent while the client closes.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import logging
import math
import random
import socket
import ssl
from collections.abc import Callable, Iterator
from typing import Any

from .._api import settings as _settings
from .._errors import (
    AuthRefused,
    Closed,
    Error,
    InvalidArgument,
    NoLeader,
    NotConnected,
    ProtocolError,
    TlsError,
    UnknownReason,
)
from . import happy_eyeballs, sockets, wire
from .routes import Routes
from .session import CLOSED_IN_HANDSHAKE, EndReason, Session

#: The maximum number of *followed* addresses: those of leaders that nodes have named, and that the user has not listed.
FOLLOWED_MAX = 8

#: Seconds that connecting to a resolved name may take, TLS and the handshake included.
CONNECT_TIMEOUT = 5.0

#: The maximum pause before a new dial, in seconds, after a connection that worked. It doubles with repeated failures.
PAUSE_FIRST = 0.1

#: The limit of that doubling.
PAUSE_MAX = 3.2

#: The maximum pause while the client is *in demand*, which means that it holds a lock or has a call in progress. It
#: does not apply while the client is *well connected*: to the leader, and to most of the configured nodes.
PAUSE_IN_DEMAND_MAX = 0.2

#: Seconds that a leader has to reply after another node has named it. Then the former leader is checked.
HEARSAY_TIMEOUT = 1.0

#: Seconds after which a connection counts as one that worked, even if it carried no request.
WORKING_AFTER = 5.0

_NO_LEADER = "no server that leads took the request"
_UNLISTED = "is not among the addresses: add it, or set follow_leader or TICKETING_FOLLOW"
_NO_CHALLENGE = (
    "accepted the connection but sent no challenge: it may expect TLS (set TICKETING_CA), "
    "this may be the wrong port, or the server is full or frozen"
)

_log = logging.getLogger("ticketing")

# Connections come and go in normal operation, so a program that has not configured logging does not print these.
_dial_log = logging.getLogger("ticketing.connection")
_dial_log.addHandler(logging.NullHandler())


class _Connector:
    """The state of the task that keeps one address connected."""

    def __init__(self, task: asyncio.Task[None]) -> None:
        self.task = task
        #: Set to end the pause before the next dial.
        self.dial_now = asyncio.Event()
        #: The sockets of the newest dial, and its session that completed the handshake first.
        self.sockets: list[socket.socket] = []
        self.winner: Session | None = None
        #: The credentials that the newest dial used.
        self.credentials: _settings.Credentials | None = None
        #: The reason why the address is not connected; None while it is, or was not tried yet.
        self.failure: Error | None = None
        #: The address, if TCP has connected without TLS and no challenge has arrived. That suggests a server for TLS or
        #: HTTP, which waits for its client to speak first. It is set during the dial, because a call may time out
        #: before the dial does.
        self.mute_address: str | None = None

    async def rest(self, seconds: float) -> None:
        """Sleeps for ``seconds``, or until ``dial_now`` is set."""
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self.dial_now.wait(), seconds)


class Connections:
    """Keeps all addresses connected. ``release`` gets the grants that arrive for no call. ``is_in_demand`` returns
    whether the client holds a lock or has a call pending."""

    def __init__(
        self, settings: _settings.Settings, release: Callable[[bytes, int], object], is_in_demand: Callable[[], bool]
    ) -> None:
        self._settings = settings
        self._credentials = settings.credentials
        self._is_in_demand = is_in_demand
        #: The connectors in a long pause, which the next call ends.
        self._resting: set[_Connector] = set()
        self._release = release
        self._loop = asyncio.get_running_loop()
        self._routes: Routes[Session] = Routes(settings.addresses, FOLLOWED_MAX if settings.follows_leader else 0)
        self._connectors: dict[int, _Connector] = {}
        self._sessions: set[Session] = set()
        #: The leader's address from the latest redirect, for error messages. It is cleared when a leader serves.
        self._referred_to: str | None = None
        #: The unlisted leader that was last logged, so that the warning is not repeated.
        self._logged_leader: str | None = None
        #: The newest refusal of the auth token, until a leader serves.
        self._auth_refusal: Error | None = None
        #: The future that :meth:`notify` completes.
        self._changed: asyncio.Future[None] | None = None
        #: Done once the client is closing. From then on, only cleanups and renewals are sent.
        self._closing: asyncio.Future[None] = self._loop.create_future()
        self._is_closed = False
        for index in range(len(settings.addresses)):
            self._start_connector(index)

    # Closing.

    def end_calls(self) -> None:
        """Begins the closing: ends all calls except the cleanups and renewals that :meth:`route` still serves."""
        self._closing.set_result(None)
        for session in self._sessions:
            session.end_calls()
        self.notify()

    def awaits_late_reply(self) -> bool:
        """Returns whether a grant may still arrive for a call that has ended."""
        return any(session.awaits_late_reply() for session in self._sessions)

    def reset_if_unanswered(self, command: wire.Command) -> None:
        """Resets each connection on which this release by name is unanswered."""
        for session in [each for each in self._sessions if command in each.queries.releases_by_name()]:
            session.end_as_silent()

    async def close(self) -> None:
        """Stops the connectors, and ends all sessions."""
        self._is_closed = True
        connectors = [connector.task for connector in self._connectors.values()]
        for task in connectors:
            task.cancel()
        sessions = list(self._sessions)
        for session in sessions:
            session.end(EndReason.CLOSED)
        self.notify()
        await asyncio.gather(*connectors, return_exceptions=True)
        # TLS waits for the server to confirm the close, which may take longer than the event loop runs.
        for session in sessions:
            session.abort()
        await asyncio.sleep(0)

    def close_without_loop(self) -> None:
        """Closes the sockets directly, because their event loop is closed and can no longer do it."""
        for session in self._sessions:
            if session.must_reset():
                session.reset_on_close()
        for connector in self._connectors.values():
            for connection in connector.sockets:
                with contextlib.suppress(OSError):
                    connection.close()

    # Choosing a connection.

    async def route(
        self,
        deadline: float,
        search_until: float = math.inf,
        *,
        is_cleanup: bool = False,
        outlasts_rotation: bool = False,
        is_renewal: bool = False,
    ) -> Session:
        """Waits for the session that should get the next request, and returns it once its protocol level is known.

        At ``deadline`` it raises the error that names the cause. At ``search_until`` it raises :class:`NoLeader`,
        whatever the cause. It fails sooner after a *permanent failure*: no address is connected, and one has refused
        the auth token, failed the TLS handshake or broken the protocol. The flags make exceptions:

        - ``outlasts_rotation``: keep waiting after a refused token or certificate. An operator may be *rotating*
          (replacing) the credentials, so that the client and the servers disagree only for a while.
        - ``is_cleanup``: keep waiting after those, and after a protocol error too. No caller could retry a cleanup, and
          that error may be what made it necessary. A cleanup is also sent while the client closes.
        - ``is_renewal``: send it while the client closes, because a running job needs it.

        A client that no node has ever accepted is misconfigured, so no flag makes it wait after a permanent failure."""
        # The client is in demand now, so the connectors must not sit out a long pause.
        while self._resting:
            self._resting.pop().dial_now.set()
        while True:
            if self._is_closed or (self._closing.done() and not is_cleanup and not is_renewal):
                raise Closed("the client is closed")
            now = self._loop.time()
            # Without a session, `until` is the time at which to choose again, if there is one.
            session, until = self._routes.choose(now)
            if session is not None:
                if session.level:
                    return session
                # Send the *hello*, which asks for the protocol level, and wait below for its reply. It is sent only
                # once a session is chosen: a follower of level 1 refuses a hello, so sending it right after the
                # handshake would end every new connection to that node.
                session.negotiate()
            # Only the finish of a run has both flags. It must get through even if a shutdown has cancelled the
            # connectors.
            if is_cleanup and outlasts_rotation:
                self._restart_cancelled()
            permanent = self._permanent_failure()
            # True if the flags let this request wait for the failure to pass.
            may_pass = is_cleanup or (outlasts_rotation and isinstance(permanent, (AuthRefused, TlsError)))
            # A permanent failure is raised, with two exceptions: the request may wait and a node has accepted this
            # client before, or the files of the credentials have changed, so that a new dial may succeed.
            if permanent is not None and not (may_pass and self._settings.was_accepted) and not self._reread():
                raise permanent
            if now >= deadline:
                raise self.unserved()
            if now >= search_until:
                raise NoLeader(self.obstacle())
            await self.wait_for_change(min(deadline, search_until, until or math.inf))

    async def wait_for_change(self, until: float) -> None:
        """Returns at the next :meth:`notify`, or at the time ``until``."""
        if self._changed is None or self._changed.done():
            self._changed = self._loop.create_future()
        await self.wait(self._changed, until)

    async def wait(self, future: asyncio.Future[Any], until: float) -> None:
        """Returns when the future is done, or at the time ``until``, which may be infinite."""
        await asyncio.wait([future], timeout=None if until == math.inf else until - self._loop.time())

    async def pause(self, seconds: float) -> None:
        """Sleeps, unless the client closes."""
        await self.wait(self._closing, self._loop.time() + seconds)

    def notify(self) -> None:
        """Wakes everything that waits for a change."""
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)

    def _failures(self, kind: type[Error] | tuple[type[Error], ...]) -> list[Error]:
        """Returns the current failures of all addresses that are of this kind."""
        return [each.failure for each in tuple(self._connectors.values()) if isinstance(each.failure, kind)]

    def _permanent_failure(self) -> Error | None:
        """Returns an error if no address will serve: each was tried, none is connected, and at least one failed in a
        way that waiting does not fix. The error is a copy, because many calls may raise it."""
        if len(self._failures(Error)) < len(self._connectors):
            return None
        permanent = self._failures(AuthRefused) or self._failures(ProtocolError)
        return copy.copy(permanent[0]) if permanent else None

    def unserved(self) -> Error:
        """Returns the error of a call that timed out before it could be sent."""
        # Suppose that the nodes refuse the auth token. After each new dial a node counts as connected until its refusal
        # arrives, and meanwhile there is no permanent failure. So while every open session is still without a reply,
        # the last refusal of the token is the cause.
        is_unanswered = not any(session.replies for session in tuple(self._sessions))
        permanent = self._permanent_failure() or (copy.copy(self._auth_refusal) if is_unanswered else None)
        if permanent is not None:
            return permanent
        # A follower's refusal ends its connection, but shows that the node can be reached.
        if self._routes.is_connected() or self._failures(NoLeader):
            return self.no_leader()
        unknown = self._failures(UnknownReason)
        if unknown:
            return copy.copy(unknown[0])
        causes = "; ".join(map(str, self._failures(Error))) or "no answer"
        if mute := next(filter(None, [each.mute_address for each in tuple(self._connectors.values())]), None):
            causes += f"; {mute} {_NO_CHALLENGE}"
        return NotConnected(f"no server could be reached: {causes}")

    def no_leader(self) -> NoLeader:
        """Returns the error for a call that reached a node but no leader, with any known cause."""
        causes = [_NO_LEADER, *map(str, self._failures((AuthRefused, TlsError))[:1])]
        leader = self._referred_to
        if leader is not None and leader not in self._settings.addresses:
            problem = "could not be reached" if self._settings.follows_leader else _UNLISTED
            causes.append(f"the leader is at {leader}, which {problem}")
        return NoLeader(": ".join(causes))

    def obstacle(self) -> str:
        """Returns the text of :meth:`unserved`, for messages such as that of a lost lock. Any thread may call this."""
        return "" if self._is_closed else str(self.unserved())

    def _reread(self) -> bool:
        """Reads the files of the credentials again. Returns whether they have changed, and then dials at once."""
        self._settings.reread()
        if self._credentials == self._settings.credentials:
            return False
        self._credentials = self._settings.credentials
        for connector in self._connectors.values():
            if isinstance(connector.failure, (AuthRefused, TlsError)):
                connector.failure = None
                connector.dial_now.set()
        return True

    # Connecting.

    def _start_connector(self, index: int) -> None:
        task = self._loop.create_task(self._keep_connected(index))
        task.add_done_callback(lambda _: self.notify())
        self._connectors[index] = _Connector(task)

    def _restart_cancelled(self) -> None:
        """Restarts the connectors that were cancelled and have no session. A shutdown often cancels all tasks, and the
        finish of a run still needs a connection after that."""
        for index, connector in list(self._connectors.items()):
            if connector.task.cancelled() and connector.winner not in self._sessions:
                self._start_connector(index)
                # The loop may close without another cancellation, which asyncio would report as a bug in the program.
                with contextlib.suppress(AttributeError):
                    self._connectors[index].task._log_destroy_pending = False  # type: ignore[attr-defined]

    async def _keep_connected(self, index: int) -> None:
        """The task of a connector: dials, waits for the session to end, pauses, and dials again. The pauses are random,
        so that many clients do not return to a node at the same moment."""
        # With an eager task factory, this coroutine starts before `_start_connector` has registered its connector.
        await asyncio.sleep(0)
        connector, address = self._connectors[index], self._routes.address(index)
        failures = 0
        logged = None
        # `close` cancels this task, but before Python 3.12 `wait_for` can lose a cancellation. So check the flag too.
        while not self._is_closed:
            started = self._loop.time()
            session = await self._dial(index)
            if session.end_reason is None:
                _dial_log.debug("connected to %s", address)
                await session.ended
                # A connection that worked resets the pauses, and its end is worth a new warning.
                if session.has_served or self._loop.time() >= started + WORKING_AFTER:
                    failures, logged = 0, None
            elif self._routes.stop_following(index):
                # The dial failed, and this address was only followed as a leader's. No node names it any more.
                del self._connectors[index]
                return
            cause = str(_failure_of(session, address))
            # A node that stays down gets one warning. A follower's refusal gets none, because it is part of every
            # change of leader. Nor does a connection that the client has replaced itself.
            is_news = cause != logged and not isinstance(connector.failure, NoLeader) and not self._is_closed
            is_news &= session.end_reason is not EndReason.REPLACED
            _dial_log.log(logging.WARNING if is_news else logging.DEBUG, "no connection: %s", cause)
            logged = cause
            # The pauses in a row are 0 to 0.1 s, 0.05 to 0.1 s, 0.1 to 0.2 s, and so on up to 1.6 to 3.2 s. The
            # exponent is capped only to keep the number small.
            longest = min(PAUSE_MAX, PAUSE_FIRST * 2 ** min(max(0, failures - 1), 16))
            pause = random.uniform(longest / 2 if failures else 0.0, longest)
            failures += 1
            await self._rest(connector, pause)
            if isinstance(connector.failure, (AuthRefused, TlsError)):
                self._reread()
            connector.dial_now.clear()

    async def _rest(self, connector: _Connector, left: float) -> None:
        """Pauses for up to ``left`` seconds before a dial, in steps of 0.1 to 0.2 s.

        A new call never ends the first step, so that many calls do not cause as many dials. After each step:

        - A client that is connected to the leader and to most nodes continues the pause. It does not need this node,
          and thousands of holders would flood a node that is down.
        - Otherwise a client that holds a lock or has a call in progress dials now.
        - Any other client sleeps for the rest of the pause, unless a call begins."""
        step = random.uniform(PAUSE_IN_DEMAND_MAX / 2, PAUSE_IN_DEMAND_MAX)
        while True:
            await connector.rest(min(left, step))
            left -= step
            if left <= 0 or connector.dial_now.is_set() or self._is_closed:
                return
            if not self._routes.is_well_connected():
                break
        if not self._is_in_demand():
            self._resting.add(connector)
            await connector.rest(left)
            self._resting.discard(connector)

    async def _dial(self, index: int) -> Session:
        """Resolves the address, connects and authenticates. Returns the open session, or else an ended one whose
        ``end_reason`` explains the failure."""
        connector, address = self._connectors[index], self._routes.address(index)
        host, port = _settings.split(address)
        auth_token, tls = connector.credentials = self._credentials
        # A final dot is for the resolver. Certificates do not have it.
        name = host.removesuffix(".") if tls is not None else None
        connector.sockets, connector.winner = [], None
        finished: list[Session] = []

        async def try_target(target: sockets.Target) -> bool:
            """Connects to one IP address. Returns whether its session was the first to complete the handshake."""
            session = Session(self, index, auth_token)
            with _ending_on_error(session, address):
                connection = await sockets.connect(target)
                connector.sockets.append(connection)
                connector.mute_address = address if tls is None else None
                await self._loop.create_connection(lambda: session, sock=connection, ssl=tls, server_hostname=name)
                # A cancellation must not reach `opened`. The session would find it done, and read the challenge as a
                # reply.
                await asyncio.shield(session.opened)
            finished.append(session)
            return session is connector.winner

        # This session never connects. It only carries the failure if no target finishes, as when the name does not
        # resolve.
        unreached = Session(self, index, auth_token)
        with _ending_on_error(unreached, address):
            await happy_eyeballs.race(await sockets.resolve(host, port), CONNECT_TIMEOUT, try_target)
        # The hint about a missing challenge stays only if TCP has connected and no handshake was completed.
        if connector.winner is not None or not connector.sockets:
            connector.mute_address = None
        if connector.winner is not None:
            return connector.winner
        unreached.end(EndReason.LOST, "no answer")
        # Prefer a failure with a specific cause, such as a bad certificate, to a connection that was only lost.
        failed = min(finished, key=lambda session: session.end_reason is EndReason.LOST, default=unreached)
        self._disconnected(failed)
        return failed

    # What sessions report. `SessionOwner` in session.py describes these methods.

    def session_opened(self, session: Session) -> None:
        connector = self._connectors[session.index]
        if self._is_closed or connector.winner is not None:
            # The client has closed, or another IP address of this dial was faster.
            return session.end(EndReason.CLOSED)
        self._sessions.add(session)
        connector.winner, connector.failure = session, None
        self._routes.connected(session.index, session, self._loop.time())
        self.notify()

    def session_ended(self, session: Session) -> None:
        # A session that never opened is only one target of a dial, which may still succeed with another.
        if session in self._sessions:
            self._sessions.remove(session)
            self._disconnected(session)

    def _disconnected(self, session: Session) -> None:
        """Records why an address has no connection, and updates the routes."""
        # A node offers a level or serves only after it has accepted the credentials.
        self._settings.was_accepted |= session.level > 0 or session.has_served
        failure = _failure_of(session, self._routes.address(session.index))
        connector = self._connectors[session.index]
        # A refusal of credentials that were replaced meanwhile says nothing about the new ones.
        is_outdated = isinstance(failure, (AuthRefused, TlsError)) and connector.credentials != self._credentials
        connector.failure = None if is_outdated else failure
        if isinstance(failure, AuthRefused):
            self._auth_refusal = failure
        self._routes.disconnected(session.index, isinstance(failure, NoLeader), self._loop.time())
        self.notify()

    def leader_announced(self, session: Session, address: str) -> bool:
        """Handles a node's announcement that ``address`` leads. Returns whether that is surely another node.

        If this node named another leader before, the connections that still name that one may become *outdated*. Their
        requests move away, and their heartbeats test whether they are still alive."""
        former = self._routes.leader()
        for outdated in self._routes.compare_announcement(session.index, address, self._loop.time()):
            outdated.superseded()
            outdated.heartbeat.schedule_keep_alive()
        self._leader_named(session, address, former)
        return self._routes.is_other_node(session.index, address)

    def _leader_named(self, session: Session, address: str, former: Session | None) -> None:
        """Handles the news from ``session`` that the node at ``address`` leads: the node has announced that, or has
        answered a request that only a leader answers. This updates the routes, dials that leader, and moves requests
        away from ``former``, the leader's session until now."""
        self._follow(address)
        self._dial_leader(self._routes.leader_announced(session.index, address, self._loop.time()))
        if address != self._referred_to:
            self._referred_to = None
        # Move the requests, with one exception. Suppose that the user lists the leader under another name, and `former`
        # is that connection. The client now also connects to the announced name, but both lead to the same node. So
        # `former` keeps its requests if it announces that followed leader too: a release that is repeated on the new
        # session would find its grant ended, and not report success.
        if former is None or former is session or not self._routes.names_followed_leader(former.index):
            self._supersede(former)
        named = self._routes.leader()
        if former is not None and named is not None and named not in (former, session):
            # The news of this leader came from another node, and may be old. Check on that in a second.
            self._loop.call_later(HEARSAY_TIMEOUT, self._check_former_leader, named, named.replies, former)

    def _check_former_leader(self, named: Session, replies: int, former: Session) -> None:
        """Asks ``former`` whether it still leads, if the newly ``named`` leader has sent nothing since it was named.
        ``replies`` is its count of replies at that time.

        An old announcement may name a node that has gone silent, and the true leader does not announce itself again."""
        if self._routes.leader() is named and named.replies == replies and self._routes.announces_itself(former.index):
            former.ask_if_leading()

    def moved(self, session: Session, address: str) -> None:
        """Handles a redirect: dials the leader at ``address``, or warns if the client may not follow it."""
        former = self._routes.leader()
        is_unlisted = address not in self._settings.addresses and not self._settings.follows_leader
        if is_unlisted and address != self._logged_leader:
            self._logged_leader = address
            _log.warning("the leader is at %s, which %s", address, _UNLISTED)
        self._referred_to = address
        self._follow(address)
        self._dial_leader(self._routes.moved(session.index, address, self._loop.time()))
        # The redirect is about to end its own session, which tells the requests there more exactly what became of them.
        if former is not session:
            self._supersede(former)

    def _supersede(self, former: Session | None) -> None:
        """Moves the requests away from ``former``, unless it still counts as the leader's session."""
        if former is not None and former is not self._routes.leader():
            former.superseded()

    def suspect(self, session: Session) -> None:
        # A renewal on `session` has no reply. If another node confirms that it leads, the requests move there.
        for other in self._sessions - {session}:
            other.ask_if_leading()

    def found_dead(self, session: Session) -> None:
        _log.warning("no reply to a probe for 5 s, reconnecting to %s", self._routes.address(session.index))
        session.end(EndReason.REPLACED, "no answer in time")
        # A firewall that forgot one connection has probably forgotten all, and finding them dead one by one would take
        # seconds for each. So replace the idle ones too. A connected leader shows that news still arrives, and then
        # they stay.
        if self._routes.leader() is None:
            for other in [each for each in self._sessions if each.is_idle()]:
                other.end(EndReason.REPLACED)

    def is_outdated(self, session: Session) -> bool:
        return self._routes.is_outdated(session.index)

    def found_leading(self, session: Session) -> None:
        # The node has proved that it leads, which counts as an announcement of itself.
        self._leader_named(session, self._routes.address(session.index), self._routes.leader())

    def _follow(self, address: str) -> None:
        """Starts a connector for a leader's address, if that is new and the client follows leaders."""
        index = self._routes.follow(address) if _settings.is_address(address) else None
        if index is not None:
            self._start_connector(index)

    def _dial_leader(self, leader: int | None) -> None:
        """Ends the pause of the leader's connector, and wakes the calls that wait for a route."""
        if leader is not None:
            self._connectors[leader].dial_now.set()
        self.notify()

    def single_server_error(self, session: Session) -> Error | None:
        if not self._settings.needs_cluster:
            return None
        problem = "is a single server, which shares no locks with the other addresses"
        return InvalidArgument(f"{self._routes.address(session.index)} {problem}: list only that one, or run a cluster")

    def no_leader_known(self) -> None:
        self._referred_to = None
        self._routes.no_leader_known()

    def served(self, session: Session) -> None:
        self._settings.was_accepted, self._auth_refusal = True, None
        self._referred_to = None
        self._routes.served(session.index)
        self.notify()

    def release_in_background(self, key: bytes, token: int) -> None:
        self._release(key, token)


@contextlib.contextmanager
def _ending_on_error(session: Session, address: str) -> Iterator[None]:
    """Turns an exception of a dial into the end of its session. Only a cancellation is raised again."""
    try:
        yield
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError, ConnectionResetError, BrokenPipeError):
        session.end(EndReason.LOST, CLOSED_IN_HANDSHAKE)
    except ssl.SSLError as error:
        session.end(EndReason.TLS, str(error))
    except OSError as error:
        session.end(EndReason.LOST, str(error) or repr(error))
    except asyncio.CancelledError:
        session.end(EndReason.LOST, "no answer")
        raise
    except Exception as error:  # noqa: BLE001
        # Nothing awaits the connector, so an exception that ended it would never be seen.
        _dial_log.exception("connecting to %s failed unexpectedly", address)
        session.end(EndReason.LOST, repr(error))


def _failure_of(session: Session, address: str) -> Error:
    """Returns the error that describes why a session has ended."""
    reason = session.end_reason
    if reason is EndReason.AUTH:
        return AuthRefused(f"the auth token was refused by {address}")
    if reason is EndReason.TLS:
        return TlsError(f"TLS with {address} failed: {session.detail}")
    if reason is EndReason.PROTOCOL:
        return ProtocolError(f"the server does not speak the protocol: {address}")
    if reason is EndReason.UNKNOWN:
        return UnknownReason(session.detail, sent=False)
    if reason in (EndReason.REFUSED, EndReason.NOT_LEADING):
        return NoLeader(f"{address} does not serve")
    return NotConnected(f"{address}: {session.detail or 'the connection was closed'}")
