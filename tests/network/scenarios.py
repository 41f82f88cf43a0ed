"""The kinds of row in the table. Each sets up its server and faults, and takes all clients through them at once."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import drivers
from network import (
    CLIENT_PORT,
    DEAD,
    HTTP_PORT,
    NODE,
    OTHER_NODE,
    REFUSING,
    WITH_KEY,
    WITH_KEY_AND_LABEL,
    Network,
)
from node import AUTHORITY, SIGNS, Node, certify
from servers import await_that

# Seconds in which a node handles a request that it has received.
SETTLING_S = 2

# A call that ends during a library's first dial, which may take 5 s, and one that outlasts it.
SHORT_WAIT_S, LONG_WAIT_S = 2, 7

UNREACHED = "no server could be reached"
HINT = "may expect TLS.*TICKETING_CA.*wrong port.*full"


class Trial:
    """One row's network, server and clients, and the verdict for each client."""

    def __init__(self):
        self.network = Network()
        self.clients, self.failures = [], {}

    def start(self, columns, node):
        self.node = node
        self.clients = [drivers.client(name, node.client_settings) for name in columns]

    def start_lockers(self, columns=drivers.LOCKERS, tls=True, is_durable=False):
        self.network.publish("lock.test", [NODE])
        certify("DNS:lock.test")
        self.start(columns, Node("lock.test", NODE, "root" if tls else None, is_durable))

    def each(self, step):
        """Runs a step for all clients that have not failed yet."""
        with ThreadPoolExecutor(len(self.clients)) as pool:
            running = {client: pool.submit(step, client) for client in self.clients if client.name not in self.failures}
        for client, result in running.items():
            if error := result.exception():
                self.failures[client.name] = f"{error!r}\n{client.log.read_text()}"

    def require_free_key(self, client):
        """Waits until the kernel has delivered what a closed socket still has. The key must be free after that."""
        await_that("no bytes are in flight", lambda: not client.link.is_sending(), pause=1)
        time.sleep(SETTLING_S)
        assert not any(key.startswith(client.key) for key in self.node.held_keys()), "the key is held for no caller"

    def require_discarded_acquire(self, client):
        """A free key alone proves little, because a server that reads the FIN in time releases its grant."""
        await_that("the connection is given up", lambda: not client.link.is_sending("established"), pause=1)
        assert not client.link.is_sending(), "the closed socket still sends its acquire"
        client.link.end_cut()
        self.require_free_key(client)


def connect(
    trial,
    host="lock.test",
    name="lock.test",
    addresses=None,
    node=NODE,
    certified="DNS:lock.test",
    trust="root",
    root=(AUTHORITY, SIGNS),
    first_name_server_down=False,
    refused=None,
):
    """Clients dial `host`, and `name` resolves to `addresses`. The server listens at `node`.

    Every client must be served, unless `refused` has a pattern that its error must match.
    """
    trial.network.publish(name, addresses or [node])
    certify(certified, root)
    trial.start(drivers.COLUMNS, Node(host, node, trust))
    if first_name_server_down:
        trial.network.prefer_name_server(DEAD[0])

    def check(client):
        cause = (refused or {}).get(client.name)
        assert client.is_served() == (cause is None), "it was served" if cause else "it was not served"
        assert not cause or re.search(cause, client.log.read_text()), f"its error does not match {cause}"

    trial.each(check)


def is_hinted(client, wait_s, calls=1):
    """Makes a call that reaches no server, and returns whether its error has the hint. `calls` includes pending ones."""
    client.send("acquire", call=str(time.monotonic_ns()), key="k", wait_s=wait_s, lease_s=1)
    errors = [json.loads(client.next_line()).get("reason", "") for _ in range(calls)]
    assert all(error.startswith(UNREACHED) for error in errors), f"the errors are {errors}"
    if client.name == "rust":
        # Only the detailed error can have a cause. The adapter writes it to standard error.
        errors = [line for line in client.log.read_text().splitlines() if line.startswith(UNREACHED)][-calls:]
    hints = {bool(re.search(HINT, error)) for error in errors}
    assert len(hints) < 2, "only some errors have the hint"
    return any(hints)


