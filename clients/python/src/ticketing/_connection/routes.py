"""Tracks who leads, and chooses the session for the next request.

This is plain data without I/O: ``Connections`` reports events, and calls ``choose``. A node is known by the index of
its address. That address is either *configured* by the user, or *followed*: a client that follows the leader adds the
addresses that nodes announce. A followed address is dropped when a dial fails and no node names it as the leader.

Each node *announces* the leader that it knows, and the newest announcement counts. It can be wrong, because a leader
that was cut off still announces itself. That costs one refusal. It can also be missing, because a node announces each
leader only once. So:

- The last announcement of each connection is kept. When the leader's connection ends, the newest one that can still be
  true counts. A node that announced itself is preferred.
- When no leader was connected for ``LEADER_TIMEOUT``, which is longer than an election, every connected node is tried
  in turn.
- A node that refused a request counts as the leader again only when it announces itself, which it does as soon as it
  can serve.
- If no node announces a leader at a known address, as with a single server, any connection is tried after 50 ms.

A configured address may be an *alias* of a node that announces another name, so announcements are also compared with
each other. Suppose that the client lists a, b and c, which all announce the leader X. Then X goes silent, and b
announces Y. The client cannot tell which of its connections leads to X. So, unless X and Y are both configured, it
marks a and c, which still name X, as *outdated*. They are not chosen, their announcements do not count, and their
requests move. One of them may go to X, where a request would hang. The other may go to Y, which refuses requests
until it can serve, and a refusal would end that connection.

The first announcement on a connection outdates nothing, because it may be old news. A connection stops being outdated
when it announces anything, when X is announced again and no up-to-date connection names another leader, or when its
turn comes after ``LEADER_TIMEOUT``.
"""

from __future__ import annotations

from typing import Generic, TypeVar

#: Seconds to wait for an announcement on a new connection, before its node is tried without one.
ANNOUNCEMENT_TIMEOUT = 0.05

#: Seconds to wait for news of a leader in a cluster, whose nodes announce one as soon as they know it.
LEADER_TIMEOUT = 3.0

Session = TypeVar("Session")


