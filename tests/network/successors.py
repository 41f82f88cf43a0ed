"""The kinds of row in which another node becomes the leader, and a client must neither stall nor raise an alarm."""

import contextlib
import socket
import time
from types import SimpleNamespace

import drivers
from cluster import ALIASES, INDEXES, Cluster
from failovers import LEADER_TIMEOUT_S, SETTLING_S, acquire, expect
from network import NODE, run
from servers import BINARY, PATIENCE, await_that

# Twice the time after which a watch without a leader has lost contact.
QUIET_S = 4

KEEP_ALIVE_DELAY_S = 0.5


def reset_successor(trial, is_planned):
    """A follower's machine is reset, and it then becomes the leader. The clients' connections to it are dead."""
    cluster = Cluster(trial.network, ALIASES, follows=False)
    trial.start(drivers.ADAPTERS, cluster)

    def hold(client):
        client.open()
        acquire(client, "before", "before")
        expect(client, "before", "granted")

    def call(client):
        began = time.monotonic()
        acquire(client, "after", "after", retry=True)
        expect(client, "after", "granted")
        client.figures["next call"] = time.monotonic() - began
        assert client.figures["next call"] < LEADER_TIMEOUT_S - SETTLING_S, "the call waited for a timer"

    trial.each(hold)
    time.sleep(SETTLING_S)
    leader = cluster.leader()
    successor, other = set(INDEXES) - {leader}
    cluster.reset(successor)
    if is_planned:
        cluster.transfer(successor)
    else:
        cluster.leave_behind(leader, other)
    with contextlib.nullcontext() if is_planned else cluster.silent(leader):
        cluster.leader(among=[successor])
        trial.each(call)


def keep_alive(trial, lists_aliases):
    """Two stand-ins name a leader, and one of them then names another. The other's connection is idle."""
    trial.start(drivers.ADAPTERS, SimpleNamespace(client_settings={}))

    def receive(connection):
        """Returns what arrives until the connection goes quiet, and the time of its first byte."""
        received, first_at = b"", None
        connection.settimeout(QUIET_S)
        with contextlib.suppress(TimeoutError):
            while more := connection.recv(4096):
                received, first_at = received + more, first_at or time.monotonic()
                if more.endswith(b"level2\n"):
                    connection.sendall(b"H\x02\n")
        return received, first_at

    def check(client):
        listeners = [socket.create_server((NODE, 0)) for _ in range(2)]
        listed = [f"{NODE}:{listener.getsockname()[1]}" for listener in listeners]
        names = ["old.test:1", "new.test:1"] if lists_aliases else listed
        client.settings = {"TICKETING_ADDRS": ",".join(listed)}
        client.open()
        # Some libraries dial only at their first call.
        acquire(client, "a", "first")
        connections = []
        for listener in listeners:
            listener.settimeout(PATIENCE)
            connections.append(listener.accept()[0])
        client.cancel()
        for connection in connections:
            connection.settimeout(PATIENCE)
            connection.sendall(b"SHA-256 AAAAAAAA\n")
            connection.recv(1)
            connection.sendall(f"L{names[0]}\n".encode())
        idle, informed = connections
        receive(idle)
        changed_at = time.monotonic()
        informed.sendall(f"L{names[1]}\n".encode())
        received, first_at = receive(idle)
        assert received == (b"\n" if lists_aliases else b""), f"it sent {received}"
        if received:
            client.figures["delay"] = first_at - changed_at
            assert client.figures["delay"] > 0.9 * KEEP_ALIVE_DELAY_S, "the keep-alive came early"

    trial.each(check)


def quiet_watch(trial, follows, listed):
    """A watch of a quiet key reports no transfer of leadership. It does report the next change, and a lost quorum."""
    cluster = Cluster(trial.network, listed, follows)
    # The column `lock` stands for the command line.
    trial.start([*drivers.ADAPTERS, "lock"], cluster)

    # A client that starts slowly, as a JVM does on a busy machine, rightly reports that it has no contact yet.
    logged_at_start = {}

    def watch(client):
        if client.name in drivers.ADAPTERS:
            client.open()
            client.send("watch", key="quiet")
        else:
            client.start(BINARY, "watch", "quiet")
        assert client.next_line(), "it has ended"
        logged_at_start[client.name] = len(client.log.read_text())

    def has_lost_contact(client):
        return "lost contact" in client.log.read_text()[logged_at_start[client.name] :]

    def see_change(client):
        assert "the-holder" in client.next_line(), "it repeated a state"
        assert not has_lost_contact(client), "it raised a false alarm"

    def see_outage(client):
        await_that("it reports the outage", lambda: has_lost_contact(client))
        client.figures["alarm"] = time.monotonic() - began

    trial.each(watch)
    for _ in INDEXES:
        cluster.transfer((cluster.leader() + 1) % len(INDEXES))
        time.sleep(QUIET_S)
    run(BINARY, "acquire", "--lease=30", "--label=the-holder", "quiet", env=cluster.client_settings)
    trial.each(see_change)
    leader, began = cluster.leader(), time.monotonic()
    for index in leader, (leader + 1) % len(INDEXES):
        cluster.processes[index].kill()
    trial.each(see_outage)