def mute_port(trial, port, trust, diagnosis):
    """Clients without a CA dial a port that waits for them to speak. The command line has its own `diagnosis`."""
    trial.network.publish("lock.test", [REFUSING, NODE])
    certify("DNS:lock.test")
    node = Node("lock.test", NODE, trust, flags=[f"--http-bind={NODE}:{HTTP_PORT}"])
    # The HTTP port sends 408 after 5 s, just when a dial gives up. A library that reads it rightly reports a protocol
    # error instead of the hint, so the two timers would decide the verdict.
    trial.network.drop_request_timeouts()
    # The other address, and the name's first one, fail in a way that must not hide the hint.
    node.client_settings |= {"TICKETING_ADDRS": f"{REFUSING}:{port},lock.test:{port}", "TICKETING_CA": ""}
    trial.start([*drivers.ADAPTERS, "lock"], node)

    def check(client):
        if client.name == "lock":
            client.settings = client.settings | {"TICKETING_ADDRS": f"{NODE}:{port}"}
            assert not client.is_served(), "it was served"
            assert diagnosis in client.log.read_text(), "it does not name the cause"
            assert not re.search(HINT, client.log.read_text()), "it repeats the library's hint"
            return
        client.open()
        client.send("acquire", key="k", wait_s=LONG_WAIT_S, lease_s=1)
        await_that("it has connected", client.connections, pause=0.2)
        assert is_hinted(client, SHORT_WAIT_S, calls=2), "its errors lack the hint"

    def check_stopped(client):
        if client.name != "lock":
            await_that("the hint is gone", lambda: not is_hinted(client, 1))

    trial.each(check)
    node.stop()
    trial.each(check_stopped)


def no_hint(trial, ip, trust=""):
    """TCP does not connect, or the clients have a CA."""
    certify("DNS:lock.test")
    settings = {"TICKETING_ADDRS": f"{ip}:{CLIENT_PORT}", "TICKETING_CA": trust}
    trial.start(drivers.ADAPTERS, SimpleNamespace(client_settings=settings))

    def check(client):
        client.open()
        client.send("acquire", key="k", wait_s=LONG_WAIT_S, lease_s=1)
        assert not is_hinted(client, SHORT_WAIT_S, calls=2), "its errors have the hint"

    trial.each(check)


def retried_acquire(trial, tls=True):
    """A connection dies with an acquire. The call succeeds on a new one and releases, and the old one works again."""

    def work(client):
        client.link.cut_at(WITH_KEY_AND_LABEL)
        assert client.is_served(), "it was not served"
        client.link.await_cut()
        trial.require_discarded_acquire(client)

    trial.start_lockers(tls=tls)
    trial.each(work)


def outage(trial, seconds, tls):
    """All of a client's packets are dropped for a while, beginning with its acquire."""

    def work(client):
        client.link.mark_all()
        client.link.cut_at(WITH_KEY_AND_LABEL, seconds)
        client.link.delay_fin()
        assert client.is_served(), "it was not served"
        client.link.await_cut()
        trial.require_free_key(client)

    trial.start_lockers(tls=tls)
    trial.each(work)


def abandoned_acquire(trial, steps, columns=drivers.LOCKERS):
    """An outage begins with an acquire. `steps` names the methods of the client that then end the call."""

    def abandon(client):
        client.link.mark_all()
        client.link.cut_at(WITH_KEY_AND_LABEL)
        client.acquire()
        client.link.await_cut()
        for step in steps:
            getattr(client, step)()
        trial.require_discarded_acquire(client)

    trial.start_lockers(columns)
    trial.each(abandon)


def late_release(trial, columns):
    """An outage begins with a release, and the client exits. A reset would keep the kernel from delivering it."""

    def release(client):
        client.link.mark_all()
        client.acquire()
        assert client.is_granted(), "it got no lock"
        client.link.cut_at(WITH_KEY)
        client.release()
        client.close()
        client.link.await_cut()
        client.link.end_cut()
        trial.require_free_key(client)

    trial.start_lockers(columns)
    trial.each(release)


def moving_node(trial, java_security, java_warning=None):
    """The node restarts at a new address, and has no name meanwhile, like a pod. Holders must keep their locks.

    With `java_warning`, Java must lose its lock instead, and log that.
    """
    lease_s = 30
    trial.start_lockers(is_durable=True)
    Path("java.security").write_text(java_security)
    trial.node.client_settings["JAVA_TOOL_OPTIONS"] = "-Djava.security.properties=java.security"

    def hold(client):
        client.acquire(lease_s=lease_s)
        assert client.is_granted(), "it got no lock"

    def check(client):
        if client.name == "java" and java_warning:
            assert client.outcome() == "lost", "it kept its lock"
            await_that("Java names the setting", lambda: re.search(java_warning, client.log.read_text()))
        else:
            assert client.release(), "it lost its lock"

    trial.each(hold)
    trial.network.publish("lock.test", [])
    trial.node.stop()
    trial.node.start(OTHER_NODE)
    trial.network.publish("lock.test", [OTHER_NODE])
    # Only a renewal at a new address keeps a lock for this long.
    time.sleep(lease_s)
    trial.each(check)