class _Node(Generic[Session]):
    """One address, and what its current connection has shown."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.session: Session | None = None
        self.connected_at = 0.0
        #: The sequence number of its last announcement on this connection, counted over all nodes; 0 without one.
        self.announced = 0
        #: The index of the leader that it announced; None if that is not at a known address.
        self.leader: int | None = None
        #: True if it refused a request and has neither announced itself nor served since.
        self.refused = False
        #: The address in its last announcement on this connection, even an unknown one. It serves only to find outdated
        #: connections. A redirect changes ``leader`` and ``announced``, but not this.
        self.named: str | None = None
        #: True if it still names a leader that another connection has stopped naming.
        self.is_outdated = False
        #: True if the connection to the leader that it announced has ended since.
        self.awaits_news = False


class Routes(Generic[Session]):
    """All addresses, and what is known of the nodes there."""

    def __init__(self, addresses: list[str], followed_max: int = 0) -> None:
        self._configured = len(addresses)
        self._followed_max = followed_max
        #: The configured nodes, then the followed ones. An entry with an empty address is free.
        self._nodes: list[_Node[Session]] = [_Node(address) for address in addresses]
        #: The node that counts as the leader by the announcements. It may not be connected.
        self._leader: int | None = None
        #: A node that has begun to serve requests while no connected node counted as the leader. It is chosen in place
        #: of one.
        self._served: int | None = None
        #: The time since which neither of those two is connected.
        self._leaderless_since: float | None = None
        #: The time at which a call first found no leader; reset when connections become outdated. Their
        #: ``LEADER_TIMEOUT`` starts no earlier. Otherwise it could expire while the client is idle, and the next call
        #: would go straight to the silent node.
        self._searching_since: float | None = None
        #: True once a node has shown that it is not a single server.
        self._is_cluster = False
        #: The number of announcements so far.
        self._announcements = 0
        #: The node with which the search begins when nodes are tried in turn.
        self._next = 0

    def address(self, index: int) -> str:
        return self._nodes[index].address

    def follow(self, address: str) -> int | None:
        """Adds the address of a leader, if it is new and there is room. Returns its index."""
        if self._find(address) is not None:
            return None
        index = next((index for index, node in enumerate(self._nodes) if not node.address), len(self._nodes))
        if index >= self._configured + self._followed_max:
            return None
        self._nodes[index : index + 1] = [_Node(address)]
        return index

    def stop_following(self, index: int) -> bool:
        """Drops a followed address that cannot be dialled, unless it is named as the leader. Returns whether it did."""
        is_named = any(node.session is not None and node.leader == index for node in self._nodes)
        if index < self._configured or is_named:
            return False
        self._nodes[index] = _Node("")
        return True

    def is_other_node(self, index: int, address: str) -> bool:
        """Returns whether ``address`` is surely not the node at ``index``. Any two known addresses count as different
        nodes, unless ``address`` is followed and ``index`` is configured: the configured one may be its alias."""
        other = self._find(address)
        return other is not None and other != index and (other < self._configured or index >= self._configured)

    def _find(self, address: str) -> int | None:
        return next((index for index, node in enumerate(self._nodes) if address and node.address == address), None)

    def _is_configured(self, index: int | None) -> bool:
        return index is not None and index < self._configured

    def is_outdated(self, index: int) -> bool:
        return self._nodes[index].is_outdated

    def announces_itself(self, index: int) -> bool:
        return self._nodes[index].session is not None and self._nodes[index].leader == index

    def names_followed_leader(self, index: int) -> bool:
        """Returns whether the leader is at a followed address, and the node at ``index`` announces it."""
        leader = self._leader
        return leader is not None and leader >= self._configured and self._nodes[index].leader == leader

    def is_connected(self) -> bool:
        return any(node.session is not None for node in self._nodes)

    def is_well_connected(self) -> bool:
        """Returns whether the leader and most of the configured nodes are connected. One of those is in the quorum of
        any new leader, and will announce it."""
        connected = sum(node.session is not None for node in self._nodes[: self._configured])
        return self._leader is not None and self.leader() is not None and connected > self._configured // 2

    def leader(self) -> Session | None:
        """Returns the connection to the node that counts as the leader, if there is one."""
        index = self._served if self._leader is None else self._leader
        return None if index is None else self._nodes[index].session

    def connected(self, index: int, session: Session, now: float) -> None:
        node = self._nodes[index]
        node.session, node.connected_at = session, now
        node.announced, node.leader = 0, None
        self._update_leaderless(now)

    def disconnected(self, index: int, refused: bool, now: float) -> None:
        """Notes that a connection has ended, or could not be made. ``refused`` is True if the node refused to serve."""
        node = self._nodes[index]
        if node.session is not None:
            for other in self._nodes:
                other.awaits_news |= other.leader == index
        node.refused |= refused
        node.session, node.named, node.is_outdated = None, None, False
        if self._served == index:
            self._served = None
        if self._next == index:
            self._next = (index + 1) % len(self._nodes)
        if self._leader == index:
            self._leader = self._announced_leader()
        self._update_leaderless(now)

    def compare_announcement(self, source: int, address: str, now: float) -> list[Session]:
        """Compares an announcement with the previous one of the node ``source``, and returns the sessions that become
        outdated. Call this before :meth:`leader_announced`."""
        announcing = self._nodes[source]
        former, announcing.named, announcing.is_outdated = announcing.named, address, False
        outdated = []
        if former is not None and former != address:
            are_listed = self._is_configured(self._find(former)) and self._is_configured(self._find(address))
            outdated = [] if are_listed else self._outdate(former, now)
        # If every up-to-date connection names this leader or none, the outdated ones that name it were right after all.
        if all(node.is_outdated or node.named in (None, address) for node in self._nodes):
            for node in self._nodes:
                node.is_outdated &= node.named != address
        return outdated

    def _outdate(self, former: str, now: float) -> list[Session]:
        """Marks the connections that still name the leader ``former`` as outdated, and returns their sessions. Neither
        they nor ``former`` itself count as the leader any more."""
        outdated = []
        for index, node in enumerate(self._nodes):
            if node.session is not None and node.named == former and not node.is_outdated:
                node.is_outdated = True
                outdated.append(node.session)
            if index == self._leader and (node.is_outdated or node.address == former):
                self._leader = None
            if index == self._served and node.is_outdated:
                self._served = None
        self._searching_since = None
        self._update_leaderless(now)
        return outdated

    def leader_announced(self, source: int, address: str, now: float) -> int | None:
        """Notes that the node ``source`` names ``address`` as the leader. Returns the index of that address, which is
        worth dialling now, or None if it is unknown."""
        self._is_cluster = True
        self._announcements += 1
        leader = self._find(address)
        self._nodes[source].announced = self._announcements
        self._nodes[source].leader = leader
        self._nodes[source].awaits_news = False
        if leader is None:
            return None
        node = self._nodes[leader]
        if leader == source:
            node.refused = node.is_outdated = False
        # Until a followed address is connected, it may be an unreachable name of the node that already serves. So the
        # client stays with that node.
        is_unproven = node.session is None and not self._is_configured(leader) and self.leader() is not None
        # In these cases the named node is worth dialling, but does not count as the leader yet.
        if node.refused or node.is_outdated or is_unproven:
            return leader
        self._served = None
        self._leader = leader
        self._update_leaderless(now)
        return leader

    def moved(self, source: int, address: str, now: float) -> int | None:
        """Notes that the node ``source`` has redirected a request to ``address``. Returns what :meth:`leader_announced`
        does."""
        if self._nodes[source].address == address:
            # The node names itself as the leader, but its refusal proves the opposite.
            self._is_cluster = True
            return None
        return self.leader_announced(source, address, now)

    def no_leader_known(self) -> None:
        """Notes that a node knows no leader, which only a node of a cluster reports."""
        self._is_cluster = True

    def served(self, index: int) -> None:
        """Notes that this node has executed a request. Unless a leader is connected, it gets the next ones too."""
        node = self._nodes[index]
        node.refused = False
        if node.session is not None and not node.is_outdated and self._connected_leader() is None:
            self._leader = None
            self._served = index
            self._leaderless_since = None

    def choose(self, now: float) -> tuple[Session, None] | tuple[None, float | None]:
        """Returns the session for the next request. Without one, it returns the time at which to call again, or None if
        only an event can help."""
        index, until = self._choose_node(now)
        session = None if index is None else self._nodes[index].session
        return (None, until) if session is None else (session, None)

    def _choose_node(self, now: float) -> tuple[int | None, float | None]:
        """Like :meth:`choose`, but returns the node's index."""
        if len(self._nodes) == 1 and self._nodes[0].session is not None:
            return 0, None
        known = self._connected_leader()
        if known is None:
            known = self._served
        if known is not None:
            return known, None
        if self._searching_since is None:
            self._searching_since = now
        # No leader is connected. Try the first connected node whose time has come.
        earliest: float | None = None
        for offset in range(len(self._nodes)):
            index = (self._next + offset) % len(self._nodes)
            node = self._nodes[index]
            if node.session is None:
                continue
            tried_from = self._tried_from(node, self._searching_since)
            if tried_from > now:
                earliest = tried_from if earliest is None else min(earliest, tried_from)
                continue
            node.is_outdated = False
            # If an announcement can still be true, its leader is a better choice than this node.
            leader = self._announced_leader()
            if leader is not None:
                self._leader = leader
                self._leaderless_since = None
                return leader, None
            self._next = index
            return index, None
        return None, earliest

    def _tried_from(self, node: _Node[Session], searching_since: float) -> float:
        """Returns the time from which a node may be tried although it is not known to lead.

        If waiting for an announcement would not help (``is_leader_unknown``), that is 50 ms after it connected.
        Otherwise an election gets ``LEADER_TIMEOUT`` to finish."""
        leaderless_since = node.connected_at if self._leaderless_since is None else self._leaderless_since
        if node.is_outdated:
            return max(searching_since, leaderless_since) + LEADER_TIMEOUT
        if node.announced:
            # Waiting helps if this node's leader, or the client's, is at a configured address. Any other address may be
            # unreachable from here, and just another name of a configured node, which only a request can find.
            is_leader_unknown = not self._is_configured(node.leader) and not self._is_configured(self._leader)
            # Waiting also helps if the client was connected to that leader until recently. An election is then likely,
            # and this node is a poor guess: it may have gone silent long ago.
            is_leader_unknown &= not node.awaits_news
        else:
            # This node has announced nothing yet. The node of a cluster will, but a single server never does.
            is_leader_unknown = not self._is_cluster
        if is_leader_unknown:
            return node.connected_at + ANNOUNCEMENT_TIMEOUT
        return max(node.connected_at, leaderless_since) + LEADER_TIMEOUT

    def _announced_leader(self) -> int | None:
        """Returns the leader by the announcements that can still be true: that leader is connected, has not refused,
        and is not outdated. A node that announces itself wins, and then the newest announcement."""
        found = []
        for source, node in enumerate(self._nodes):
            if node.session is None or node.leader is None or node.is_outdated:
                continue
            leader = self._nodes[node.leader]
            if leader.session is not None and not leader.refused and not leader.is_outdated:
                # The first two items rank the announcement, and the last one is the result.
                found.append((node.leader == source, node.announced, node.leader))
        return max(found)[2] if found else None

    def _connected_leader(self) -> int | None:
        is_connected = self._leader is not None and self._nodes[self._leader].session is not None
        return self._leader if is_connected else None

    def _update_leaderless(self, now: float) -> None:
        """Starts or stops counting the time without a leader."""
        if self._connected_leader() is not None or self._served is not None:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = now
