"""The kinds of row in which a connection still names a former leader. It is replaced only if it stays silent."""

import select
import signal
import socket
import time
from types import SimpleNamespace

import drivers
from cluster import ALIASES, INDEXES, Cluster
from failovers import LEADER_TIMEOUT_S, SETTLING_S, acquire, expect
from network import NODE
from servers import PATIENCE

# The time for which a library awaits a byte after its keep-alive, and a time that clearly exceeds it.
SILENCE_S = 5
LONG_SILENCE_S = 8

# Longer than a dial that hangs, and the longest pause after it.
REDIAL_S = 15


class StandIn:
    """A node that names leaders, and answers nothing but a hello."""

    def __init__(self):
        self.listener = socket.create_server((NODE, 0))
        self.listener.settimeout(PATIENCE)
        self.address = f"{NODE}:{self.listener.getsockname()[1]}"

    def accept(self):
        self.connection = self.listener.accept()[0]
        self.connection.settimeout(PATIENCE)

    def greet(self, leader):
        self.connection.sendall(b"SHA-256 AAAAAAAA\n")
        self.connection.recv(1)
        self.announce(leader)

    def announce(self, leader):
        self.connection.sendall(f"L{leader}\n".encode())

    def receive(self):
        """Returns no bytes if the client has closed the connection."""
        received = self.connection.recv(4096)
        if received.endswith(b"level2\n"):
            self.connection.sendall(b"H\x02\n")
        return received


def stay_connected(nodes, seconds):
    """Returns whether the client keeps all these connections until they have been quiet for that long."""
    by_connection = {node.connection: node for node in nodes}
    while readable := select.select(by_connection, [], [], seconds)[0]:
        if not all(by_connection[connection].receive() for connection in readable):
            return False
    return True


def outdated(trial, then, lists_aliases=True):
    """Three stand-ins name a leader, and two of them then name another. `then` continues with the third."""
    trial.start(drivers.ADAPTERS, SimpleNamespace(client_settings={}))

    def check(client):
        nodes = quiet, *informed = [StandIn() for _ in range(3)]
        former, successor = ["old.test:1", "new.test:1"] if lists_aliases else [node.address for node in nodes[:2]]
        client.settings = {"TICKETING_ADDRS": ",".join(node.address for node in nodes)}
        client.open()
        # Some libraries dial only at their first call.
        acquire(client, "a", "first")
        for node in nodes:
            node.accept()
        client.cancel()
        for node in nodes:
            node.greet(former)
        assert stay_connected(nodes, SILENCE_S), "it closed a new connection"
        logged = client.log.read_text()
        for node in informed:
            node.announce(successor)
        then(SimpleNamespace(client=client, quiet=quiet, informed=informed, former=former, successor=successor))
        assert stay_connected(informed, SETTLING_S), "it closed another connection"
        assert client.log.read_text() == logged, "it logged a warning"
        assert client.close() == 0, "it did not exit cleanly"

    trial.each(check)


def stays_silent(case):
    began = time.monotonic()
    assert case.quiet.receive() == b"\n", "it sent no keep-alive"
    assert not stay_connected([case.quiet], 6 * SILENCE_S), "it kept the silent connection"
    case.client.figures["closed after"] = time.monotonic() - began
    assert case.client.figures["closed after"] > SILENCE_S, "it closed the connection early"
    case.quiet.accept()


def is_kept(case):
    assert stay_connected([case.quiet], LONG_SILENCE_S), "it closed a healthy connection"


def sends_a_byte(case):
    """The connection stays outdated, like that of a node with a backlog."""
    assert case.quiet.receive() == b"\n", "it sent no keep-alive"
    case.quiet.connection.sendall(b"\n")
    is_kept(case)


def leads_again(case):
    """The third node has no news, because the former leader is back."""
    assert case.quiet.receive() == b"\n", "it sent no keep-alive"
    for node in case.informed:
        node.announce(case.former)
    is_kept(case)


def answers_after_a_pause(case):
    """The client is stopped for longer than it awaits a byte."""
    assert case.quiet.receive() == b"\n", "it sent no keep-alive"
    case.client.process.send_signal(signal.SIGSTOP)
    time.sleep(LONG_SILENCE_S)
    case.client.process.send_signal(signal.SIGCONT)
    assert stay_connected([case.quiet], SETTLING_S), "it took its own pause for silence"
    case.quiet.announce(case.successor)
    is_kept(case)


def start_idle(trial, follows):
    """Returns a cluster whose clients list aliases, have found its leader, and have no call pending."""
    cluster = Cluster(trial.network, ALIASES, follows)
    # As the manual advises. With its cache, the JVM would dial a former address.
    cluster.client_settings["JAVA_TOOL_OPTIONS"] = "-Dsun.net.inetaddr.ttl=1"
    trial.start(drivers.ADAPTERS, cluster)

    def call(client):
        client.open()
        acquire(client, "before", "before", retry=True)
        expect(client, "before", "granted")

    trial.each(call)
    time.sleep(SETTLING_S)
    return cluster


def returning_leader(trial, follows, seconds, moves=False):
    """The leader loses power, returns, and leads again. If it `moves`, the old connections to it get no reset."""
    cluster = start_idle(trial, follows)
    leader = cluster.leader()

    def call(client):
        began = time.monotonic()
        acquire(client, "after", "after")
        expect(client, "after", "granted")
        client.figures["next call"] = time.monotonic() - began
        assert client.figures["next call"] < LEADER_TIMEOUT_S - SETTLING_S, "the call waited for a timer"

    with cluster.powered_off(leader):
        cluster.leader(among=set(INDEXES) - {leader})
        # The kernel doubles its pause with each retransmission of the keep-alive.
        time.sleep(seconds)
        if moves:
            cluster.move(leader, trial.network)
    time.sleep(REDIAL_S)
    cluster.transfer(leader)
    trial.each(call)


def waking_leader(trial, follows):
    """The leader is frozen until its connections were replaced. It may greet the new ones as if it still led."""
    cluster = start_idle(trial, follows)
    leader = cluster.leader()
    cluster.processes[leader].send_signal(signal.SIGSTOP)
    cluster.leader(among=set(INDEXES) - {leader})
    time.sleep(LONG_SILENCE_S)
    until = time.monotonic() + LONG_SILENCE_S

    def work(client):
        calls = 0
        while time.monotonic() < until:
            calls += 1
            acquire(client, str(calls), calls)
            expect(client, str(calls), "granted")
            client.send("release", call=str(calls))
            expect(client, str(calls), "released")
            if calls == 1:
                cluster.processes[leader].send_signal(signal.SIGCONT)

    trial.each(work)


def handover(trial, follows):
    """Leadership goes to each node in turn. No connection is closed when a keep-alive has had its time."""
    cluster = start_idle(trial, follows)

    def check(client):
        time.sleep(LEADER_TIMEOUT_S)
        before, logged = client.connections(), client.log.read_text()
        assert before, "it has no connection"
        time.sleep(SILENCE_S)
        assert before <= client.connections(), "it closed a healthy connection"
        assert client.log.read_text() == logged, "it logged a warning"

    for _ in INDEXES:
        cluster.transfer((cluster.leader() + 1) % len(INDEXES))
        trial.each(check)
